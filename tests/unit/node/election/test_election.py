"""Tests the election against a model of PostgreSQL's replication.

The tests cover random fault schedules, exhaustive small cases, and the expected outcome of single
faults (DESIGN, "Rules that are never broken").

`bin/test --all` runs five times as many schedules, `--soak` a hundred thousand. To repeat one
with its trace: `python -m tests.unit.node.election.model --seed N --schedules 1`.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from itertools import islice
from random import Random

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule

from tests.extent import SOAK, extent
from tests.unit.node.election.model import exhaustive, scenes
from tests.unit.node.election.model.cluster import SHAPES, Cluster, Shape
from tests.unit.node.election.model.schedules import (
    KINDS,
    Faults,
    Schedule,
    first_failure,
    require_recovery,
)

JOBS = os.cpu_count() or 1
FAULT_TOLERANT_SHAPES = SHAPES[:5]  # the shapes that tolerate the loss of one node
WITNESS = SHAPES[0]
MAX_TERMS = 5


def assert_schedules_pass(seeds: range, template: Schedule) -> None:
    found = first_failure(seeds, template, JOBS)
    if found is not None:
        schedule, broken = found
        pytest.fail(f"--seed {schedule.seed} --faults {schedule.faults}: {broken}", pytrace=False)


def test_invariants_hold_under_random_fault_schedules() -> None:
    assert_schedules_pass(range(extent(150, 300, 100_000)), Schedule(0, quiet=False))


def test_the_cluster_recovers_automatically_when_faults_end() -> None:
    assert_schedules_pass(range(500_000, 500_000 + extent(60, 120, 100_000)), Schedule(0))


def test_invariants_hold_after_a_crash_at_any_step_of_any_verb() -> None:
    wide = exhaustive.single_crash_cases(
        FAULT_TOLERANT_SHAPES, (0.1, 0.5, 3.0), (None, "n0", "n1", "n2")
    )
    cases = wide if SOAK else exhaustive.single_crash_cases((WITNESS,), (0.5,), (None,))
    assert exhaustive.first_failure(islice(cases, 0, None, extent(7, 1, 1)), JOBS) is None


def test_invariants_hold_after_two_crashes_at_any_two_steps() -> None:
    cases = exhaustive.double_crash_cases(WITNESS, every=extent(7_999, 3_999, 7))
    assert exhaustive.first_failure(cases, JOBS) is None


@pytest.mark.parametrize("scene", scenes.HARMLESS_SCENES, ids=lambda s: s.__name__)
@pytest.mark.parametrize("shape", FAULT_TOLERANT_SHAPES, ids=str)
def test_bad_links_follower_restarts_and_short_suspensions_cause_no_failover(
    scene: scenes.Scene, shape: Shape
) -> None:
    for seed in range(extent(1, 1, 40)):
        scenes.run_harmless_scene(scene, shape, seed)


@pytest.mark.parametrize("shape", FAULT_TOLERANT_SHAPES, ids=str)
def test_a_partitioned_primary_stops_and_another_node_is_elected(shape: Shape) -> None:
    for seed in range(extent(1, 1, 40)):
        scenes.isolate_primary(shape, seed)


@pytest.mark.parametrize(("how", "at_most_s"), [("host", 6.0), ("postgres", 3.0)])
@pytest.mark.parametrize("shape", FAULT_TOLERANT_SHAPES, ids=str)
def test_a_primary_is_writable_within_seconds_after_the_old_one_dies(
    shape: Shape, how: str, at_most_s: float
) -> None:
    for seed in range(extent(1, 1, 40)):
        assert scenes.kill_primary(shape, seed, how) < at_most_s


@pytest.mark.parametrize("shape", FAULT_TOLERANT_SHAPES, ids=str)
def test_failover_meets_the_same_time_limit_with_40_ms_round_trips(shape: Shape) -> None:
    for seed in range(extent(1, 1, 40)):
        assert scenes.kill_primary(shape, seed, "host", one_way_s=0.02) < 6.0


@pytest.mark.parametrize("signal_gone", [False, True])
@pytest.mark.parametrize("what", ["host", "postgres"])
def test_the_cluster_recovers_from_a_promotion_interrupted_inside_postgresql(
    what: str, signal_gone: bool
) -> None:
    for shape in FAULT_TOLERANT_SHAPES[:2]:
        scenes.interrupted_promotion(shape, 1, signal_gone, what)


@pytest.mark.parametrize(
    "astray", [scenes.diverged_witness_crashes_in_follow, scenes.interrupted_fence_and_follow]
)
def test_a_follower_rejoins_after_crashing_in_the_middle_of_follow(
    astray: Callable[[int], None],
) -> None:
    for seed in range(3):
        astray(seed)


class AnyCluster(RuleBasedStateMachine):
    """Hypothesis chooses the order of faults, and the model checks the invariants in each state."""

    cluster: Cluster
    faults: Faults

    @initialize(shape=st.sampled_from(SHAPES), seed=st.integers(0, 2**16))
    def begin(self, shape: Shape, seed: int) -> None:
        self.cluster = Cluster(shape, seed)
        self.faults = Faults(self.cluster, Random(seed))
        self.cluster.run(1.0)

    @rule(kind=st.sampled_from([name for name, _ in KINDS]), seconds=st.floats(0, 2))
    def fault(self, kind: str, seconds: float) -> None:
        getattr(self.faults, kind)()
        self.cluster.run(seconds)

    @rule(seconds=st.floats(0.1, 6))
    def time_passes(self, seconds: float) -> None:
        self.cluster.run(seconds)

    @precondition(lambda self: not self.cluster.health_problem())
    @rule()
    def the_primary_dies(self) -> None:
        primary = self.cluster.primary()
        assert primary is not None
        primary.crash()
        self.cluster.world.after(2.0, primary.boot)
        self.cluster.run(1.0)

    def teardown(self) -> None:
        if hasattr(self, "cluster"):
            require_recovery(self.cluster, Random(0))


TestAnyCluster = AnyCluster.TestCase
TestAnyCluster.settings = settings(
    max_examples=extent(8, 16, 2000),
    stateful_step_count=15,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)


@pytest.mark.parametrize("what", ["alone", "reboot"])
def test_excluded_nodes_elect_no_primary_while_the_forced_primary_is_down(what: str) -> None:
    for seed in range(extent(4, 4, 20)):
        scenes.forced_promotion(seed, what)


def test_a_slow_promotion_completes_although_the_old_primary_returns() -> None:
    for seed in range(extent(4, 4, 20)):
        scenes.slow_winner(seed)


def test_an_elected_node_that_makes_slow_progress_keeps_its_term() -> None:
    for seed in range(extent(4, 4, 20)):
        scenes.winner_on_a_busy_machine(seed)


def test_a_standby_takes_over_even_if_it_replies_later_than_the_witness() -> None:
    for seed in range(extent(4, 4, 20)):
        scenes.standby_replies_late(seed)


@pytest.mark.parametrize("slow", [{"step_s": 1.0}, {"replay_s": 60.0}], ids=["disk", "replay"])
def test_an_election_after_a_power_failure_on_all_hosts_takes_few_terms(
    slow: dict[str, float],
) -> None:
    """This holds whether slow disks or a long replay delay the promotion."""
    for seed in range(extent(1, 2, 40)):
        assert scenes.all_lose_power(Shape(5), seed, **slow) <= MAX_TERMS
