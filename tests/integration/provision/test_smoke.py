"""The smoke test: the only test on a real cluster that `bin/test` runs by default."""

from tests.completion import completes
from tests.integration.real_cluster import RealCluster


@completes("init psql failover backup restore --in-place")
def test_rows_survive_a_failover_and_a_restore_undoes_their_deletion(tmp_path):
    cluster = RealCluster("smoke", tmp_path, BACKUP_REPO=str(tmp_path / "repository"))

    def sql(text):
        return cluster.inv("psql", stdin=f"\\set QUIET\n\\t\n\\a\n{text};").stdout.split()

    try:
        cluster.inv("init")
        sql("CREATE TABLE orders AS SELECT 1 AS id")
        cluster.inv("failover")
        assert cluster.wait_for_verdict("healthy")["primary"] == "node-1"
        cluster.inv("backup")
        sql("INSERT INTO orders VALUES (2); SELECT pg_create_restore_point('before')")
        assert sql("DELETE FROM orders RETURNING id") == ["1", "2"]
        cluster.inv("restore", "--to", "point:before", "--in-place", "--yes")
        cluster.wait_for_verdict("healthy")
        assert sql("TABLE orders") == ["1", "2"]
    finally:
        cluster.tear_down()
