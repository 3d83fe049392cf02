"""Tests the operator's last resorts after severe failures.

These include a primary that does not start, a reverted disk, and a forced promotion.
"""

from __future__ import annotations

import contextlib
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from pgha.messages.errors import Unreachable
from pgha.protocol import paths
from pgha.waiting import wait_until
from tests.client.client import docker
from tests.extent import in_soak
from tests.integration.queries import healthy_primary, sql
from tests.integration.real_cluster import VERDICT_WAIT_S, RealCluster
from tests.integration.shapes import AUTOMATIC, Shapes


@pytest.mark.parametrize("full", [False, *in_soak(True)])
def test_failover_to_a_named_node_bypasses_a_last_primary_that_cannot_start(
    cluster: RealCluster, full: bool
) -> None:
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


def volumes(real: RealCluster, name: str) -> tuple[str, ...]:
    return tuple(real.client.topology.node(name).volumes.all())


@pytest.mark.parametrize("taken", ["while it runs", *in_soak("at rest")])
def test_start_refuses_a_primary_whose_disk_was_reverted_and_failover_keeps_all_rows(
    shared: RealCluster, taken: str
) -> None:
    """The snapshot predates further writes.

    One taken from a running node looks like a crash.
    """
    name = healthy_primary(shared)
    sql(shared, name, "CREATE TABLE IF NOT EXISTS kept (a text)")
    if taken == "at rest":
        shared.inv("stop")
    for path in volumes(shared, name):
        # Files appear and vanish while the node runs; crash recovery must cope with the copy.
        subprocess.run(("cp", "-a", path, f"{path}.snapshot"), check=taken == "at rest")
    if taken == "at rest":
        shared.inv("start")
    assert healthy_primary(shared) == name
    sql(shared, name, f"INSERT INTO kept SELECT '{taken}' FROM generate_series(1, 1000)")
    shared.inv("stop")
    for path in volumes(shared, name):
        shutil.rmtree(path)
        shutil.move(f"{path}.snapshot", path)
    refused = shared.inv("start", check=3)
    assert f"{name}'s data was reverted to an earlier state" in refused.stderr
    assert "inv failover" in refused.stderr
    shared.inv("failover")
    shared.inv("recovery")
    assert (
        sql(shared, healthy_primary(shared), f"SELECT count(*) FROM kept WHERE a = '{taken}'")
        == "1000"
    )


def await_failover_refusal(cluster: RealCluster, why: str, *words: str) -> str:
    """Retry `failover` until it is refused for this reason, and return its stderr."""

    def said() -> str:
        done = cluster.inv("failover", *words, check=None)
        assert done.code != 0, f"it was not refused: {done}"
        if done.code != 3 or why not in done.stderr:
            raise Unreachable(done.stderr)
        return done.stderr

    return wait_until(said, timeout_s=30, what=f"it is refused: {why}", pause_s=0.5)


@contextlib.contextmanager
def hold_verb_lock(cluster: RealCluster, node: str) -> Iterator[None]:
    """Hold the node's verb lock, as if a verb were running there."""
    holds = ("flock", str(paths.LOCK), "sh", "-c", "echo held; cat")
    words = ("docker", "exec", "-i", "-u", "postgres", cluster.container(node), *holds)
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline() == b"held\n"
        yield


def test_witness_that_lost_its_wal_does_not_count_towards_a_majority(shared: RealCluster) -> None:
    primary = healthy_primary(shared)
    shared.kill("node-2")
    docker("rm", "-f", shared.container(primary))
    for file in Path(shared.client.topology.node("node-2").volumes.postgres_archive).iterdir():
        shutil.rmtree(file) if file.is_dir() else file.unlink()
    docker("start", shared.container("node-2"))
    assert "needs 2 of 3 nodes" in await_failover_refusal(shared, "its WAL is missing")
    with hold_verb_lock(shared, "node-2"):
        assert "needs 2 of 3 nodes" in await_failover_refusal(
            shared, "its WAL is missing", "--dry-run"
        )
    shared.inv("start")
    shared.inv("recovery", check=None)
    shared.wait_for_verdict("healthy")


# Stops a backend when it has written two segments of a much longer WAL record.
STOP_INSIDE_A_RECORD = """
import os, signal, subprocess, sys, time
def finished():
    return {name[:24] for name in os.listdir("/var/lib/pgha/volume/pgdata/pg_wal/archive_status")}
before = finished()
record = "SELECT pg_logical_emit_message(true, 'test', repeat('x', 200000000))"
words = ("psql", "-XAtq", "-p", sys.argv[1], "-c", "SELECT pg_backend_pid()", "-c", record)
session = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
backend = int(session.stdout.readline())
while len(finished() - before) < 2:
    assert session.poll() is None
    time.sleep(0.002)
os.kill(backend, signal.SIGSTOP)
time.sleep(1)
"""


class TestForcedPromotion:
    """The tests share a cluster with automatic failover, and run in order."""

    @pytest.fixture(scope="class")
    @classmethod
    def cluster(cls, shapes: Shapes) -> Iterator[RealCluster]:
        with shapes.fresh(AUTOMATIC) as made:
            yield made

    def test_it_succeeds_even_if_the_wal_ends_inside_a_record(self, cluster: RealCluster) -> None:
        """Replay cannot reach the end of that WAL: the record's rest was lost with the primary."""
        assert healthy_primary(cluster) == "node-0"
        cluster.kill("node-2")
        inside = ("exec", "-u", "postgres", cluster.container("node-0"))
        docker(*inside, "python3", "-c", STOP_INSIDE_A_RECORD, str(cluster.settings.pgport))
        cluster.kill("node-0")
        ends = wait_until(lambda: final_lsns(cluster), timeout_s=30, what="node-1 stands still")
        received, replayed = ends.split("|")
        assert received != replayed
        cluster.inv("failover", "--to", "node-1", "--force", "--yes")
        assert cluster.role("node-1") == "primary"
        assert sql(cluster, "node-1", "SHOW synchronous_standby_names") == ""

    def test_excluded_nodes_elect_no_primary_that_lacks_its_writes(
        self, cluster: RealCluster
    ) -> None:
        """The excluded nodes are notified once, and remember it even after all of them restart."""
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
        quorum = sql(cluster, "node-1", "SHOW synchronous_standby_names")
        assert "node-0" in quorum
        assert "node-2" in quorum

    def test_a_readmitted_node_can_be_elected(self, cluster: RealCluster) -> None:
        cluster.kill("node-1")
        wait_until(
            lambda: cluster.role("node-0") == "primary",
            timeout_s=30,
            what="node-0 leads",
            pause_s=0.5,
        )
        # A client has to retry until the new primary's gate is open and every Pgpool-II routes to
        # it.
        rows = wait_until(
            lambda: read_row_or_raise(cluster), timeout_s=VERDICT_WAIT_S, what="clients are served"
        )
        assert rows == "1"


def final_lsns(cluster: RealCluster) -> str:
    """Return node-1's received and replayed LSNs once they are stable without a WAL receiver."""
    ends = "SELECT pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()"
    looks = ("SELECT count(*) FROM pg_stat_wal_receiver", ends, "SELECT pg_sleep(0.5)", ends)
    told = [sql(cluster, "node-1", query) for query in looks]
    if told[0] != "0" or told[1] != told[3]:
        raise Unreachable("it still receives, or replays")
    return told[3]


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
