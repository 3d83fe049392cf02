"""Computes how many more node failures a cluster tolerates, and what needs an operator.

Pure.
"""

from __future__ import annotations

from pgha.messages.problem import Problem
from pgha.messages.problem_codes import NOTICE, declarations
from pgha.protocol.topology import Kind
from pgha.status.candidates import failover_pauses
from pgha.status.database import free_slots_problem
from pgha.status.health import has_corrupt_data, primary_rejects_clients
from pgha.status.outcomes import unreachable_network
from pgha.status.state import ClusterState


def needs_operator(problem: Problem) -> bool:
    """Tell whether a problem neither resolves itself nor describes a deliberate state."""
    return not any(each.severity is NOTICE for each in declarations(problem.code))


def failures_tolerated(state: ClusterState) -> int | None:
    """Return how many arbitrary nodes can be lost while writes continue without an operator.

    Three healthy nodes give 1; two give 0. Returns None if there is no primary, commits are already
    blocked, or no client can connect.
    """
    spare = None if primary_rejects_clients(state) else _count_spare_voters(state)
    return (
        None
        if spare is None
        else min(
            spare, _count_promotable_standbys(state) if _can_fail_over_automatically(state) else 0
        )
    )


def describe_fault_tolerance(state: ClusterState) -> str:
    """Return a sentence on what happens if another node is lost; "" if writes have stopped."""
    tolerated = failures_tolerated(state)
    if tolerated is None or state.primary is None:
        return ""
    if state.topology.has_one_node:
        return f"Failover is not possible: {state.primary.name} is the only node."
    if tolerated:
        lost = "one node is" if tolerated == 1 else f"{tolerated} nodes are"
        return f"Writes continue if any {lost} lost."
    if state.topology.quorum_commit and not _count_spare_voters(state):
        return "Writes will stop if one more node is lost."
    if not _count_promotable_standbys(state):
        return f"If {state.primary.name} is lost, no standby can take over."
    if not _can_fail_over_automatically(state) and state.topology.quorum_commit:
        return f"If {state.primary.name} is lost, writes stop until you run a manual failover."
    return f"If {state.primary.name} is lost, writes stop until you force a failover."


def _can_fail_over_automatically(state: ClusterState) -> bool:
    """Tell whether automatic failover is enabled, and not paused, on every responding node."""
    reports = (node.report for node in state.answering if node.report)
    return all(report.auto_failover for report in reports) and not failover_pauses(state)


def _count_spare_voters(state: ClusterState) -> int | None:
    """Return how many more voters are working than a majority needs.

    Returns None if there is no primary, or commits are already blocked.
    """
    primary, topology = state.primary, state.topology
    if primary is None or primary.report is None:
        return None
    counted = primary.report.assignment.voters or topology.names
    working = 1 + sum(_follows_primary(state, name) for name in counted if name != primary.name)
    if topology.quorum_commit and working <= len(counted) // 2:
        return None
    return max(0, working - topology.majority)


def _count_promotable_standbys(state: ClusterState) -> int:
    """Return how many standbys follow the primary and are eligible for promotion."""
    names = (
        node.name
        for node in state.nodes
        if node.kind is Kind.DATA
        and not (has_corrupt_data(node) or free_slots_problem(state, node))
        and not unreachable_network(state, node.name)
    )
    return sum(
        _follows_primary(state, name) for name in names if name not in state.topology.never_primary
    )


def _follows_primary(state: ClusterState, name: str) -> bool:
    if name not in state.topology.names:
        return False
    return state.streams(name) or state.streams_unseen(name) or name in state.late_standbys
