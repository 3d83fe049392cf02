"""Tests `restore --in-place` and rehearsals on three nodes, whose volumes share a small disk.

The tests share a cluster and run in order.
"""

from __future__ import annotations

import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from pgha.protocol.disk_space import SPARE_BYTES
from tests.extent import soak
from tests.integration.backup.repositories import IN_PLACE, KEY, WithRepository, running
from tests.stories.recorded_cluster import DATA_NODES, SMALL

VOLUME = "/var/lib/pgha/volume"
DISK_BYTES = 6 * 1024**3
TABLESPACES = ("early", "early_outside", "late", "late_outside")


@pytest.fixture(scope="module")
def disk(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    place = tmp_path_factory.mktemp("disk")
    subprocess.run(("mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", place), check=True)
    yield place
    subprocess.run(("umount", place), check=True)


def resize(disk: Path, size_bytes: int) -> None:
    subprocess.run(("mount", "-o", f"remount,size={size_bytes}", disk), check=True)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, disk: Path) -> Iterator[WithRepository]:
    settings = {"VOLUME_ROOT": str(disk / "volumes"), "BACKUP_KEY": KEY, **SMALL}
    with running("in-place", tmp_path_factory.mktemp("in-place"), **settings) as made:
        made.inv("backup")
        yield made


def test_restore_without_disk_space_deletes_old_data_only_if_requested(
    cluster: WithRepository, disk: Path
) -> None:
    cluster.write()
    rows, words = cluster.rows(), (*IN_PLACE, cluster.restorable_moment())
    cluster.write()
    before = cluster.server_start_times(), cluster.rows()
    resize(disk, shutil.disk_usage(disk).used + SPARE_BYTES)
    try:
        refused = cluster.inv(*words, "--yes", "--json", check=3).json
        assert refused["next"].endswith("--delete-old-data")
        # Each attempt has switched to a new WAL segment on every node.
        resize(disk, shutil.disk_usage(disk).used + SPARE_BYTES)
        assert "will be deleted" in cluster.inv(*words, "--delete-old-data", check=3).stderr
        assert (cluster.server_start_times(), cluster.rows()) == before
        resize(disk, shutil.disk_usage(disk).used + SPARE_BYTES)
        cluster.inv(*words, "--delete-old-data", "--yes")
    finally:
        resize(disk, DISK_BYTES)
    cluster.wait_until_healthy()
    assert cluster.rows() == rows
    assert not list(disk.glob("volumes/**/aside/*/pgdata"))


@pytest.fixture(scope="module")
def tablespaces(cluster: WithRepository) -> None:
    """Create tablespaces before and after a backup, and then the restore point `good`."""

    def add(name: str, place: str) -> None:
        for node in DATA_NODES:
            cluster.shell(node, f"mkdir -p {place}")
        cluster.sql(f"CREATE TABLESPACE {name} LOCATION '{place}'")
        cluster.sql(f"CREATE TABLE in_{name} TABLESPACE {name} AS SELECT 1 AS n")

    add("early", f"{VOLUME}/early")
    add("early_outside", "/var/lib/postgresql/early")
    cluster.inv("backup")
    add("late", f"{VOLUME}/deep/late")
    add("late_outside", "/var/lib/postgresql/late")
    cluster.sql("CREATE UNLOGGED TABLE sessions AS SELECT 1")
    cluster.sql("SELECT pg_create_restore_point('good')")
    cluster.sql("".join(f"INSERT INTO in_{name} VALUES (2);" for name in TABLESPACES))
    cluster.ship()
    # A replay to that point reads ahead into this segment.
    cluster.write()
    cluster.ship()


@pytest.mark.usefixtures("tablespaces")
def test_rehearsal_keeps_its_log_and_repairs_corrupt_wal_and_the_next_leaves_nothing_behind(
    cluster: WithRepository,
) -> None:
    cluster.write()
    file = cluster.ship()
    for _ in range(2):
        cluster.write()
        cluster.ship()
    file.write_bytes(file.read_bytes()[:200])
    said = cluster.inv("restore", "--rehearse", check=1).stderr
    assert file.name[:24] in said
    log = "/etc/pgpool2/pgha/rehearsal.log"
    assert log in said
    assert "recovery ended before" in cluster.shell("node-2", f"cat {log}")

    assert "can be restored" in cluster.inv("restore", "--rehearse").stderr
    assert cluster.status()["backups"]["rehearsal_error"] is None
    left = f"ls -d {VOLUME} {cluster.settings.cluster_archive}/rehearsal /tmp/pgha-*"
    left += f" /var/lib/postgresql/late {log}; pgrep -x postgres; true"
    assert cluster.shell("node-2", left) == ""


@pytest.mark.usefixtures("tablespaces")
def test_a_restore_with_tablespaces_that_is_killed_after_the_swap_is_completed_by_a_second_run(
    cluster: WithRepository,
) -> None:
    words = (*IN_PLACE, "point:good", "--yes")
    cluster.interrupt_with_signal(*words, at="pgha-node retire", by=signal.SIGKILL)
    assert "sessions" in cluster.inv(*words).stderr
    cluster.wait_until_healthy()
    for node in DATA_NODES:
        found = cluster.sql("".join(f"SELECT sum(n) FROM in_{n};" for n in TABLESPACES), node)
        assert found.split() == ["1"] * 4
        assert "restoring" not in cluster.shell(node, f"ls {VOLUME}")
    assert "tablespace-outside" not in {p["code"] for p in cluster.status()["problems"]}
    # The new timeline's first segment was not archived before it was finished.
    cluster.write()
    cluster.ship()
    for node in DATA_NODES:
        assert (
            cluster.shell(node, f"find {cluster.settings.cluster_archive} -name '*.differs'") == ""
        )


@soak
@pytest.mark.parametrize("verb", ["stage", "copy"])
def test_killed_restore_is_completed_by_running_it_again(
    cluster: WithRepository, verb: str
) -> None:
    cluster.inv("backup", "--full")
    cluster.write()
    rows, words = cluster.rows(), (*IN_PLACE, cluster.restorable_moment(), "--yes")
    cluster.write()
    cluster.interrupt_with_signal(*words, at=f"pgha-node {verb}", by=signal.SIGKILL)
    cluster.inv(*words)
    cluster.wait_until_healthy()
    assert cluster.rows() == rows
