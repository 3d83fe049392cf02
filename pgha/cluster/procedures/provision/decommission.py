"""Decommissions a host that has left the cluster and is still running.

Its data is kept.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from dataclasses import replace

from pgha.checks.site import Site
from pgha.checks.survey import all_containers, survey_networks
from pgha.cluster.connections import ClusterAccess
from pgha.cluster.context import Context
from pgha.cluster.procedures.provision.swarm import firewall_removal, run_on_hosts
from pgha.commands import docker
from pgha.hosts.engine import fetch_engine_info
from pgha.limits import DOCKER_S, HALT_S
from pgha.messages.errors import Unreachable
from pgha.operations import swarm_managers
from pgha.operations.execute import Outcome, execute, unobserved_state
from pgha.operations.plan import Plan, Run, stages, unchecked_step
from pgha.operations.units import inspect_units, plan_units
from pgha.protocol.topology import Node
from pgha.provision.container import CLUSTER_LABEL


def detach_former_hosts(context: Context, departed: Sequence[Node]) -> Iterator[Outcome]:
    """Make a one-node cluster independent of its former hosts, which are about to be deleted."""
    access = context.access
    with context.changing.locked("apply"):
        site = survey_networks(access.reach, access.provision)
        yield run_on_hosts(
            context, swarm_managers.plan_manager_demotions(site, access.topology.cluster)
        )
        for node in departed:
            yield decommission_host(context, node.name, node)


def decommission_host(context: Context, old: str, node: Node | None = None) -> Outcome:
    """Remove the old host's unit and firewall, and take it out of the Swarm.

    Raises Refused or Failed.
    """
    access, topology = context.access, context.access.topology
    node = node or replace(
        topology.nodes[0], name=old, host=old, container=f"{topology.cluster}-{old}"
    )
    with contextlib.closing(access.with_nodes((node,))) as wide:
        try:
            plan = _plan_decommissioning(wide, survey_networks(access.reach, access.provision), old)
        except Unreachable:
            note = (
                f"The removed host {old} is unreachable and still has data and private keys. "
                "Erase its disk before reusing or discarding it."
            )
            plan = Plan("", notes=(note,))
        if not plan.stages:
            return Outcome(plan, (), unobserved_state(topology), 0.0)
        return execute(
            plan, unobserved_state(wide.topology), wide.world, context.changing.guarded()
        )


def _plan_decommissioning(access: ClusterAccess, site: Site, old: str) -> Plan:
    """Plan the decommissioning of the host `old`.

    site: a survey of the remaining hosts.
    Raises Unreachable if the old host does not respond.
    """
    host, cluster = access.reach.host(old), access.topology.cluster
    member = fetch_engine_info(host, timeout_s=DOCKER_S).swarm.node
    running = [each for each in all_containers(host).values() if each.running]
    ours = [each.name for each in running if each.labels.get(CLUSTER_LABEL) == cluster]
    seen = inspect_units(access.reach, access.topology, (old,), access.credentials.sudo)
    stop = Run((docker.stop(*ours, timeout_s=int(HALT_S)),))
    leaving = swarm_managers.plan_host_retirement(
        site, cluster, old, member, is_idle=len(ours) == len(running)
    )
    leaves = leaving.stages and not leaving.notes
    return Plan(
        f"Decommission the old host {old}",
        stages(
            *plan_units(access.provision, seen, remove=True).stages,
            unchecked_step(f"Stop the containers on {old}", old, stop) if ours else None,
            *leaving.stages,
            # A host that stays in the Swarm still needs its firewall.
            *(firewall_removal(access, (old,)).stages if leaves or not member else ()),
        ),
        notes=(f"{old} is stopped. Its disk still has data and private keys.", *leaving.notes),
    )
