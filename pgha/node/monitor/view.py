"""One node's view of the cluster: the nodes' reports, assessed by the rules of `status`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from itertools import pairwise

from pgha.messages.advice import Remedy, inv, with_env_flag
from pgha.messages.problem import Problem
from pgha.node.monitor.failovers import Failover
from pgha.node.state import Member, Node
from pgha.protocol.monitoring import Monitoring, NodeLocation
from pgha.protocol.report import Report
from pgha.protocol.topology import Kind, Topology, Volumes
from pgha.protocol.topology import Node as Placed
from pgha.status.certificates import expiring_certificate_problems
from pgha.status.document import Status, status_of, with_proxy_faults
from pgha.status.drains import drained_nodes
from pgha.status.state import ClusterState, ContainerStatus, NodeState
from pgha.status.updates import (
    image_age_problems,
    packages_dates,
    running_programs,
    update_remedy,
    vulnerability_problems,
)

# For each node: when its report was created, by the monotonic clock, and the report.
Reports = Mapping[str, tuple[float, Report]]
_NEED_ALL_HOSTS = ("recovery", "start", "restart", "apply")


@dataclass(frozen=True)
class View:
    """The result of one observation of the cluster.

    me: the observing node.
    at: the time, in seconds since 1970.
    answering: the nodes whose monitors responded, including this node.
    failovers: the known failovers, oldest first.
    late: the nodes whose monitors did not respond, although they did recently and the agent gets
        their heartbeats.
    leader: the primary according to the agent.
    victim: the node that a drill is breaking; "" if none.
    """

    me: str
    at: float
    status: Status
    answering: tuple[str, ...]
    failovers: tuple[Failover, ...] = ()
    late: tuple[str, ...] = ()
    leader: str | None = None
    victim: str = ""

    @property
    def own(self) -> NodeState:
        return self.status.state.node(self.me)

    @property
    def sends_alerts(self) -> bool:
        """Whether this node creates the alerts: the primary does, else the first reachable node.

        A node whose monitor is merely slow keeps that duty; otherwise two nodes on a busy machine
        would send the same alert.
        """
        there = [n for n in self.status.state.topology.names if n in (*self.answering, *self.late)]
        # A drained node sends no alerts, so it must not keep another node from sending them.
        there = [n for n in there if n not in drained_nodes(self.status.state)] or there
        primary = self.leader or self.status.primary
        return self.me == (primary if primary in there else there[0])

    @property
    def has_majority(self) -> bool:
        return len(self.status.state.answering) >= self.status.state.topology.majority


def topology_of(node: Node, monitoring: Monitoring) -> Topology:
    """Build the topology from this node's member list.

    The networks' names stay empty, since only operators' commands need them.
    """
    places = {place.name: place for place in monitoring.places}
    return Topology(
        node.cluster,
        tuple(_member_placement(node, member, places.get(member.name)) for member in node.nodes),
        node.nodes[0].name,
        node.quorum_commit,
        *("", "", "", "", ""),
        read_balance=node.read_balance,
        swarm=monitoring.swarm,
        prefer=node.preferred,
        never_primary=node.never_primary_nodes,
    )


def _member_placement(node: Node, member: Member, place: NodeLocation | None) -> Placed:
    """Return a member's placement.

    `place` is None for a node that has just joined, which is in node.json before it is in
    monitor.json.
    """
    place = place or NodeLocation(member.name, member.name, ("its volume",) * 3)
    config, archive, data = place.directories
    volumes = Volumes(config, "", "", "", archive, data or None)
    container = f"{node.cluster}-{member.name}"
    kind = Kind(member.kind)
    return Placed(member.name, kind, place.host, member.address, container, volumes, member.slot)


def assess_reports(
    topology: Topology,
    reports: Reports,
    me: str,
    env: str,
    now: float,
    proxies: Callable[[ClusterState], Iterable[Problem]] = lambda _: (),
) -> Status:
    """Assess the reports as `status` does, with remedies in the form that operators type.

    proxies: returns the problems of the hosts' proxies.
    """
    state = ClusterState(
        topology, tuple(_node_state(topology, n, reports, me) for n in topology.nodes)
    )
    seen = with_proxy_faults(status_of(state), tuple(proxies(state)))
    aged = image_age_problems(packages_dates(state), now, update_remedy(state))
    vulnerable = vulnerability_problems(running_programs(state), update_remedy(state))
    problems = (*seen.problems, *expiring_certificate_problems(state, now), *vulnerable, *aged)
    reworded = (
        replace(
            p,
            message=as_user_command(p.message, env),
            remedy=as_user_command(remedy_despite_silence(state, p.remedy), env),
        )
        for p in problems
    )
    return replace(seen, problems=tuple(reworded))


def remedy_despite_silence(state: ClusterState, remedy: str) -> str:
    """Return `status` in place of a command that could fail because a host is down.

    A node cannot tell why another one is silent, but `status` can, and it works without that host.
    """
    command = Remedy(remedy).steps[0].command
    silent = [n for n in state.nodes if not n.answers and n.name not in drained_nodes(state)]
    if command is None or not silent or command.command not in _NEED_ALL_HOSTS:
        return remedy
    named = dict(pairwise(command.flags)).get("--node")
    is_local = command.command == "recovery" and named and state.node(named).answers
    return remedy if is_local and not state.overtaken else inv("status")


def as_user_command(text: str, env: str) -> str:
    """Turn `inv recovery` into `pgha recovery -e prod`; `pgha` needs no tasks file."""
    return with_env_flag(text, env or None, program="pgha")


def _node_state(topology: Topology, node: Placed, reports: Reports, me: str) -> NodeState:
    """Return a node's state from its report.

    A node cannot query Docker, so it assumes that the container of a node that does not respond is
    running.
    """
    running, shell = ContainerStatus.RUNNING, f"ssh {node.host}" if topology.swarm else ""
    seen = NodeState(node.name, node.kind, node.host, running, shell=shell)
    if node.name not in reports:
        return replace(seen, error=f"{me} cannot reach it.")
    at, report = reports[node.name]
    return replace(seen, report=report, seen_at=at)
