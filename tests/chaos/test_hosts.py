"""Chaos tests in which one, two or all hosts die, freeze and come back."""

from __future__ import annotations

import itertools
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from tests.chaos import faults
from tests.chaos.chaos_cluster import WRITES_RESUME_S, ChaosCluster, Scenario, docker_in_parallel
from tests.chaos.faults import Fault, Process
from tests.chaos.watch import until
from tests.client.engine import docker
from tests.extent import SOAK, first_line, in_soak, soak
from tests.integration.real_cluster import STATUS_PAUSE_S

ORDERS = list(itertools.permutations(("primary", "standby", "witness")))
RESTARTS = 50
FLAPS = 20 if SOAK else 2


@first_line
def test_killed_primary_is_replaced_and_rejoins_as_a_standby(
    cluster: ChaosCluster,
) -> None:
    with cluster.scenario() as s:
        s.expect_failover()
        with faults.kill(cluster, s.primary):
            s.writes_go_on(on=s.standby)
            s.writes_go_on(on=s.standby, door="pool")


def test_standby_takes_over_after_a_clean_stop_and_the_old_primary_restarts_twice(
    cluster: ChaosCluster,
) -> None:
    with cluster.scenario() as s:
        s.expect_failover()
        with faults.stop(cluster, s.primary):
            s.writes_go_on(on=s.standby)
        faults.restart(cluster, s.primary).begin()
        faults.restart(cluster, s.primary).begin()
        s.writes_go_on(on=s.standby)


def test_writes_resume_after_a_brief_power_failure_of_the_primary(cluster: ChaosCluster) -> None:
    """The node either stays the primary or is replaced; both outcomes are correct."""
    with cluster.scenario() as s:
        faults.restart(cluster, s.primary).begin()
        s.writes_go_on()


@first_line
def test_frozen_primary_is_replaced_and_acknowledges_nothing_when_it_resumes(
    cluster: ChaosCluster,
) -> None:
    with cluster.scenario() as s:
        s.expect_failover()
        with s.suspended(s.primary, faults.pause(cluster, s.primary)):
            s.writes_go_on(on=s.standby)
        s.writes_go_on(on=s.standby)


def test_freezing_all_nodes_at_once_ends_no_session(
    cluster: ChaosCluster,
) -> None:
    with cluster.scenario() as s:
        s.expect_no_failover()
        stalls = [faults.pause(cluster, name) for name in cluster.names]
        with ThreadPoolExecutor(len(stalls)) as at_once:
            list(at_once.map(Fault.begin, stalls))
            time.sleep(4.0)
            list(at_once.map(Fault.end, stalls))
        for door in ("direct-long", "pool-long"):
            s.writes_go_on(door=door)
        sessions = [w for w in s.watch.history().writes if w.client.endswith("-long")]
        assert [w for w in sessions if not w.acknowledged] == []


def test_replaced_primary_that_resumes_without_its_agent_serves_no_stale_reads(
    cluster: ChaosCluster,
) -> None:
    with cluster.scenario() as s:
        s.expect_failover()
        with s.suspended(s.primary, faults.pause(cluster, s.primary)):
            faults.kill_agent(cluster, s.primary).begin()
            s.writes_go_on(on=s.standby)
        s.writes_go_on(on=s.standby)


@pytest.mark.parametrize("role", ["standby", *in_soak("witness")])
@pytest.mark.parametrize("how", [faults.kill, *in_soak(faults.pause)])
def test_writes_continue_if_a_follower_flaps_and_is_lost(
    cluster: ChaosCluster, role: str, how: faults.OfNode
) -> None:
    with cluster.scenario() as s:
        s.expect_no_failover()
        for _ in range(FLAPS):
            with faults.pause(cluster, s.node(role)):
                time.sleep(2.0)
            time.sleep(0.5)
        with how(cluster, s.node(role)):
            s.writes_go_on(on=s.primary)
            s.writes_go_on(on=s.primary, door="pool")
            status = cluster.status()
            assert status["verdict"] == "degraded", status["problems"]


@first_line
@pytest.mark.parametrize("order", [("witness", "standby"), *in_soak(("standby", "witness"))])
def test_two_of_three_die_and_nothing_is_acknowledged_until_one_is_back(
    cluster: ChaosCluster, order: tuple[str, str]
) -> None:
    with cluster.scenario() as s, faults.kill(cluster, s.node(order[0])):
        s.writes_go_on(on=s.primary)
        with faults.kill(cluster, s.node(order[1])):
            s.watch.nothing_is_acknowledged(for_s=4.0)
            status = cluster.status()
            assert status["verdict"] in ("down", "degraded")
            assert status["problems"], status
        s.writes_go_on()


def test_the_standby_is_not_promoted_alone_but_with_the_witness_after_all_hosts_died(
    cluster: ChaosCluster,
) -> None:
    with cluster.scenario() as s, ExitStack() as until_the_end:
        s.expect_failover()
        with faults.kill(cluster, s.witness):
            s.writes_go_on(on=s.primary)
            s.writes_go_on(on=s.primary, door="pool")
            assert cluster.status()["verdict"] == "degraded"
            until_the_end.enter_context(faults.kill(cluster, s.primary))
            s.watch.nothing_is_acknowledged(for_s=6.0)
            assert cluster.role(s.standby) != "primary"
            faults.restart(cluster, s.standby).begin()
        s.writes_go_on(on=s.standby)


@soak
def test_writes_resume_if_the_old_primary_restarts_during_the_promotion(
    cluster: ChaosCluster,
) -> None:
    with cluster.scenario() as s:
        with faults.kill(cluster, s.primary):
            wait_for_a_later_term(cluster, s, s.witness)
        s.writes_go_on()


def test_writes_resume_if_the_elected_standby_restarts_during_its_promotion(
    cluster: ChaosCluster,
) -> None:
    with cluster.scenario() as s, faults.kill(cluster, s.primary):
        wait_for_a_later_term(cluster, s, s.witness)
        faults.restart(cluster, s.standby).begin()
        s.writes_go_on(on=s.standby)


def wait_for_a_later_term(cluster: ChaosCluster, s: Scenario, node: str) -> None:
    """Wait until a node has voted in a later term, according to its durable state file."""
    until(
        lambda: cluster.term_on_disk(node) > s.before.term,
        timeout_s=WRITES_RESUME_S,
        what=f"{node} votes for a later term",
    )


def test_a_lagging_standby_takes_over_and_the_former_primary_alone_accepts_no_writes(
    cluster: ChaosCluster,
) -> None:
    """Only the witness acknowledged the WAL that the standby is missing, so it must be fetched."""

    def receiver(found: tuple[Process, ...]) -> tuple[Process, ...]:
        return tuple(p for p in found if "walreceiver" in p.words)

    with cluster.scenario() as s:
        s.expect_failover()
        with faults.freeze("stop the WAL receiver", cluster, s.standby, receiver):
            before = len(s.watch.history().acknowledged)
            until(
                lambda: len(s.watch.history().acknowledged) > before + 200,
                timeout_s=WRITES_RESUME_S,
                what="200 writes are acknowledged without the standby",
            )
            faults.kill(cluster, s.primary).begin()
        s.writes_go_on(on=s.standby)

        others = [cluster.container(name) for name in (s.standby, s.witness)]
        docker("kill", *others)
        docker("start", cluster.container(s.primary))
        s.watch.nothing_is_acknowledged(for_s=5.0)
        assert cluster.role(s.primary) != "primary"
        # If the witness came first, it could elect the former primary and give it the newer WAL.
        docker("start", cluster.container(s.standby))
        until(
            lambda: cluster.role(s.standby) == "primary",
            timeout_s=WRITES_RESUME_S,
            what=f"{s.standby} is the primary again",
            pause_s=STATUS_PAUSE_S,
        )
        docker("start", cluster.container(s.witness))
        s.writes_go_on(on=s.standby)


@soak
@pytest.mark.parametrize("order", ORDERS)
def test_writes_resume_after_all_hosts_die_and_restart_in_any_order(
    cluster: ChaosCluster, order: tuple[str, ...]
) -> None:
    with cluster.scenario() as s:
        docker_in_parallel([("kill", cluster.container(name)) for name in cluster.names])
        for role in order:
            docker_in_parallel([("start", cluster.container(s.node(role)))])
        s.writes_go_on()


@soak
@pytest.mark.parametrize("late", ["primary", "standby", "witness"])
def test_writes_resume_after_all_hosts_die_and_only_two_restart(
    cluster: ChaosCluster, late: str
) -> None:
    with cluster.scenario() as s:
        docker_in_parallel([("kill", cluster.container(name)) for name in cluster.names])
        early = [name for name in cluster.names if name != s.node(late)]
        docker_in_parallel([("start", cluster.container(name)) for name in early])
        s.writes_go_on()
        docker_in_parallel([("start", cluster.container(s.node(late)))])


@soak
def test_cluster_survives_repeated_stop_and_start(cluster: ChaosCluster) -> None:
    with cluster.scenario() as s:
        for _ in range(RESTARTS):
            cluster.inv("stop")
            s.watch.nothing_is_acknowledged(for_s=0.2)
            cluster.inv("start")
            s.writes_go_on()
