"""Clients time out, cancel and retry while the primary is cut off from the other nodes."""

import pytest

from tests.chaos import net
from tests.chaos.chaos_cluster import ChaosCluster


def partition(cluster):
    with cluster.scenario() as s, net.cut_from_nodes(cluster, s.primary):
        s.expect_failover()
        s.writes_go_on(on=s.standby, door="direct-retry")


def test_retries_lose_rows_only_without_the_commit_module(tmp_path):
    cluster = ChaosCluster("cancelled", tmp_path, COMMIT_MODULE="off", ELECTION_TIMEOUT="4")
    try:
        cluster.inv("init")
        cluster.client.start()
        assert cluster.status()["problems"] == []
        with pytest.raises(AssertionError, match=r"-retry:\d+, acknowledged by .* is not there"):
            partition(cluster)

        cluster.change(COMMIT_MODULE="on")
        # The user's own libraries must not displace the module.
        cluster.set_postgres_settings(shared_preload_libraries="auto_explain")
        cluster.inv("apply", "--yes")
        assert cluster.client.psql("SHOW auto_explain.log_analyze") == "off"
        assert cluster.inv("apply", "--dry-run", "--json").json["changes"] == []
        partition(cluster)
    finally:
        cluster.tear_down()
