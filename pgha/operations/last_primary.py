"""Finds the node that was the primary when the cluster stopped.

Does no I/O.
"""

from __future__ import annotations

from pgha.messages.advice import AGAIN, inv
from pgha.messages.errors import Refused
from pgha.operations.primary import timeout_message
from pgha.protocol.report import Role
from pgha.settings.topology import Kind
from pgha.status import connectivity
from pgha.status.reverted_data import describe_reverted_data
from pgha.status.state import TIMED_OUT, ClusterState, NodeState


class FailoverRequired(Refused):
    """No node was certainly the last primary, so a failover must choose one."""


def last_primary(state: ClusterState) -> NodeState:
    """Return the node that was the primary of the highest term.

    Raises Refused unless all of the following make that certain:

    * A majority is readable, so any node that was elected later has the vote of one of them.
    * The node's data is of the highest term that any node knows. A term above its timeline means
      that a failover was begun, whose winner may have acknowledged writes.
    * No node has more WAL on that timeline, which would mean that the primary's disk was reverted
      to an earlier state.
    """
    _require_majority(state)
    claims = [n for n in state.readable if _is_assigned_primary(n)]
    if not claims and connectivity.primary_reported_by_agents(state) is not None:
        raise Refused(f"{connectivity.describe_missing_primary(state)}. Try again.", next=AGAIN)
    if not claims:
        fenced = [
            n.name for n in state.readable if n.report and n.report.assignment.role is Role.FENCED
        ]
        why = f" {' and '.join(fenced)} had been stopped and demoted." if fenced else ""
        unread = [n for n in state.nodes if n not in state.readable]
        who = "No reachable node" if unread else "No node"
        raise FailoverRequired(
            f"{who} is marked as the primary, so there is no primary to start.{why} A standby "
            "must be promoted.",
            next=inv("failover"),
            details=tuple(f"{n.name}: {n.silence}." for n in unread),
        )
    newest = max(n.timeline or 0 for n in claims)
    last = [n for n in claims if n.timeline == newest]
    later = [n for n in state.readable if (n.term or 0) > newest]
    if later:
        raise FailoverRequired(
            f"{last[0].name} cannot start as the primary: {later[0].name} reports that a failover "
            f"away from {last[0].name} was started.",
            next=inv("failover"),
        )
    if len(last) > 1:
        names = " and ".join(n.name for n in last)
        raise Refused(
            f"Split brain: the data directories of {names} are both marked as primary.",
            next=inv("status"),
        )
    older = describe_reverted_data(state, last[0])
    if older:
        raise FailoverRequired(f"{older} Fail over to promote the best node.", next=inv("failover"))
    return last[0]


def has_last_primary(state: ClusterState) -> bool:
    """Tell whether there is a certain last primary, which `start` could start."""
    try:
        last_primary(state)
    except Refused:
        return False
    return True


def _is_assigned_primary(node: NodeState) -> bool:
    assigned = node.report is not None and node.report.assignment.role is Role.PRIMARY
    return assigned and node.kind is Kind.DATA and node.has_data and node.timeline is not None


def _require_majority(state: ClusterState) -> None:
    known, majority = state.readable, state.topology.majority
    late = [n for n in state.nodes if n.reachability in TIMED_OUT]
    if len(known) < majority <= len(known) + len(late):
        raise Refused(f"Cannot determine the last primary: {timeout_message(late)}", next=AGAIN)
    if len(known) < majority:
        silent = [n for n in state.nodes if n.report is None]
        # A stopped node is read by a helper container, which needs the image. (`failover` reports
        # what may be lost by continuing without the unreadable nodes.)
        lacks_image = any("No such image" in n.error for n in silent)
        otherwise = inv("failover") if known else inv("status")
        raise Refused(
            f"Cannot determine the last primary: {len(known)} of {len(state.nodes)} nodes "
            f"reported their state, but {majority} are needed.",
            next=inv("build") if lacks_image else otherwise,
            details=tuple(f"{n.name}: {n.silence}." for n in silent),
        )
    if not any(n.has_data for n in known):
        for node in (n for n in known if n.postgres and n.postgres.error):
            assert node.postgres is not None
            refusal = Refused(
                f"Cannot start {node.name}: {node.postgres.error}.", next=inv("status")
            )
            refusal.failed_on = node.name
            raise refusal
        raise Refused("No node has data, so there is no cluster to start.", next=inv("init"))
