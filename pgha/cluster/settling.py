"""Waits for nodes that are recovering or being promoted, before a change is planned."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from pgha.limits import SETTLES_S
from pgha.operations.apply.repair import plan_interrupted_restart
from pgha.protocol.report import Role
from pgha.status.drains import without_drained
from pgha.status.source_server import followed_source_server
from pgha.status.state import ClusterState, NodeState


def await_settled_state(
    observations: Iterator[tuple[float, ClusterState]], report: Callable[[str], None]
) -> ClusterState:
    """Wait until all running nodes follow a primary, and return that state.

    The wait also ends once none of the remaining nodes has made progress for SETTLES_S.
    observations: an endless series of cluster states, each with its time.
    report: receives progress messages.
    """
    since, state = next(observations)
    now, reported = since, set[str]()
    replayed = {node.name: node.replayed for node in state.nodes}
    while (
        state.answering
        and not followed_source_server(state)
        and (astray := _nodes_not_streaming(state))
    ):
        # Replay counts as progress only if a primary is visible: the standbys of an unreachable
        # primary would keep replaying forever.
        for node in astray if state.primary else ():
            if work := _describe_progress(node, replayed[node.name]):
                since = now
                if work not in reported:
                    reported.add(work)
                    report(work)
            replayed[node.name] = max(replayed[node.name], node.replayed)
        if now - since >= SETTLES_S or plan_interrupted_restart(state):
            break
        now, state = next(observations)
    return state


def await_promotion(observations: Iterator[tuple[float, ClusterState]]) -> ClusterState:
    """Return the first state in which no node is being promoted, or the state after SETTLES_S.

    A node finishes a promotion although its command was interrupted. A plan that was made meanwhile
    would begin another election, and so depose the new primary.
    """
    since, state = next(observations)
    now, seen_halfway = since, False
    while state.primary is None and now - since < SETTLES_S:
        reports = [node.report for node in state.nodes if node.report]
        if not any(each.busy.startswith("promote ") for each in reports):
            # A probe asks PostgreSQL before it checks the lock, so a promotion may end in between.
            assigned = (r.postgres for r in reports if r.assignment.role is Role.PRIMARY)
            if seen_halfway or not any(server and server.in_recovery for server in assigned):
                break
            seen_halfway = True
        now, state = next(observations)
    return state


def _nodes_not_streaming(state: ClusterState) -> list[NodeState]:
    nodes = without_drained(state).answering
    return [n for n in nodes if n is not state.primary and not state.streams(n.name)]


def _describe_progress(node: NodeState, replayed: int) -> str:
    """Describe a node's recovery progress in a sentence, or return "" if it makes none.

    replayed: the LSN that the node had replayed at the previous observation.
    """
    report = node.report
    # An agent retries a failing rewind forever, so that is not progress.
    if report is None or (report.agent is not None and report.agent.needs_copy):
        return ""
    if report.busy.startswith("rewind "):
        return f"Waiting for {node.name}, which is being rewound."
    if node.replayed > replayed > 0:
        return f"Waiting for {node.name}, which is replaying WAL."
    return ""
