"""Finds the nodes that `drain` has taken out of service, and the related problems.

Pure.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from datetime import UTC, datetime

from pgha.messages.advice import Remedy, inv
from pgha.messages.problem import Problem
from pgha.protocol.report import Drain, Drains, Role
from pgha.status.problems import quorum_shortage
from pgha.status.state import ClusterState, ContainerStatus, NodeState
from pgha.status.updates import latest_record

# Problem codes that are reported even for a drained node: they apply whether or not it runs.
_CODES_REPORTED_WHEN_DRAINED = frozenset({"disk-low", "disk-hangs"})


def latest_drain_list(state: ClusterState) -> Drains:
    """Return the newest drain list that any node has.

    The lists can differ, because a node may have been unreachable during a change.
    """
    lists = (node.report.drains for node in state.nodes if node.report)
    return max(lists, key=lambda each: each.serial, default=Drains())


def outdated_drain_lists(state: ClusterState) -> dict[str, Drains]:
    """Return the drain lists of responding nodes that differ from the newest, by node name.

    If the newest list became unreachable, an outdated one would make a failure look like a drain.
    """
    latest = latest_drain_list(state)
    lists = {node.name: node.report.drains for node in state.answering if node.report}
    return {name: each for name, each in lists.items() if each != latest}


def has_stale_reboot_entry(state: ClusterState) -> bool:
    """Tell whether a rolling reboot has ended, but some node still lists it as in progress."""
    outdated = outdated_drain_lists(state).values()
    return not latest_drain_list(state).reboots and any(each.reboots for each in outdated)


def drained_nodes(state: ClusterState) -> dict[str, Drain]:
    """Return the drains of the nodes that are really out of service: stopped or unresponsive."""
    listed = (
        drain for drain in latest_drain_list(state).nodes if drain.node in state.topology.names
    )
    return {drain.node: drain for drain in listed if not _is_in_service(state.node(drain.node))}


def _is_in_service(node: NodeState) -> bool:
    """Tell whether a node is in service, even if it is listed as drained.

    A failover may have promoted a drained node, if no other node was left.
    """
    assignment = node.report.assignment if node.report else None
    return assignment is not None and (
        assignment.role is Role.PRIMARY or (node.answers and not assignment.stopped)
    )


def end_drain_command(name: str) -> str:
    """Return the command line that puts a drained node back in service."""
    return inv("drain", name, end=True)


def describe_drain(drain: Drain) -> str:
    """Describe a drain in one sentence.

    Example: "db2 was drained at 2026-12-21 10:30 UTC by ann@desk: new kernel."
    """
    since = f"{datetime.fromtimestamp(drain.since, UTC):%Y-%m-%d %H:%M} UTC"
    why = f": {drain.reason.rstrip('.')}" if drain.reason else ""
    return f"{drain.node} was drained at {since} by {drain.by}{why}."


def without_drained(state: ClusterState) -> ClusterState:
    """Return the state with drained nodes marked unreachable, so that plans skip them."""
    return state.with_nodes(
        *(
            NodeState(n.name, n.kind, n.host, ContainerStatus.UNKNOWN, error="it is drained")
            for n in map(state.node, drained_nodes(state))
        )
    )


def skip_drained_node_problems(
    state: ClusterState, problems: Iterable[Problem]
) -> Iterator[Problem]:
    """Yield the problems, except those that are expected because their node is drained."""
    out = drained_nodes(state)
    return (p for p in problems if p.node not in out or p.code in _CODES_REPORTED_WHEN_DRAINED)


def needs_drained_nodes(state: ClusterState) -> bool:
    """Tell whether writes are blocked without a drained node, because another node was lost."""
    out = drained_nodes(state)
    others = [node for node in state.answering if node.name not in out]
    if state.primary is None:
        return bool(out) and len(others) < state.topology.majority
    return bool(out) and quorum_shortage(state) is not None


def needed_drained_node_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield a problem for each reachable drained node that is needed for a majority.

    Ending the drain is the quickest way to restore writes.
    """
    for name in drained_nodes(state) if needs_drained_nodes(state) else ():
        if state.node(name).container is not ContainerStatus.UNKNOWN:
            message = f"Writes have stopped: there is no majority without {name}, which is drained."
            yield Problem("drained-needed", name, message, end_drain_command(name))


def drain_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield notices about drains and rolling reboots, which do not affect the verdict."""
    listed, out, names = latest_drain_list(state), drained_nodes(state), state.topology.names
    left = [name for name, _ in listed.reboots if name in names]
    resume = inv("update", hosts=True) if latest_record(state).updates_hosts else inv("reboot")
    for drain in (each for each in listed.nodes if each.node in names):
        name = drain.node
        if name in out:
            remedy = resume if name in left else end_drain_command(name)
            yield Problem("drained", name, describe_drain(drain), remedy)
        else:
            message = (
                f"{name} is still in service: the drain started by {drain.by} has not finished. "
                "Cancel it with --end, or run it again to finish it."
            )
            remedy = Remedy(end_drain_command(name), ", or ", inv("drain", name))
            yield Problem("drain-unfinished", name, message, remedy)
    if left:
        message = f"The rolling reboot has not finished. Remaining nodes: {' and '.join(left)}."
        yield Problem(
            "rebooting", None, message, Remedy(resume, ", or ", inv("reboot", cancel=True))
        )
    else:
        yield from _outdated_list_problems(state)


def _outdated_list_problems(state: ClusterState) -> Iterator[Problem]:
    earlier = {drain.node for each in outdated_drain_lists(state).values() for drain in each.nodes}
    ended = earlier - {drain.node for drain in latest_drain_list(state).nodes}
    for name in (each for each in state.topology.names if each in ended):
        message = f"{name} is back in service, but some nodes still list {name} as drained."
        yield Problem("drain-unfinished", name, message, end_drain_command(name))
    if has_stale_reboot_entry(state):
        message = "The rolling reboot has ended, but some nodes still list it as in progress."
        yield Problem("rebooting", None, message, inv("reboot", cancel=True))


def with_drain_list(state: ClusterState, drains: Drains) -> ClusterState:
    """Return the state as it will be once every reporting node has this drain list."""
    return state.with_nodes(
        *(replace(n, report=replace(n.report, drains=drains)) for n in state.nodes if n.report)
    )
