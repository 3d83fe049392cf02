"""The verdict on a check, and on the writes, while the old primary still has the old image."""

import random

import pytest

from pgha.messages.problem import Problem
from pgha.operations.drill.clients import Client, Session
from pgha.operations.drill.measures import Reading
from pgha.operations.drill.reliability import CheckRun, Tally
from pgha.operations.drill.verdict import Kind, Sample
from pgha.operations.update.trial import (
    changed_clients,
    check_fault,
    crash_fault,
    has_check_passed,
    health_fault,
    rollback_fault,
    writers_fault,
)

END = 120.0


def passes_trial(baseline, fails):
    """Judge once a second a check that runs four times a second, and fails if `fails(time)`."""
    runs = []
    while True:
        for _ in range(4):
            at = len(runs) / 4
            runs.append(CheckRun(at, at + 0.05, not fails(at)))
        if check_fault(baseline, runs, END):
            return False
        if at >= END and has_check_passed(baseline, runs):
            return True


@pytest.mark.parametrize(
    ("fails", "passes"),
    [
        (lambda at: False, True),
        (lambda at: 30 <= at < 31, True),
        (lambda at: at >= 100, False),
        (lambda at: 20 <= at < 50, False),
        (lambda at: at % 5 == 0, False),
    ],
    ids=["sound", "a hiccup", "breaks late", "a long outage", "one session of twenty"],
)
def test_a_reliable_check_must_stay_reliable(fails, passes):
    assert passes_trial(Tally(80, 0), fails) == passes


@pytest.mark.parametrize(
    ("before", "after", "least", "most"), [(0.05, 0.05, 85, 100), (0.05, 0.4, 0, 0)]
)
def test_an_unreliable_check_is_compared_with_its_earlier_runs(before, after, least, most):
    def passes(seed):
        chance = random.Random(seed).random
        baseline = Tally(80, sum(chance() < before for _ in range(80)))
        return passes_trial(baseline, lambda _: chance() < after)

    assert least <= sum(map(passes, range(100))) <= most


def test_a_failed_or_stalled_write_ends_the_trial():
    since = {"db1": Reading(100, [7], 99, 1.5, 9.0)}
    assert writers_fault(since, {"db1": Reading(200, [7], 199, 2.0, 9.0)}, 27.0) == ""
    crashed = Reading(200, [7, 150], 149, 2.0, 1.0, "server closed the connection")
    assert "server closed" in writers_fault(since, {"db1": crashed}, 27.0)
    assert "for 30 s" in writers_fault(since, {"db1": Reading(101, [7], 100, 30.0, 30.0)}, 27.0)


def test_only_the_nodes_with_the_new_image_must_be_healthy():
    problems = [
        Problem("image-old", None, "It is old."),
        Problem("container-stopped", "db1", "db1 is down."),
    ]
    assert health_fault(problems, ["db1"]) == ""
    assert health_fault(problems, ["db2"]) == "db1 is down."


@pytest.mark.parametrize(
    ("ever", "lately", "now", "fails"),
    [
        (Tally(9000, 9), Tally(100, 0), Tally(300, 150), True),
        (Tally(9000, 4500), Tally(100, 0), Tally(300, 150), False),
        (Tally(9000, 9), Tally(100, 45), Tally(300, 150), False),
        (Tally(9000, 9), Tally(100, 0), Tally(10, 9), False),
        (Tally(), Tally(), Tally(300, 150), False),
    ],
    ids=["errors", "a pool that rolls back", "a job that has begun", "little traffic", "unknown"],
)
def test_only_a_large_rise_of_rollbacks_ends_the_trial(ever, lately, now, fails):
    assert bool(rollback_fault([{"shop": ever}, {"shop": lately}], {"shop": now})) == fails


WEB = Client("web on app1", "shop", "shop", "")


def test_a_client_may_crash_once_and_may_keep_exiting_with_code_0():
    kinds = {WEB: Kind.WORKER}
    assert not crash_fault(
        kinds, [(WEB.origin, 1), (WEB.origin, 0), ("x on app1", 1), ("x on app1", 1)]
    )
    assert "2 times" in crash_fault(kinds, [(WEB.origin, 1), (WEB.origin, 1)])


def test_a_lost_listener_ends_the_trial_and_a_silent_worker_is_named():
    idle = Sample(100.0, [Session(WEB, "primary", 10.0, (40.0,))])
    assert "was a listener" in changed_clients({WEB: Kind.LISTENER}, idle)[0]
    gone, silent = changed_clients({WEB: Kind.WORKER}, idle)
    assert (gone, [*silent]) == ("", [str(WEB)])
    assert changed_clients({WEB: Kind.WORKER}, idle._replace(at=45.0)) == ("", {})
