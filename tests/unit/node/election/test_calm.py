"""Simulated stalls and overload cause no needless election, and a steady state is quiet."""

from dataclasses import replace
from random import Random

import pytest

from pgha.node.election.patience import PATIENT_S, REPLACED_S
from pgha.node.election.types import ServerState
from pgha.settings.variables import RECOMMENDED_ELECTION_TIMEOUT
from tests.extent import extent
from tests.unit.node.election.model import scenes
from tests.unit.node.election.model.cluster import SHAPES

WITNESS, THREE_WITH_DATA = SHAPES[:2]
SEEDS = range(extent(3, 6, 100))


def calm_cluster(seed, shape=WITNESS, timeout_s=RECOMMENDED_ELECTION_TIMEOUT):
    cluster = scenes.healthy_cluster(shape, seed, timeout_s=timeout_s, drift=False)
    cluster.run(timeout_s + Random(seed).random())
    cluster.events.clear()
    return cluster


def stall(cluster, name, seconds):
    cluster.nodes[name].paused_until = cluster.world.now + seconds


def terms(cluster):
    return len(cluster.rules.leaders)


def seconds_until_replaced(cluster, name):
    began = cluster.world.now
    while (primary := cluster.primary()) is None or primary.name == name:
        assert cluster.world.now < began + 60
        cluster.run(0.05)
    return cluster.world.now - began


def isolate(cluster, name):
    cluster.network.cuts |= {pair for n in cluster.nodes for pair in ((n, name), (name, n))}


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("streams_time_out", [False, True])
def test_a_primary_that_stalls_for_3_s_keeps_its_role_and_all_sessions(seed, streams_time_out):
    cluster = calm_cluster(seed)
    run, began = cluster.nodes["n0"].pg_run, cluster.world.now
    stall(cluster, "n0", 3.3)
    cluster.run(2.5)
    for node in cluster.nodes.values() if streams_time_out else ():
        node.close_stream()
    cluster.run(10.0)
    closed = [t for t in cluster.world.trace if " does close " in t and float(t[:8]) > began]
    assert (terms(cluster), cluster.nodes["n0"].pg_run, closed) == (1, run, [])
    scenes.require_writes(cluster)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("shape", [WITNESS, THREE_WITH_DATA], ids=str)
def test_a_silent_host_is_replaced_within_6_s(shape, seed):
    cluster = calm_cluster(seed, shape)
    cluster.nodes["n0"].crash()
    assert seconds_until_replaced(cluster, "n0") < 6.0


@pytest.mark.parametrize("timeout_s", [1.5, 4.0, 30.0])
@pytest.mark.parametrize("shape", [WITNESS, THREE_WITH_DATA], ids=str)
@pytest.mark.parametrize("how", ["kill_container", "kill_postgres"])
def test_a_dead_primary_is_replaced_quickly_whatever_the_timeout(how, shape, timeout_s):
    cluster = calm_cluster(1, shape, timeout_s)
    getattr(cluster.nodes["n0"], how)()
    assert seconds_until_replaced(cluster, "n0") < 2.5


@pytest.mark.parametrize("seed", SEEDS)
def test_closed_streams_cause_no_election_while_the_primarys_agent_replies(seed):
    cluster = calm_cluster(seed)
    cluster.network.blocked.add("n0")
    for node in cluster.nodes.values():
        node.close_stream()
    cluster.run(2.0)
    stall(cluster, "n0", 3.0)
    cluster.run(4.0)
    assert [event for _, event in cluster.events if event == "lost"] == []


@pytest.mark.parametrize("seed", SEEDS)
def test_ten_minutes_in_which_all_nodes_are_starved_cause_at_most_one_election(seed):
    cluster, random = calm_cluster(seed), Random(seed)
    cluster.write_every_s = 2.0
    for node in cluster.nodes.values():
        at = 0.0
        while (at := at + random.uniform(0.5, 10.0)) < extent(120, 600, 600):
            seconds = random.choice((1.0, 2.0, 2.0, 7.0)) if at > 15 else 1.2
            cluster.world.after(at, lambda n=node.name, s=seconds: stall(cluster, n, s))
            at += seconds
    for _ in range(extent(2, 10, 10)):
        cluster.run(60.0)
    assert terms(cluster) <= 2


@pytest.mark.parametrize("seed", SEEDS)
def test_nodes_are_patient_for_a_while_after_replacing_a_primary_that_had_stalled(seed):
    cluster = calm_cluster(seed)
    cluster.write_every_s = 2.0
    stall(cluster, "n0", 7.0)
    cluster.run(20.0)
    assert cluster.nodes["n0"].election.replaced == (1, pytest.approx(7.0, abs=0.6))
    stall(cluster, "n1", 7.0)
    cluster.run(20.0)
    assert (terms(cluster), cluster.health_problem()) == (2, "")
    for _ in range(5):
        cluster.run((REPLACED_S + PATIENT_S) / 5)
    cluster.nodes["n1"].crash()
    assert seconds_until_replaced(cluster, "n1") < 6.0


def test_one_stall_of_all_nodes_does_not_delay_the_next_failover():
    cluster = calm_cluster(1)
    for name in cluster.nodes:
        stall(cluster, name, 3.0)
    cluster.run(14.0)
    cluster.nodes["n0"].kill_container()
    assert seconds_until_replaced(cluster, "n0") < 2.5


def test_overloaded_nodes_wait_only_one_timeout_for_a_dead_container():
    cluster = calm_cluster(1)
    for node in cluster.nodes.values():
        node.overloaded = True
    cluster.run(2.0)
    cluster.nodes["n0"].kill_container()
    assert seconds_until_replaced(cluster, "n0") < 6.5


def test_a_switchover_after_a_harmless_stall_is_no_reason_for_patience():
    cluster = calm_cluster(1)
    stall(cluster, "n0", 3.0)
    cluster.run(10.0)
    cluster.nodes["n0"].kill_postgres()
    cluster.run(10.0)
    assert (terms(cluster), cluster.nodes["n0"].election.replaced) == (2, None)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("heals", [False, True])
def test_a_patient_primary_without_a_majority_is_silent_within_the_timeout(seed, heals):
    """Rule 4. It is frozen, so it keeps its sessions if the others come back in time."""
    cluster = calm_cluster(seed)
    primary = cluster.nodes["n0"]
    for node in cluster.nodes.values():
        node.overloaded = True
    cluster.run(2.0)
    run = primary.pg_run
    isolate(cluster, "n0")
    cluster.run(cluster.timeout_s + 0.2)
    assert primary.frozen_since is not None
    cluster.run(cluster.timeout_s)
    if heals:
        cluster.network.cuts.clear()
    cluster.run(3 * cluster.timeout_s)
    found = primary.server, primary.pg_run == run, cluster.primary().name
    assert found == (
        (ServerState.PRIMARY, True, "n0") if heals else (ServerState.NONE, False, "n1")
    )


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("timeout_s", [1.0, 1.5, 4.0, 30.0])
def test_an_isolated_primary_begins_to_stop_within_the_timeout(seed, timeout_s):
    cluster = calm_cluster(seed, timeout_s=timeout_s)
    isolate(cluster, "n0")
    cluster.run(timeout_s + 0.15)
    assert ("n0", "stepped-down") in cluster.events


def test_heartbeats_are_slow_in_a_steady_state_and_fast_in_doubt():
    cluster = calm_cluster(1)

    def wakeups_per_s():
        before = cluster.nodes["n0"].wakeups
        cluster.run(10.0)
        return (cluster.nodes["n0"].wakeups - before) / 10

    assert wakeups_per_s() < 6.5
    cluster.nodes["n2"].crash()
    assert wakeups_per_s() > 9


@pytest.mark.parametrize("state", ["held", "stopped", "not initialised"])
def test_an_agent_with_nothing_to_do_wakes_up_only_for_heartbeats(state):
    cluster = calm_cluster(1)
    for node in cluster.nodes.values():
        node.held, node.idle = state == "held", state == "not initialised"
        if state == "stopped":
            node.write_assignment(replace(node.assignment, stopped=True))
        if state != "held":
            node.kill_postgres()
            node.door = False
    cluster.run(5.0)
    before = cluster.nodes["n1"].wakeups
    cluster.run(10.0)
    assert (cluster.nodes["n1"].wakeups - before) / 10 < 6.5
