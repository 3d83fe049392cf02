"""Tests backups to, and restores from, an SFTP server.

The tests share a cluster and run in order; the last ones give the repository two weeks of history,
and lock the nodes out.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.client.engine import docker
from tests.integration.backup.aged import FIRST_SEGMENT, REPOSITORY, AgedCluster, aged
from tests.integration.backup.repositories import (
    KEY,
    OTHER_KEY,
    assert_key_refused,
    assert_undo_works,
    changed,
)
from tests.integration.copies import copy_of
from tests.integration.queries import query_cluster
from tests.integration.real_cluster import ONE_NODE, RealCluster

DAYS = 14
# A script that suspends a backup worker for longer than the server's idle timeout.
STALL = """
import contextlib, os, pathlib, signal, time
workers = []
while not workers:
    for file in pathlib.Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            if b"\\0backup:local" in file.read_bytes():
                workers.append(int(file.parent.name))
    time.sleep(0.02)
os.kill(workers[0], signal.SIGSTOP)
time.sleep(15)
os.kill(workers[0], signal.SIGCONT)
"""


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AgedCluster]:
    with aged(tmp_path_factory.mktemp("sftp"), backs_up=False) as running:
        yield running


def test_sftp_fingerprint_must_match_one_of_the_servers_host_keys(
    made: AgedCluster, tmp_path: Path
) -> None:
    other = RealCluster("fingerprints", tmp_path, BACKUP_KEY=KEY, **ONE_NODE, **made.server.sftp())
    ecdsa = made.server.run("ssh-keygen -lf /root/ecdsa_key.pub").split()[1]
    try:
        for fingerprint, told in (
            (other.settings.backup_sftp_fingerprint, "has no backups of"),
            (ecdsa, "has no backups of"),
            ("SHA256:" + "A" * 43, "no host key of"),
        ):
            other.change(BACKUP_SFTP_FINGERPRINT=fingerprint)
            assert told in other.inv("doctor", "--json", check=None).stdout
    finally:
        other.tear_down()


def test_a_backup_outlasts_the_servers_idle_timeout(made: AgedCluster) -> None:
    with ThreadPoolExecutor() as beside:
        standby = made.cluster.container("node-1")
        stalled = beside.submit(docker, "exec", standby, "python3", "-c", STALL)
        made.cluster.inv("backup")
        stalled.result()


def test_changes_and_undo_read_an_sftp_repository(made: AgedCluster, tmp_path: Path) -> None:
    assert_undo_works(made.cluster, tmp_path)


def test_new_cluster_is_restored_from_an_sftp_repository(made: AgedCluster, tmp_path: Path) -> None:
    query_cluster(made.cluster, "CREATE TABLE last AS SELECT 7 AS n")
    with copy_of(made.cluster, tmp_path, **ONE_NODE) as copy:
        made.cluster.inv("restore", "--to", "latest", "--into", "copy")
        copy.wait_for_verdict("healthy")
        assert query_cluster(copy, "TABLE last") == "7"
    made.server.run(f"rm -r {REPOSITORY}/*/{copy.name}.*")  # `age` needs a single stanza.


def test_an_earlier_state_is_dumped_from_an_sftp_repository(made: AgedCluster) -> None:
    query_cluster(made.cluster, "CREATE TABLE dumped AS SELECT 4711 AS n")
    words = ("db.dump", "postgres", "--at", "latest", "--table", "dumped", "--plain")
    assert "4711" in made.cluster.inv(*words).stdout.splitlines()


def test_wal_archiving_does_not_list_old_repository_directories(made: AgedCluster) -> None:
    """Each listed file costs a round trip. bench/shipping.py measures the time."""
    made.age(DAYS)
    directories = f"cd {REPOSITORY}/archive/*/*-1 && ls -d */"
    oldest, *between, newest = made.server.run(directories).replace("/", "").split()
    assert len(between) > 70
    assert newest == FIRST_SEGMENT[:16]

    made.settle()
    made.ship_segment()
    row = json.loads(made.check())["row"]
    made.ship_segment()
    asked = made.requests()
    assert (row["error"], row["gaps"]) == ("", 0)
    # The old backups are visible to the node, so all of the old WAL is needed.
    assert row["newest"] - row["restores_from"] > (DAYS - 1) * 86_400
    assert asked.entered == {newest}
    # `pgbackrest info` lists the oldest directory, at a hundred names per request.
    assert asked.listed - {oldest} == {newest}

    shipped_range = made.shipped_range()
    made.settle()
    made.audit(shipped_range)
    asked = made.requests()
    # The audit's four old segments may lie in two directories.
    assert len(asked.listed - {oldest, newest}) <= 2
    assert len(asked.entered - {newest}) <= 2


def test_wrong_backup_key_is_refused_for_an_sftp_repository(made: AgedCluster) -> None:
    with changed(made.cluster, BACKUP_KEY=OTHER_KEY):
        # The SSH login key is derived from BACKUP_KEY, so the server rejects the new one.
        assert "inv backups --key" in assert_key_refused(made.cluster, "apply")
        made.server.let_in(made.cluster.inv("backups", "--key").stdout)
        assert "cannot decrypt" in assert_key_refused(made.cluster, "apply")
