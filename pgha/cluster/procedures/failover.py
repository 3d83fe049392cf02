"""`failover` and `failback`."""

from __future__ import annotations

from functools import partial

from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context
from pgha.operations.execute import Outcome
from pgha.operations.failover import switchover


def failover(
    context: Context, to: str | None, *, force: bool, dry_run: bool, confirm: Confirm | None
) -> Outcome:
    """Move the primary. Raises Usage for an unknown node, before any host is contacted."""
    if to is not None:
        context.access.topology.node(to)
    plan = partial(switchover.failover, to=to, force=force)
    return context.changing.change("failover", plan, rest=True, dry_run=dry_run, confirm=confirm)


def failback(context: Context, *, force: bool, dry_run: bool, confirm: Confirm | None) -> Outcome:
    """Move the primary to MASTER_NODE."""
    plan = partial(switchover.failback, force=force)
    return context.changing.change("failback", plan, rest=True, dry_run=dry_run, confirm=confirm)
