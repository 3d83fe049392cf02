"""A one-node cluster keeps every acknowledged write and serves again without an operator."""

from __future__ import annotations

from dataclasses import replace
from itertools import count

import pytest

from pgha.node.election.election import Election
from tests.extent import extent
from tests.unit.node.election.model import mutations
from tests.unit.node.election.model.cluster import Shape
from tests.unit.node.election.model.scenes import healthy_cluster, require, require_writes
from tests.unit.node.election.model.schedules import Schedule, run
from tests.unit.node.election.model.world import Broken

AUTO, ON = Shape(1, asynchronous=True), Shape(1)


def power_loss(node) -> None:
    node.crash()
    node.cluster.world.after(0.5, node.boot)


def postgres_crash(node) -> None:
    node.kill_postgres()


def agent_crash(node) -> None:
    node.stop_agent()
    node.later(0.5, node.start_agent)


def suspension(node) -> None:
    node.paused_until = node.cluster.world.now + 2.0


@pytest.mark.parametrize("shape", [AUTO, ON], ids=["auto", "on"])
def test_a_single_node_resumes_its_term_after_any_schedule_of_faults(shape) -> None:
    for seed in range(extent(15, 50, 10_000)):
        cluster = run(Schedule(seed, shape=shape))
        cluster.run(13.0)  # the longest crash recovery
        require_writes(cluster)
        assert cluster.nodes["n0"].assignment.term == 1


def restart_interrupted(fault, step: int, election=Election) -> bool:
    """Inject a second fault at one step of the restart after a power loss.

    Tell whether that step exists.
    """
    cluster, steps = healthy_cluster(AUTO, 1, election), count()
    cluster.step_hook = lambda node, _: fault(node) if next(steps) == step else None
    power_loss(cluster.nodes["n0"])
    cluster.run(6.0)
    require_writes(cluster)
    return next(steps) > step


@pytest.mark.parametrize("fault", [power_loss, postgres_crash, agent_crash, suspension])
def test_a_single_node_recovers_from_a_fault_at_any_step_of_its_restart(fault) -> None:
    step = 0
    while restart_interrupted(fault, step):
        step += extent(3, 1, 1)
    assert step > 5


def check_suspensions(election=Election) -> None:
    cluster = healthy_cluster(AUTO, 1, election)
    node = cluster.nodes["n0"]
    for seconds in (1.0, 5.0, 60.0):
        node.paused_until = cluster.world.now + seconds
        cluster.run(seconds + 0.2)
        require(cluster, node.frozen_since is None, "PostgreSQL is still suspended")
        require_writes(cluster)
    assert node.pg_run == 1


def test_a_single_node_resumes_immediately_with_its_sessions_after_a_suspension() -> None:
    check_suspensions()


@pytest.mark.parametrize("fault", [power_loss, postgres_crash])
def test_a_single_node_reports_a_full_disk_and_restarts_when_there_is_space(fault) -> None:
    cluster = healthy_cluster(AUTO, 1)
    node = cluster.nodes["n0"]
    node.fit = False
    require_writes(cluster)
    fault(node)
    cluster.run(30.0)
    assert cluster.primary() is None
    assert node.election.problem == "its disk is full or not writable"
    node.fit = True
    cluster.run(2.0)
    require_writes(cluster)
    assert not cluster.health_problem()


def test_a_single_node_restarts_with_automatic_failover_off_and_logs_the_reason() -> None:
    cluster = healthy_cluster(AUTO, 1)
    node = cluster.nodes["n0"]
    node.config = replace(node.config, auto_failover=False, auto_recovery=False)
    node.failover_paused_until = float("inf")
    power_loss(node)
    cluster.run(3.0)
    require_writes(cluster)
    (serve,) = (line for line in cluster.world.trace if " does serve " in line)
    assert serve.endswith(": it is the only voter")


def test_the_model_detects_a_single_node_that_waits_for_peers() -> None:
    with pytest.raises(Broken, match="no write is acknowledged"):
        restart_interrupted(power_loss, 0, mutations.RESUMES_ONLY_WITH_PEERS)
    with pytest.raises(Broken, match="still suspended"):
        check_suspensions(mutations.WAKES_ONLY_WITH_PEERS)
