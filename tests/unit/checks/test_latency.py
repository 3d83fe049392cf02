"""`doctor` reports the round trips, and the one for which a commit waits."""

import math

import pytest

from pgha.checks.latency import check_latency
from pgha.messages.problem import Level


@pytest.mark.parametrize(
    ("awaited", "cost"),
    [
        (0, " Commits do not wait for it."),
        (1, " That adds 0.5 ms to each commit: one session commits at most 2,000 times a second."),
        (2, " That adds 30 ms to each commit: one session commits at most 33 times a second."),
        (3, ""),
    ],
)
def test_a_commit_waits_for_the_nearest_majority(awaited, cost):
    (found,) = check_latency("a", {"b": 0.03, "c": math.nan, "d": 0.0005}, awaited)
    assert found.message == f"The round trip from a takes 30 ms to b, 0.5 ms to d.{cost}"
    assert found.level is Level.FINE


def test_one_node_beyond_the_tested_limit_is_a_warning():
    (found,) = check_latency("a", {"b": 0.001, "c": 0.6}, 1)
    assert found.level is Level.WARNING
