"""A standby whose PostgreSQL timed out is not mistaken for one that is not streaming."""

from dataclasses import replace

import pytest

from pgha.messages.errors import Refused
from pgha.operations.failover.switchover import failover
from pgha.protocol.report import Postgres
from pgha.status.connectivity import needs_missing_reports, slow_nodes, unresponsive_live_nodes
from pgha.status.verdict import assess_cluster
from tests.unit.builders import cluster, primary, standby, witness


def after_a_failover(follows=True, **told):
    """Return a cluster just after a failover, whose standby's PostgreSQL timed out.

    Until its next checkpoint, the standby's control file still names the previous timeline.
    """
    state = cluster(
        primary("node-0", timeline=2), standby("node-1", follows=follows), witness("node-2")
    )
    node = state.node("node-1")
    postgres = Postgres(True, in_recovery=True, error="it did not answer in time", **told)
    report = replace(node.report, postgres=postgres, data=replace(node.report.data, timeline=1))
    return state.with_nodes(replace(node, report=report))


def test_a_timed_out_standby_is_observed_again():
    state = after_a_failover()
    assert unresponsive_live_nodes(state) == slow_nodes(state) == ("node-1",)
    assert needs_missing_reports(state)


def test_status_suggests_no_recovery_for_a_timed_out_standby():
    _, problems = assess_cluster(after_a_failover())
    assert [(p.code, p.remedy) for p in problems] == [("not-accepting", "inv status --watch")]


@pytest.mark.parametrize("to", [None, "node-1"])
def test_switchover_to_a_timed_out_standby_is_refused_with_advice_to_retry(to):
    with pytest.raises(Refused, match="node-1 did not respond in time") as refusal:
        failover(after_a_failover(), to)
    assert refusal.value.next == "the same command again"


@pytest.mark.parametrize(
    "why", [{"follows": False}, {"locked_out": "postgres"}, {"recovers_at": 0}]
)
def test_a_standby_is_not_waited_for_if_more_time_would_not_help(why):
    state = after_a_failover(**why)
    assert not slow_nodes(state)
    assert not needs_missing_reports(state)
