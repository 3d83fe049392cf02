"""The same news of a node again and again: once, with how often and until when. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from pgha.history.events import Event, Kind

# What agents tell by themselves. What somebody asked for twice was done twice.
_NEWS = (Kind.LOST, Kind.ELECTED, Kind.STEPPED_DOWN, Kind.WENT_ON, Kind.PASSED_OVER, Kind.REJOINED)


def told_once(events: Sequence[Event]) -> tuple[Event, ...]:
    """Events in their order; one that repeats the last event of its node is joined to that one.

    Example: a standby that has to replay for hours tries to follow its primary every twelve
    seconds. That is one event, with how often and until when.
    """
    found: list[Event] = []
    last: dict[str, int] = {}  # by node: where its last event stands
    for event in events:
        at = last.get(event.entry.node)
        if at is not None and _same(found[at], event):
            times = found[at].times + event.times
            found[at] = replace(found[at], times=times, until=event.until or event.at)
            continue
        found.append(event)
        last.update(dict.fromkeys((event.entry.node, *event.nodes), len(found) - 1))
    return tuple(found)


def _same(one: Event, other: Event) -> bool:
    def gist(event: Event) -> tuple[object, ...]:
        return (event.kind, event.entry.node, event.text, event.term, event.cause, event.nodes)

    return other.kind in _NEWS and gist(one) == gist(other)
