"""The backup repository is unreachable for longer than the nodes can keep its WAL."""

from __future__ import annotations

import re

import pytest

from tests.chaos.chaos_cluster import ChaosCluster
from tests.chaos.disks import SmallDisk, unreadable, volume
from tests.chaos.watch import until
from tests.integration.real_cluster import relevant_problems

DISK_MB, SEGMENT_MB = 400, 16
REPORTED_S = 180.0


@pytest.fixture
def cluster(tmp_path):
    limits = {"ARCHIVE_MAX_MB": "64", "WAL_KEEP_MAX_MB": "128"}
    made = ChaosCluster("outage", tmp_path, BACKUP_REPO=str(tmp_path / "repository"), **limits)
    disk = SmallDisk(volume(made, "node-2", "postgres_archive"), DISK_MB)
    try:
        made.inv("init")
        made.client.start()
        made.inv("backup")
        yield made
    finally:
        made.tear_down()
        disk.remove()


def wait_for(condition, what):
    return until(condition, timeout_s=REPORTED_S, what=what, pause_s=2.0)


def problems(cluster):
    status = cluster.inv("status", "--json", check=None).json
    return {problem["code"]: problem for problem in relevant_problems(status)}


def test_writes_continue_and_the_gap_is_reported_until_a_new_backup(cluster, tmp_path):
    client = cluster.client
    client.psql("CREATE TABLE t (n int)")
    segments = DISK_MB // SEGMENT_MB + 5  # More than the witness's disk can hold.
    with cluster.scenario() as s:
        s.expect_failover()
        with unreadable(tmp_path / "repository"):
            for n in range(segments):
                client.psql(f"INSERT INTO t VALUES ({n}); SELECT pg_switch_wal()")
                s.writes_go_on()
            wait_for(lambda: "backup-stuck" in problems(cluster), "stuck")
            cluster.inv("failover")
            s.writes_go_on(on=s.standby)
    gap = wait_for(lambda: problems(cluster).get("backup-gap"), "a gap")
    assert cluster.typed(gap["remedy"]).code == 0
    wait_for(lambda: not problems(cluster), "no problem remains")
    dump = cluster.inv("db.dump", "postgres", "--at", "latest", "--plain", "--table", "t").stdout
    assert sorted(map(int, re.findall(r"^\d+$", dump, re.MULTILINE))) == list(range(segments))
