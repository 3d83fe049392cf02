"""The smallest major upgrade, which CI runs for every change."""

from tests.completion import completes
from tests.extent import first_line
from tests.integration.maintenance.upgrades import version
from tests.integration.queries import query_cluster
from tests.integration.real_cluster import ONE_NODE, RealCluster


@first_line
@completes("upgrade")
def test_a_single_node_keeps_its_rows_in_an_upgrade(tmp_path):
    cluster = RealCluster("major", tmp_path, **ONE_NODE, **version(17))
    try:
        cluster.inv("build")
        cluster.inv("init")
        query_cluster(cluster, "CREATE TABLE kept AS SELECT 7")
        cluster.change(**version(18))
        cluster.inv("build")
        cluster.inv("upgrade", "--by-dump", "--yes")
        cluster.wait_for_verdict("healthy")
        assert query_cluster(cluster, "TABLE kept; SHOW server_version").startswith("7\n18.")
    finally:
        cluster.tear_down()
