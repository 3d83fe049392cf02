"""`setup`, `prune` and `destroy` on one machine."""

from __future__ import annotations

import contextlib
import os
import pty
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from pgha.cluster.cluster import Cluster
from tests.client.client import docker
from tests.completion import completes
from tests.extent import first_line
from tests.integration.real_cluster import INVOKE, LIMIT_S, ONE_NODE, ROOT, RealCluster, environment


@pytest.fixture
def own(tmp_path: Path) -> Iterator[RealCluster]:
    """One node that is not created yet, with its repository inside its VOLUME_ROOT."""
    root = tmp_path / "-a $b %s ä"
    settings = {"VOLUME_ROOT": str(root), "POOLER_PORT": "6432", "TLS": "on"}
    backups = {"BACKUP_REPO": str(root / "backups"), "BACKUP_KEY": "key-of-a-test-" * 3}
    made = RealCluster("cleanup", tmp_path, **ONE_NODE, **settings, **backups)
    try:
        yield made
    finally:
        made.inv("units", "--remove", check=None)
        made.tear_down()


def run_with_answer(cluster: RealCluster, answer: str, *words: str) -> int:
    """Run a command on a terminal, type `answer` at its prompt, and return its exit code."""
    ours, theirs = pty.openpty()
    command = (*INVOKE, *words, "-e", str(cluster.env))
    env = environment({"TERM": "dumb"})
    with subprocess.Popen(command, cwd=ROOT, stdin=theirs, stderr=theirs, env=env) as process:
        os.close(theirs)
        os.write(ours, f"{answer}\n".encode())
        with contextlib.suppress(OSError):  # Reading fails once the process has exited.
            while True:
                print(os.read(ours, 4096).decode(errors="replace"), end="")
        os.close(ours)
        return process.wait(LIMIT_S)


def sql(cluster: RealCluster, text: str) -> list[tuple]:
    with Cluster.load(str(cluster.env), environ={}) as opened:
        return opened.sql(text)


@first_line
@completes("prune")
def test_prune_lists_old_data_and_destroy_requires_confirmation(cluster: RealCluster) -> None:
    old = Path(cluster.settings.master_volume_postgres_data, "aside/20200101T000000Z")
    old.mkdir(parents=True)
    os.chown(old.parent, 999, 999)
    assert str(old) in [each["name"] for each in cluster.inv("prune", "--json").json["found"]]
    old.rmdir()
    assert "--yes" in cluster.inv("destroy", check=3).stderr


def test_destroyed_cluster_can_be_started_again_or_restored_if_its_data_was_deleted(
    own: RealCluster,
) -> None:
    root = Path(own.settings.volume_root)
    assert own.inv("destroy", "--data", "--json").json["steps"] == []
    own.inv("setup", "--yes")
    assert own.inv("setup", "--json").json["steps"] == []
    own.inv("backup")
    own.inv("certificates")
    sql(own, "CREATE TABLE kept AS SELECT generate_series(1, 100)")

    own.client.start()
    said = own.inv("destroy", "--yes").stderr
    assert f"{root}/master" in said
    assert f"{own.name}-frontend is kept because it is used by {own.client.name}" in said
    own.client.remove()
    own.inv("destroy")
    assert own.name not in docker("network", "ls") + docker("ps", "-a")
    own.inv("start")
    sql(own, "INSERT INTO kept VALUES (101)")

    copied = {"COMPOSE_PROJECT_NAME": own.name[:-1]}
    assert own.name in own.inv("destroy", "--data", "--yes", check=3, environ=copied).stderr
    assert run_with_answer(own, "yes", "destroy", "--data") == 3
    assert run_with_answer(own, own.name, "destroy", "--data") == 0
    assert [each.name for each in root.iterdir()] == ["backups"]
    assert not own.env.with_suffix(".ca.crt").exists()
    assert own.name not in docker("network", "ls") + docker("ps", "-a")

    own.inv("restore", "--in-place", "--to", "latest", "--yes")
    assert sql(own, "SELECT count(*) FROM kept") == [(101,)]
