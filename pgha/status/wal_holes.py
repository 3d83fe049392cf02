"""Decides whether the holes that candidates have found in the WAL allow a failover without loss.

Pure. This only chooses advice and plans: the verb `promote` checks what the candidate has replayed.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from pgha.commands.lsn import format_lsn
from pgha.messages.advice import inv
from pgha.messages.problem import Problem
from pgha.protocol.report import WalHole
from pgha.protocol.topology import Kind
from pgha.status.state import ClusterState, NodeState


def known_holes(state: ClusterState) -> tuple[WalHole, ...]:
    """Return the reported holes, except those that later WAL or a primary has made obsolete."""
    if state.primary is not None and not state.overtaken:
        return ()
    reported = (hole for node in state.nodes if node.report for hole in node.report.wal_holes)
    return tuple(
        hole
        for hole in reported
        if hole.node in state.topology.names
        and _reported_end(state.node(hole.node)) <= (hole.timeline, hole.end)
    )


def _reported_end(node: NodeState) -> tuple[int, int]:
    voted = node.report.assignment.position if node.report else None
    return node.timeline or 0, node.position or (node.log_end or (0, voted or 0))[1]


def claimed_end(state: ClusterState, node: NodeState) -> tuple[int, int]:
    """Return the (timeline, LSN) at which a node's WAL ends, including that behind a hole."""
    behind = ((h.timeline, h.end) for h in known_holes(state) if h.node == node.name)
    return max((_reported_end(node), *behind))


def possible_voters(state: ClusterState) -> list[NodeState]:
    """Return the responding nodes whose WAL has a known end."""
    whole = (node for node in state.answering if node.report and not node.report.rewinding)
    return [node for node in whole if claimed_end(state, node)[1]]


def on_newest_timeline(state: ClusterState, voters: Sequence[NodeState]) -> tuple[NodeState, ...]:
    newest = max(claimed_end(state, node)[0] for node in voters)
    return tuple(node for node in voters if claimed_end(state, node)[0] == newest)


def dispensable_claims(state: ClusterState, voters: Sequence[NodeState]) -> int:
    """Return how many of the longest logs a promotion can do without: the others are a majority."""
    if not state.topology.quorum_commit:
        return 0
    beyond_majority = max(0, len(voters) - state.topology.majority)
    return min(beyond_majority, len(on_newest_timeline(state, voters)) - 1)


def reachable_lsn(state: ClusterState, candidate: NodeState, voters: Sequence[NodeState]) -> int:
    """Return how far a candidate can get, if each voter's WAL bridges the others' known holes."""
    holes = known_holes(state)
    # A hole that only others have met may lie in WAL that the candidate itself has long replayed.
    own = candidate.report.wal_holes if candidate.report else ()
    stops = [h.at for h in holes if h.node == candidate.name and h in own]
    before, lsn = -1, min(stops, default=claimed_end(state, candidate)[1])
    while lsn > before:
        before = lsn
        for node in on_newest_timeline(state, voters):
            ahead = (h.at for h in holes if h.node == node.name and h.at >= lsn)
            lsn = max(lsn, min(ahead, default=claimed_end(state, node)[1]))
    return lsn


def describe_loss(state: ClusterState, candidate: NodeState, voters: Sequence[NodeState]) -> str:
    """Return a sentence on the commits that a hole keeps from the candidate, or ""."""
    if not (holes := known_holes(state)):
        return ""
    ends = sorted(claimed_end(state, node)[1] for node in on_newest_timeline(state, voters))
    needed = ends[-1 - dispensable_claims(state, voters)]
    if (reached := reachable_lsn(state, candidate, voters)) >= needed:
        return ""
    owners = " and ".join(sorted({hole.node for hole in holes}))
    return (
        f"The WAL of {owners} is missing or damaged at {format_lsn(reached)}, and acknowledged "
        f"commits may lie between there and {format_lsn(needed)}."
    )


def wal_hole_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield a problem if no responding node can be promoted without loss, because of a hole."""
    voters = possible_voters(state)
    if not known_holes(state) or len(voters) < state.topology.majority:
        return
    losses = [describe_loss(state, n, voters) for n in voters if n.kind is Kind.DATA]
    if losses and all(losses):
        absent = " or ".join(node.name for node in state.nodes if not node.answers)
        hope = f" If {absent} comes back, that may save them." if absent else ""
        message = f"No node can be promoted safely. {losses[0]}{hope}"
        yield Problem("wal-hole", None, message, inv("failover", force=True))
