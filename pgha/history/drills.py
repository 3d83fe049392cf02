"""Tells the events that a drill caused from all others. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import timedelta

from pgha.history.events import Event, Kind
from pgha.history.journal import DROPS_DATABASE, Entry
from pgha.protocol.undo import Transaction

PASSED, FAILED, _NO_EVENT = "passed", "failed", "it was interrupted"
# After a restore, another database may get the same OID. DROP DATABASE waits for a checkpoint.
_DROP_S = 600.0
_EFFECTS = (Kind.LOST, Kind.STEPPED_DOWN, Kind.PASSED_OVER, Kind.REJOINED, Kind.REOPENED)


def result_text(passed: bool, events: Sequence[str], not_judged: int = 0) -> str:
    """Return a result as the journals have it, such as `failed: kill, restore`."""
    # As one more item of the list, earlier releases ignore it.
    doubt = [f"{not_judged} of the clients not judged"] * bool(passed and not_judged)
    return f"{PASSED if passed else FAILED}: {', '.join((*(events or [_NO_EVENT]), *doubt))}"


def decisive_result(events: Sequence[Event]) -> Event | None:
    """Return the last drill's result, or an earlier failure whose events have not passed since."""
    results = sorted((e for e in events if e.kind is Kind.DRILL and e.cause), key=lambda e: e.at)
    passed = {_NO_EVENT} if results and results[-1].cause == PASSED else set()
    for each in reversed(results):
        names = {*each.text.partition(": ")[2].split(", ")}
        if each.cause == FAILED and names - passed:
            return each
        passed |= names
    return results[-1] if results else None


def was_patient(entries: Sequence[Entry]) -> bool:
    """Tell whether overloaded nodes waited longer than usual in a drill's latest fault."""
    faults = {each.node: each for each in entries if each.verb == "drill" and each.text("victim")}
    since = (e for e in entries if e.node in faults and e.index > faults[e.node].index)
    return any(e.event == "lost" and e.text("text").endswith("were patient") for e in since)


def is_drills_own(transaction: Transaction, entries: Sequence[Entry]) -> bool:
    """Tell whether a transaction dropped the database of a drill."""
    oids = tuple(f" {each.name}" for each in transaction.changes if each.kind == "database")
    drops = (e for e in entries if e.event == DROPS_DATABASE and e.text("text").endswith(oids))
    return any(abs(transaction.committed - each.at.timestamp()) < _DROP_S for each in drops)


def drill_event(entry: Entry) -> Event:
    """Return the event for a fault that a drill announced, or for its result."""
    text, victim = entry.text("reason"), entry.text("victim")
    cause, nodes = ("", (victim,)) if victim else (text.partition(":")[0], ())
    text = f"the drill {text}"
    return Event(Kind.DRILL, entry, text, nodes, entry.by, entry.known_term, cause, drill=True)


def mark_drills(events: Sequence[Event], entries: Sequence[Entry]) -> list[Event]:
    """Return the events, with a mark on those that a drill asked for or that hit its victim."""
    announcements = [each for each in entries if each.verb == "drill"]

    def is_drill(event: Event) -> bool:
        if event.by is not None and event.by.command == "drill":
            return True
        victim = _victim_at(event.entry, announcements)
        if event.kind is Kind.FAILOVER:
            return event.from_ == victim
        if event.kind is Kind.REJOINED and victim and event.term in terms:
            return True  # A node that did not vote follows the primary that the drill has caused.
        # A rejoining node's own event names the primary too.
        concerned = event.nodes[:1] if event.kind is Kind.REJOINED else event.nodes
        return event.kind in _EFFECTS and victim in concerned

    terms = {each.term for each in events if each.kind is Kind.FAILOVER and is_drill(each)}
    return [
        replace(each, drill=True, text=f"drill: {each.text}")
        if each.kind is not Kind.DRILL and is_drill(each)
        else each
        for each in events
    ]


def _victim_at(entry: Entry, announcements: Sequence[Entry]) -> str:
    """Return the node that a drill was breaking when an entry was written, by the same journal."""
    earlier = [a for a in announcements if a.node == entry.node and a.index < entry.index]
    if not earlier:
        return ""
    lasts = timedelta(seconds=float(earlier[-1].text("for_s") or 0))
    return earlier[-1].text("victim") if entry.at < earlier[-1].at + lasts else ""
