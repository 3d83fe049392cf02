"""Plans the removal of a node: switch over, stop it, and keep its data.

Does no I/O.
"""

from __future__ import annotations

from dataclasses import replace

from pgha.commands import docker
from pgha.commands.base import Command
from pgha.limits import HALT_S
from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.messages.problem import on_host
from pgha.operations.apply.electorate import MemberList
from pgha.operations.conditions import has_role, services_stopped
from pgha.operations.failover.switchover import failover
from pgha.operations.plan import Plan, Run, Stage, stages, step_on_running_node, verb
from pgha.operations.recovery.rejoin import primary_to_follow
from pgha.operations.startstop import stop_container
from pgha.programs.sending import program
from pgha.protocol import verbs
from pgha.protocol.report import Role
from pgha.provision.files import AUTHORIZED, KNOWN_HOSTS
from pgha.settings.topology import Kind, Node
from pgha.status.state import ClusterState, ContainerStatus


def plan_switchover_before_removal(
    state: ClusterState, before: MemberList, after: MemberList
) -> Plan:
    """Plan a switchover if the primary is not in the member list `after`."""
    primary = primary_to_follow(state)
    if primary.name in after.names:
        return Plan(f"{primary.name} stays the primary")
    candidates = [
        n
        for n in state.nodes
        if n.name in after.names and n.kind is Kind.DATA and state.streams(n.name)
        if n.name not in state.topology.never_primary
    ]
    if not candidates:
        raise Refused(
            f"{primary.name} cannot be removed: it is the primary, and no standby can take over.",
            next=inv("status"),
        )
    candidate = max(
        candidates, key=lambda n: (state.topology.priority(n.name), n.position or 0)
    ).name
    return failover(restrict_to_members(state, before), candidate)


def restrict_to_members(state: ClusterState, members: MemberList) -> ClusterState:
    """Return the cluster state restricted to a member list, without nodes not yet created."""
    there = {n.name for n in state.nodes if n.container is not ContainerStatus.MISSING}
    nodes = tuple(n for n in members.nodes if n.name in there)
    topology = replace(state.topology, nodes=nodes, quorum_commit=members.quorum_commit)
    return ClusterState(topology, tuple(state.node(n.name) for n in nodes))


def removal_stages(state: ClusterState, node: Node, after: MemberList) -> tuple[Stage, ...]:
    """Return the stages that stop a departing node and remove its SSH keys from the others.

    Its services stay stopped, and its container is not deleted.
    """
    seen = state.node(node.name)
    places = (AUTHORIZED, node.name, KNOWN_HOSTS, node.address)
    words = Command((*program("node_keys.sh"), *places), user="postgres")
    halt = step_on_running_node(
        f"Stop {node.name}'s services",
        node.name,
        verb(verbs.Halt("all", reason="it left the cluster"), HALT_S),
        services_stopped(node.name),
    )
    # Require the same primary: after a failover, the departing node may be the primary, and the
    # only node that can be one.
    no_failover = has_role(primary_to_follow(state).name, Role.PRIMARY)
    return stages(
        replace(halt, needs=halt.needs & no_failover) if seen.answers else None,
        stop_container(node) if seen.running else None,
        tuple(
            step_on_running_node(
                f"Remove {node.name}'s SSH keys from {n.name}",
                n.name,
                Run((docker.exec_in(n.container, words),)),
            )
            for n in after.nodes
            if n.address != node.address and state.node(n.name).answers
        ),
    )


def removal_note(state: ClusterState, node: Node) -> str:
    where = f"The container and directories of {on_host(node.name, node.host)} were not deleted"
    if state.node(node.name).container is ContainerStatus.UNKNOWN:
        return f"{where}. The host is unreachable, so the container may still be running."
    return f"{where}. The container is stopped."


hand_over = plan_switchover_before_removal  # Its name in earlier releases.
