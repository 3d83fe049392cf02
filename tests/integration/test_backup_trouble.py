"""A backup that hangs or fails, and a repository that has lost its metadata."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from pgha.protocol import paths
from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.integration.real_cluster import RealCluster
from tests.integration.test_contents import primary, psql
from tests.integration.test_contents_checks import cleared, problems, reported


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory = tmp_path_factory.mktemp("trouble")
    made = RealCluster("trouble", directory, BACKUP_REPO=str(directory / "repository"))
    try:
        made.inv("init")
        made.inv("backup")
        yield made
    finally:
        made.tear_down()


def shell(cluster, node, line):
    docker(
        "exec", "-u", "postgres", "-w", str(paths.DATA), cluster.container(node), "sh", "-c", line
    )


def test_a_backup_that_hangs_is_shown_and_can_be_cancelled(cluster):
    shell(cluster, "node-0", "echo x > base/5/99999")
    shell(cluster, "node-1", "mkfifo base/5/99999")

    def has_progress():
        return "A backup is running on node-1: " in cluster.inv("status").stdout

    with ThreadPoolExecutor() as pool:
        hung = pool.submit(cluster.inv, "backup", "--full", check=1)
        try:
            wait_until(has_progress, timeout_s=90, what="status shows the backup", pause_s=1.0)
            assert "backup --cancel" in cluster.inv("backup", check=3).stderr
        finally:
            cluster.inv("backup", "--cancel")
        assert "cancelled" in hung.result().stderr
    assert "No backup is running" in cluster.inv("backup", "--cancel").stderr
    assert problems(cluster, "backup-failed") == []
    for node in ("node-0", "node-1"):
        shell(cluster, node, "rm base/5/99999")
    cluster.inv("backup", "--full")


def test_a_later_backup_on_another_node_clears_a_failure(cluster):
    shell(cluster, "node-0", "echo x > unreadable; chmod 0 unreadable")
    cluster.inv("backup", "--full", check=1)
    shell(cluster, "node-0", "rm -f unreadable")
    reported(cluster, "backup-failed")
    cluster.inv("failover")
    cluster.inv("backup")
    cleared(cluster, "backup-failed")


@pytest.mark.parametrize(
    "lost", ["archive/*/archive.info*", "backup/*/backup.info*", "*/*/*.info*"]
)
def test_the_advice_for_lost_metadata_makes_backups_work_and_deletes_nothing(cluster, lost):
    old = cluster.directory / cluster._values["BACKUP_REPO"]
    for file in old.glob(lost):
        file.unlink()
    kept = set(old.glob("backup/*/*/backup.manifest"))
    psql(primary(cluster), "SELECT txid_current(); SELECT pg_switch_wal()", "postgres")
    cluster.inv("backups", check=None)
    (problem,) = reported(cluster, "backup-stuck")
    assert "set BACKUP_REPO" in problem["remedy"], problem
    assert "are readable" not in cluster.inv("doctor", check=None).stdout
    cluster.change(BACKUP_REPO=f"{old}-new")
    cluster.inv("apply", "--yes")
    cluster.inv("backup", "--full")
    cleared(cluster, "backup-stuck")
    assert kept
    assert all(file.exists() for file in kept)
