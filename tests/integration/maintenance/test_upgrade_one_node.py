"""The smallest major upgrade, which CI runs for every change."""

import pytest

from tests.completion import completes
from tests.extent import first_line
from tests.integration.maintenance.upgrades import version
from tests.integration.real_cluster import ONE_NODE, RealCluster


@pytest.fixture
def upgradable(tmp_path):
    """A cluster that does not exist yet, whose hosts have the images of both versions."""
    cluster = RealCluster("major", tmp_path, **ONE_NODE)
    try:
        for major in (18, 17):
            cluster.change(**version(major))
            cluster.inv("build")
        yield cluster
    finally:
        cluster.tear_down()


@first_line
@completes("upgrade --rehearse --by-dump --back")
def test_the_rows_survive_an_upgrade_and_the_way_back(upgradable):
    def row_and_major():
        query = "SELECT *, current_setting('server_version_num')::int / 10000 FROM kept"
        cluster.wait_for_verdict("healthy")
        return cluster.inv("psql", "-c", f"COPY ({query}) TO STDOUT").stdout.split()

    cluster = upgradable
    cluster.inv("init")
    cluster.inv("psql", "-c", "CREATE TABLE kept AS SELECT 7")
    cluster.change(**version(18))
    cluster.inv("upgrade", "--rehearse", "--by-dump")
    cluster.inv("upgrade", "--by-dump", "--yes")
    assert row_and_major() == ["7", "18"]
    cluster.inv("upgrade", "--back", "--yes")
    cluster.change(**version(17))
    assert row_and_major() == ["7", "17"]
