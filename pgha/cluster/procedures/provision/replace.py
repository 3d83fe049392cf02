"""`replace`: a new host takes a node's place, and the old host is decommissioned.

LEAVING_SSH names the old host until the end, so running the same command again finishes an
interrupted run.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context
from pgha.cluster.lockouts import read_lockouts
from pgha.cluster.procedures.configuration.apply import apply_to_nodes
from pgha.cluster.procedures.maintenance.recovery import recover
from pgha.cluster.procedures.provision.decommission import decommission_host
from pgha.cluster.procedures.provision.new_hosts import NewHosts, require_membership_changeable
from pgha.cluster.procedures.provision.setup import CommandPhase
from pgha.cluster.procedures.provision.swarm import update_swarm
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Usage
from pgha.operations.effects import Impact
from pgha.operations.execute import Outcome, unobserved_state
from pgha.operations.lockouts import lockouts_from_stopping_node
from pgha.operations.membership import require_standby
from pgha.operations.plan import Plan
from pgha.settings import replace_node
from pgha.settings.new_file import read_host
from pgha.settings.placing import rewrite
from pgha.status.state import ContainerStatus


def replace_host(
    context: Context, old: str, new: str, *, dry_run: bool, confirm: Confirm | None
) -> Outcome:
    """Replace the node `old` with a node on the host `new`.

    Raises Usage for invalid hosts, Refused before anything is changed, and Failed if a step fails.
    """
    settings = context.settings
    if not context.access.topology.swarm:
        raise Usage(
            "All nodes of this cluster are on this machine, so there is no host to replace.",
            next=Remedy("to rebuild a node: ", inv("recovery", force=True, node="NODE")),
        )
    lost = "If the node's host is lost, see docs/guides/disaster-recovery.md."
    require_standby(context.access.topology, "replace a host without a standby", lost)
    member, host = replace_node.node_at(settings, read_host(old, 1)), read_host(new, 2)
    name, edits = replace_node.node_at(settings, host), dict[str, str]()
    if not member and not name:
        names = ", ".join(context.access.topology.names)
        raise Usage(f"{old} is not a node of this cluster. Its nodes are {names}.")
    if member and member != name:
        name, edits = (
            replace_node.new_node_name(settings, host),
            replace_node.replace_edits(settings, member, host),
        )
        require_membership_changeable(context, member)
    ways = settings.leaving_ssh
    old = member or next((node for node, way in ways if old in (str(way), way.host)), old)
    if not member and old not in dict(ways):
        title = f"{name} is already in the cluster and {old} is not: nothing to do."
        return Outcome(Plan(title), (), unobserved_state(context.access.topology), 0.0)
    hosts = NewHosts(context, "replace", (name,), edits)
    after = hosts.context
    if old == name:
        plan = hosts.outline(Plan(f"Rebuild {name} on its reinstalled host"))
        return hosts.add(
            plan, _rebuild_phases(after, name, confirm), dry_run=dry_run, confirm=confirm
        )
    notes = tuple(
        replace_node.follow_up_steps(
            after.settings, old, after.provision_with_addresses().topology.node(name)
        )
    )
    loses = f"{old} will leave the cluster." * bool(edits)
    state = context.access.whole(patient=True)
    primary = state.primary
    impact = Impact.SWITCHOVER if primary and primary.name == old else Impact.POSSIBLE_SWITCHOVER
    plan = hosts.outline(
        Plan(f"Replace {old} with {name}", loses=loses, notes=notes, impact=impact),
        f"Remove {old} from the cluster and the Swarm; keep its data",
    )
    if member:  # Otherwise an interrupted run has warned already.
        node = context.access.topology.node(old)
        barriers = lockouts_from_stopping_node(after.access.provision, node, leaves=True)
        plan = replace(plan, effects=read_lockouts(context.access, state, barriers))
    parts = (
        partial(apply_to_nodes, after, dry_run=False, confirm=confirm, announced=old),
        partial(decommission_host, after, old),
    )
    outcome = hosts.add(plan, parts, dry_run=dry_run, confirm=confirm)
    if not dry_run:
        others = {node: way for node, way in after.settings.leaving_ssh if node != old}
        rewrite(
            hosts.source.own, hosts.source.with_values(replace_node.leaving_ssh_variable(others))
        )
    effects = tuple(dict.fromkeys((*plan.effects, *outcome.plan.effects)))
    return replace(outcome, plan=replace(outcome.plan, effects=effects))


def _rebuild_phases(context: Context, name: str, confirm: Confirm | None) -> Iterator[CommandPhase]:
    state = context.access.whole(patient=True)
    if state.node(name).container is ContainerStatus.MISSING or state.half_replaced(name):
        yield partial(update_swarm, context, dry_run=False)
        yield partial(recover, context, name, force=True, dry_run=False, confirm=confirm)
