"""Finds the primary that an operation needs.

Does no I/O.

A primary that only timed out on a busy machine is not mistaken for a lost one.
"""

from __future__ import annotations

from collections.abc import Sequence

from pgha.messages.advice import AGAIN, inv
from pgha.messages.errors import Refused
from pgha.settings.topology import Kind
from pgha.status import connectivity
from pgha.status.problems import common_start_error, error_suffix
from pgha.status.state import NO_REPORT, TIMED_OUT, ClusterState, NodeState


def require_primary(state: ClusterState, refused: str = "") -> NodeState:
    """Return the primary.

    Raises Refused if none was observed.
    refused: a sentence on what was not done; "" means that nothing was changed.
    """
    if state.primary is not None:
        return state.primary
    why, remedy = "There is no primary.", inv("status")
    if (name := connectivity.primary_reported_by_agents(state)) is not None:
        why = f"{connectivity.describe_missing_primary(state)}."
        # A timeout passes, but logins fail until somebody removes the cause.
        remedy = remedy if connectivity.refuses_logins(state.node(name)) else AGAIN
    elif late := possible_primaries(state):
        why, remedy = timeout_message(late), AGAIN
    elif error := common_start_error(state):
        why = f"There is no primary, because PostgreSQL fails to start{error_suffix(error)}."
    elif stalled := connectivity.stalled_primaries(state):
        server = state.node(stalled[0]).postgres
        cause = error_suffix(server.error if server else "")
        why = f"PostgreSQL on the primary, {stalled[0]}, is running but did not respond{cause}."
    elif all(node.reachability in NO_REPORT for node in state.nodes):
        why = "Cannot find the primary, because no node could be queried."
    causes = tuple(f"{n.name}: {n.silence}." for n in state.nodes if n.reachability in NO_REPORT)
    raise Refused(f"{why} {refused}".rstrip(), next=remedy, details=causes, unchanged=not refused)


def require_not_superseded(state: ClusterState) -> None:
    """Raise Refused if the primary still runs although a later election has begun."""
    if state.primary is not None and state.overtaken:
        raise Refused(
            f"A failover away from {state.primary.name} was started but not finished (election "
            f"number {state.term}).",
            next=inv("failover"),
        )


def possible_primaries(state: ClusterState) -> tuple[NodeState, ...]:
    """Return the nodes that timed out and may be the primary.

    If a majority responds, there are none, because it would get the primary's heartbeats. The
    exception is a node that was just elected.
    """
    if elected := connectivity.unresponsive_new_primary(state):
        return (state.node(elected),)
    if len(state.answering) >= state.topology.majority:
        return ()
    return tuple(n for n in state.nodes if n.reachability in TIMED_OUT and n.kind is Kind.DATA)


def timeout_message(nodes: Sequence[NodeState]) -> str:
    """Return a message that the nodes timed out, and may respond to another try."""
    names = " and ".join(n.name for n in nodes)
    return f"{names} did not respond in time, possibly because of high load. Try again."
