"""Models of the verbs for a primary and for Pgpool-II, and the lookup of any verb by name."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from pgha.node.election.types import DataState, ServerState
from pgha.protocol.report import Role
from tests.unit.node.election.model import server
from tests.unit.node.election.model.server import timeline_of
from tests.unit.node.election.model.verbs import (
    Refused,
    Verb,
    fetch,
    follow,
    locked,
    meet_hole,
    primary_runs,
    rewind,
    stand_aside,
    stand_by,
    tend,
    vote,
)

if TYPE_CHECKING:
    from tests.unit.node.election.model.node import Node

CONFIRM_S = 0.5


def promote(node: Node, term: int, lsn: int | None = None, voters: tuple[str, ...] = ()) -> Verb:
    yield node.random_duration(0.001, 0.01)
    word = node.assignment
    if word.term > term:
        raise Refused("old-term")
    if word.term == term and word.voted_for not in (None, node.name):
        raise Refused("voted")
    if node.server is ServerState.NONE:
        mine = word.role in (Role.STANDBY, Role.PRIMARY) and not word.stopped
        if not mine or not node.signal or node.rewinding:
            raise Refused("not-standby")
        yield node.random_duration(0.05, 0.2)
        server.start(node, as_primary=False)
    timeline = timeline_of(node.log)
    if primary_runs(node):
        if timeline == term and word.role is Role.PRIMARY:
            return "was promoted already"
        raise Refused("not-standby")
    if lsn is not None and node.synced < lsn:
        raise Refused("behind")
    if node.hole is not None:
        if lsn is not None and node.hole < lsn and not node.mutated("a promotion ignores a hole"):
            node.hole_is_proven = True
            yield from meet_hole(succeeds=False)
        del node.log[node.hole :]
        node.synced, node.hole, node.hole_is_proven = len(node.log), None, False
        timeline = timeline_of(node.log)
    while node.cluster.world.now < node.replays_until:
        yield 0.1
        if node.server is not ServerState.STANDBY:
            raise Refused("start")
    if term <= timeline:
        raise Refused("old-term")
    target = term
    if node.mutated("a timeline that is not the term"):
        target = max(node.histories | {timeline}) + 1
    if target in node.histories:
        raise Refused("timeline-taken")
    yield node.random_duration(0.001, 0.01)
    node.write_assignment(
        replace(
            word,
            term=term,
            voted_for=node.name,
            led=term,
            role=Role.PRIMARY,
            upstream=None,
            stopped=False,
            voters=voters or (word.voters if word.led == term else ()),
            left_out_by="",
            left_out_in=0,
        )
    )
    yield node.random_duration(0.001, 0.01)
    node.source = None
    node.gate = False
    yield node.random_duration(0.01, 0.1)
    if node.server is not ServerState.STANDBY:
        raise Refused("system")
    yield from _promotion(node, term, target)
    return f"promoted to term {term}"


def _promotion(node: Node, term: int, timeline: int) -> Verb:
    """Model PostgreSQL's part of a promotion: history file, signal file, first record.

    It continues even if the agent dies.
    """
    server.stop_receiver(node)
    node.histories.add(timeline)
    run = node.pg_run
    steps: list[Callable[[], None]] = [
        lambda: setattr(node, "signal", False),
        lambda: _write_first_record(node, term, timeline),
    ]

    def step() -> None:
        if node.pg_run == run and node.server is ServerState.STANDBY:
            steps.pop(0)()
            if steps:
                node.later(node.random_duration(0.001, 0.05), step)

    node.later(node.random_duration(0.001, 0.05), step)
    while node.server is ServerState.STANDBY:
        yield 0.01
    if node.server is not ServerState.PRIMARY:
        raise Refused("promote")
    return ""


def _write_first_record(node: Node, term: int, timeline: int) -> None:
    node.cluster.rules.promoted(node, term, timeline)
    server.append(node, timeline)
    server.sync(node)
    node.server, node.rest = ServerState.PRIMARY, DataState.PRIMARY
    if node.mutated("the gate opens before the first commit"):
        node.gate = True
        node.cluster.rules.opened(node, term, len(node.log), node.cluster.world.now)


def confirm(node: Node, term: int) -> Verb:
    began_at = node.cluster.world.now
    yield node.random_duration(0.001, 0.01)
    word, run = node.assignment, node.pg_run
    if (word.role, word.term) != (Role.PRIMARY, term) or node.server is not ServerState.PRIMARY:
        raise Refused("not-primary")
    server.append(node)
    upto = len(node.log)
    yield node.random_duration(0.001, 0.02)
    if node.pg_run != run:
        raise Refused("system")
    server.sync(node)
    end = node.clock() + CONFIRM_S
    while server.quorum_position(node) < upto:
        if node.clock() > end:
            raise Refused("waiting")
        yield 0.01
        if node.pg_run != run:
            raise Refused("system")
    node.gate = True
    node.cluster.rules.opened(node, term, upto, began_at)
    yield node.random_duration(0.001, 0.01)
    return "open"


def serve(node: Node, term: int) -> Verb:
    yield node.random_duration(0.001, 0.01)
    word = node.assignment
    if word.term > term:
        raise Refused("passed-over")
    if node.server is ServerState.STANDBY:
        raise Refused("not-primary")
    if node.rewinding:
        raise Refused("rewinding")
    if node.rest is not DataState.PRIMARY:
        raise Refused("not-primary")
    if timeline_of(node.log) > term:
        raise Refused("passed-over")
    if node.server is ServerState.NONE and not node.mutated("serve asks nobody"):
        yield node.random_duration(0.01, 0.2)
        _require_latest_wal(node)
    node.write_assignment(
        replace(word, term=term, led=term, role=Role.PRIMARY, upstream=None, stopped=False)
    )
    yield node.random_duration(0.001, 0.01)
    node.source = None
    if node.server is ServerState.NONE:
        node.gate = False
        node.signal = False
        yield node.random_duration(0.001, 0.01)
        server.start(node, as_primary=True)
        node.server = ServerState.STARTING
        run = node.pg_run

        def recovered() -> None:
            if node.pg_run == run and node.server is ServerState.STARTING:
                node.server = ServerState.PRIMARY

        node.later(node.random_duration(0.05, 0.8), recovered)
        while node.pg_run == run and node.server is ServerState.STARTING:
            yield 0.02
    if node.server is not ServerState.PRIMARY:
        raise Refused("start")
    return f"serves term {term}"


def _require_latest_wal(node: Node) -> None:
    """Refuse if a responding node has more WAL on this node's timeline than this node."""
    timeline, end = node.position()
    for other in (node.cluster.nodes[voter.name] for voter in node.counts):
        if (
            other is not node
            and other.is_running
            and node.cluster.network.joined(node.name, other.name)
        ):
            its, lsn = other.position()
            if its == timeline and lsn > end:
                raise Refused("set-back")


def fence(
    node: Node, reason: str, checkpoint_s: float = 0, kill_after_s: float = 2, to: str | None = None
) -> Verb:
    del reason, checkpoint_s, kill_after_s
    yield node.random_duration(0.001, 0.01)
    node.write_assignment(replace(node.assignment, role=Role.FENCED, upstream=to))
    yield node.random_duration(0.001, 0.01)
    node.gate = False
    yield node.random_duration(0.02, 0.5)
    server.stop(node)
    yield node.random_duration(0.001, 0.01)
    node.signal = True
    return "fenced"


def halt(node: Node) -> Verb:
    """Model an operator's `halt services=all`."""
    yield node.random_duration(0.001, 0.01)
    node.write_assignment(replace(node.assignment, stopped=True))
    yield node.random_duration(0.02, 0.3)
    if node.data:
        server.sync(node)
    else:
        server.stop_receiver(node)
    server.stop(node)
    return "halted"


# --- Pgpool-II -----------------------------------------------------------------------------------


def steer(node: Node, primary: str, up: tuple[str, ...]) -> Verb:
    del primary, up
    yield node.random_duration(0.02, 0.2)
    node.door = True
    return "steered"


def close(node: Node) -> Verb:
    yield node.random_duration(0.02, 0.2)
    node.door = False
    return "closed"


def start_verb(node: Node, name: str, args: Mapping[str, Any]) -> Verb:
    """Start the verb `name`, under the node's lock if the real verb takes it."""
    values = dict(args)
    if "for_" in values:
        values["candidate"] = values.pop("for_")
    known: dict[str, Callable[..., Verb]] = {
        f.__name__: f
        for f in (
            *(vote, stand_aside, follow, stand_by, fetch, tend, rewind),
            *(promote, confirm, serve, fence),
        )
    }
    if name in known:
        return locked(node, known[name](node, **values))
    return steer(node, **values) if name == "steer" else close(node)
