"""`grow`: add nodes on new hosts, while clients keep working."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial

from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context
from pgha.cluster.procedures.configuration.apply import apply_to_nodes
from pgha.cluster.procedures.maintenance.failover import failover
from pgha.cluster.procedures.provision.new_hosts import NewHosts, require_membership_changeable
from pgha.cluster.procedures.provision.setup import CommandPhase
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Usage
from pgha.operations.apply.repair import stopped_primary
from pgha.operations.effects import Impact
from pgha.operations.execute import Outcome
from pgha.operations.plan import Plan
from pgha.protocol.topology import Topology
from pgha.settings import grow_plan
from pgha.settings.new_file import read_hosts
from pgha.settings.replace_node import node_at


def grow(
    context: Context, host_args: Sequence[str], *, dry_run: bool, confirm: Confirm | None
) -> Outcome:
    """Add a node on each of the given hosts.

    Raises Usage for invalid hosts, Refused before anything is changed, and Failed if a step fails.
    """
    if isinstance(host_args, str):
        raise TypeError("hosts must be a list of hosts, not a string.")
    settings, topology = context.settings, context.access.topology
    listed = {
        host: node_at(settings, host)
        for host in read_hosts(_hosts_or_local_names(topology, host_args))
    }
    edits = grow_plan.grow_edits(settings, [host for host, node in listed.items() if not node])
    names = [name for key, name in edits.items() if key.endswith("_NODE")] or [*listed.values()]
    if edits:
        require_membership_changeable(context)
    hosts = NewHosts(context, "grow", names, edits)
    after, named = hosts.context, " and ".join(names)
    notes = tuple(
        grow_plan.follow_up_steps(after.settings, after.provision_with_addresses().topology, names)
    )
    # A switchover may be needed, because the primary's memory settings depend on the new hosts.
    impact = Impact.POSSIBLE_SWITCHOVER if edits else None
    plan = hosts.outline(Plan(f"Add {named} to the cluster", notes=notes, impact=impact))
    outcome = hosts.add(plan, _join_phases(after, confirm), dry_run=dry_run, confirm=confirm)
    if outcome.plan.stages:
        return outcome
    return replace(outcome, plan=Plan(f"The cluster already includes {named}: nothing to do."))


def _join_phases(context: Context, confirm: Confirm | None) -> Iterator[CommandPhase]:
    is_down = stopped_primary(context.access.whole(patient=True))
    # Give the agents time to elect a primary. They will not if pgha itself stopped the primary.
    if is_down and (stopped := stopped_primary(context.changing.settled())):
        # Use `failover`: `start` would refuse if the other nodes have begun an election meanwhile.
        yield partial(failover, context, stopped, force=False, dry_run=False, confirm=None)
    yield partial(apply_to_nodes, context, dry_run=False, confirm=confirm)


def _hosts_or_local_names(topology: Topology, host_args: Sequence[str]) -> Sequence[str]:
    """Return the given hosts, or for a local cluster the names of its second and third node."""
    if topology.swarm and not host_args:
        raise Usage("Specify the new hosts.", next=inv("grow", "HOST", "HOST"))
    if host_args and not topology.swarm:
        raise Usage(
            "Cannot add hosts: with MODE=single, all nodes run on this machine.",
            next=Remedy("to grow to three nodes on this machine: ", inv("grow")),
        )
    unused = (name for name in ("node-1", "node-2", "node-3") if name not in topology.names)
    return host_args or (*topology.names[1:], *unused)[:2]
