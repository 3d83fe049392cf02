"""Plans `apply` for a changed node list, adding or removing one node at a time.

Does no I/O.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial

from pgha.checks.preflight import (
    format_aside_directories,
    node_rebuild_obstacles,
    non_empty_volumes,
    removes_an_obstacle,
)
from pgha.checks.site import Site
from pgha.limits import CHANGE_VOTERS_S
from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.messages.problem import on_host
from pgha.operations.apply.electorate import (
    JoinMove,
    MemberList,
    Move,
    drops_before_stopping,
    update_order,
)
from pgha.operations.apply.remove_node import (
    plan_switchover_before_removal,
    removal_note,
    removal_stages,
)
from pgha.operations.apply.rolling import Phase
from pgha.operations.change import Change, Cost
from pgha.operations.conditions import Condition, container_runs, has_role
from pgha.operations.membership import REVERT_NODE_LIST
from pgha.operations.networks import network_stages
from pgha.operations.peers import admit_peers
from pgha.operations.plan import Plan, Stage, Step, stages, verb
from pgha.operations.recovery.rejoin import has_valid_slot, primary_to_follow, recopy_step
from pgha.operations.recovery.replace import add_ssh_keys_step, prepare_rebuilt_node_step
from pgha.operations.steps import (
    can_follow,
    confirm,
    create_and_start_container,
    first_copy,
    follow,
    mark_initialized,
    route_pgpool,
)
from pgha.protocol import old_images, verbs
from pgha.protocol.old_images import OldImage
from pgha.protocol.report import Report, Role
from pgha.provision.container import Provision
from pgha.provision.shared import SharedConfig
from pgha.settings.topology import Node
from pgha.status.state import ClusterState, NodeState


@dataclass(frozen=True)
class JoinContext:
    """What is needed to create new nodes.

    provision: the provisioning according to the env file.
    site: what exists on the hosts.
    shared_config: what all nodes share, including the keys of the new nodes.
    first: the first node to be created. Its phase connects all new hosts, which `site` does not
        show afterwards.
    """

    provision: Provision
    site: Site
    shared_config: SharedConfig
    first: str = ""


def membership_phases(
    now: MemberList, moves: Sequence[Move], context: Callable[[], JoinContext]
) -> Iterator[Phase]:
    """Yield a phase for each move, and a switchover phase before the primary is removed."""
    last = next((move for move in reversed(moves) if isinstance(move, MemberList)), now)
    staying = replace(now, nodes=tuple(n for n in now.nodes if n.name in last.names))
    # A new node's Pgpool-II does not list a departing node, and the other nodes do not list the new
    # one yet. So a node that stays must be the primary in between.
    exchanges = len(staying.nodes) < min(len(now.nodes), len(last.nodes))
    if exchanges:
        yield Phase(partial(plan_switchover_before_removal, before=now, after=staying), hold=True)
    for move in moves:
        if isinstance(move, JoinMove):
            yield Phase(partial(plan_join, node=move.node, now=now, join_context=context()))
            continue
        if set(now.names) - set(move.names):
            yield Phase(
                partial(plan_switchover_before_removal, before=now, after=move),
                hold=True,
                later=exchanges,
            )
        yield Phase(partial(plan_member_list_change, before=now, after=move))
        now = move


def membership_changes(now: MemberList, wanted: MemberList) -> Iterator[Change]:
    """Yield the membership changes as they are shown to the user."""
    for node in wanted.nodes:
        if node.name not in now.names:
            price = "a copy of the data, no downtime" if node.carries_data else "nothing"
            yield Change(node.name, "-", _describe_kind(node), Cost.NOTHING, (node.name,), price)
    for node in now.nodes:
        if node.name not in wanted.names:
            price = "nothing; a switchover if it is the primary"
            yield Change(node.name, _describe_kind(node), "-", Cost.NOTHING, (node.name,), price)
    if now.quorum_commit != wanted.quorum_commit:
        words = ("the primary only", "a majority")
        was, will_be = words[now.quorum_commit], words[wanted.quorum_commit]
        yield Change("a commit waits for", was, will_be, Cost.NOTHING, wanted.names)


def _describe_kind(node: Node) -> str:
    return "a data node" if node.carries_data else "the witness"


def has_settled_list(report: Report | None, members: MemberList) -> bool:
    """Tell whether a node and its agent have exactly this member list, and no other joiners."""
    joining = set(report.joining if report else ())
    return _has_member_list(report, members) and joining <= set(members.joining)


def _has_member_list(report: Report | None, members: MemberList) -> bool:
    return (
        report is not None
        and report.agent is not None
        and set(report.members) == set(report.agent.members) == set(members.names)
        and report.quorum_commit == members.quorum_commit
    )


def agent_members(report: Report) -> tuple[str, ...]:
    """Return the members that a node's agent uses, or the list on disk if it reports none."""
    return (report.agent.members if report.agent else ()) or report.members


def _lists_member(report: Report | None, name: str) -> bool:
    """Tell whether both a node's member list and its agent include the node `name`.

    They differ if a change was interrupted before the agent read the new list.
    """
    return report is not None and name in report.members and name in agent_members(report)


def require_ready(state: ClusterState, now: MemberList, wanted: MemberList) -> None:
    """Raise Refused unless every remaining node follows the primary and can take a new list."""
    stay = [state.node(n.name) for n in now.nodes if n.name in wanted.names]
    primary = primary_to_follow(state)
    for node in stay:
        if not node.answers:
            raise Refused(
                f"Cannot add or remove nodes. {node.name}: {node.silence}.",
                next=inv("status"),
                unchanged=True,
            )
        # After a failover during the change, this node and the new primary may not list each other
        # yet.
        known = _lists_member(node.report, primary.name) and _lists_member(
            primary.report, node.name
        )
        if node is not primary and known and not state.streams(node.name):
            raise Refused(
                f"Cannot add or remove nodes while {node.name} is not replicating from "
                f"{primary.name}.",
                next=REVERT_NODE_LIST.then(inv("recovery")),
                unchanged=True,
            )
    if primary.report is not None and primary.report.assignment.voters:
        raise Refused(
            f"{primary.name} was promoted with --force, and some nodes have not rejoined since. "
            "They must rejoin before you add or remove nodes.",
            next=REVERT_NODE_LIST.then(inv("recovery")),
            unchanged=True,
        )
    old = [n.name for n in stay if n.report and not old_images.knows(n.report, verbs.Members)]
    if old:
        raise OldImage(
            old_images.describe(f"The image of {old[0]}", "to support adding or removing nodes"),
            next=REVERT_NODE_LIST.then(inv("build")).then(inv("apply")),
            unchanged=True,
        )


# --- adding a node ---


def plan_join(state: ClusterState, node: Node, now: MemberList, join_context: JoinContext) -> Plan:
    """Plan to create `node`, copy the data to it and make it follow the primary.

    The node is not a voter yet: it keeps the mark of an unfinished `init` until it is in the member
    list.

    Its pooler is created later, with the other settings. Until the primary lists the node, its
    agent gets no heartbeats from a primary, and a pooler could have no databases.ini, without
    which PgBouncer does not start.
    """
    primary, seen = primary_to_follow(state), state.node(node.name)
    if state.streams(node.name):
        return Plan(f"{node.name} is already replicating from {primary.name}")
    term, ready = primary.timeline or 0, seen.answers and seen.report is not None
    copied = None
    if node.carries_data and not (ready and seen.has_data):
        copied = first_copy(node.name, primary.name, term)
    elif node.carries_data and not can_follow(seen, primary):
        copied = recopy_step(seen, primary.name, term)
    moved = () if ready else non_empty_volumes(join_context.site, node)
    where = (
        format_aside_directories(moved, join_context.shared_config.cluster_secrets.stamp)
        if moved
        else ""
    )
    return Plan(
        f"Create {on_host(node.name, node.host)}, replicating from {primary.name}",
        stages(
            *(() if ready else _creation_stages(state, node, now, join_context)),
            _admit_peer_steps(state, node, now, join_context),
            _retain_wal_step(node, primary.name),
            copied,
            follow(node.name, primary.name, term),
        ),
        notes=(f"The previous files were moved to {where}.",) if moved else (),
    )


def _creation_stages(
    state: ClusterState, node: Node, now: MemberList, context: JoinContext
) -> tuple[Stage, ...]:
    found = node_rebuild_obstacles(state, context.site, context.provision, node)
    if found:
        remedy = inv("build") if removes_an_obstacle(inv("build"), found) else ""
        remedy = inv("setup") if context.site.of(node).engine is None else remedy
        raise Refused(f"Cannot create {node.name}.", next=remedy, details=found)
    shared, nodes = context.shared_config, _as_json((*now.nodes, node))
    knows = {**shared.node, "nodes": nodes, "quorum_commit": now.quorum_commit}
    others = [n for n in now.nodes if state.node(n.name).answers]
    has_files = bool(non_empty_volumes(context.site, node))
    return stages(
        *(network_stages(context.site, context.provision) if node.name == context.first else ()),
        tuple(add_ssh_keys_step(other, shared.cluster_secrets, node) for other in others),
        prepare_rebuilt_node_step(
            context.site, context.provision, replace(shared, node=knows), node, has_files
        ),
        create_and_start_container(context.provision, node, ()),
    )


def _admit_peer_steps(
    state: ClusterState, node: Node, now: MemberList, context: JoinContext
) -> tuple[Step, ...]:
    """Return the steps that let the nodes admit each other by address.

    They are needed only if ports are published, now or according to the env file.
    """
    if "inside" not in context.shared_config.node and not context.provision.settings.publish:
        return ()
    everybody = (*now.nodes, *context.provision.topology.nodes)
    there = (*(n for n in now.nodes if state.node(n.name).answers), node)
    return tuple(admit_peers(each, everybody) for each in there if each.carries_data)


def _retain_wal_step(node: Node, primary: str) -> Step:
    return Step(
        f"Retain WAL for {node.name} on {primary}",
        primary,
        has_role(primary, Role.PRIMARY),
        verb(verbs.Expect(json.dumps(_as_json((node,))[0]))),
        Condition(
            f"{primary} keeps WAL for {node.name}",
            (primary,),
            lambda s: has_valid_slot(s, node.name),
        ),
    )


# --- changing the member list ---


def plan_member_list_change(state: ClusterState, before: MemberList, after: MemberList) -> Plan:
    """Plan to give every node the member list `after`, one node at a time.

    A departing node is stopped before the last node drops it. As long as one node lists it, the
    next run can detect that the change was interrupted.
    """
    primary = primary_to_follow(state)
    order = update_order(before, after, primary.name)
    due = [name for name in order if not has_settled_list(state.node(name).report, after)]
    steps = [_set_member_list_step(name, before, after) for name in due]
    coming = [n for n in after.nodes if n.name not in before.names]
    leaving = [n for n in before.nodes if n.name not in after.names]
    marked = [n for n in coming if _is_initializing(state.node(n.name)) or n.name in due]
    if not due and not marked:
        return Plan(f"All {len(after.nodes)} nodes already have the same member list")
    first = [s for s in steps if s.node in {n.name for n in coming}]
    rest = [s for s in steps if s not in first]
    # The primary's agent attaches the standbys afterwards; some of them may be about to leave.
    up = state.to_attach(primary.name, ())
    return Plan(
        _plan_title(coming, leaving, after),
        stages(
            # This checks the majority of the member list that applied until now.
            replace(
                confirm(primary.name, primary.timeline or 0),
                title=f"Check that {primary.name}'s commits reach a majority of nodes",
            ),
            *first,
            tuple(route_pgpool(n.name, primary.name, up) for n in marked),
            tuple(mark_initialized(n.name) for n in marked),
            *rest[:-1],
            *(step for n in leaving for step in _drop_last_peer_steps(primary, n, before, after)),
            *(stage for n in leaving for stage in removal_stages(state, n, after)),
            *rest[-1:],
        ),
        notes=tuple(removal_note(state, n) for n in leaving),
    )


def _drop_last_peer_steps(
    primary: NodeState, node: Node, before: MemberList, after: MemberList
) -> tuple[Step, ...]:
    """Return the steps that make the primary's last peer a non-voter while that peer runs.

    The primary keeps the peer under `joining` until it is stopped, so that the next run finds it
    after an interruption.
    """
    listed = primary.report is not None and node.name in primary.report.members
    if not listed or not drops_before_stopping(before, after):
        return ()

    def recorded(state: ClusterState) -> bool:
        report = state.node(primary.name).report
        return report is not None and node.name in report.joining

    ensures = Condition(f"{primary.name} has recorded {node.name}", (primary.name,), recorded)
    drop = _set_member_list_step(
        primary.name, before, replace(after, joining=(*after.joining, node.name))
    )
    return (
        replace(_retain_wal_step(node, primary.name), ensures=ensures),
        replace(drop, title=f"Remove {node.name} from {primary.name}'s quorum"),
    )


def _plan_title(coming: list[Node], leaving: list[Node], after: MemberList) -> str:
    if coming:
        return f"Add {coming[0].name} to the cluster's member list"
    if leaving:
        return f"Remove {leaving[0].name} from the cluster"
    return f"Switch to {'quorum commit' if after.quorum_commit else 'asynchronous replication'}"


def _is_initializing(node: NodeState) -> bool:
    return node.report is not None and node.report.initialising


def _set_member_list_step(name: str, before: MemberList, after: MemberList) -> Step:
    """Return the step that sets the member list of the node `name` to `after`.

    The step runs only if every other responding node has either `before` or `after`.
    """

    def test(state: ClusterState) -> bool:
        others = (state.node(n) for n in after.names if n != name)
        reports = [node.report for node in others if node.answers]
        return all(
            _has_member_list(r, before)
            or _has_member_list(r, after)
            or _is_still_joining(r, before)
            for r in reports
        )

    nodes = json.dumps(_as_json(after.nodes))
    members = verbs.Members(nodes, quorum_commit=after.quorum_commit, joining=tuple(after.joining))
    return Step(
        f"Set {name}'s member list to {', '.join(after.names)}",
        name,
        container_runs(name) & Condition("the other member lists agree", after.names, test),
        verb(members, CHANGE_VOTERS_S),
        Condition(
            f"{name} lists the cluster members {', '.join(after.names)}",
            (name,),
            lambda s: has_settled_list(s.node(name).report, after),
        ),
    )


def _is_still_joining(report: Report | None, before: MemberList) -> bool:
    """Tell whether the node is still joining; its member list then does not matter."""
    return report is not None and report.initialising and report.node not in before.names


def _as_json(nodes: Iterable[Node]) -> list[dict[str, str]]:
    """Return the nodes in the format of node.json."""
    return [
        {"name": n.name, "kind": n.kind.value, "address": n.address, "slot": n.slot} for n in nodes
    ]


Ground = JoinContext  # Its name in earlier releases.
