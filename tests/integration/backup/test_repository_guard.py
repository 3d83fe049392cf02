"""A cluster moves to a new, encrypted repository, and no command installs a wrong BACKUP_KEY.

The tests share a cluster and run in order: it has a key from the second test on.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.extent import in_soak
from tests.integration.backup.dated_backups import listed
from tests.integration.backup.repositories import (
    KEY,
    OTHER_KEY,
    WithRepository,
    assert_key_refused,
    backup_conf,
    changed,
)
from tests.integration.problems import wait_for_problems, wait_until_cleared
from tests.integration.real_cluster import ONE_NODE, RealCluster
from tests.integration.shapes import Shapes


@pytest.fixture(scope="module")
def cluster(shapes: Shapes) -> Iterator[WithRepository]:
    with shapes.fresh(ONE_NODE, WithRepository) as made:
        made.inv("backup")
        yield made


def findings(cluster: RealCluster) -> list[tuple[str, str]]:
    found = cluster.inv("doctor", "--json", check=None).json["findings"]
    return [(f["level"], f["message"]) for f in found if f["check"] == "repository"]


def test_encryption_cannot_be_enabled_for_an_existing_repository(cluster: WithRepository) -> None:
    with changed(cluster, BACKUP_KEY=KEY):
        assert "not encrypted" in assert_key_refused(cluster, "apply")


@pytest.mark.parametrize(
    "lost", ["archive/*/archive.info*", *in_soak("backup/*/backup.info*", "*/*/*.info*")]
)
def test_after_lost_metadata_a_new_encrypted_repository_takes_over_and_nothing_is_deleted(
    cluster: WithRepository, lost: str
) -> None:
    old = cluster.repository
    for file in old.glob(lost):
        file.unlink()
    kept = set(old.glob("backup/*/*/backup.manifest"))
    cluster.sql("SELECT txid_current(); SELECT pg_switch_wal()")
    cluster.inv("backups", check=None)
    (problem,) = wait_for_problems(cluster, "backup-stuck")
    assert "set BACKUP_REPO" in problem["message"] + problem["remedy"], problem
    assert "are readable" not in cluster.inv("doctor", check=None).stdout
    cluster.change(BACKUP_REPO=f"{old}-new", BACKUP_KEY=KEY)
    cluster.inv("apply", "--yes")
    cluster.inv("backup", "--full")
    wait_until_cleared(cluster, "backup-stuck")
    assert len(listed(cluster, "backups")) == 1
    assert [level for level, _ in findings(cluster)] == ["fine"]
    assert kept
    assert all(file.exists() for file in kept)


@pytest.mark.parametrize(("key", "words"), [(OTHER_KEY, "cannot decrypt"), ("", "is empty")])
def test_apply_refuses_a_wrong_or_empty_backup_key(
    cluster: WithRepository, key: str, words: str
) -> None:
    with changed(cluster, BACKUP_KEY=key):
        assert words in assert_key_refused(cluster, "apply")
        ((level, message),) = findings(cluster)
    assert (level, words in message) == ("wrong", True)


def test_wrong_key_is_refused_even_if_the_repository_path_is_a_symlink(
    cluster: WithRepository,
) -> None:
    link = cluster.directory / "link"
    link.symlink_to(cluster.repository)
    with changed(cluster, BACKUP_KEY=OTHER_KEY, BACKUP_REPO=str(link)):
        assert "cannot decrypt" in assert_key_refused(cluster, "apply")


def test_adding_a_node_with_a_wrong_backup_key_is_refused(cluster: WithRepository) -> None:
    with changed(cluster, BACKUP_KEY=OTHER_KEY, STANDBY_NODE="node-1"):
        assert_key_refused(cluster, "apply")
        assert not backup_conf(cluster, "node-1").exists()


def test_apply_restores_the_correct_backup_key_on_the_nodes(cluster: WithRepository) -> None:
    file = backup_conf(cluster, "node-0")
    assert KEY in file.read_text()
    file.write_text(file.read_text().replace(KEY, OTHER_KEY))
    cluster.inv("apply", "--yes")
    assert KEY in file.read_text()
    cluster.inv("backup")


def test_wrong_backup_key_is_refused_on_a_stopped_cluster(cluster: WithRepository) -> None:
    cluster.inv("stop")
    with changed(cluster, BACKUP_KEY=OTHER_KEY):
        assert_key_refused(cluster, "apply")
        assert_key_refused(cluster, "init", "-f")
