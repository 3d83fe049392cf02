"""Tests the operator's last resorts after severe failures.

These include a forced promotion, a primary that does not start, and a node of which only empty
directories remain.
"""

from __future__ import annotations

import contextlib
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from pgha.errors import Unreachable
from pgha.protocol import paths
from pgha.waiting import wait_until
from tests.client.client import docker
from tests.extent import in_soak
from tests.integration.real_cluster import NO_AUTOMATION, VERDICT_WAIT_S, RealCluster

MAX_ATTEMPTS = 20  # Attempts at getting a standby's WAL to end inside a record.


@contextlib.contextmanager
def initialized_cluster(name: str, directory: Path, **settings: str) -> Iterator[RealCluster]:
    cluster = RealCluster(name, directory, **{**NO_AUTOMATION, **settings})
    try:
        cluster.inv("init")
        cluster.client.start()
        yield cluster
    finally:
        cluster.tear_down()


def psql(cluster: RealCluster, node: str, sql: str) -> list[str]:
    """Run SQL inside the node's container, which works even while clients are rejected."""
    return docker(*local_psql(cluster, node, sql)).split()


def local_psql(cluster: RealCluster, node: str, sql: str) -> tuple[str, ...]:
    place = ("-h", "/var/run/postgresql", "-p", str(cluster.settings.pgport), "-U", "postgres")
    words = ("exec", "-u", "postgres", cluster.container(node), "psql", "-XAt", *place)
    return (*words, "-d", "postgres", "-c", sql)


def test_forced_promotion_succeeds_even_if_the_wal_ends_inside_a_record(
    tmp_path: Path,
) -> None:
    """Replay cannot reach the end of that WAL: the record's rest was lost with the primary."""
    ends = "SELECT pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()"
    with initialized_cluster("half", tmp_path, WITNESS_NODE="") as cluster:
        psql(cluster, "node-0", "CREATE TABLE big (t text STORAGE EXTERNAL)")
        bulk = "INSERT INTO big SELECT repeat(md5(n::text), 200) FROM generate_series(1, 1000000) n"
        for _ in range(MAX_ATTEMPTS):
            words = ("docker", *local_psql(cluster, "node-0", bulk))
            with subprocess.Popen(
                words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
            ) as writer:
                wait_until(
                    lambda: int(psql(cluster, "node-1", unreplayed_bytes_query())[0]) > 0,
                    timeout_s=30,
                    what="node-1 receives",
                )
                cluster.kill("node-0")
                writer.communicate(timeout=60)
            # Wait until no more WAL arrives, and all complete records are replayed.
            wait_until(
                lambda: replay_has_stopped(cluster, ends), timeout_s=30, what="node-1 stands still"
            )
            received, replayed = psql(cluster, "node-1", ends)[0].split("|")
            if received != replayed:
                break
            cluster.inv("start")
        else:
            pytest.fail(f"Of {MAX_ATTEMPTS} logs none ended inside a record.")
        cluster.inv("failover", "--to", "node-1", "--force", "--yes")
        assert cluster.role("node-1") == "primary"


def unreplayed_bytes_query() -> str:
    return "SELECT (pg_last_wal_receive_lsn() - pg_last_wal_replay_lsn())::bigint"


def replay_has_stopped(cluster: RealCluster, ends: str) -> bool:
    """Return True once the WAL receiver has exited and the LSNs are stable; else raise."""
    looks = ("SELECT count(*) FROM pg_stat_wal_receiver", ends, "SELECT pg_sleep(0.5)", ends)
    told = [psql(cluster, "node-1", sql) for sql in looks]
    if told[0] != ["0"] or told[1] != told[3]:
        raise Unreachable("it still receives, or replays")
    return True


@pytest.mark.parametrize("full", [False, *in_soak(True)])
def test_failover_to_a_named_node_bypasses_a_last_primary_that_cannot_start(
    tmp_path: Path, full: bool
) -> None:
    with initialized_cluster("broken", tmp_path) as cluster:
        with cluster.client.writing() as writing:
            pass
        cluster.inv("stop")
        data = cluster.client.topology.node("node-0").volumes.postgres_data
        assert data is not None
        broken = next(Path(data).rglob("postgresql.auto.conf"))
        kept = broken.read_text()
        broken.write_text("this is no setting\n")
        cluster.inv("start", check=1)
        if full:
            remount(cluster, "node-0", "ro")
        assert "inv failover --to NODE" in cluster.inv("failover", check=3).stderr
        done = cluster.inv("failover", "--to", "node-1", check=1)
        assert "✓ Accept connections on node-1" in done.stderr
        said = "✗ Request node-0's vote" if full else "✗ Start replication from node-1 to node-0"
        assert said in done.stderr
        assert cluster.role("node-1") == "primary"
        if full:
            remount(cluster, "node-0", "rw")
        broken.write_text(kept)
        cluster.inv("recovery")
        cluster.wait_for_verdict("healthy")
        assert writing.written is not None
        assert cluster.client.lost(writing.written) == []


def remount(cluster: RealCluster, node: str, how: str) -> None:
    """Remount the directory with the node's state file read-only (`ro`) or writable (`rw`)."""
    inside = ("nsenter", "-t", pid_of(cluster, node), "-m")
    subprocess.run((*inside, "mount", "-o", f"remount,{how},bind", "/etc/pgpool2"), check=True)


def pid_of(cluster: RealCluster, node: str) -> str:
    return docker("inspect", "-f", "{{.State.Pid}}", cluster.container(node)).strip()


def test_once_forced_node_uses_the_full_quorum_after_a_regular_election(tmp_path: Path) -> None:
    with initialized_cluster("once", tmp_path) as cluster:
        for node in ("node-0", "node-2"):
            cluster.kill(node)
        cluster.inv("failover", "--to", "node-1", "--force", "--yes")
        shown = "SHOW synchronous_standby_names"
        assert psql(cluster, "node-1", shown) == []
        docker("start", cluster.container("node-0"))
        cluster.inv("recovery", "--node", "node-0")
        cluster.inv("failback")
        docker("start", cluster.container("node-2"))
        cluster.inv("recovery")
        cluster.wait_for_verdict("healthy")
        cluster.inv("failover", "--to", "node-1")
        assert "node-2" in "".join(psql(cluster, "node-1", shown))
        assert "node-0" in "".join(psql(cluster, "node-1", shown))
        cluster.wait_for_verdict("healthy")


def test_excluded_nodes_elect_no_primary_that_lacks_a_forced_primarys_writes(
    tmp_path: Path,
) -> None:
    """The excluded nodes are notified once, and remember it even after all of them restart."""
    on = {"AUTO_FAILOVER": "on", "AUTO_RECOVERY": "on"}
    with initialized_cluster("aside", tmp_path, **on) as cluster:
        for node in ("node-0", "node-2"):
            cluster.kill(node)
        cluster.inv("failover", "--to", "node-1", "--force", "--yes")
        cluster.client.psql("CREATE TABLE alone (n int); INSERT INTO alone VALUES (1)", door=False)
        for node in ("node-0", "node-2"):
            docker("start", cluster.container(node))
        wait_until(
            lambda: all(map(knows_it_is_excluded(cluster), ("node-0", "node-2"))),
            timeout_s=30,
            what="told",
        )
        docker("rm", "-f", cluster.container("node-1"))
        for node in ("node-0", "node-2"):
            docker("restart", "-t", "0", cluster.container(node))
        said = await_failover_refusal(cluster, "node-1 was promoted with --force", "--to", "node-0")
        assert "inv failover --to node-0 --force" in said
        assert cluster.status()["primary"] is None
        cluster.inv("start")
        assert cluster.role("node-1") == "primary"
        cluster.inv("recovery")
        cluster.wait_for_verdict("healthy")
        assert cluster.client.psql("SELECT n FROM alone") == "1"
        # A node that is a voter again can be elected again.
        cluster.kill("node-1")
        wait_until(lambda: cluster.role("node-0") == "primary", timeout_s=30, what="node-0 leads")
        # A client has to retry until the new primary's gate is open and every Pgpool-II routes to
        # it.
        rows = wait_until(
            lambda: read_row_or_raise(cluster), timeout_s=VERDICT_WAIT_S, what="clients are served"
        )
        assert rows == "1"


def read_row_or_raise(cluster: RealCluster) -> str:
    try:
        return cluster.client.psql("SELECT n FROM alone")
    except AssertionError as refusal:
        raise Unreachable(str(refusal)) from refusal


def knows_it_is_excluded(cluster: RealCluster) -> Callable[[str], bool]:
    def left_out(node: str) -> bool:
        words = ("exec", cluster.container(node), "cat", "/etc/pgpool2/pgha/state.json")
        return '"left_out_by": "node-1"' in docker(*words)

    return left_out


def await_failover_refusal(cluster: RealCluster, why: str, *words: str) -> str:
    """Retry `failover` until it is refused for this reason, and return its stderr."""

    def said() -> str:
        done = cluster.inv("failover", *words, check=None)
        assert done.code != 0, f"it was not refused: {done}"
        if done.code != 3 or why not in done.stderr:
            raise Unreachable(done.stderr)
        return done.stderr

    return wait_until(said, timeout_s=30, what=f"it is refused: {why}")


def test_node_with_empty_directories_is_rebuilt_by_forced_recovery(tmp_path: Path) -> None:
    """The cause may be a newly mounted disk, or a first attempt that died before any write."""
    with initialized_cluster("empty", tmp_path) as cluster:
        docker("rm", "-f", cluster.container("node-1"))
        for path in cluster.client.topology.node("node-1").volumes.all():
            shutil.rmtree(path)
            Path(path).mkdir()
        said = cluster.inv("start")
        assert "inv recovery --node node-1 --force" in said.stdout + said.stderr
        cluster.inv("recovery", "--node", "node-1", "--force")
        cluster.wait_for_verdict("healthy")


@contextlib.contextmanager
def hold_verb_lock(cluster: RealCluster, node: str) -> Iterator[None]:
    """Hold the node's verb lock, as if a verb were running there."""
    holds = ("flock", str(paths.LOCK), "sh", "-c", "echo held; cat")
    words = ("docker", "exec", "-i", "-u", "postgres", cluster.container(node), *holds)
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline() == b"held\n"
        yield


def test_witness_that_lost_its_wal_does_not_count_towards_a_majority(tmp_path: Path) -> None:
    with initialized_cluster("log", tmp_path) as cluster:
        cluster.kill("node-2")
        docker("rm", "-f", cluster.container("node-0"))
        for file in Path(cluster.client.topology.node("node-2").volumes.postgres_archive).iterdir():
            shutil.rmtree(file) if file.is_dir() else file.unlink()
        docker("start", cluster.container("node-2"))
        assert "needs 2 of 3 nodes" in await_failover_refusal(cluster, "its WAL is missing")
        with hold_verb_lock(cluster, "node-2"):
            assert "needs 2 of 3 nodes" in await_failover_refusal(
                cluster, "its WAL is missing", "--dry-run"
            )
        cluster.inv("start")
        cluster.inv("recovery", check=None)
        cluster.wait_for_verdict("healthy")
