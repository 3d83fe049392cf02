"""Decides which clients have come back after an event, which have not, and which it cannot tell.

A client is back only if it was seen to work, and missing only if it was certain to need the
database. Every other client is not judged.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import NamedTuple

from pgha.messages.advice import Remedy, inv
from pgha.operations.drill.clients import Client, Session
from pgha.operations.drill.plan import CLIENTS_S
from pgha.operations.drill.traffic import is_busy


class Kind(Enum):
    """What a client did just before an event. All but the last kind must come back."""

    REPLICATION = "replication client"
    LISTENER = "listener"
    POOL = "pool"
    WORKER = "worker"
    QUIET = "quiet client"


_GUIDE = "(docs/guides/applications.md)"
_REMEDIES = {
    Kind.REPLICATION: "restart it with a URL that follows the primary, make it retry after an "
    "error, and give its logical slot the failover option",
    Kind.LISTENER: f"restart it, and make it reconnect and repeat LISTEN after an error {_GUIDE}",
    Kind.POOL: f"restart it, and make its pool test each session before use {_GUIDE}",
    Kind.WORKER: f"restart it, and make its loop reconnect after an error, or exit {_GUIDE}",
}
_RESTART_POLICY = "start it, and give it the restart policy unless-stopped"
_TOO_QUIET = "too little traffic"
_FEWER_SESSIONS = "only some of its busy sessions were seen again"
# How long to wait for the rest of such sessions. A pool may need fewer than before.
_SESSIONS_S = 15.0


class Sample(NamedTuple):
    """All clients' sessions at one time."""

    at: float
    sessions: Sequence[Session]


class Gap(NamedTuple):
    """When writes stopped, and when they resumed."""

    stopped: float
    resumed: float


class Fault(NamedTuple):
    """What is wrong with a client, as a predicate, and what to do about it."""

    text: str
    remedy: str


class Exit(NamedTuple):
    """A container's exit code, and whether Docker is about to start it again.

    code: None if the container was removed.
    """

    code: int | None
    restarts: bool = False


@dataclass(frozen=True)
class Verdict:
    """The clients of one event.

    missing: those that had to come back, and did not.
    not_judged: those without evidence either way, each with the reason.
    successors: for a missing client, a new container that does its work with the same login.
    """

    back: tuple[Client, ...] = ()
    missing: Mapping[Client, Fault] = field(default_factory=dict)
    not_judged: Mapping[Client, str] = field(default_factory=dict)
    successors: Mapping[Client, str] = field(default_factory=dict)

    def is_final(self, waited_s: float) -> bool:
        """Tell whether the drill need not wait for the clients any longer."""
        if self.missing:
            return waited_s > CLIENTS_S
        return waited_s > _SESSIONS_S or _FEWER_SESSIONS not in self.not_judged.values()


def classify(before: Sample) -> dict[Client, Kind]:
    """Return the kind of each client, from the watch before an event."""
    return {client: _kind(had, before.at) for client, had in _by_client(before.sessions).items()}


def _kind(had: Sequence[Session], until: float) -> Kind:
    if any(each.replicates for each in had):
        return Kind.REPLICATION
    if any(each.listens for each in had):
        return Kind.LISTENER
    if is_busy((at for each in had for at in each.used), until):
        return Kind.POOL if len(had) > 1 else Kind.WORKER
    return Kind.QUIET


def direct_writers(first: Sample) -> frozenset[Client]:
    """Return the families that are connected to the primary itself before the first fault."""
    on_primary = (each for each in first.sessions if each.server == "primary")
    return frozenset(each.client.family for each in on_primary if each.is_direct)


def judge(
    before: Sample, after: Sequence[Sample], gap: Gap, writers: Collection[Client] = ()
) -> Verdict:
    """Compare the samples since writes have resumed with the watch before the event.

    writers: as `direct_writers` returned. A reader whose standby was promoted is not among them.
    """
    earlier, kinds = _by_client(before.sessions), classify(before)
    later = [_under_earlier_names(_by_client(each.sessions), earlier) for each in after]
    back, missing, not_judged = list[Client](), dict[Client, Fault](), dict[Client, str]()
    for client, had in sorted(earlier.items()):
        seen = [each.get(client, []) for each in later]
        found = _judge_client(kinds[client], had, seen, gap, client.family in writers)
        # One container may have several processes with the same login.
        busy = sum(is_busy(each.used, before.at) for each in had)
        if found is None and max(map(len, seen)) < busy:
            found = _FEWER_SESSIONS
        if isinstance(found, Fault):
            missing[client] = found
        elif found:
            not_judged[client] = found
        else:
            back.append(client)
    origins = {each.origin for each in earlier}
    newcomers = sorted({c for each in later for c in each if c.origin not in origins})
    successors = {
        old: new.origin
        for old in missing
        for new in newcomers
        if _login(new) == _login(old)
        and not _judge_client(kinds[old], earlier[old], [e.get(new, []) for e in later], gap, False)
    }
    return Verdict(tuple(back), missing, not_judged, successors)


def _login(client: Client) -> Client:
    return client.family._replace(origin="")


def finished_clients(before: Sample, now: Sample, primary: str) -> set[Client]:
    """Return the busy clients that have left although nothing has touched their sessions yet."""
    kinds, present = classify(before), _by_client(now.sessions)
    return {
        client
        for client, had in _by_client(before.sessions).items()
        if kinds[client] in (Kind.POOL, Kind.WORKER)
        and client not in present
        and all(each.server != "standby" and each.entry in ("", primary) for each in had)
    }


def without_evidence(before: Sample, reason: str) -> Verdict:
    """Return the verdict of an event after which the sessions could not be watched."""
    return Verdict(not_judged=dict.fromkeys(sorted(_by_client(before.sessions)), reason))


def with_exits(found: Verdict, kinds: Mapping[Client, Kind], exits: Mapping[str, Exit]) -> Verdict:
    """Correct a verdict for the containers that have exited.

    Code 0 is the end of a job only if that had come back, or was quiet. It excuses no listener.

    kinds: the latest kind of each client that has not failed in an earlier event. One that is not
        in the verdict has left since, and may have crashed only then.
    exits: the containers that do not run, by origin.
    """
    missing, not_judged = dict(found.missing), dict(found.not_judged)
    for client, kind in sorted(kinds.items()):
        if client.origin not in exits:
            continue
        code, restarts = exits[client.origin]
        if restarts:
            # A quiet client may be restarting for the first time, and a job restarts by design.
            if code and kind is not Kind.QUIET:
                text = f"was a {kind.value}, and keeps exiting with code {code}"
                missing[client] = Fault(text, "read its log, and correct what ends it")
                not_judged.pop(client, None)
        elif client in found.successors:
            del missing[client]
            not_judged[client] = f"was apparently replaced by {found.successors[client]}"
        elif code is None:
            # Without a verdict, it may have been replaced between two events.
            is_alone = sum(_login(each) == _login(client) for each in kinds) == 1
            if client in missing or (is_alone and kind in (Kind.LISTENER, Kind.REPLICATION)):
                not_judged.pop(client, None)
                text = f"was a {kind.value}, and its container is gone"
                missing[client] = Fault(text, _RESTART_POLICY)
        elif code or client in missing or kind in (Kind.LISTENER, Kind.REPLICATION):
            cause = "" if kind is Kind.QUIET else f"was a {kind.value}, and "
            missing[client] = Fault(f"{cause}has exited with code {code}", _RESTART_POLICY)
            not_judged.pop(client, None)
        elif client in not_judged:
            not_judged[client] = "exited with code 0"
    back = tuple(each for each in found.back if each not in missing)
    return Verdict(back, missing, not_judged, found.successors)


def _by_client(sessions: Iterable[Session]) -> dict[Client, list[Session]]:
    found = dict[Client, list[Session]]()
    for each in sessions:
        found.setdefault(each.client, []).append(each)
    return found


def _under_earlier_names(
    now: Mapping[Client, list[Session]], earlier: Mapping[Client, list[Session]]
) -> dict[Client, list[Session]]:
    """Let a restarted process, which may have another number in its name, stand in for the old."""
    found = dict(now)
    for new in sorted(now.keys() - earlier.keys()):
        gone = sorted(earlier.keys() - found.keys())
        if old := next((each for each in gone if each.family == new.family), None):
            found[old] = now[new]
    return found


def _judge_client(
    kind: Kind, had: Sequence[Session], seen: Sequence[Sequence[Session]], gap: Gap, writes: bool
) -> Fault | str | None:
    """Return the client's fault, or why it is not judged; None if it is back.

    seen: its sessions in each sample after the event.
    """
    if writes and (was_on := {each.entry for each in had if each.server == "primary"}):
        latest = seen[-1] if seen else ()
        pinned = was_on & {each.entry for each in latest}
        if pinned and all(each.server == "standby" for each in latest):
            text = f"is pinned to {min(pinned)}, which is a standby now and takes no writes"
            return Fault(text, _new_url(had[0].client))
        # Its sessions for reading do not stand in for those on the primary.
        seen = [[each for each in has if each.server != "standby"] for has in seen]
    sessions = [each for has in seen for each in has]
    if kind is Kind.REPLICATION:
        streams = any(each.replicates for each in sessions)
        return None if streams else _gone(kind, had, "did not stream again")
    if kind is Kind.LISTENER:
        return _judge_listener(had, seen)
    # A session at the pooler or on a standby outlives the event, even if its client hangs.
    if any(s.opened > gap.stopped or any(at > gap.resumed for at in s.used) for s in sessions):
        return None
    if kind is Kind.QUIET:
        return _TOO_QUIET
    if sessions:
        text = "has a session, but has run no statement since"
        return Fault(text, "restart it, read its log, and give its statements a timeout")
    return _gone(kind, had, "did not reconnect")


def _judge_listener(
    had: Sequence[Session], seen: Sequence[Sequence[Session]]
) -> Fault | str | None:
    wanted = sum(bool(each.listens) for each in had)
    most = max((sum(bool(each.listens) for each in has) for has in seen), default=0)
    if most >= wanted:
        return None
    if any(each.listens is None for has in seen for each in has):
        return "connected, but this server does not show whether it listens"
    text = "has a session, but no longer listens" if any(seen) else "did not reconnect to listen"
    text = f"had {wanted} listeners, and has only {most} now" if most else text
    return Fault(text, _REMEDIES[Kind.LISTENER])


def _gone(kind: Kind, had: Sequence[Session], what: str) -> Fault:
    text = f"was a {kind.value}, and {what} within {CLIENTS_S:g} s"
    if len(entries := {each.entry for each in had}) > 1 or not (entry := entries.pop()):
        return Fault(text, _REMEDIES[kind])
    text += f". It may be pinned to {entry}, to which it had connected"
    return Fault(text, _REMEDIES[kind] if kind is Kind.REPLICATION else _new_url(had[0].client))


def _new_url(client: Client) -> Remedy:
    is_plain = re.fullmatch(r"\w+ \w+", f"{client.role} {client.database}")
    role, database = (client.role, client.database) if is_plain else ("ROLE", "DATABASE")
    return Remedy("give it the URL of ", inv("dsn", user=role, database=database))
