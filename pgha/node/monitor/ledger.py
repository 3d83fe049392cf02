"""The messages that the cluster has made. Each node has a copy, and they merge. Pure.

So any node knows what people were told, and sends what another one could not.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace

KEPT = 100


@dataclass(frozen=True)
class Message:
    """number: higher than any that its maker knew; no clock orders messages. at: seconds since
    1970. topics: each with what people now believe of it; "": all is well. sent: somebody's
    receiver took it."""

    id: str
    number: int
    at: float
    kind: str
    text: str
    verdict: str
    remedy: str
    topics: tuple[tuple[str, str], ...]
    sent: bool = False


Ledger = tuple[Message, ...]


def merged(*copies: Iterable[Message]) -> Ledger:
    """Return all messages in order; old ones stay only while a topic of theirs is open."""
    by_id = dict[str, Message]()
    for each in (message for copy in copies for message in copy):
        first = by_id.setdefault(each.id, each)
        by_id[each.id] = replace(first, sent=first.sent or each.sent)
    ordered = sorted(by_id.values(), key=lambda each: (each.number, each.id))
    last = {topic: (each.id, state) for each in ordered for topic, state in each.topics}
    open_ones = {id for id, state in last.values() if state}
    return (*(each for each in ordered[:-KEPT] if each.id in open_ones), *ordered[-KEPT:])


def believed(ledger: Ledger) -> dict[str, str]:
    """Return the topics of which people were last told that something is wrong."""
    last = {topic: state for each in ledger for topic, state in each.topics}
    return {topic: state for topic, state in last.items() if state}


def marked_sent(ledger: Ledger, id: str) -> Ledger:
    return tuple(replace(each, sent=True) if each.id == id else each for each in ledger)
