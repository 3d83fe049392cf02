"""`restart`: restart the nodes one after another, the primary last."""

from __future__ import annotations

from dataclasses import replace

from pgha.cluster.attempts import escalate_on_failure
from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context
from pgha.messages.advice import inv
from pgha.operations import policies
from pgha.operations.apply import changes
from pgha.operations.apply.risks import switchover_slot_warning
from pgha.operations.change import RESTART_DOWNTIME
from pgha.operations.execute import Outcome
from pgha.provision.actual import read_actual
from pgha.status.state import ClusterState


def restart(
    context: Context, node: str | None, *, dry_run: bool, confirm: Confirm | None
) -> Outcome:
    """Restart `node`, or every node in turn."""
    if node is not None:
        context.access.topology.node(node)
    reach, provision = context.access.reach, context.provision_with_addresses()

    def prepare(state: ClusterState) -> tuple[str, changes.ChangeSet]:
        work = changes.restart(state, provision, read_actual(reach, provision, ()), node)
        title = f"Restart {node or 'every node in turn'}"
        if state.topology.has_one_node:
            title = f"Restart {state.topology.home}, with {RESTART_DOWNTIME}"
            if not dry_run:
                context.listener.said(f"Expect {RESTART_DOWNTIME}.")
        return title, replace(work, loses=switchover_slot_warning(state, work))

    command = inv("restart", node=node or None)
    with escalate_on_failure(context.access, command, dry_run=dry_run):
        return context.changing.in_turn(policies.RESTART, prepare, dry_run=dry_run, confirm=confirm)
