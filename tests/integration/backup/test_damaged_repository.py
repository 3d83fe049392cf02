"""Tests backups and restores of one node whose repository is damaged.

The cluster must keep serving until the restored data is complete, and anything that cannot be
restored must be reported. The tests share a cluster and run in order, and each relies on the last
backup of the one before.
"""

import os
import shlex
import shutil

import pytest

from pgha.node.backup import commands
from pgha.protocol import paths
from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.extent import in_soak
from tests.integration.backup.dated_backups import listed, write_and_back_up
from tests.integration.backup.repositories import IN_PLACE, WithRepository
from tests.integration.problems import wait_for_problems, wait_until_cleared
from tests.integration.real_cluster import ONE_NODE
from tests.stories.recorded_cluster import SHIPPED_S, SWITCH
from tests.stories.steps import read_only


@pytest.fixture(scope="module")
def cluster(shapes):
    with shapes.fresh(ONE_NODE, WithRepository) as made:
        made.write()
        made.inv("backup")
        yield made


def test_nodes_create_nothing_in_an_emptied_repository_and_resume_later(cluster):
    place = cluster.repository
    for part in ("archive", "backup"):
        (place / part).rename(place.with_name(f"away-{part}"))
    cluster.write()
    cluster.sql(SWITCH)

    def has_window():
        told = cluster.status()["backups"]
        return told["from"] is not None and told["to"] is not None

    wait_until(lambda: not has_window(), timeout_s=SHIPPED_S, what="no window", pause_s=0.5)
    cluster.inv("backup", check=1)
    assert list(place.iterdir()) == []
    for part in ("archive", "backup"):
        place.with_name(f"away-{part}").rename(place / part)
    wait_until(has_window, timeout_s=SHIPPED_S, what="the window is back", pause_s=0.5)


@pytest.mark.parametrize("lost", ["/bundle/1", *in_soak("/backup.manifest*", "/*", "")])
def test_backup_with_missing_files_is_listed_as_incomplete(cluster, lost):
    older = listed(cluster, "backups")
    full, incremental = write_and_back_up(cluster, 0, "--full"), write_and_back_up(cluster, 0)
    for found in list(cluster.repository.glob(f"backup/*/{full}{lost}")):
        shutil.rmtree(found) if found.is_dir() else found.unlink()
    listing = cluster.inv("backups", "--json").json
    assert [backup["label"] for backup in listing["backups"]] == older
    assert listing["incomplete"][-2:] == [full, incremental]
    cluster.inv("backups", "--verify")
    (problem,) = wait_for_problems(cluster, "backup-incomplete")
    assert problem["remedy"].startswith("inv backup --full")
    assert write_and_back_up(cluster, 0).endswith("F")  # pgBackRest's suffix for a full backup
    wait_until_cleared(cluster, "backup-incomplete")


def test_restore_to_a_time_skips_a_corrupt_backup_in_a_read_only_repository(cluster):
    label = write_and_back_up(cluster, 0, "--full")
    bundles = cluster.repository.glob(f"backup/*/{label}/bundle/*")
    os.truncate(max(bundles, key=lambda file: file.stat().st_size), 1000)
    assert f"not extract backup {label}" in cluster.inv("restore", "--rehearse", check=1).stderr
    cluster.write()
    rows, moment = cluster.rows(), cluster.restorable_moment()
    with read_only(cluster.repository):
        cluster.write()
        said = cluster.inv(*IN_PLACE, moment, "--yes").stderr
        assert cluster.rows() == rows
    assert f"not extract backup {label}" in said
    assert "latest WAL was not uploaded before the restore" in said
    cluster.inv("backup", "--full")
    cluster.restorable_moment()


def test_corrupt_wal_found_during_replay_leaves_the_cluster_unchanged(cluster):
    cluster.write()
    cluster.ship()
    kept = cluster.rows()
    cluster.write()
    file = cluster.ship()
    for _ in range(3):
        cluster.write()
        cluster.ship()
    file.write_bytes(file.read_bytes()[:200])
    before = cluster.server_start_times(), cluster.rows()

    failed = cluster.inv(*IN_PLACE, "latest", "--yes", "--json", check=1).json
    assert file.name[:24] in failed["error"]
    assert failed["next"].startswith("inv backups --verify")
    assert (cluster.server_start_times(), cluster.rows()) == before
    assert cluster.shell("node-0", f"ls {paths.RESTORING}") == ""

    assert file.name[:24] in cluster.inv(*IN_PLACE, "latest", "--yes", "--accept-loss").stderr
    assert cluster.rows() == kept


def test_wal_corrupted_before_upload_is_not_mistaken_for_the_end_of_wal(cluster):
    """The damaged segment is the last one, and its checksum in the repository is valid."""
    cluster.write()
    cluster.ship()
    kept = cluster.rows()
    cluster.write()
    file = cluster.ship()
    name, stanza = file.name[:24], file.parts[-4]
    zeros = f"dd if=/dev/zero of=/tmp/{name} bs=8 seek=8 count=1 conv=notrunc"
    cluster.shell("node-0", f"cp {paths.DATA}/pg_wal/{name} /tmp && {zeros}")
    file.unlink()
    cluster.shell("node-0", shlex.join(commands.push(stanza, f"/tmp/{name}")))
    cluster.close()
    cluster.remove_containers(docker)
    shutil.rmtree(cluster.settings.volume_root)
    assert name in cluster.inv(*IN_PLACE, "latest", check=3).stderr
    cluster.inv(*IN_PLACE, "latest", "--accept-loss")
    cluster.wait_until_healthy()
    assert cluster.rows() == kept
