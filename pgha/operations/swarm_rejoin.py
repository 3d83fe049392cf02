"""Plans to bring hosts back that have left the Swarm, as some installers force them to.

Does no I/O. In ha mode, a host has the same name as its node.
"""

from __future__ import annotations

from pgha.checks.managers import leave_advice
from pgha.checks.networks import network_obstacles
from pgha.checks.site import Site
from pgha.checks.swarm import dead_members, swarm_plan
from pgha.commands import docker
from pgha.limits import HALT_S
from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.operations.networks import network_stages
from pgha.operations.plan import Plan, Run, Step, stages, unchecked_step
from pgha.operations.swarm_managers import eviction_step
from pgha.provision.container import Provision
from pgha.provision.local_proxy import GATEWAY, container_name
from pgha.status.state import ClusterState, ContainerStatus, NodeState


def plan_rejoin(state: ClusterState, site: Site, provision: Provision) -> Plan:
    """Plan to rejoin the hosts, and to remove the containers that have lost their networks.

    `start` then creates those again. Raises Refused.
    """
    swarms = {host.name: host.engine.swarm for host in site.hosts if host.engine}
    if not provision.topology.swarm or len(swarms) < len(site.hosts):
        return Plan("")
    outside = {name for name, swarm in swarms.items() if swarm.state == "inactive"}
    existing = (n for n in state.nodes if n.container is not ContainerStatus.MISSING or n.report)
    stranded = [node for node in existing if node.detached or node.host in outside]
    if not stranded:
        return Plan("")
    if advice := leave_advice(state, swarms):
        raise Refused(advice[0], next=advice[1], unchanged=True)
    if obstacles := network_obstacles(site, provision):
        message = "Cannot bring the hosts back into the Swarm."
        raise Refused(message, details=obstacles, next=inv("start"), unchanged=True)
    plan = swarm_plan(site, provision)
    # A host's former membership still holds its node's address.
    former = (each for each in dead_members(site, provision) if each not in plan.dead)
    return Plan(
        f"Bring {' and '.join(node.host for node in stranded)} back into the Swarm",
        stages(
            *(eviction_step(member, plan.head) for member in former),
            *network_stages(site, provision),
            tuple(_removal_step(node, provision) for node in stranded),
        ),
    )


def _removal_step(state: NodeState, provision: Provision) -> Step:
    node = provision.topology.node(state.name)
    stop = (docker.stop(node.container, timeout_s=int(HALT_S)),) * state.running
    names = filter(None, (container_name(provision, GATEWAY), node.pooler, node.container))
    run = Run((*stop, docker.remove(*names, force=True)), HALT_S + 30)
    title = f"Remove {node.name}'s containers, which have lost their networks"
    return unchecked_step(title, node.name, run)
