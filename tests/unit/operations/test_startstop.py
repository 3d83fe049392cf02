"""The plans of `start` and `stop` for given cluster states."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest

from pgha.messages.errors import Failed, Refused
from pgha.operations.conditions import always_true
from pgha.operations.execute import Outcome, StepDone, require_complete
from pgha.operations.plan import Plan, Run, Step
from pgha.operations.startstop import ELECTING_NOTE, start, stop
from pgha.protocol.report import Drain, Drains, Role
from pgha.status.state import ClusterState
from tests.unit.builders import (
    cluster,
    crashed,
    fenced,
    idle_witness,
    missing,
    paused,
    primary,
    provision,
    silent,
    standby,
    stopped,
    unknown,
    with_agents,
    witness,
)

HEALTHY = cluster(primary("node-0", timeline=3), standby("node-1"), witness("node-2"))
STANDBY = stopped("node-1", timeline=3, upstream="node-0")
WITNESS = stopped("node-2", Role.WITNESS, timeline=3, upstream="node-0")
STOPPED = cluster(stopped("node-0", Role.PRIMARY, timeline=3), STANDBY, WITNESS)


def start_plan(state: ClusterState) -> Plan:
    return start(state, provision())


def refusal(state: ClusterState) -> Refused:
    with pytest.raises(Refused) as caught:
        start_plan(state)
    return caught.value


def test_start_brings_up_the_last_primary_then_its_followers_then_pgpool() -> None:
    plan = start_plan(STOPPED)
    assert [sorted(s.title for s in stage) for stage in plan.stages] == [
        ["Start node-0's container", "Start node-1's container", "Start node-2's container"],
        ["Start node-0 as the primary"],
        ["Start replication from node-0 to node-1", "Start replication from node-0 to node-2"],
        ["Accept connections on node-0"],
        [f"Point Pgpool-II on node-{i} to node-0" for i in range(3)],
    ]
    assert plan.notes == ()


def test_a_follower_that_fails_to_start_does_not_block_the_other_nodes() -> None:
    plan = start_plan(
        cluster(stopped("node-0", Role.PRIMARY, timeline=3), STANDBY, missing("node-2"))
    )
    steps = [step for stage in plan.stages for step in stage]
    assert {s.node for s in steps if s.may_fail} == {"node-1", "node-2"}
    assert {s.node for s in steps if not s.may_fail} == {"node-0"}


def test_start_does_nothing_for_a_running_cluster() -> None:
    plan = start_plan(HEALTHY)
    assert (plan.stages, plan.title) == ((), "The cluster is running; node-0 is the primary.")


def test_start_opens_the_gate_of_a_primary_that_a_majority_follows() -> None:
    closed = primary("node-0", timeline=3, opened=False)
    plan = start_plan(cluster(closed, standby("node-1"), witness("node-2")))
    assert plan.titles == ("Accept connections on node-0",)


def test_start_keeps_the_gate_closed_without_a_majority() -> None:
    """Writes that clients would see could still be lost.

    The agent opens the gate later.
    """
    fenced_one = fenced("node-1", timeline=3, term=3)
    state = cluster(stopped("node-0", Role.PRIMARY, timeline=3), fenced_one, unknown("node-2"))
    titles = start_plan(state).titles
    assert "Start node-0 as the primary" in titles
    assert "Accept connections on node-0" not in titles


def test_a_forced_primary_needs_only_a_majority_of_its_own_voters() -> None:
    alone = stopped("node-0", Role.PRIMARY, timeline=3, voters=("node-0",))
    plan = start_plan(cluster(alone, fenced("node-1", timeline=3, term=3), unknown("node-2")))
    assert "Accept connections on node-0" in plan.titles


def test_start_recreates_a_missing_container() -> None:
    state = cluster(
        primary("node-0", timeline=3), standby("node-1"), missing("node-2", Role.WITNESS)
    )
    assert start_plan(state).titles[:2] == ("Create node-2's container", "Start node-2's container")


def test_start_removes_a_half_created_container_before_recreating_it() -> None:
    state = cluster(
        primary("node-0", timeline=3), standby("node-1"), missing("node-2", Role.WITNESS)
    )
    half = replace(state.node("node-2"), half_made=True)
    action = next(start_plan(state.with_nodes(half)).steps).action
    assert isinstance(action, Run)
    assert [command.words[2] for command in action.commands] == ["rm", "create", "connect"]


def test_start_recreates_missing_networks_even_if_a_failover_is_needed() -> None:
    """`failover` and `recovery` create no networks, and a stopped container needs its old ones."""
    fenced_one = stopped("node-0", Role.FENCED, timeline=3)
    state = cluster(fenced_one, STANDBY, WITNESS)
    networks = Step("Make the network", "node-0", always_true(), Run(()), always_true())
    plan = start(state, provision(), ((networks,),))
    made = tuple(f"Create node-{i}'s container" for i in range(3))
    assert plan.titles == ("Make the network", *made)
    assert plan.notes[0].endswith("Next: inv failover")
    assert [each.next for each in plan.shortfalls] == ["inv failover"]


def test_start_recreates_a_container_that_refers_to_a_deleted_network() -> None:
    """An earlier `start` was interrupted between recreating the network and the container."""
    plan = start(STOPPED, provision(), loose=frozenset({"node-1"}))
    assert plan.titles[:2] == ("Create node-1's container", "Start node-0's container")
    action = next(plan.steps).action
    assert isinstance(action, Run)
    assert [command.words[2] for command in action.commands] == ["rm", "create", "connect"]
    running = start(HEALTHY, provision(), loose=frozenset({"node-1"}))
    assert running.stages == ()


def test_a_primary_excluded_by_a_forced_promotion_is_not_started_again() -> None:
    out = {"left_out_by": "node-1", "left_out_in": 100}
    old = stopped("node-0", Role.PRIMARY, timeline=3, **out)
    error = refusal(cluster(old, unknown("node-1"), stopped("node-2", Role.WITNESS, **out)))
    assert "node-0 reports that a failover away from node-0 was started" in error.message
    assert error.next == "inv failover"


def test_a_crashed_primary_is_started_as_the_primary_again() -> None:
    state = cluster(
        crashed("node-0", timeline=3), standby("node-1", timeline=3), idle_witness("node-2")
    )
    assert "Start node-0 as the primary" in start_plan(state).titles


def test_start_is_refused_if_no_majority_reports_its_state() -> None:
    state = cluster(stopped("node-0", Role.PRIMARY), unknown("node-1"), unknown("node-2"))
    error = refusal(state)
    assert "1 of 3 nodes reported their state, but 2 are needed" in error.message
    assert error.details == ("node-1: no route to host.", "node-2: no route to host.")


def test_start_is_refused_if_two_nodes_were_the_primary_of_one_term() -> None:
    state = cluster(
        stopped("node-0", Role.PRIMARY),
        stopped("node-1", Role.PRIMARY),
        stopped("node-2", Role.WITNESS),
    )
    assert "node-0 and node-1 are both marked as primary" in refusal(state).message


def test_start_chooses_the_primary_of_the_later_term() -> None:
    state = cluster(
        stopped("node-0", Role.PRIMARY, timeline=3),
        stopped("node-1", Role.PRIMARY, timeline=4),
        stopped("node-2", Role.WITNESS, timeline=4),
    )
    plan = start_plan(state)
    assert "Start node-1 as the primary" in plan.titles
    assert "Start replication from node-1 to node-0" not in plan.titles
    (note,) = plan.notes
    assert note.startswith("node-0 will rejoin automatically.")
    assert note.endswith("inv recovery --node node-0")


@pytest.mark.parametrize("voted", [3, 4], ids=["only the others", "the old primary as well"])
def test_start_is_refused_while_a_failover_is_unfinished(voted: int) -> None:
    state = cluster(
        stopped("node-0", Role.PRIMARY, timeline=3, term=voted),
        stopped("node-1", timeline=3, term=4),
        stopped("node-2", Role.WITNESS, timeline=3, term=4),
    )
    error = refusal(state)
    assert "a failover away from" in error.message
    assert error.next == "inv failover"


def test_start_suggests_failover_if_the_last_primary_was_fenced() -> None:
    error = refusal(cluster(fenced("node-0"), standby("node-1"), idle_witness("node-2")))
    assert "node-0 had been stopped and demoted" in error.message
    assert error.next == "inv failover"


def test_start_brings_up_the_third_node_if_the_other_two_are_partitioned() -> None:
    """A manual promotion would end without a majority, so the nodes elect automatically."""
    state = cluster(fenced("node-0"), standby("node-1"), stopped("node-2", Role.WITNESS))
    apart = with_agents(state, node_0="", node_1="", node_2="")
    assert start_plan(apart).titles == ("Start node-2's container",)
    assert start_plan(apart).notes == (ELECTING_NOTE,)
    ours = provision()
    by_hand = replace(ours, settings=replace(ours.settings, auto_failover=False))
    assert start(apart, by_hand).notes[0].endswith("Next: inv failover")
    together = with_agents(state, node_0="node-1", node_1="node-0", node_2="")
    assert refusal(together).next == "inv failover"


def test_start_is_refused_if_a_container_is_paused() -> None:
    error = refusal(cluster(primary("node-0"), paused("node-1"), witness("node-2")))
    assert "node-1's container is paused" in error.message


def test_start_is_refused_if_no_node_exists() -> None:
    bare = [missing(f"node-{i}", readable=False) for i in range(2)]
    state = cluster(*bare, missing("node-2", Role.WITNESS, readable=False))
    assert "0 of 3 nodes reported their state" in refusal(state).message


def test_start_leaves_a_node_of_an_earlier_term_to_recovery() -> None:
    """`follow` would refuse diverged WAL, and Pgpool-II would then never be started."""
    late = stopped("node-1", timeline=2, term=2, upstream="node-0")
    state = cluster(stopped("node-0", Role.PRIMARY, timeline=3), late, WITNESS)
    assert start_plan(state).notes[0].startswith("node-1 will rejoin automatically.")
    ours = provision()
    by_hand = replace(ours, settings=replace(ours.settings, auto_recovery=False))
    notes = start(state, by_hand).notes
    assert notes == (
        "node-1 will not rejoin automatically. To recover it: inv recovery --node node-1",
    )


# --- stop ----------------------------------------------------------------------------------------


def test_stop_ends_pgpool_then_the_primary_then_its_followers_then_the_containers() -> None:
    """The followers stop after the primary, whose shutdown waits until they have all its WAL."""
    assert [sorted(s.title for s in stage) for stage in stop(HEALTHY).stages] == [
        [f"Stop Pgpool-II on node-{i}" for i in range(3)],
        ["Stop all services on node-0"],
        [f"Stop all services on node-{i}" for i in (1, 2)],
        [f"Stop node-{i}'s container" for i in range(3)],
    ]


def test_stop_does_nothing_for_a_stopped_cluster() -> None:
    plan = stop(STOPPED)
    assert (plan.stages, plan.title) == ((), "The cluster is stopped.")


def test_an_unresponsive_node_is_stopped_with_docker_stop() -> None:
    plan = stop(cluster(primary("node-0"), silent("node-1"), witness("node-2")))
    assert "Stop all services on node-1" not in plan.titles
    assert "Stop node-1's container" in plan.titles
    assert plan.notes == ("node-1 is not responding, so pgha falls back to `docker stop`.",)


@pytest.mark.parametrize(
    ("left", "remedy"), [(unknown, "make localhost reachable"), (paused, "docker unpause .*node-1")]
)
def test_stop_stops_the_other_nodes_and_then_fails_for_one_that_it_cannot_stop(left, remedy):
    state = cluster(primary("node-0"), left("node-1"), witness("node-2"))
    plan = stop(state)
    assert require_complete(Outcome(plan, (), state, 0), dry_run=True).plan.notes
    done = tuple(StepDone(step, 0) for step in plan.steps)
    with pytest.raises(Failed, match="Cannot stop node-1") as failure:
        require_complete(Outcome(plan, done, state, 0), dry_run=False)
    assert re.fullmatch(f"{remedy}, then inv stop", failure.value.next)
    assert failure.value.details == tuple(f"Already done: {title}." for title in plan.titles)


def test_stop_does_not_call_a_cluster_with_an_unreachable_host_stopped() -> None:
    state = cluster(unknown("node-0"), stopped("node-1"), stopped("node-2", Role.WITNESS))
    with pytest.raises(Refused, match="may still be running"):
        require_complete(Outcome(stop(state), (), state, 0), dry_run=False)


def test_stop_is_refused_if_the_only_live_container_is_paused() -> None:
    state = cluster(paused("node-0"), stopped("node-1"), stopped("node-2", Role.WITNESS))
    with pytest.raises(Refused, match="paused"):
        stop(state)


def without_its_tablespace(name: str, state: ClusterState) -> ClusterState:
    node = state.node(name)
    assert node.report is not None
    report = replace(node.report, tablespaces_outside=("/fast",))
    return state.with_nodes(replace(node, report=report))


def test_a_follower_that_lost_a_tablespace_with_its_container_gets_a_new_copy() -> None:
    away = missing("node-1", timeline=3, upstream="node-0")
    state = cluster(primary("node-0", timeline=3), away, witness("node-2"))
    titles = [s.title for s in start_plan(without_its_tablespace("node-1", state)).steps]
    copied = titles.index("Copy node-0's data to node-1, moving its old data aside")
    assert copied + 1 == titles.index("Start replication from node-0 to node-1")
    assert not any("Copy" in s.title for s in start_plan(state).steps)


def test_a_primary_that_lost_a_tablespace_with_its_container_is_not_started() -> None:
    state = cluster(missing("node-0", Role.PRIMARY, timeline=3), STANDBY, WITNESS)
    refused = refusal(without_its_tablespace("node-0", state))
    assert "its tablespace in /fast" in refused.message
    assert refused.next == "inv failover"


def test_stop_succeeds_without_the_host_of_a_drained_node():
    state = cluster(primary("node-0"), unknown("node-1"), witness("node-2"))
    node, drains = state.node("node-0"), Drains(1, (Drain("node-1", "ann", "", 0.0),))
    plan = stop(state.with_nodes(replace(node, report=replace(node.report, drains=drains))))
    assert (len(plan.notes), plan.shortfalls) == (1, ())
