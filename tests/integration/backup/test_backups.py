"""Backups and restores of three nodes with two directories as repositories.

The tests share a cluster and run in order; the last one leaves only the witness running.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from pgha.node.backup import commands
from pgha.node.backup.store import files_by_segment
from pgha.protocol import paths
from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.extent import in_soak, soak
from tests.integration.backup.repositories import KEY, WithRepository, running
from tests.integration.containers import for_each_node
from tests.integration.copies import copy_of
from tests.integration.real_cluster import ONE_NODE, RealCluster

SHIPPED_S = 120.0
NODES = ("node-0", "node-1", "node-2")
NOW = "SELECT to_char(clock_timestamp() AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS.US\"Z\"')"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WithRepository]:
    """A cluster whose two backup workers were asked for the first backups in the same second."""
    directory = tmp_path_factory.mktemp("backups")
    second = {"BACKUP_2_REPO": str(directory / "second"), "BACKUP_2_KEY": "second-key"}
    with running("backups", directory, ARCHIVE_MAX_MB="64", BACKUP_KEY=KEY, **second) as made:
        request = '{"request": "both", "full": true}'
        wanted = " ".join(str(each.wanted) for each in paths.REPOSITORIES.values())
        made.shell("node-1", f"echo '{request}' | tee {wanted}")
        made.client.start()

        def both_have_ended() -> bool:
            return not made.shell("node-1", f"ls {wanted}; true")

        wait_until(both_have_ended, timeout_s=SHIPPED_S, what="both backups end", pause_s=1.0)
        yield made


@pytest.fixture
def copy(cluster: RealCluster, tmp_path: Path) -> Iterator[RealCluster]:
    """The cluster that `restore --into copy` will create."""
    with copy_of(cluster, tmp_path, **ONE_NODE) as made:
        yield made


def segments(cluster: WithRepository) -> list[Path]:
    """Return the cluster's archived WAL files, oldest first."""
    files = cluster.repository.glob(f"archive/{cluster.name}.*/*/*/*")
    return sorted(file for file in files if files_by_segment(file.name))


def rows(cluster: RealCluster) -> set[int]:
    return {int(n) for n in cluster.client.psql("SELECT n FROM written").split()}


def restored_rows(cluster: RealCluster, copy: RealCluster, to: str) -> set[int]:
    """Restore into the copy, wait until it is healthy, and return its rows."""
    cluster.inv("restore", "--to", to, "--into", "copy")
    copy.wait_for_verdict("healthy")
    copy.client.start()
    return rows(copy)


def test_both_repositories_take_a_backup_at_once_and_either_is_tested(
    cluster: WithRepository,
) -> None:
    for number in ("1", "2"):
        assert len(cluster.inv("backups", "--repo", number, "--json").json["backups"]) == 1
    assert "can be restored" in cluster.inv("restore", "--rehearse", "--repo", "2").stderr
    status = cluster.status()
    assert status["backups_2"]["last"]
    assert (status["backups"]["rehearsed"], status["backups_2"]["rehearsal_error"]) == (None, None)


def test_backup_key_is_not_in_docker_inspect_logs_or_process_arguments(
    cluster: WithRepository,
) -> None:
    for container in map(cluster.container, NODES):
        assert KEY not in docker("inspect", container) + docker("logs", container)
        assert KEY not in docker("exec", container, "ps", "-eo", "args")


def test_segment_deleted_from_the_repository_is_uploaded_again_by_a_node(
    cluster: WithRepository,
) -> None:
    cluster.ship()
    deleted = cluster.ship()
    cluster.ship()
    deleted.unlink()
    assert cluster.inv("backups", "--json").json["restorable"]["missing_segments"] == 0
    assert deleted.exists()


def test_wal_uploaded_by_all_nodes_at_once_stays_readable(cluster: WithRepository) -> None:
    """All nodes write to the same temporary file, each encrypting with a different salt."""
    noise = "SELECT sha512(i::text::bytea) FROM generate_series(1, 500000) i"
    cluster.sql(f"CREATE TABLE noise AS {noise}; DROP TABLE noise")
    cluster.ship()
    cluster.ship()
    lost = segments(cluster)[-6:-1]
    for file in lost:
        file.unlink()
    for_each_node(lambda node: cluster.shell(node, "pgha-node backups"), *NODES * 2)
    for file in lost:
        name, _, checksum = file.stem.partition("-")
        table = f"echo {name} {file.parts[-4]} {name} > /tmp/files"
        get = (
            commands.restore_command(str(paths.DATA), "/tmp/files")
            .replace("%f", name)
            .replace("%p", "/tmp/segment")
        )
        said = cluster.shell(cluster.primary, f"{table} && ({get}) && sha1sum /tmp/segment")
        # A background worker may still be replacing a mixed copy; the command then tries again.
        assert said.splitlines()[-1].split()[0] == checksum, said


def test_all_wal_from_a_repository_outage_is_uploaded_afterwards(cluster: WithRepository) -> None:
    place = cluster.repository
    owner = place.stat()

    def stuck() -> bool:
        return "backup-stuck" in {problem["code"] for problem in cluster.status()["problems"]}

    os.chown(place, 0, 0)
    place.chmod(0o700)
    try:
        with cluster.client.writing() as writing:
            for _ in range(12):  # three times ARCHIVE_MAX_MB
                cluster.write()
                cluster.sql("SELECT pg_switch_wal()")
            wait_until(stuck, timeout_s=SHIPPED_S, what="status reports it", pause_s=0.5)
    finally:
        place.chmod(owner.st_mode & 0o777)
        os.chown(place, owner.st_uid, owner.st_gid)
    assert writing.written is not None
    assert writing.written.unknown == ()

    def whole() -> bool:
        backups = cluster.status()["backups"]
        missing, waiting = backups["missing_segments"], backups["waiting_segments"]
        return (missing, waiting, backups["error"]) == (0, 0, None)

    wait_until(whole, timeout_s=SHIPPED_S, what="the repository has all WAL", pause_s=1.0)
    cluster.wait_for_verdict("healthy")


def test_dropped_table_is_restored_as_it_was_a_second_before_the_drop(
    cluster: WithRepository, copy: RealCluster
) -> None:
    # A forced promotion skips a hundred timeline numbers.
    for node in ("node-0", "node-2"):
        cluster.kill(node)
    cluster.inv("failover", "--force", "--yes")
    cluster.inv("start", check=None)
    cluster.inv("recovery", check=None)
    cluster.wait_until_healthy()
    with cluster.client.writing():
        acknowledged = rows(cluster)
        moment = cluster.client.psql(NOW)
        time.sleep(1.0)
        later = rows(cluster)
        with contextlib.suppress(AssertionError):  # the writer may briefly lock the table
            cluster.client.psql("DROP TABLE written")
    before = {file for file in cluster.repository.rglob("*") if file.is_file()}
    found = restored_rows(cluster, copy, moment)
    assert acknowledged <= found < later
    last = copy.client.psql(f"SELECT max(at) <= '{moment}' FROM written")
    assert last == "t"
    # The new cluster uploads to its own stanza, separate from the old cluster's.
    copy.inv("backup", "--repo", "1")
    theirs = f"/{copy.name}."
    added = {file for file in cluster.repository.rglob("*") if file.is_file()} - before
    own = {file for file in added if theirs not in str(file)}
    assert all("archive" in file.parts for file in own)


@soak
@pytest.mark.parametrize(("named", "found"), [("xid:{xid}", {1, 2}), ("{lsn}", {1})])
def test_restore_accepts_a_transaction_id_or_an_lsn(
    cluster: WithRepository, copy: RealCluster, named: str, found: set[int]
) -> None:
    sql = cluster.client.psql
    sql("DROP TABLE IF EXISTS written; CREATE TABLE written AS SELECT 1 AS n")
    lsn = sql("SELECT pg_create_restore_point('before')")
    xid = sql("INSERT INTO written VALUES (2) RETURNING pg_current_xact_id()")
    cluster.inv("backup")  # the newest backup is then too new for the target
    sql("INSERT INTO written VALUES (3); DROP TABLE written")
    assert restored_rows(cluster, copy, named.format(xid=xid, lsn=lsn)) == found


@pytest.mark.parametrize("survivors", [*in_soak("standby and witness"), "witness"])
def test_the_last_commit_of_a_primary_that_died_is_restored(
    cluster: WithRepository, copy: RealCluster, survivors: str
) -> None:
    if cluster.status()["verdict"] != "healthy":
        cluster.inv("start", check=None)
    cluster.wait_until_healthy()
    with cluster.client.writing() as writing:
        if survivors == "witness":
            cluster.kill("node-1" if cluster.primary == "node-0" else "node-0")
        time.sleep(2.0)  # without the standby, each commit needs the witness
        cluster.kill(cluster.primary)
        if survivors != "witness":
            time.sleep(5.0)
    assert writing.written is not None
    assert set(writing.written.acknowledged) <= restored_rows(cluster, copy, "latest")
