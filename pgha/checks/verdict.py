"""Computes the verdict of `status` and `doctor`, including checks that query the hosts."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from pgha.checks.image_age import with_common_image_ids
from pgha.checks.managers import check_detached_nodes, check_managers
from pgha.hosts.reach import Reach
from pgha.messages.advice import inv
from pgha.messages.problem import Problem
from pgha.status.connectivity import is_isolated_in_swarm, sends_heartbeats
from pgha.status.document import Status
from pgha.status.drains import drained_nodes
from pgha.status.state import ClusterState, ContainerStatus
from pgha.status.verdict import Verdict, assess_cluster


def status_with_hosts(reach: Reach, state: ClusterState) -> Status:
    """Return the cluster's status, taking its hosts' images and Swarm managers into account."""
    verdict, problems = assess_cluster(with_common_image_ids(reach, state))
    if detached := check_detached_nodes(reach, state):
        # These nodes' other problems follow from it, and their remedies would fail.
        others = (p for p in problems if p.node not in {each.node for each in detached})
        verdict = Verdict.DEGRADED if verdict is Verdict.HEALTHY else verdict
        return Status(state, verdict, (*detached, *others))
    problems = tuple(_with_neighbours(reach, state, each) for each in problems)
    managers = check_managers(reach, state)
    if verdict is Verdict.HEALTHY and not all(each.is_news for each in managers):
        return Status(state, Verdict.DEGRADED, (*managers, *problems))
    return Status(state, verdict, (*problems, *managers, *check_lost_hosts(state)))


def _with_neighbours(reach: Reach, state: ClusterState, problem: Problem) -> Problem:
    """Name the other clusters that the remedy would interrupt."""
    if not (
        problem.code == "unheard" and problem.node and is_isolated_in_swarm(state, problem.node)
    ):
        return problem
    # Imported late: other runs of `status` do not need it.
    from pgha.checks.neighbours import describe_neighbours, fetch_tenants

    others = describe_neighbours(fetch_tenants(reach.host, (problem.node,)), state.topology.cluster)
    warning = f" That also restarts the cluster {others}: drain its node there first."
    return replace(problem, message=problem.message + warning * bool(others))


def check_lost_hosts(state: ClusterState) -> Iterator[Problem]:
    """Suggest `replace` for each host that neither this machine nor any node can reach."""
    if not state.topology.swarm or state.primary is None:
        return
    unknown = (node for node in state.nodes if node.container is ContainerStatus.UNKNOWN)
    for name in (node.name for node in unknown if not node.logging_in):
        if not sends_heartbeats(state, name) and name not in drained_nodes(state):
            message = f"Neither this machine nor any node can reach {name}. Its host may be lost."
            remedy = inv("replace", name, "NEW_HOST")
            yield Problem("host-lost", name, message, remedy, is_news=True)
