"""The membership part of `apply`: finds the nodes to add or remove, and plans those changes."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cache
from typing import TYPE_CHECKING

from pgha.checks.survey import survey
from pgha.cluster.connections import ClusterAccess
from pgha.cluster.procedures.configuration.image_check import check_image
from pgha.commands import docker
from pgha.commands.base import Command
from pgha.commands.docker_json import get_objects, get_text, parse_json_lines
from pgha.limits import DOCKER_S
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Failed, Refused
from pgha.operations.apply.changes import ChangeSet, changes_on_remaining_nodes
from pgha.operations.apply.electorate import JoinMove, MemberList, Move, plan_member_moves
from pgha.operations.apply.members import (
    JoinContext,
    agent_members,
    membership_changes,
    membership_phases,
    require_ready,
)
from pgha.operations.apply.pair import NodeDiff
from pgha.operations.apply.wanted import FILES_TO_READ, desired_nodes
from pgha.operations.change import Change, Cost, merge_changes, with_single_node_costs
from pgha.operations.effects import Impact
from pgha.protocol import paths
from pgha.protocol.report import Report
from pgha.provision.actual import ActualNode, read_actual
from pgha.provision.keys import with_new_keys
from pgha.provision.own_certificates import require_valid_user_certificates
from pgha.provision.shared import read_shared_config
from pgha.settings.removed_nodes import has_ssh_destinations
from pgha.settings.topology import LOCAL_HOST, Kind, Node, Topology, Volumes
from pgha.settings.variables import Mode, Settings, SynchronousMode
from pgha.status.connectivity import sends_heartbeats
from pgha.waiting import Deadline

if TYPE_CHECKING:
    from pgha.status.state import ClusterState


@dataclass(frozen=True)
class MembershipChange:
    """A difference between the cluster's actual members and those in the env file.

    access: connections to all nodes, including those that the env file no longer names.
    now: the member list in effect; if two lists are in use, the one that is being replaced.
    moves: the steps that lead from `now` to the env file's list.
    named: connections to only the nodes that the env file names.
    """

    access: ClusterAccess
    now: MemberList
    moves: tuple[Move, ...]
    named: ClusterAccess

    def prepare(
        self, state: ClusterState, actual: Mapping[str, ActualNode] | None = None
    ) -> tuple[str, ChangeSet]:
        """Return the title and the work of the membership change.

        Raises Refused if nodes cannot join or leave now, or if another change in the env file could
        not be applied afterwards.
        """
        will_be = electorate_of(self.named.topology)
        require_valid_user_certificates(self.named.settings, self.named.topology)
        actual = actual or read_actual(self.named.reach, self.named.provision, FILES_TO_READ)
        found = self._remaining_setting_changes(actual)
        require_ready(state, self.now, will_be)
        # A new node is created from the new image, so check that image first.
        check_image(self.access, state, actual)

        @cache
        def join_context() -> JoinContext:
            coming = (move.node.name for move in self.moves if isinstance(move, JoinMove))
            first = next((name for name in coming if not state.node(name).answers), "")
            return replace(
                _gather_join_inputs(self.named, self.access, state, self.now, will_be), first=first
            )

        made = membership_phases(self.now, self.moves, join_context)
        if self.named.topology.has_one_node:
            found = tuple(with_single_node_costs(found))
        merged = merge_changes((*membership_changes(self.now, will_be), *found))
        restarts = any(change.cost is Cost.RESTART for change in found)
        impact = Impact.POSSIBLE_SWITCHOVER if restarts and len(will_be.nodes) > 1 else None
        work = ChangeSet(merged, tuple(made), impact=impact)
        return "Update cluster membership to match the env file", work

    def _remaining_setting_changes(self, now: Mapping[str, ActualNode]) -> tuple[Change, ...]:
        """Return the other settings that will still differ once the membership has changed."""
        named = self.named
        will = desired_nodes(named.provision, now)
        text = will[named.topology.home].files[str(paths.NODE)]
        there = {
            name: _after_membership_change(a, json.loads(text))
            for name, a in now.items()
            if a.files
        }
        pairs = {name: NodeDiff(there[name], will[name]) for name in there}
        return changes_on_remaining_nodes(pairs, named.settings.postgres_version)


def _after_membership_change(actual: ActualNode, wanted: Mapping[str, object]) -> ActualNode:
    """Return a node's configuration as it will be after the membership change.

    Only the commit rule is updated; addresses stay as they are.
    """
    node = json.loads(actual.files[str(paths.NODE)])
    node["quorum_commit"] = wanted["quorum_commit"]
    text = json.dumps(node, indent=2) + "\n"
    return replace(actual, files={**actual.files, str(paths.NODE): text})


def electorate_of(topology: Topology) -> MemberList:
    """Return the voters and the commit rule that the settings call for."""
    return MemberList(topology.nodes, topology.quorum_commit)


def find_membership_change(access: ClusterAccess) -> MembershipChange | None:
    """Return the pending membership change, or None if all nodes agree with the env file.

    Raises Refused if the change cannot be started.
    """
    state, will_be = access.whole(patient=True), electorate_of(access.topology)
    members = [n for n in state.answering if n.report and not n.report.initialising]
    if all(_has_desired_membership(n.report, will_be) for n in members):
        return None
    member_lists = {n.name: _read_member_list(access, n.name) for n in members}
    lists = {name: each for name, (each, _) in member_lists.items()}
    used = tuple(lists.values())
    names = access.topology.names
    gone = {n.name: n for each in used for n in each.nodes if n.name not in names}
    # These nodes were about to join when the env file was changed again.
    left = {
        n.name: n
        for _, each in member_lists.values()
        for n in each
        if n.name not in (*names, *gone)
    }
    gone |= left
    wide = access.with_nodes(tuple(gone.values()))
    seen = wide.whole(patient=True)
    try:
        require_ssh_to_departing_nodes(wide.settings, seen, tuple(gone))
    except Refused:
        wide.close()
        raise
    first = _nodes_to_remove_first(wide, seen, will_be, tuple(gone.values()))
    waits = access.settings.synchronous_mode is SynchronousMode.AUTO
    behind = any(set(n.report.members) != set(agent_members(n.report)) for n in members if n.report)
    found = plan_member_moves(used, will_be, waits=waits, first=first, behind=behind)
    if found is None:
        wide.close()
        lines = (f"{name} lists {', '.join(each.names)}." for name, each in lists.items())
        raise Refused(
            "The nodes disagree about cluster membership.",
            next=inv("status"),
            details=tuple(lines),
            unchanged=True,
        )
    now, moves = found
    if left:
        with_them = replace(now, nodes=(*now.nodes, *left.values()))
        return MembershipChange(wide, with_them, (now, *moves), access)
    return MembershipChange(wide, now, moves, access)


def _has_desired_membership(report: Report | None, will_be: MemberList) -> bool:
    """Tell whether a node's membership already matches the desired one.

    With more than two nodes, a change of the commit rule alone is ignored here: it is applied while
    all nodes are stopped. An older image reports neither that rule nor its agent's voters.
    """
    assert report is not None
    if set(report.members) != set(will_be.names):
        return False
    if report.joining or set(agent_members(report)) != set(report.members):
        return False
    return len(will_be.nodes) > 2 or report.quorum_commit in (None, will_be.quorum_commit)


def _read_member_list(access: ClusterAccess, name: str) -> tuple[MemberList, tuple[Node, ...]]:
    """Read a node's node.json, and return its voters and the nodes that were about to join."""
    words = Command(("cat", str(paths.NODE)), user="postgres")
    command = docker.exec_in(access.topology.node(name).container, words)
    answer = access.reach.host(name).answer(command, Deadline(DOCKER_S))
    known = {n.name: n for n in access.topology.nodes}
    try:
        document = json.loads(answer.stdout)
        counted, joining = (
            tuple(known.get(m["name"]) or _departing_node(access, m) for m in document.get(key, ()))
            for key in ("nodes", "joining")
        )
        return MemberList(counted, bool(document["quorum_commit"])), joining
    except (ValueError, KeyError) as error:
        raise Failed(f"Invalid node list on {name}: {error!r}", next=inv("doctor")) from error


def _departing_node(access: ClusterAccess, member: Mapping[str, str]) -> Node:
    """Build a `Node` for a member that the env file no longer names.

    Its volume paths are left empty, because nothing needs them.
    """
    name, single = member["name"], access.settings.mode is Mode.SINGLE
    container = f"{access.topology.cluster}-{name}"
    return Node(
        name=name,
        kind=Kind(member["kind"]),
        host=LOCAL_HOST if single else name,
        address=member["address"],
        container=container,
        volumes=Volumes("", "", "", "", "", None),
        slot=member["slot"],
        pooler=f"{container}-pooler" if access.settings.pooler_port else "",
    )


def require_ssh_to_departing_nodes(
    settings: Settings, state: ClusterState, departing: tuple[str, ...]
) -> None:
    """Raise Refused if a departing node still runs, but its SSH address is no longer known.

    The node would otherwise be treated as lost, and would keep running.
    """
    if settings.mode is Mode.SINGLE or not has_ssh_destinations(settings):
        return
    for name in departing:
        silent = not state.node(name).answers and name not in dict(settings.leaving_ssh)
        if silent and sends_heartbeats(state, name):
            raise Refused(
                f"Cannot remove {name}: it is still running but unreachable over SSH, so pgha "
                "cannot stop it.",
                details=(f"Specify its SSH address: LEAVING_SSH={name}=[USER@]HOST[:PORT].",),
                next=Remedy("add that line to the env file").then(inv("apply")),
                unchanged=True,
            )


def _nodes_to_remove_first(
    all_nodes: ClusterAccess, state: ClusterState, will_be: MemberList, departing: tuple[Node, ...]
) -> frozenset[str]:
    """Return the departing nodes that must be removed before any node joins.

    Those are the unreachable ones, and those whose address or directories a new node will get.
    """
    coming = [n for n in will_be.nodes if not state.node(n.name).answers]
    addresses = {n.address for n in coming}
    places = {path for n in coming for path in n.volumes.all()}
    found = {n.name for n in departing if n.address in addresses or not state.node(n.name).answers}
    for node in departing:
        if node.name not in found and node.host in {n.host for n in coming}:
            result = all_nodes.reach.host(node.name).run(
                docker.inspect(node.container), timeout_s=DOCKER_S, check=False
            )
            mounts = (m for d in parse_json_lines(result.stdout) for m in get_objects(d, "Mounts"))
            if places & {get_text(mount, "Source") for mount in mounts}:
                found.add(node.name)
    return frozenset(found)


def _gather_join_inputs(
    named: ClusterAccess,
    all_nodes: ClusterAccess,
    state: ClusterState,
    now: MemberList,
    will_be: MemberList,
) -> JoinContext:
    """Gather what new nodes are created from: a survey of the hosts, and the cluster's keys.

    New keys are generated for each node that does not exist yet.
    """
    assert state.primary is not None
    made = [n for n in will_be.nodes if n.name in now.names or state.node(n.name).answers]
    there = replace(all_nodes.topology, nodes=tuple(dict.fromkeys((*now.nodes, *made))))
    shared_config = read_shared_config(all_nodes.reach, there, state.primary.name)
    cluster_secrets = shared_config.cluster_secrets
    for node in will_be.nodes:
        if node not in there.nodes:
            cluster_secrets = with_new_keys(
                cluster_secrets, named.settings, named.topology, node.name
            )
    site = survey(named.reach, named.provision)
    return JoinContext(
        named.provision, site, replace(shared_config, cluster_secrets=cluster_secrets)
    )


Others = MembershipChange  # Its name in earlier releases.
