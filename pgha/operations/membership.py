"""Preconditions on the nodes that are checked before any plan is made.

Does no I/O.
"""

from __future__ import annotations

from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Refused
from pgha.operations.plan import Plan, Verb
from pgha.protocol import old_images, verbs
from pgha.protocol.topology import Topology
from pgha.status.drains import describe_drain, drained_nodes, end_drain_command
from pgha.status.source_server import FOLLOW, followed_source_server
from pgha.status.state import ClusterState, ContainerStatus
from pgha.status.upgrade import major_versions, upgrade_progress

REVERT_NODE_LIST = Remedy("revert the node list in the env file")


def require_matching_members(state: ClusterState) -> None:
    """Raise Refused if the nodes' member lists differ from the env file's.

    A command that took too few nodes for a majority could promote a node beside a primary that has
    a real majority. During an `apply`, each node has one of two lists whose majorities always share
    a node; all commands then work, using the env file's list.
    """
    node = state.of_another_cluster
    if node is None or node.report is None or _is_member_change_in_progress(state):
        return
    counted, named = ", ".join(node.report.members), ", ".join(state.topology.names)
    message = f"{node.name}'s member list is {counted}, but the env file lists {named}"
    if not state.answering:
        raise Refused(
            f"{message}. A stopped cluster cannot add or remove nodes.",
            next=REVERT_NODE_LIST.then(inv("start")),
            unchanged=True,
        )
    raise Refused(f"{message}.", next=inv("apply"), unchanged=True)


def _is_member_change_in_progress(state: ClusterState) -> bool:
    """Tell whether the member lists are those of a membership change in progress.

    At least one initialized node must have exactly the env file's list, and no list may differ from
    it by more than one node.
    """
    names = set(state.topology.names)
    lists = [
        set(n.report.members) for n in state.readable if n.report and not n.report.initialising
    ]
    return names in lists and all(len(each ^ names) <= 1 for each in lists)


def require_own_directories(state: ClusterState) -> None:
    """Raise Refused if a node's directories belong to another cluster.

    This happens if an env file is copied and given another cluster name. A second PostgreSQL on the
    same directories would destroy that cluster's data.
    """
    ours = state.topology.cluster
    for node in state.nodes:
        if node.report is not None and node.report.cluster not in ("", ours):
            theirs, place = node.report.cluster, state.topology.node(node.name).volumes.etc_pgpool
            raise Refused(
                f"The directories of {node.name} belong to the cluster {theirs}, not to {ours}.",
                details=(
                    f"{theirs} keeps its configuration in {place} on {node.host}.",
                    f"For a separate cluster, give {ours} a different VOLUME_ROOT in its env file.",
                    f"To use the existing cluster, set COMPOSE_PROJECT_NAME={theirs}.",
                ),
                unchanged=True,
            )


def require_not_following_source(state: ClusterState) -> None:
    """Raise Refused while the nodes still follow a source server, and are not a cluster yet."""
    if server := followed_source_server(state):
        raise Refused(
            f"The migration is not finished: the nodes are still standbys of {server}.",
            next=FOLLOW,
            details=(
                "To keep replicating, run init with --follow. To finish the migration, use "
                "--take-over instead. To start over: inv init -f",
            ),
            unchanged=True,
        )


def require_no_upgrade(state: ClusterState) -> None:
    """Raise Refused while an upgrade, or its rollback, is unfinished."""
    progress = upgrade_progress(state)
    if progress is not None and progress.blocks_nodes:
        raise Refused(progress.unfinished_message, next=progress.remedy, unchanged=True)


def require_version(state: ClusterState, version: int) -> None:
    """Raise Refused if the nodes' PostgreSQL version differs from POSTGRES_VERSION."""
    if others := {*major_versions(state).values()} - {version}:
        raise Refused(
            f"The cluster has PostgreSQL {max(others)}, but POSTGRES_VERSION is {version}. This "
            "command needs them to match.",
            next=Remedy(f"set POSTGRES_VERSION={max(others)} in the env file").then(inv("build")),
            unchanged=True,
        )


def require_known_verbs(state: ClusterState, plan: Plan) -> None:
    """Raise OldImage if a plan that replaces no container needs a verb that a node lacks."""
    reports = {node.name: node.report for node in state.answering if node.report}
    old_images.require_verbs(
        (reports[step.node], verbs.BY_NAME[step.action.name])
        for step in plan.steps
        if isinstance(step.action, Verb) and step.node in reports
    )


def require_reachable_host(state: ClusterState) -> None:
    """Raise Refused if no host responds, since any plan would then be a guess."""
    if any(node.container is not ContainerStatus.UNKNOWN for node in state.nodes):
        return
    reasons = tuple(dict.fromkeys(node.error for node in state.nodes if node.error))
    if len(reasons) == 1:
        raise Refused(f"{reasons[0].rstrip('.')}.", next=inv("status"), unchanged=True)
    raise Refused(
        "All Docker hosts of the cluster are unreachable.",
        next=inv("status"),
        details=reasons,
        unchanged=True,
    )


def require_undrained(state: ClusterState, node: str | None = None) -> None:
    """Raise Refused if `node` is drained, or, with None, if any node is."""
    for drain in drained_nodes(state).values():
        if node in (None, drain.node):
            why = f"{describe_drain(drain)} End the drain first."
            raise Refused(why, next=end_drain_command(drain.node), unchanged=True)


def require_standby(topology: Topology, action: str, *otherwise: str) -> None:
    """Raise Refused for a cluster of one node.

    action: what cannot be done, such as `fail over`.
    otherwise: alternatives to suggest.
    """
    if topology.has_one_node:
        raise Refused(
            f"Cannot {action}: {topology.home} is the only node.",
            details=otherwise,
            next=Remedy(
                "to add a standby and a witness: ", inv("grow", *["HOST", "HOST"] * topology.swarm)
            ),
            unchanged=True,
        )
