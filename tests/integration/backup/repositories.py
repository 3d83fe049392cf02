"""A cluster with a repository in its own directory, and checks that several backup tests share."""

from __future__ import annotations

import re
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path

from pgha.protocol import paths
from pgha.settings.topology import topology
from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.integration.forked import Done
from tests.integration.queries import psql, query_cluster
from tests.integration.real_cluster import LIMIT_S, ROOT, RealCluster, environment
from tests.stories.recorded_cluster import CLOCK, SHIPPED_S, SWITCH, target

KEY, OTHER_KEY = "a-key-of-a-test", "another-key-of-the-tests"
IN_PLACE = ("restore", "--in-place", "--to")
_WITH_SHORT_SILENCE = """
from invoke.main import program
from pgha.cluster import lost_cluster
lost_cluster.SILENT_S = lost_cluster.POLL_S
program.run()
"""


class WithRepository(RealCluster):
    """A cluster whose repository is in its directory by default, so that it can be a shape.

    primary: the node on which `sql` runs, as of the last `wait_until_healthy`.
    """

    primary = "node-0"

    def __init__(self, name: str, directory: Path, **settings: str) -> None:
        super().__init__(name, directory, **{"BACKUP_REPO": f"{directory}/repository", **settings})

    @property
    def repository(self) -> Path:
        return Path(self.settings.backup_repo)

    def wait_until_healthy(self) -> None:
        self.primary = self.wait_for_verdict("healthy")["primary"]

    def sql(self, text: str, node: str = "") -> str:
        return psql(self.container(node or self.primary), text, "postgres")

    def shell(self, node: str, script: str) -> str:
        """Run a script as postgres in a node's container."""
        return docker("exec", "-u", "postgres", self.container(node), "sh", "-c", script).strip()

    def write(self) -> None:
        """Commit one row with the next number."""
        self.sql("CREATE TABLE IF NOT EXISTS t (n int); INSERT INTO t SELECT count(*) + 1 FROM t")

    def rows(self) -> list[str]:
        return self.sql("SELECT n FROM t ORDER BY n").split()

    def ship(self) -> Path:
        """Switch the current segment, wait until the repository has it, and return its file."""
        since, segment = time.time(), self.sql(SWITCH)

        def arrived() -> list[Path]:
            # An earlier backup history may have a segment of the same name.
            files = self.repository.glob(f"archive/{self.name}.*/*/*/{segment}-*.zst")
            return [file for file in files if file.stat().st_mtime >= since]

        return wait_until(arrived, timeout_s=SHIPPED_S, what=f"{segment} is shipped")[0]

    def restorable_moment(self) -> str:
        """Return the present as a recovery target, once the recovery window includes it."""
        moment = float(self.sql(CLOCK))

        def is_included() -> bool:
            self.ship()
            end = self.status()["backups"]["to"]
            return end is not None and datetime.fromisoformat(end).timestamp() >= moment

        wait_until(is_included, timeout_s=SHIPPED_S, what="the window has it", pause_s=1.0)
        return target(moment)

    def server_start_times(self) -> list[str]:
        """Return each data node's postmaster start time, which changes if it is restarted."""
        nodes = topology(self.settings).data_nodes
        return [self.sql("SELECT pg_postmaster_start_time()", node.name) for node in nodes]

    def authority(self) -> str:
        return Path(self.settings.master_volume_etc_pgpool, "pgha/ca.crt").read_text()


@contextmanager
def running(name: str, directory: Path, **settings: str) -> Iterator[WithRepository]:
    """Yield a new cluster that has no backup yet."""
    made = WithRepository(name, directory, **settings)
    try:
        made.inv("init")
        yield made
    finally:
        made.tear_down()


@contextmanager
def changed(cluster: RealCluster, **settings: str) -> Iterator[None]:
    """Change the env file for the duration of a block."""
    before = dict(cluster._values)
    cluster.change(**settings)
    try:
        yield
    finally:
        cluster._values = before
        cluster.change()


def inv_after_loss(
    *words: str, cwd: Path = ROOT, environ: Mapping[str, str] | None = None, check: int = 0
) -> Done:
    """Run `inv WORDS`, which takes a cluster for lost after one silent poll instead of 75 s."""
    program = (sys.executable, "-c", _WITH_SHORT_SILENCE, "--search-root", str(ROOT), *words)
    env = environment({"PYTHONPATH": str(ROOT), **(environ or {})})
    done = subprocess.run(
        program, cwd=cwd, env=env, input="", capture_output=True, text=True, timeout=LIMIT_S
    )
    assert done.returncode == check, f"inv {words}: {done.stdout}{done.stderr}"
    return Done(done.returncode, done.stdout, done.stderr)


def backup_conf(cluster: RealCluster, node: str) -> Path:
    volumes = topology(cluster.settings).node(node).volumes
    return Path(volumes.etc_pgpool, "pgha", paths.BACKUP_CONF.name)


def assert_key_refused(cluster: RealCluster, *words: str) -> str:
    """Check that a command is refused over BACKUP_KEY, prints no key, and changes no node's key."""
    files = [backup_conf(cluster, node) for node in topology(cluster.settings).names]
    before = [file.exists() and file.read_text() for file in files]
    done = cluster.inv(*words, "--yes", check=3, environ={"DEBUG": "1"})
    assert "BACKUP_KEY" in done.stderr, done
    assert not any(key in done.stdout + done.stderr for key in (KEY, OTHER_KEY)), done
    assert [file.exists() and file.read_text() for file in files] == before
    return " ".join(done.stderr.split())


def assert_undo_works(cluster: RealCluster, directory: Path) -> None:
    """Assert that `changes` finds a delete in the repository, and that `undo` restores its rows."""
    query_cluster(cluster, "CREATE TABLE kept (n int PRIMARY KEY)")
    query_cluster(cluster, "INSERT INTO kept SELECT generate_series(0, 1000)")
    query_cluster(cluster, "DELETE FROM kept WHERE n > 0")
    listed = cluster.inv("changes", "postgres").stdout
    (xid,) = re.findall(r"xid (\d+)  deleted 1,000 rows in kept", listed)
    cluster.inv("undo", "postgres", xid, "--write", str(directory / "undo.sql"))
    cluster.inv("psql", stdin=(directory / "undo.sql").read_text())
    assert query_cluster(cluster, "SELECT count(*) FROM kept") == "1001"
