"""A serving primary is stopped only if the other nodes cannot elect another."""

from pgha.operations.holding import unconfirmed_hold
from tests.unit.builders import cluster, down, primary, standby, stopped, unknown, witness

LOST = "It timed out."


def test_each_other_node_that_responds_must_confirm():
    state = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    assert unconfirmed_hold(state, {"node-2": LOST}).details == (f"node-2: {LOST}",)
    assert unconfirmed_hold(state, {"node-0": LOST}) is None


def test_nodes_that_do_not_respond_must_be_too_few_for_an_election():
    def refused(*others):
        return unconfirmed_hold(cluster(primary("node-0"), *others), {}) is not None

    assert refused(unknown("node-1"), unknown("node-2"))
    assert not refused(standby("node-1"), unknown("node-2"))
    assert not refused(stopped("node-1"), unknown("node-2"))


def test_a_failover_without_a_primary_does_not_wait_for_confirmations():
    state = cluster(down("node-0"), standby("node-1"), witness("node-2"))
    assert unconfirmed_hold(state, {"node-2": LOST}) is None
