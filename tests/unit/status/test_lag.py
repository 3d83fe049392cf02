"""`status` shows how old the reads of a standby are."""

from dataclasses import replace

from pgha.status.verdict import assess_cluster
from pgha.status.view import node_cells
from tests.unit.node.monitor.views import HEALTHY, with_report


def replaying_late(seconds, **standby):
    leader, follower = (HEALTHY.node(name).postgres for name in ("node-0", "node-1"))
    rows = tuple(replace(each, replay_lag_s=seconds) for each in leader.followers)
    state = with_report(HEALTHY, "node-0", postgres=replace(leader, followers=rows))
    return with_report(state, "node-1", postgres=replace(follower, **standby))


def test_blocked_replay_shows_as_a_time_although_all_wal_has_arrived():
    lags = [node_cells(s, s.node("node-1"))["lag"] for s in map(replaying_late, (None, 0.4, 23.2))]
    assert lags == ["0 B", "0 B", "23 s"]


def test_a_standby_that_waits_for_a_query_is_not_to_be_restarted():
    problems = assess_cluster(replaying_late(40, replay_blocked=True))[1]
    assert [each.remedy for each in problems if each.node == "node-1"] == ["inv top --node node-1"]
