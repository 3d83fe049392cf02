"""`failover` and `failback`: move the primary to another node."""

from __future__ import annotations

from functools import partial

from pgha.cluster.attempts import escalate_on_failure
from pgha.cluster.changing import Confirm, Operation
from pgha.cluster.context import Context
from pgha.messages.advice import inv
from pgha.operations import policies
from pgha.operations.execute import Outcome
from pgha.operations.failover import switchover
from pgha.operations.membership import require_standby
from pgha.operations.plan import Plan
from pgha.status.state import ClusterState


def failover(
    context: Context, to: str | None, *, force: bool, dry_run: bool, confirm: Confirm | None
) -> Outcome:
    """Move the primary. Raises Usage for an unknown node, before any host is contacted."""
    if to is not None:
        context.access.topology.node(to)

    def plan(state: ClusterState) -> Plan:
        # Without a primary, even a cluster's only node may need to be promoted.
        if to is None and state.primary is not None and not (state.overtaken or state.promoted):
            require_standby(state.topology, "fail over")
        return switchover.failover(
            state,
            to,
            force=force,
            elects=True,  # If no standby streams, elect one that is close behind; do not refuse.
        )

    command = inv("failover", to=to or None, force=force)
    with escalate_on_failure(context.access, command, dry_run=dry_run):
        return _move_primary(context, policies.FAILOVER, plan, dry_run=dry_run, confirm=confirm)


def failback(context: Context, *, force: bool, dry_run: bool, confirm: Confirm | None) -> Outcome:
    """Move the primary to MASTER_NODE."""
    plan = partial(switchover.failback, force=force)
    return _move_primary(context, policies.FAILBACK, plan, dry_run=dry_run, confirm=confirm)


def _move_primary(
    context: Context,
    policy: policies.Policy,
    plan: Operation,
    *,
    dry_run: bool,
    confirm: Confirm | None,
) -> Outcome:
    """Lock and observe the cluster, then plan the move and execute it."""
    return context.changing.change(
        policy,
        plan,
        rest=True,  # Also read stopped nodes from their volumes, to learn their term and WAL.
        dry_run=dry_run,
        confirm=confirm,
    )
