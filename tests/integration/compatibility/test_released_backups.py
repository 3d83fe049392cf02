"""Tests restoring a repository written by a release that predates backup histories (lives)."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from pgha.images.inputs import image_name
from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.extent import SOAK, in_soak
from tests.integration.backup.repositories import IN_PLACE, inv_after_loss
from tests.integration.compatibility.releases import (
    build_current,
    build_release,
    check_out,
    run_inv_in_checkout,
)
from tests.integration.image import PREFIX
from tests.stories.recorded_cluster import RecordedCluster, primary_of

RELEASED = "d96b176f1f16"
# Row numbers in the `released` fixture, named after when each row was written.
BEFORE_FAILOVER, AFTER_FAILOVER, AFTER_INCREMENTAL_BACKUP = 3, 4, 5


@pytest.fixture(scope="module")
def checkout(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return check_out(RELEASED, tmp_path_factory.mktemp("released"))


@pytest.fixture
def released(checkout: Path, tmp_path: Path) -> Iterator[RecordedCluster]:
    """Yield a cluster and repository created by the old release, with six rows uploaded.

    The current image is built, but no node runs it yet.
    """
    image = f"{PREFIX}-released-backups/image"
    made = RecordedCluster("released-backups", tmp_path, DOCKER_HUB_IMAGE_NAME=image)
    cluster, since = made.cluster, time.time()
    try:
        build_release(RELEASED, checkout, cluster)
        run_inv_in_checkout(checkout, cluster, "init")
        made.begin_empty(since)
        made.write()
        back_up(checkout, made, "--full")
        made.write()
        made.write()
        run_inv_in_checkout(checkout, cluster, "failover")
        made.primary = primary_of(cluster)
        made.write()
        back_up(checkout, made, "--incremental")
        made.write()
        made.write()
        made.ship()
        build_current(cluster)
        yield made
    finally:
        cluster.tear_down()
        docker("rmi", "-f", image_name(cluster.settings), check=False)


def back_up(checkout: Path, cluster: RecordedCluster, kind: str) -> None:
    """Take a backup, and wait until the next second begins.

    A backup's end is known only to the second, so this makes every later row restorable from it.
    """
    run_inv_in_checkout(checkout, cluster.cluster, "backup", kind)
    ended = int(time.time()) + 1
    wait_until(lambda: time.time() > ended, timeout_s=2.0, what="the next second begins")


def time_after_row(cluster: RecordedCluster, number: int) -> float:
    """Return the time just after a row of the first backup history was committed."""
    return cluster.ledger.lives[0].rows[number - 1].after


def test_old_releases_backup_restores_before_and_after_apply_without_a_new_backup(
    released: RecordedCluster,
) -> None:
    released.restore_beside(time_after_row(released, AFTER_FAILOVER))
    released.write()
    if SOAK:
        released.restore_beside(None)
    released.inv("apply", "--yes")
    released.wait_until_healthy()
    released.write()
    begin, _ = released.printed_range()
    assert begin <= time_after_row(released, BEFORE_FAILOVER)
    listing = released.listing()
    assert [backup["kind"] for backup in listing["backups"]] == ["full", "incremental"]
    assert listing["lives"][0]["life"] == "first"
    for number in (BEFORE_FAILOVER, *in_soak(AFTER_INCREMENTAL_BACKUP)):
        released.restore_beside(time_after_row(released, number))
    released.printed_range()
    released.lose_hosts()
    since = time.time()
    inv_after_loss(*IN_PLACE, "latest", "--yes", "-e", str(released.cluster.env))
    released.begin_restored(since, released.ledger.at(None))


def test_old_releases_backup_restores_in_place_before_apply_and_backups_continue(
    released: RecordedCluster,
) -> None:
    released.restore_in_place(time_after_row(released, AFTER_FAILOVER))
    assert released.rows() == (1, 2, 3, 4)
    released.write()
    released.restore_beside(None)


def test_old_releases_backup_restores_after_all_hosts_are_lost(released: RecordedCluster) -> None:
    released.lose_hosts()
    assert [life["life"] for life in released.listing()["lives"]] == ["first"]
    released.restore_in_place(None)
    assert released.rows() == (1, 2, 3, 4, 5, 6)
    released.wait_until_healthy()
    released.write()
    if SOAK:  # The test above restores a copy from such a new backup history.
        released.restore_beside(None)
