"""Models of `pgha.node`'s verbs for voting and following; `leading` has the others.

Each `yield` is a step that takes time, and at which the node, its agent or its PostgreSQL may
crash. The arguments, the refusals and their order are those of the real verbs.
"""

from __future__ import annotations

from collections.abc import Generator
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from pgha.commands.lsn import is_prefix_of_history
from pgha.node.election.types import DataState, ServerState
from pgha.protocol.report import Role
from tests.unit.node.election.model import server
from tests.unit.node.election.model.rules import Entry
from tests.unit.node.election.model.server import history_of, timeline_of

if TYPE_CHECKING:
    from tests.unit.node.election.model.node import Node

Verb = Generator[float, None, str]
LOCK_S = 10.0
HOLE_PROOF_S = 2.0


class Refused(Exception):
    """A verb's refusal or failure, with the same error code as the real verb's."""

    def __init__(self, code: str, said: str = "") -> None:
        super().__init__(said or code)
        self.code = code


@dataclass(frozen=True)
class Assignment:
    """A node's durable assignment, as in state.json."""

    term: int = 0
    voted_for: str | None = None
    role: Role = Role.FENCED
    upstream: str | None = None
    stopped: bool = False
    led: int = 0
    voters: tuple[str, ...] = ()
    left_out_by: str = ""
    left_out_in: int = 0


def locked(node: Node, verb: Verb) -> Verb:
    """Run a verb under the node's lock, so that only one runs at a time."""
    end = node.clock() + LOCK_S
    while node.locked:
        if node.clock() >= end:
            raise Refused("busy")
        yield 0.02
    node.locked = True
    try:
        return (yield from verb)
    finally:
        node.locked = False


def primary_runs(node: Node) -> bool:
    return node.server in (ServerState.PRIMARY, ServerState.STARTING)


def _postgres_runs(node: Node) -> bool:
    return node.server in (ServerState.PRIMARY, ServerState.STARTING, ServerState.STANDBY)


def _disconnect(node: Node) -> Verb:
    """Durably remove the upstream from role.conf, then stop the WAL receiver."""
    node.gate = False
    node.source = None
    yield node.random_duration(0.001, 0.01)
    server.stop_receiver(node)
    return ""


# --- voting --------------------------------------------------------------------------------------


def vote(node: Node, term: int, candidate: str) -> Verb:
    yield node.random_duration(0.001, 0.01)
    before = node.assignment
    if node.data and primary_runs(node):
        raise Refused("primary")
    if node.rewinding:
        raise Refused("rewinding")
    if before.term > term:
        raise Refused("old-term")
    if before.term == term and (before.voted_for != candidate or before.upstream is not None):
        raise Refused("voted")
    if node.mutated("vote before the receiver ends"):
        yield from _write_vote(node, term, candidate)
        end = node.position()
        yield node.random_duration(0.05, 0.4)
        yield from _end_receiver(node)
    else:
        yield from _end_receiver(node)
        yield node.random_duration(0.001, 0.01)
        yield from _write_vote(node, term, candidate)
        end = node.position()
    node.cluster.rules.voted(node.name, term, candidate)
    return f"{end[0]} {end[1]}"


def _end_receiver(node: Node) -> Verb:
    if node.data:
        yield from _disconnect(node)
    else:
        server.stop_receiver(node)
        node.server = ServerState.NONE
    return ""


def _write_vote(node: Node, term: int, candidate: str) -> Verb:
    role = Role.FENCED if node.assignment.role is Role.PRIMARY else node.assignment.role
    assignment = replace(node.assignment, term=term, voted_for=candidate, role=role, upstream=None)
    node.write_assignment(assignment, durable=not node.mutated("a vote that is not synced"))
    yield node.random_duration(0.001, 0.01)
    return ""


def stand_aside(node: Node, primary: str, term: int) -> Verb:
    yield node.random_duration(0.001, 0.01)
    if not node.mutated("who was left out forgets it"):
        node.write_assignment(
            replace(node.assignment, left_out_by=primary, left_out_in=term if primary else 0)
        )
    return "stands aside"


# --- following -----------------------------------------------------------------------------------


def _require_primary(node: Node, name: str) -> Node:
    """Return the upstream node.

    Raises Refused unless it responds as a primary.
    """
    other = node.cluster.nodes[name]
    joined = node.cluster.network.joined(node.name, name)
    if not joined or not other.is_running or other.server is not ServerState.PRIMARY:
        raise Refused("upstream", f"{name} does not answer as a primary")
    return other


def _is_prefix(log: list[Entry], of: list[Entry]) -> bool:
    return not log or is_prefix_of_history(
        timeline_of(log), len(log), history_of(of), timeline_of(of)
    )


def _common_prefix_length(log: list[Entry], other: list[Entry]) -> int:
    count = 0
    for mine, theirs in zip(log, other, strict=False):
        if mine != theirs:
            break
        count += 1
    return count


def follow(node: Node, upstream: str, term: int, timeout_s: float) -> Verb:
    yield node.random_duration(0.001, 0.01)
    before = node.assignment
    if before.term > term:
        raise Refused("old-term")
    role = Role.STANDBY if node.data else Role.WITNESS
    voted_for = before.voted_for if before.term == term else None
    after = replace(
        before, term=term, voted_for=voted_for, role=role, upstream=upstream, stopped=False
    )
    if node.data and _streams_from(node, upstream) and after == before:
        return "streams"
    if node.data and primary_runs(node):
        raise Refused("primary")
    if node.rewinding:
        raise Refused("rewinding")
    source = _require_primary(node, upstream)
    if node.data:
        yield from _follow_as_standby(node, source, before, after)
    else:
        yield from _follow_as_witness(node, source, after)
    end = node.clock() + timeout_s
    while not _streams_from(node, upstream):
        if node.data and node.server is ServerState.NONE:
            raise Refused("not-streaming")
        if not node.data and node.server is ServerState.NONE:
            node.server = ServerState.RECEIVING
        if node.clock() > end:
            raise Refused("not-streaming")
        yield 0.03
    return f"streams from {upstream}"


def _streams_from(node: Node, upstream: str) -> bool:
    return (
        node.connection is not None
        and node.source == upstream
        and node.server is not ServerState.NONE
    )


def _follow_as_standby(node: Node, source: Node, before: Assignment, after: Assignment) -> Verb:
    if _postgres_runs(node) and before.upstream != source.name:
        yield from _disconnect(node)
    beginning = _is_prefix(node.log, source.log)
    if not beginning and not node.mutated("a diverged follower is let in"):
        raise Refused("diverged")
    yield node.random_duration(0.001, 0.01)
    node.write_assignment(after)
    yield node.random_duration(0.001, 0.01)
    node.signal = True
    node.gate = True
    node.source = source.name
    yield node.random_duration(0.01, 0.1)
    if node.server is ServerState.NONE:
        server.start(node, as_primary=False)
    return ""


def _follow_as_witness(node: Node, source: Node, after: Assignment) -> Verb:
    theirs = list(source.log)
    yield node.random_duration(0.001, 0.01)
    node.write_assignment(after)
    yield node.random_duration(0.001, 0.01)
    server.stop_receiver(node)
    node.server = ServerState.NONE
    yield node.random_duration(0.001, 0.01)
    if not node.mutated("a diverged follower is let in"):
        # Move aside the entries that are not part of the primary's history.
        keep = (
            _common_prefix_length(node.log, theirs)
            if not _is_prefix(node.log, theirs)
            else len(node.log)
        )
        del node.log[keep:]
        node.synced = min(node.synced, keep)
        node.hole = node.hole if node.hole is not None and node.hole < keep else None
        server.sync(node)
    yield node.random_duration(0.001, 0.01)
    node.source, node.server = source.name, ServerState.RECEIVING
    return ""


def stand_by(node: Node) -> Verb:
    yield node.random_duration(0.001, 0.01)
    if primary_runs(node):
        raise Refused("primary")
    if node.rewinding:
        raise Refused("rewinding")
    yield from _disconnect(node)
    yield node.random_duration(0.001, 0.01)
    node.write_assignment(replace(node.assignment, role=Role.STANDBY, upstream=None, stopped=False))
    yield node.random_duration(0.001, 0.01)
    node.signal = True
    yield node.random_duration(0.05, 0.3)
    if node.server is ServerState.NONE:
        server.start(node, as_primary=False)
    return "stands by"


def fetch(node: Node, source: str, up_to_hole: bool = False) -> Verb:
    yield node.random_duration(0.001, 0.01)
    if node.server is not ServerState.STANDBY:
        raise Refused("not-standby")
    yield from _disconnect(node)
    yield node.random_duration(0.01, 0.1)
    other = node.cluster.nodes[source]
    if (
        not node.cluster.network.joined(node.name, source)
        or not other.is_running
        or other.rewinding
    ):
        raise Refused("source")
    if not node.data or node.server is not ServerState.STANDBY:
        raise Refused("not-standby")
    theirs = list(other.log)  # read from the files, so unsynced entries are included
    mine = node.log[: node.hole] if node.hole_is_proven else node.log
    if (timeline_of(theirs), len(theirs)) <= (timeline_of(mine), len(mine)):
        return "nothing beyond"
    if not _is_prefix(mine, theirs) or _common_prefix_length(mine, theirs) < len(mine):
        raise Refused("diverged")
    yield node.random_duration(0.01, 0.2)
    if node.server is not ServerState.STANDBY:
        raise Refused("replay")
    if node.hole is not None and node.hole < len(mine):
        node.hole_is_proven = True
        yield from meet_hole(succeeds=up_to_hole)
        return "stopped at its own hole"
    is_cut = other.hole is not None and other.hole >= len(mine)
    theirs = theirs[: other.hole] if is_cut else theirs
    if node.hole is not None and len(theirs) > node.hole:
        # The source's entries replace the damaged one, and whatever has diverged behind it.
        common = _common_prefix_length(node.log, theirs)
        del node.log[common if common < len(theirs) else len(node.log) :]
        node.synced, node.hole, node.hole_is_proven = min(node.synced, len(node.log)), None, False
    node.log += theirs[len(node.log) :]
    server.sync(node)
    yield node.random_duration(0.001, 0.01)
    if is_cut:
        yield from meet_hole(succeeds=up_to_hole)
    return f"fetched from {source}"


def meet_hole(*, succeeds: bool) -> Verb:
    """Model replay that stalls until the hole is proven."""
    yield HOLE_PROOF_S
    if not succeeds:
        raise Refused("wal-hole")
    return ""


def tend(node: Node) -> Verb:
    yield node.random_duration(0.001, 0.01)
    word = node.assignment
    if node.server is not ServerState.NONE or word.stopped:
        return "nothing is missing"
    if node.data and word.role is Role.STANDBY and node.signal and not node.rewinding:
        yield node.random_duration(0.01, 0.2)
        server.start(node, as_primary=False)
    elif not node.data and word.role is Role.WITNESS and word.upstream is not None:
        node.source, node.server = word.upstream, ServerState.RECEIVING
    return "tended"


def rewind(node: Node, upstream: str) -> Verb:
    yield node.random_duration(0.001, 0.01)
    if primary_runs(node):
        raise Refused("primary")
    source = _require_primary(node, upstream)
    if not node.rewinding and _is_prefix(node.log, source.log):
        return "no rewind is required"
    node.write_assignment(replace(node.assignment, role=Role.FENCED, upstream=None))
    yield node.random_duration(0.01, 0.1)
    server.stop(node)
    node.gate = False
    yield node.random_duration(0.01, 0.1)
    node.rewinding = True
    yield node.random_duration(0.05, 0.5)
    source = _require_primary(node, upstream)
    # The source's pg_wal files are copied as they are at some arbitrary moment.
    common = _common_prefix_length(node.log, source.log)
    upto = node.cluster.world.random.randint(common, max(common, source.synced))
    node.log[:], node.hole, node.hole_is_proven = source.log[:upto], None, False
    node.synced = min(node.synced, common)
    server.sync(node)
    node.histories |= source.histories
    node.signal, node.rest = True, DataState.STANDBY
    yield node.random_duration(0.001, 0.01)
    node.write_assignment(replace(node.assignment, role=Role.FENCED, upstream=None))
    node.rewinding = False
    return f"rewound to {upstream}"
