"""The tutorial works: one shell runs its code blocks unchanged against a lab's hosts."""

from __future__ import annotations

import re
import shutil
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from lab import Lab
from pgha.settings.load import load
from tests.completion import completes
from tests.extent import extent, first_line
from tests.integration.cli.manual import TUTORIAL
from tests.lab.cluster import BaseLabCluster
from tests.lab.hosts import Hosts
from tests.lab.reader import run_as_reader, run_tutorial


class TutorialCluster(BaseLabCluster):
    """The cluster of the env file that the tutorial creates, with just enough to remove it."""

    def __init__(self, lab: Lab, env: Path) -> None:
        self.lab, self.env = lab, env
        self.settings = load(str(env), environ={}, cwd=env.parent)


@pytest.fixture
def folder(fresh: Hosts, tmp_path: Path) -> Iterator[Path]:
    """The reader's working directory.

    The lab's hosts have only the image, before and afterwards.
    """
    try:
        yield tmp_path
    finally:
        for env in (tmp_path / "env").glob("*.env"):
            Hosts(TutorialCluster(fresh.lab, env)).wipe()
        fresh.lab.on("node-0", "rm", "-rf", "/shared/backups", "/shared/second")


@first_line
@completes("new setup grow status apply failback history backups drill destroy")
def test_the_tutorials_commands_grow_one_server_into_a_cluster(fresh: Hosts, folder: Path) -> None:
    run_tutorial(fresh.lab, folder, Path(sys.executable).parent)


# test_repository.py restores to three empty hosts.
LOST_HOSTS = extent("node-0", "node-0", "node-0 node-1 node-2")
BEFORE_THE_DISASTER = f"""
pgha new prod {LOST_HOSTS}
printf '%s\\n' PUBLISH=eth0 BACKUP_REPO=/shared/backups \\
  BACKUP_2_REPO=/shared/second BACKUP_2_KEY=second-key >> env/prod.env
pgha setup -e prod
pgha db.create shop --for libpq --write .env -e prod
. ./.env
psql "$DATABASE_URL" -c 'CREATE TABLE orders AS SELECT 42 AS id'
pgha backup -e prod
"""


@first_line
@completes("recover-env --from setup --to")
def test_two_commands_recover_from_losing_hosts_env_file_and_first_repository(fresh, folder):
    run = partial(run_as_reader, fresh.lab, folder, Path(sys.executable).parent)
    run(BEFORE_THE_DISASTER)
    lost, ca = (
        Hosts(TutorialCluster(fresh.lab, folder / "env/prod.env")),
        folder / "env/prod.ca.crt",
    )
    old_ca = ca.read_text()
    lost.wipe()
    fresh.lab.on(lost.names[0], "rm", "-r", "/shared/backups")
    shutil.rmtree(folder / "env")

    guide = (TUTORIAL.parent / "guides/disaster-recovery.md").read_text()
    runbook = re.search(r"```text\n(.*?)```", guide, re.DOTALL)[1]
    for example, own in {
        "…": "second-key",
        "db1 db2 db3": " ".join(lost.names),
        "/mnt/backups": "/shared/second",
    }.items():
        runbook = runbook.replace(example, own)
    assert runbook.count("pgha ") == 2
    run(runbook)

    ca.write_text(old_ca)
    assert "sslmode=verify-full" in (folder / ".env").read_text()
    write = """. ./.env; psql "$DATABASE_URL" -qAtc 'UPDATE orders SET id = id + 1 RETURNING id'"""
    assert run(write) == "43\n"
    assert "healthy" in run("pgha status -e prod")
    for node in lost.nodes:
        fresh.lab.on(node.host, "systemctl", "is-enabled", f"pgha-{node.container}.service")
