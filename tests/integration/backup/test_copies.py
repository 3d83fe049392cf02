"""Tests `restore --into` on real containers: it can be retried, and harms no other cluster."""

from __future__ import annotations

import shlex
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.extent import soak
from tests.integration.backup.repositories import WithRepository
from tests.integration.copies import copy_of
from tests.integration.queries import query_cluster
from tests.integration.real_cluster import ONE_NODE, RealCluster
from tests.integration.shapes import Shapes

INTO = ("restore", "--into", "copy", "--to")


@pytest.fixture(scope="module")
def original(shapes: Shapes) -> Iterator[WithRepository]:
    """A cluster with row 1 from before the restore point `one`, and row 2 from after it.

    Its newest backup is too new for that point.
    """
    with shapes.fresh(ONE_NODE, WithRepository) as made:
        made.inv("backup")
        made.write()
        made.sql("SELECT pg_create_restore_point('one')")
        made.write()
        made.inv("backup")
        yield made


@pytest.fixture
def copy(original: RealCluster, tmp_path: Path) -> Iterator[RealCluster]:
    with copy_of(original, tmp_path, **ONE_NODE) as made:
        yield made


def rows(cluster: RealCluster) -> list[str]:
    cluster.close()  # A replaced cluster has new SSH keys.
    cluster.wait_for_verdict("healthy")
    return query_cluster(cluster, "SELECT n FROM t ORDER BY n").split()


def test_copy_is_replaced_with_another_target_by_following_the_advice(
    original: RealCluster, copy: RealCluster
) -> None:
    failed = original.inv(*INTO, "point:nowhere", "--json", check=3).json
    assert failed["next"].startswith("inv backups ")
    original.inv(*INTO, "latest")
    same = ["inv", "restore", "--to", "point:one", "--into", "copy"]
    env = ["-e", str(original.env)]
    refused = original.inv(*INTO, "point:one", "--json", check=3).json
    assert shlex.split(refused["next"]) == [*same, *env, "--replace"]
    unasked = original.inv(*INTO, "point:one", "--replace", "--json", check=3).json
    assert shlex.split(unasked["next"]) == [*same, "--replace", *env, "--yes"]
    original.inv(*INTO, "point:one", "--replace", "--dry-run")
    outside = original.inv(*INTO, "2001-01-01 00:00:00Z", "--replace", "--yes", check=3)
    assert "The recovery window is" in outside.stderr
    assert "Add Z for UTC" in original.inv(*INTO, "2026-01-01 00:00", check=2).stderr
    assert rows(copy) == ["1", "2"]

    original.inv(*INTO, "point:one", "--replace", "--yes")
    assert rows(copy) == ["1"]
    assert len(list(copy.directory.glob("volumes/**/aside/*/pgdata/PG_VERSION"))) == 1
    assert rows(original) == ["1", "2"]


def test_init_from_backup_creates_a_cluster_that_a_restore_never_replaces(
    original: RealCluster, copy: RealCluster
) -> None:
    assert "no restorable backup" in copy.inv("init", "--from", "backup:nobody", check=3).stderr
    copy.inv("init", "--from", f"backup:{original.name}")
    assert rows(copy) == ["1", "2"]

    before = copy.settled()
    refused = original.inv(*INTO, "latest", "--replace", "--yes", "--json", check=3).json
    assert "Only restored copies can be replaced" in refused["error"]
    assert refused["next"] == ""
    # That cluster's env file is elsewhere, and no second one that points at it may be written.
    original.inv("restore", "--to", "latest", "--into", copy.name, "--replace", "--yes", check=3)
    assert not (original.directory / f"{copy.name}.env").exists()
    assert copy.fingerprint() == before


@soak
def test_interrupted_restore_is_finished_by_running_it_again(
    original: RealCluster, tmp_path: Path
) -> None:
    with copy_of(original, tmp_path) as copy:
        original.interrupt_with_signal(*INTO, "latest", at="pgha-node follow", by=signal.SIGKILL)
        original.inv(*INTO, "point:one", check=3)
        original.inv(*INTO, "latest")
        assert rows(copy) == ["1", "2"]

        again = (*INTO, "point:one", "--replace", "--yes")
        original.interrupt_with_signal(*again, at="pgha-node stage", by=signal.SIGKILL)
        original.inv(*again)
        assert rows(copy) == ["1"]
