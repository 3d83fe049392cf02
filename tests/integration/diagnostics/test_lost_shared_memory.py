"""A file removed from /dev/shm has the SQLSTATE of a missing data file, but needs no copy."""

import pytest

from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.integration.real_cluster import ONE_NODE
from tests.integration.shapes import AUTOMATIC


@pytest.mark.parametrize(("shape", "node"), [(ONE_NODE, "node-0"), (AUTOMATIC, "node-1")])
def test_a_restart_is_advised_and_repairs_the_node(shapes, shape, node):
    with shapes.fresh(shape) as cluster:
        # With this many tables, the statistics outgrow the main segment, which is not a file.
        tables = "SELECT format('CREATE TABLE t%s AS SELECT 1', generate_series(1, 2500))"
        cluster.inv("psql", stdin=f"{tables} \\gexec")
        read = ("psql", "--node", node)
        wait_until(
            lambda: cluster.inv(*read, "-c", "TABLE t2500", check=None).code == 0,
            timeout_s=60,
            what="the tables are replayed",
        )
        cluster.inv(*read, stdin="SELECT 'TABLE t' || generate_series(1, 2500) \\gexec")
        docker("exec", cluster.container(node), "sh", "-c", "rm /dev/shm/PostgreSQL.*")
        restart = f"docker restart {cluster.container(node)}"

        def advised():
            problems = cluster.look()["problems"]
            assert "files-missing" not in [each["code"] for each in problems]
            return [each["remedy"] for each in problems if restart in each["remedy"]]

        remedy, *_ = wait_until(advised, timeout_s=60, what="status advises a restart", pause_s=1)
        if shape is ONE_NODE:
            assert "→ inv status" in cluster.inv("recovery", check=3).stderr
        assert cluster.typed(remedy).code == 0
        cluster.wait_for_verdict("healthy")
        assert cluster.client.psql("TABLE t2500") == "1"
