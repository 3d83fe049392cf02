"""Backups and restores of a real cluster, whose repository is a directory."""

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
from tests.extent import in_soak
from tests.integration.containers import for_each_node
from tests.integration.copies import copy_of
from tests.integration.real_cluster import RealCluster

SHIPPED_S = 120.0
NOW = "SELECT to_char(clock_timestamp() AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS.US\"Z\"')"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealCluster]:
    """A running cluster with a repository and a first backup."""
    directory = tmp_path_factory.mktemp("backups")
    repository = {"BACKUP_REPO": str(directory / "repository"), "BACKUP_KEY": "a-key-of-a-test"}
    made = RealCluster("backups", directory, ARCHIVE_MAX_MB="64", **repository)
    try:
        made.inv("init")
        made.client.start()
        made.inv("backup")
        yield made
    finally:
        made.tear_down()


@pytest.fixture
def copy(cluster: RealCluster, tmp_path: Path) -> Iterator[RealCluster]:
    """The cluster that `restore --into copy` will create."""
    with copy_of(cluster, tmp_path) as made:
        yield made


def repository_of(cluster: RealCluster) -> Path:
    return Path(cluster._values["BACKUP_REPO"])


def segments(cluster: RealCluster) -> list[Path]:
    """Return the archived WAL files of the current backup history, oldest first."""
    (life,) = (each for each in cluster.inv("backups", "--json").json["lives"] if each["present"])
    files = repository_of(cluster).glob(f"archive/{cluster.name}.{life['life']}/*/*/*")
    return sorted(file for file in files if files_by_segment(file.name))


def rows(cluster: RealCluster) -> set[int]:
    return {int(n) for n in cluster.client.psql("SELECT n FROM written").split()}


def restored_rows(cluster: RealCluster, copy: RealCluster, to: str) -> set[int]:
    """Restore into the copy, wait until it is healthy, and return its rows."""
    cluster.inv("restore", "--to", to, "--into", "copy")
    copy.wait_for_verdict("healthy")
    copy.client.start()
    return rows(copy)


def test_dropped_table_is_restored_as_it_was_a_second_before_the_drop(
    cluster: RealCluster, copy: RealCluster
) -> None:
    # A forced promotion skips a hundred timeline numbers.
    for node in ("node-0", "node-2"):
        cluster.kill(node)
    cluster.inv("failover", "--force", "--yes")
    cluster.inv("start", check=None)
    cluster.inv("recovery", check=None)
    cluster.wait_for_verdict("healthy")
    with cluster.client.writing():
        acknowledged = rows(cluster)
        moment = cluster.client.psql(NOW)
        time.sleep(1.0)
        later = rows(cluster)
        with contextlib.suppress(AssertionError):  # the writer may briefly lock the table
            cluster.client.psql("DROP TABLE written")
    before = {file for file in repository_of(cluster).rglob("*") if file.is_file()}
    found = restored_rows(cluster, copy, moment)
    assert acknowledged <= found < later
    last = copy.client.psql(f"SELECT max(at) <= '{moment}' FROM written")
    assert last == "t"
    # The new cluster uploads to its own stanza, separate from the old cluster's.
    copy.inv("backup")
    theirs = f"/{copy.name}."
    added = {file for file in repository_of(cluster).rglob("*") if file.is_file()} - before
    own = {file for file in added if theirs not in str(file)}
    assert all("archive" in file.parts for file in own)


def test_the_last_commit_of_a_primary_that_died_is_restored(
    cluster: RealCluster, copy: RealCluster
) -> None:
    primary = cluster.wait_for_verdict("healthy")["primary"]
    with cluster.client.writing() as writing:
        time.sleep(2.0)
        cluster.kill(primary)
        time.sleep(5.0)
    assert writing.written is not None
    try:
        found = restored_rows(cluster, copy, "latest")
    finally:
        cluster.inv("start", check=None)
    assert set(writing.written.acknowledged) <= found
    cluster.wait_for_verdict("healthy")


def test_last_commit_is_restored_even_if_only_the_witness_survives(
    cluster: RealCluster, copy: RealCluster
) -> None:
    cluster.wait_for_verdict("healthy")
    with cluster.client.writing() as writing:
        time.sleep(2.0)
        status = cluster.status()
        cluster.kill("node-1" if status["primary"] == "node-0" else "node-0")
        time.sleep(2.0)  # from now on each commit needs the witness
        cluster.kill(status["primary"])
    assert writing.written is not None
    try:
        found = restored_rows(cluster, copy, "latest")
    finally:
        cluster.inv("start", check=None)
    assert set(writing.written.acknowledged) <= found
    cluster.wait_for_verdict("healthy")


@pytest.mark.parametrize(
    ("named", "found"), [("point:before", {1}), *in_soak(("xid:{xid}", {1, 2}), ("{lsn}", {1}))]
)
def test_restore_accepts_a_restore_point_a_transaction_id_or_an_lsn(
    cluster: RealCluster, copy: RealCluster, named: str, found: set[int]
) -> None:
    cluster.wait_for_verdict("healthy")
    sql = cluster.client.psql
    sql("DROP TABLE IF EXISTS written; CREATE TABLE written AS SELECT 1 AS n")
    lsn = sql("SELECT pg_create_restore_point('before')")
    xid = sql("INSERT INTO written VALUES (2) RETURNING pg_current_xact_id()")
    cluster.inv("backup")  # the newest backup is then too new for the target
    sql("INSERT INTO written VALUES (3)")
    assert restored_rows(cluster, copy, named.format(xid=xid, lsn=lsn)) == found


def test_init_from_backup_creates_a_cluster_from_the_repository_alone(
    cluster: RealCluster, copy: RealCluster
) -> None:
    cluster.wait_for_verdict("healthy")
    cluster.client.psql("DROP TABLE IF EXISTS written; CREATE TABLE written AS SELECT 7 AS n")
    cluster.inv("backup")
    assert "no restorable backup" in copy.inv("init", "--from", "backup:nobody", check=3).stderr
    copy.inv("init", "--from", f"backup:{cluster.name}")
    copy.wait_for_verdict("healthy")
    copy.client.start()
    assert rows(copy) == {7}


def test_backups_keep_working_after_a_restore_in_place(cluster: RealCluster) -> None:
    cluster.wait_for_verdict("healthy")
    sql = cluster.client.psql
    sql("DROP TABLE IF EXISTS kept; CREATE TABLE kept AS SELECT 1 AS n")
    moment = sql(NOW)
    sql("INSERT INTO kept VALUES (2)")
    cluster.inv("restore", "--to", moment, "--in-place", check=3)  # no terminal to confirm on
    assert sql("SELECT count(*) FROM kept") == "2"
    cluster.inv("restore", "--to", moment, "--in-place", "--yes")
    cluster.wait_for_verdict("healthy")
    assert sql("SELECT n FROM kept") == "1"
    sql("INSERT INTO kept VALUES (3)")
    cluster.inv("backup")
    told = cluster.inv("restore", "--rehearse")
    assert "can be restored" in told.stderr
    assert cluster.status()["backups"]["rehearsal_error"] is None


def test_segment_deleted_from_the_repository_is_uploaded_again_by_a_node(
    cluster: RealCluster,
) -> None:
    cluster.client.psql("CREATE TABLE IF NOT EXISTS filler (t text)")
    for _ in range(3):
        cluster.client.psql("INSERT INTO filler VALUES ('x'); SELECT pg_switch_wal()")
    cluster.inv("backup")

    last = wait_until(lambda: segments(cluster)[-2], timeout_s=SHIPPED_S, what="WAL is shipped")
    name = last.name[:24]
    last.unlink()
    document = cluster.inv("backups", "--json").json
    assert document["restorable"]["missing_segments"] == 0
    assert [file for file in segments(cluster) if file.name.startswith(name)]


def test_wal_uploaded_by_all_nodes_at_once_stays_readable(cluster: RealCluster) -> None:
    """All nodes write to the same temporary file, each encrypting with a different salt."""
    primary = cluster.wait_for_verdict("healthy")["primary"]
    noise = "SELECT sha512(i::text::bytea) FROM generate_series(1, 500000) i"
    cluster.client.psql(f"CREATE TABLE noise AS {noise}; DROP TABLE noise")
    cluster.inv("backup")
    lost = segments(cluster)[-6:-1]

    def on(node: str, *words: str) -> str:
        return docker("exec", "-u", "postgres", cluster.container(node), *words, timeout_s=300.0)

    for file in lost:
        file.unlink()
    for_each_node(
        lambda node: on(node, "pgha-node", "backups"), *("node-0", "node-1", "node-2") * 2
    )
    for file in lost:
        name, _, checksum = file.stem.partition("-")
        table = f"echo {name} {file.parts[-4]} {name} > /tmp/files"
        get = (
            commands.restore_command(str(paths.DATA), "/tmp/files")
            .replace("%f", name)
            .replace("%p", "/tmp/segment")
        )
        said = on(primary, "sh", "-c", f"{table} && ({get}) && sha1sum /tmp/segment")
        assert said.split()[0] == checksum


def test_all_wal_from_a_repository_outage_is_uploaded_afterwards(cluster: RealCluster) -> None:
    cluster.wait_for_verdict("healthy")
    place = repository_of(cluster)
    owner = place.stat()

    def stuck() -> bool:
        return "backup-stuck" in {problem["code"] for problem in cluster.status()["problems"]}

    cluster.client.psql("CREATE TABLE IF NOT EXISTS filler (t text)")
    os.chown(place, 0, 0)
    place.chmod(0o700)
    try:
        with cluster.client.writing() as writing:
            for _ in range(12):  # three times ARCHIVE_MAX_MB
                cluster.client.psql("INSERT INTO filler VALUES ('x'); SELECT pg_switch_wal()")
            wait_until(stuck, timeout_s=SHIPPED_S, what="status says that the repository is away")
    finally:
        place.chmod(owner.st_mode & 0o777)
        os.chown(place, owner.st_uid, owner.st_gid)
    assert writing.written is not None
    assert writing.written.unknown == ()

    def whole() -> bool:
        backups = cluster.status()["backups"]
        return backups["missing_segments"] == backups["waiting_segments"] == 0

    wait_until(whole, timeout_s=SHIPPED_S, what="the repository has all WAL")
    cluster.wait_for_verdict("healthy")


def test_target_outside_the_recovery_window_or_without_a_time_zone_is_refused(
    cluster: RealCluster,
) -> None:
    told = cluster.inv("restore", "--to", "2001-01-01 00:00Z", "--into", "copy", check=3)
    assert "The recovery window is" in told.stderr
    told = cluster.inv("restore", "--to", "2026-01-01 00:00", "--into", "copy", check=2)
    assert "Add Z for UTC" in told.stderr


def test_backup_key_is_not_in_docker_inspect_logs_or_process_arguments(
    cluster: RealCluster,
) -> None:
    for node in ("node-0", "node-1", "node-2"):
        container = cluster.container(node)
        shown = cluster.engine(node)("inspect", container) + cluster.engine(node)("logs", container)
        assert "a-key-of-a-test" not in shown
        words = cluster.engine(node)("exec", container, "ps", "-eo", "args")
        assert "a-key-of-a-test" not in words
