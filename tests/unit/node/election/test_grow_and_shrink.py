"""Growing from one node to three and shrinking back, with faults at every step."""

from __future__ import annotations

from contextlib import suppress
from random import Random

import pytest

from pgha.node.election.types import ServerState, Voter
from tests.extent import extent
from tests.unit.node.election.model.cluster import Cluster, Shape
from tests.unit.node.election.model.members import (
    Operator,
    add_spare_hosts,
    electorate_of,
    membership_problem,
    run_apply_once,
    run_apply_until_done,
)
from tests.unit.node.election.model.scenes import require, require_writes
from tests.unit.node.election.model.schedules import Faults
from tests.unit.node.election.model.verbs import Refused
from tests.unit.node.election.model.world import Broken

THREE = ("n0", "n1", "n2")
# Each change: the initial cluster, the nodes in the env file, and its SYNCHRONOUS_MODE.
CHANGES = {
    "grow, auto": (Shape(1, asynchronous=True), THREE, "auto"),
    "grow, on": (Shape(1), THREE, "on"),
    "grow, from auto to on": (Shape(1, asynchronous=True), THREE, "on"),
    "shrink, auto": (Shape(2, 1), ("n0",), "auto"),
    "shrink, on": (Shape(2, 1), ("n0",), "on"),
    "shrink to the standby": (Shape(2, 1), ("n1",), "auto"),
}


def operator_for(cluster: Cluster, names, mode: str) -> Operator:
    wanted = electorate_of(cluster, names, waits=mode == "on" or len(names) > 2)
    return Operator(cluster, wanted, auto=mode == "auto", mutations=cluster.mutations)


def prepare_change(change: str, seed: int, *mutations: str) -> Operator:
    shape, names, mode = CHANGES[change]
    cluster = Cluster(shape, seed, mutations=frozenset(mutations))
    cluster.run(2.0)
    if shape.data == 1:
        add_spare_hosts(cluster, Voter("n1"), Voter("n2", has_data=False))
    operator = operator_for(cluster, names, mode)
    if "n0" not in names:
        with pytest.raises(Refused, match="it leaves"):
            run_apply_once(operator)
        cluster.run(10.0)
    return operator


def isolate(cluster: Cluster, name: str) -> None:
    cluster.note(f"{name} is isolated")
    cluster.network.cuts |= {pair for other in THREE for pair in ((name, other), (other, name))}


def finish_change(operator: Operator) -> None:
    """End the faults, finish `apply`, and require a healthy cluster.

    Nodes that `apply` has stopped stay down until it is done. Then they restart with their old
    voter lists while the remaining node is down, and must not elect a primary.
    """
    cluster, names = operator.cluster, operator.wanted.names
    cluster.network.cuts.clear()
    for node in cluster.nodes.values():
        if not node.idle and node.name not in operator.stopped:
            node.boot()
    run_apply_until_done(operator, 120.0)
    departed = [node for node in cluster.nodes.values() if node.name not in names]
    if departed:
        terms = len(cluster.rules.leaders)
        cluster.nodes[names[0]].crash()
        for node in departed:
            node.boot()
        cluster.run(6.0)
        require(cluster, len(cluster.rules.leaders) == terms, "departed nodes elected a primary")
        cluster.nodes[names[0]].boot()
    end = cluster.world.now + 30.0
    while why := membership_problem(cluster, operator.wanted):
        require(cluster, cluster.world.now < end, why)
        cluster.run(0.5)
    require_writes(cluster)


@pytest.mark.parametrize("mode", ["auto", "on"])
def test_a_cluster_grows_shrinks_and_grows_without_a_restart_and_then_fails_over(mode) -> None:
    cluster = prepare_change(f"grow, {mode}", 1).cluster
    for names in (THREE, ("n0",), THREE):
        operator = operator_for(cluster, names, mode)
        run_apply_once(operator)
        require_writes(cluster)
        assert not membership_problem(cluster, operator.wanted)
    assert cluster.nodes["n0"].pg_run == 1
    cluster.nodes["n0"].crash()
    cluster.run(6.0)
    require_writes(cluster)


FAULTS = {
    "none": lambda cluster: None,
    "PostgreSQL crashes": lambda cluster: cluster.primary().kill_postgres(),
    "all lose power": lambda cluster: [node.crash() for node in cluster.nodes.values()],
    "the primary is suspended": lambda cluster: setattr(
        cluster.primary(), "paused_until", cluster.world.now + 5.0
    ),
    **{f"{n} loses power": lambda cluster, n=n: cluster.nodes[n].crash() for n in THREE},
    **{f"{n} is isolated": lambda cluster, n=n: isolate(cluster, n) for n in THREE},
}


def fault_at(operator: Operator, step: int, fault: str, interrupted: bool) -> bool:
    """Inject a fault at one step of `apply`, and tell whether that step exists.

    `apply` is interrupted there, or stalls and then continues with its stale plan, possibly after a
    failover.
    """
    cluster, done, stall_s = operator.cluster, 0, 0.0
    with suppress(Refused):
        run = operator.apply()
        for done, pause_s in enumerate(run, 1):
            cluster.run(pause_s)
            if done == step:
                if interrupted:
                    run.close()
                FAULTS[fault](cluster)
                stall_s = 6.0
            # A verb runs on its node, so a stalled command holds no node's lock.
            if stall_s and not any(node.locked for node in cluster.nodes.values()):
                cluster.run(stall_s)
                stall_s = 0.0
    cluster.run(stall_s)
    if done < step:
        return False
    finish_change(operator)
    return True


@pytest.mark.parametrize("interrupted", [True, False], ids=["interrupted", "stalled"])
@pytest.mark.parametrize("change", CHANGES)
def test_growing_or_shrinking_finishes_after_a_fault_at_any_step(change, interrupted) -> None:
    stride = extent(120, 20, 1)
    for seed in range(extent(1, 1, 5)):
        for index, fault in enumerate(FAULTS):
            step = 1 + (13 * index + 5 * interrupted) % stride
            while fault_at(prepare_change(change, seed), step, fault, interrupted):
                step += stride


def apply_under_random_faults(change: str, seed: int) -> None:
    operator, random = prepare_change(change, seed), Random(seed)
    cluster = operator.cluster
    faults = Faults(cluster, random)
    kinds = (faults.power_cut, faults.cut, faults.postgres_dies, faults.agent_dies, faults.pause)
    for _ in range(random.randint(2, 6)):
        with suppress(Refused):
            for pause_s in operator.apply():
                cluster.run(pause_s)
                if random.random() < 0.08:
                    random.choice(kinds)()
                if random.random() < 0.03:
                    break
        cluster.run(random.uniform(0.1, 4.0))
    cluster.run(7.0)
    finish_change(operator)


@pytest.mark.parametrize("change", CHANGES)
def test_growing_or_shrinking_loses_no_write_under_random_faults(change) -> None:
    for seed in range(extent(1, 6, 1000)):
        apply_under_random_faults(change, seed)


def run_until(operator: Operator, reached) -> None:
    for pause_s in operator.apply():
        operator.cluster.run(pause_s)
        if reached():
            return


@pytest.mark.parametrize("change", [name for name in CHANGES if name.startswith("grow")])
def test_a_failover_right_after_the_standby_adds_the_witness_loses_no_write(change) -> None:
    operator = prepare_change(change, 1)
    cluster = operator.cluster
    run_until(operator, lambda: len(cluster.nodes["n1"].config.voters) == 3)
    isolate(cluster, "n0")
    cluster.run(8.0)
    assert cluster.primary().name == "n1"
    assert cluster.nodes["n0"].server is ServerState.NONE
    finish_change(operator)


def interrupted_when_both_are_stopped(change: str, *mutations: str) -> None:
    operator = prepare_change(change, 1, *mutations)
    run_until(operator, lambda: len(operator.stopped) == 2)
    finish_change(operator)


@pytest.mark.parametrize("change", ["shrink, auto", "shrink, on"])
def test_stopping_the_last_peer_while_it_is_still_a_voter_blocks_the_shrink(change) -> None:
    interrupted_when_both_are_stopped(change)
    with pytest.raises(Broken, match="does not come to its end: waiting"):
        interrupted_when_both_are_stopped(change, "always stops first")


def failover_before_the_standby_is_stopped(*mutations: str) -> None:
    operator = prepare_change("shrink, auto", 1, *mutations)
    cluster, run = operator.cluster, operator.apply()
    while len(cluster.nodes["n2"].counts) == 3:
        cluster.run(next(run))
    isolate(cluster, "n0")
    cluster.run(6.0)
    assert cluster.primary().name == "n1"
    with suppress(Refused):
        for pause_s in run:
            cluster.run(pause_s)
    finish_change(operator)


def test_stopping_a_departing_node_that_was_just_elected_leaves_no_primary() -> None:
    failover_before_the_standby_is_stopped()
    with pytest.raises(Broken, match="does not come to its end: no-primary"):
        failover_before_the_standby_is_stopped("stops after a failover")


def test_two_nodes_that_are_removed_at_once_elect_a_second_primary() -> None:
    with pytest.raises(Broken, match=r"n1 leads term 2 without .* which was acknowledged"):
        finish_change(prepare_change("shrink, auto", 1, "all at once"))
