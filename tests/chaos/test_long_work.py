"""Work that outlasts every fixed limit succeeds. A slow disk stands in for a large database."""

import time

import pytest

from pgha.limits import HALT_S
from tests.chaos.chaos_cluster import ChaosCluster
from tests.chaos.disks import HangingDisk, volume
from tests.extent import soak
from tests.integration.queries import query_cluster
from tests.integration.real_cluster import ONE_NODE

WRITES_PER_S = 10
# A shutdown syncs the file of each unlogged table, and a crash would empty them.
TABLES = f"""SELECT format('CREATE UNLOGGED TABLE t%s AS SELECT 42 AS n', i)
FROM generate_series(1, {int(1.1 * HALT_S * WRITES_PER_S)}) i \\gexec"""


@pytest.fixture
def world(tmp_path):
    cluster = ChaosCluster("long", tmp_path, **ONE_NODE)
    place = volume(cluster, "node-0", "postgres_archive").parents[1]
    disk = HangingDisk(place, 3000, tmp_path / "disk.img")
    try:
        cluster.inv("init")
        yield cluster, disk
    finally:
        cluster.tear_down()
        disk.remove()


@soak
def test_a_shutdown_that_takes_minutes_is_clean(world):
    cluster, disk = world
    query_cluster(cluster, f"{TABLES}\nCHECKPOINT;")
    disk.throttle(cluster.container("node-0"), WRITES_PER_S)
    begun = time.monotonic()
    cluster.inv("stop", "--yes")
    assert time.monotonic() - begun > HALT_S, "the disk was not slow enough to show anything"
    cluster.inv("start")
    assert query_cluster(cluster, "TABLE t1") == "42"
