"""`apply` with a changed node list: the intermediate member lists, and each phase's steps."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pgha.messages.errors import Refused
from pgha.operations.apply.electorate import (
    JoinMove,
    MemberList,
    moves_between,
    plan_member_moves,
    update_order,
)
from pgha.operations.apply.members import membership_changes, plan_member_list_change, require_ready
from pgha.operations.apply.remove_node import plan_switchover_before_removal
from pgha.operations.membership import require_matching_members
from pgha.protocol.report import Agent, Role
from pgha.status.connectivity import missing_heartbeats
from tests.unit.builders import (
    cluster,
    missing,
    primary,
    silent,
    standby,
    stopped,
    three_and_a_witness,
    three_data_nodes,
    two_and_a_witness,
    two_nodes,
    witness,
)


def member_list_of(topology) -> MemberList:
    return MemberList(topology.nodes, topology.quorum_commit)


TWO, TWO_AND_WITNESS = member_list_of(two_nodes()), member_list_of(two_and_a_witness())
THREE, FOUR = member_list_of(three_data_nodes()), member_list_of(three_and_a_witness())


def describe_moves(moves) -> list[str]:
    return [
        f"{move.node.name} joins"
        if isinstance(move, JoinMove)
        else f"{' '.join(move.names)}{'' if move.quorum_commit else ', asynchronous'}"
        for move in moves
    ]


def with_member_lists(state, default, **others):
    """Return the state in which each node and its agent have the given member list.

    others: the lists of the nodes that do not have `default`.
    """

    def with_list(node):
        mine = others.get(node.name.replace("-", "_"), default)
        if node.report is None or mine is None:
            return node
        agent = Agent(True, 1, "node-0", members=mine.names)
        report = replace(
            node.report, members=mine.names, quorum_commit=mine.quorum_commit, agent=agent
        )
        return replace(node, report=report)

    return replace(state, nodes=tuple(map(with_list, state.nodes)))


def test_two_nodes_enable_quorum_commit_before_the_witness_becomes_a_voter() -> None:
    assert describe_moves(moves_between(TWO, TWO_AND_WITNESS, waits=True)) == [
        "node-2 joins",
        "node-0 node-1",
        "node-0 node-1 node-2",
    ]


def test_quorum_commit_is_disabled_only_after_the_witness_is_removed() -> None:
    assert describe_moves(moves_between(TWO_AND_WITNESS, TWO, waits=True)) == [
        "node-0 node-1",
        "node-0 node-1, asynchronous",
    ]


def test_a_new_node_is_added_before_the_old_is_removed_unless_that_is_lost() -> None:
    other = replace(THREE.nodes[2], name="node-9", address="10.0.0.99")
    wanted = replace(THREE, nodes=(*THREE.nodes[:2], other))
    assert describe_moves(moves_between(THREE, wanted, waits=True)) == [
        "node-9 joins",
        "node-0 node-1 node-9 node-2",
        "node-0 node-1 node-9",
    ]
    assert describe_moves(moves_between(THREE, wanted, waits=True, first={"node-2"})) == [
        "node-0 node-1",
        "node-9 joins",
        "node-0 node-1 node-9",
    ]


def test_consecutive_member_lists_differ_by_exactly_one_change() -> None:
    every = (TWO, TWO_AND_WITNESS, THREE, FOUR)
    for now in every:
        for wanted in every:
            last = now
            for move in moves_between(now, wanted, waits=True):
                if isinstance(move, MemberList):
                    assert last.steps_to(move) + (last.quorum_commit != move.quorum_commit) == 1
                    assert move.quorum_commit or len(move.nodes) < 3
                    last = move
            assert last.is_as(wanted)


def test_the_primary_gets_an_odd_member_list_first_and_an_even_one_last() -> None:
    assert update_order(TWO, TWO_AND_WITNESS, "node-0") == ("node-2", "node-0", "node-1")
    assert update_order(TWO_AND_WITNESS, TWO, "node-0") == ("node-1", "node-0")
    assert update_order(THREE, FOUR, "node-1") == ("node-3", "node-0", "node-2", "node-1")


def test_an_interrupted_member_change_is_finished_or_reverted_first() -> None:
    now, moves = plan_member_moves((FOUR, THREE, FOUR), FOUR, waits=True)
    assert now.is_as(THREE)
    assert describe_moves(moves) == ["node-0 node-1 node-2 node-3"]
    # The env file lists the previous nodes again, so the change is reverted.
    now, moves = plan_member_moves((FOUR, THREE), THREE, waits=True)
    assert now.is_as(FOUR)
    assert describe_moves(moves) == ["node-0 node-1 node-2"]
    assert plan_member_moves((TWO, FOUR), FOUR, waits=True) is None


def test_a_new_voter_is_added_to_one_member_list_at_a_time() -> None:
    state = cluster(
        *(primary("node-0"), standby("node-1"), standby("node-2")),
        witness("node-3", initialising=True),
        of=three_and_a_witness(),
    )
    state = with_member_lists(state, THREE, node_3=FOUR)
    whole = "node-0, node-1, node-2, node-3"
    assert plan_member_list_change(state, THREE, FOUR).titles == (
        "Check that node-0's commits reach a majority of nodes",
        "Point Pgpool-II on node-3 to node-0",
        "Mark node-3 as initialized",
        f"Set node-1's member list to {whole}",
        f"Set node-2's member list to {whole}",
        f"Set node-0's member list to {whole}",
    )
    # After an interruption following the first list, only the remaining lists are set.
    state = with_member_lists(state, THREE, node_3=FOUR, node_1=FOUR)
    assert plan_member_list_change(state, THREE, FOUR).titles[-2:] == (
        f"Set node-2's member list to {whole}",
        f"Set node-0's member list to {whole}",
    )


def test_a_departing_node_is_stopped_while_one_node_still_lists_it() -> None:
    state = cluster(
        *(primary("node-0"), standby("node-1"), standby("node-2"), witness("node-3")),
        of=three_and_a_witness(),
    )
    titles = plan_member_list_change(with_member_lists(state, FOUR), FOUR, THREE).titles
    assert titles[-1] == "Set node-2's member list to node-0, node-1, node-2"
    assert titles.index("Stop node-3's container") > titles.index(
        "Set node-1's member list to node-0, node-1, node-2"
    )
    steps = plan_member_list_change(state, FOUR, THREE).steps
    assert not any({"rm", "remove"} & {*c.words} for s in steps for c in s.commands())


def test_the_last_synchronous_peer_leaves_the_quorum_before_it_is_stopped() -> None:
    two, one = MemberList(TWO.nodes, True), MemberList(TWO.nodes[:1], True)
    state = with_member_lists(cluster(primary("node-0"), standby("node-1"), of=two_nodes()), two)
    titles = plan_member_list_change(state, two, one).titles
    assert titles[1:4] == (
        "Retain WAL for node-1 on node-0",
        "Remove node-1 from node-0's quorum",
        "Stop node-1's services",
    )
    assert titles[-1] == "Set node-0's member list to node-0"


def test_a_departing_node_is_not_stopped_after_a_failover() -> None:
    state = with_member_lists(
        cluster(primary("node-0"), standby("node-1"), standby("node-2")), THREE
    )
    (halt,) = (
        s
        for s in plan_member_list_change(state, THREE, TWO).steps
        if s.title == "Stop node-2's services"
    )
    assert halt.needs.holds(state)
    assert not halt.needs.holds(cluster(standby("node-0"), standby("node-1"), primary("node-2")))


def test_a_node_need_not_follow_a_primary_that_does_not_list_it_yet() -> None:
    state = cluster(primary("node-0"), standby("node-1"), standby("node-2", follows=False))
    require_ready(with_member_lists(state, THREE, node_0=TWO), THREE, THREE)


def test_removing_the_primary_starts_with_a_switchover() -> None:
    state = with_member_lists(
        cluster(standby("node-0"), standby("node-1"), primary("node-2")), THREE
    )
    assert "Promote node-0" in plan_switchover_before_removal(state, THREE, TWO).titles
    state = with_member_lists(
        cluster(primary("node-0"), standby("node-1"), standby("node-2")), THREE
    )
    assert plan_switchover_before_removal(state, THREE, TWO).stages == ()


def test_a_member_change_is_refused_while_a_remaining_node_is_unreachable() -> None:
    state = cluster(primary("node-0"), silent("node-1"), witness("node-2"))
    with pytest.raises(Refused, match=r"Cannot add or remove nodes\. node-1"):
        require_ready(with_member_lists(state, TWO_AND_WITNESS), TWO_AND_WITNESS, FOUR)
    # A departing node may be unreachable.
    state = cluster(primary("node-0"), standby("node-1"), silent("node-2"))
    require_ready(with_member_lists(state, TWO_AND_WITNESS), TWO_AND_WITNESS, TWO)


def test_a_node_need_not_follow_a_primary_that_its_agent_does_not_list_yet() -> None:
    nodes = (standby("node-0", follows=False), standby("node-1"), primary("node-2"))
    state = with_member_lists(cluster(*nodes), THREE)
    with pytest.raises(Refused, match="node-0 is not replicating from node-2"):
        require_ready(state, TWO, THREE)
    node, *others = state.nodes
    report = replace(node.report, agent=replace(node.report.agent, members=TWO.names))
    require_ready(replace(state, nodes=(replace(node, report=report), *others)), TWO, THREE)


def test_a_member_change_is_refused_if_an_image_is_too_old() -> None:
    state = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    old = with_member_lists(state, TWO_AND_WITNESS, node_1=replace(TWO_AND_WITNESS, nodes=()))
    with pytest.raises(Refused, match="image of node-1 is too old") as refusal:
        require_ready(old, TWO_AND_WITNESS, FOUR)
    assert "inv build" in refusal.value.next


def test_changes_list_the_new_node_and_the_new_commit_rule() -> None:
    found = {c.name: (c.now, c.will_be) for c in membership_changes(TWO, TWO_AND_WITNESS)}
    assert found == {
        "node-2": ("-", "the witness"),
        "a commit waits for": ("the primary only", "a majority"),
    }


def test_other_commands_accept_a_new_node_list_only_once_apply_has_begun() -> None:
    state = cluster(
        *(primary("node-0"), standby("node-1"), standby("node-2"), witness("node-3")),
        of=three_and_a_witness(),
    )
    require_matching_members(with_member_lists(state, THREE, node_0=FOUR, node_3=FOUR))
    with pytest.raises(
        Refused, match="node-0's member list is node-0, node-1, node-2, but"
    ) as refusal:
        require_matching_members(with_member_lists(state, THREE))
    assert refusal.value.next == "inv apply"
    with pytest.raises(Refused, match="node-1's member list is"):
        require_matching_members(with_member_lists(state, TWO, node_0=FOUR))


def test_a_joining_node_is_not_reported_as_partitioned() -> None:
    state = cluster(
        *(primary("node-0"), standby("node-1"), standby("node-2")),
        witness("node-3", initialising=True),
        of=three_and_a_witness(),
    )
    state = with_member_lists(state, THREE, node_3=FOUR)
    assert missing_heartbeats(state, "node-0") == ("node-1", "node-2")
    assert missing_heartbeats(state, "node-3") == ()


def test_a_stopped_cluster_refuses_a_changed_node_list() -> None:
    state = cluster(
        *(stopped("node-0", Role.PRIMARY), stopped("node-1"), stopped("node-2")),
        missing("node-3", Role.WITNESS, readable=False),
        of=three_and_a_witness(),
    )
    with pytest.raises(Refused) as refusal:
        require_matching_members(with_member_lists(state, THREE))
    assert refusal.value.next == "revert the node list in the env file, then inv start"
