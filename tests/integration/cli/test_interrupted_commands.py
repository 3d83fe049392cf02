"""Tests that an interrupted command finishes its work when it is run again.

Each command is interrupted in some test, by SIGKILL, SIGTERM and SIGINT in turn. A client
writes throughout, and every acknowledged write must exist at the end.
"""

from __future__ import annotations

import fcntl
import itertools
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from pgha.hosts.locking import lock_file_path
from pgha.protocol import paths
from pgha.waiting import wait_until
from tests.client.client import Written, docker
from tests.client.engine import pause_container
from tests.extent import SOAK, in_soak, soak
from tests.integration.forked import Done
from tests.integration.real_cluster import RealCluster

SIGNALS = itertools.cycle((signal.SIGKILL, signal.SIGTERM, signal.SIGINT))


def interrupt_command(cluster: RealCluster, *words: str, at: str) -> Done:
    """Interrupt a command at a step, and assert that it leaves no lock.

    Unless it was killed, the command must also report the interruption.
    """
    by = next(SIGNALS)
    done = cluster.interrupt_with_signal(*words, at=at, by=by)
    if by is signal.SIGKILL:
        assert done.code == -signal.SIGKILL
    else:
        assert done.code == 1, f"{by.name} at {at}: {done.stderr}"
        assert "Traceback" not in done.stderr
        assert "run the same command again to finish" in done.stderr
    # A child that was just forked holds the lock until it calls exec.
    wait_until(lambda: lock_is_free(cluster), timeout_s=20, what="the lock is free")
    return done


def lock_is_free(cluster: RealCluster) -> bool:
    lock = os.open(lock_file_path(cluster.name), os.O_RDWR)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    finally:
        os.close(lock)
    return True


# The soak run interrupts each command at every step; other runs only at the step that leaves the
# most half-done. The simulations in tests/unit always cover every step.
FAILOVER = ("pgha-node fence", "pgha-node promote", "pgha-node follow", "pgha-node steer")


@soak
def test_switchover_interrupted_after_the_first_vote_finishes_when_rerun(
    cluster: RealCluster,
) -> None:
    term = cluster.status()["nodes"][0]["agent"]["term"] + 1
    vote = ("pgha-node", "vote", f"term={term}", "for=node-1")
    with cluster.client.writing() as writing:
        docker("exec", "-u", "postgres", cluster.container("node-2"), *vote)
        wait_until(lambda: cluster.role("node-0") == "fenced", timeout_s=120, what="it steps down")
        rerun_switchover(cluster, "node-0", "failover", "--to", "node-1")
    assert cluster.role("node-1") == "primary"
    assert_healthy_without_loss(cluster, writing.written)


def rerun_switchover(cluster: RealCluster, old: str, *words: str) -> None:
    """Rerun an interrupted switchover, and recover the old primary if the command asks for that.

    A primary that learns of a vote before it is fenced stops immediately, and may then need a
    rewind. AUTO_RECOVERY is off here, so the command has to name the remedy.
    """
    done = cluster.inv(*words)
    if f"{old} is not replicating yet" in done.stdout + done.stderr:
        cluster.inv("recovery", "--node", old)


@soak
@pytest.mark.parametrize("step", FAILOVER)
def test_interrupted_failback_finishes_when_rerun(cluster: RealCluster, step: str) -> None:
    cluster.inv("failover", "--to", "node-1")
    with cluster.client.writing() as writing:
        interrupt_command(cluster, "failback", at=step)
        rerun_switchover(cluster, "node-1", "failback")
    assert cluster.role("node-0") == "primary"
    assert_healthy_without_loss(cluster, writing.written)


@soak
@pytest.mark.parametrize("step", ["pgha-node vote", "pgha-node fetch", *FAILOVER[1:]])
def test_interrupted_failover_from_a_dead_primary_finishes_when_rerun(
    cluster: RealCluster, step: str
) -> None:
    standby = cluster.container("node-1")
    with cluster.client.writing() as writing:
        # The standby lags while the witness acknowledges commits, so it has WAL to fetch.
        pause_container(standby)
        cluster.client.psql("CREATE TABLE lag AS SELECT generate_series(1, 100000); DROP TABLE lag")
        cluster.kill("node-0")
        docker("unpause", standby)
        interrupt_command(cluster, "failover", at=step)
        cluster.inv("failover", "--to", "node-1")
        cluster.inv("recovery")
    assert cluster.role("node-1") == "primary"
    assert_healthy_without_loss(cluster, writing.written)


@pytest.mark.parametrize(
    "step",
    [
        "pgha-node rewind upstream=node-1 'by=",
        *in_soak(
            "container start",
            "pgha-node rewind upstream=node-1 check=true",
            "pgha-node follow",
            "pgha-node steer",
        ),
    ],
)
def test_interrupted_failover_and_recovery_by_rewind_finish_when_rerun(
    cluster: RealCluster, step: str
) -> None:
    with cluster.client.writing() as writing:
        diverge(cluster)
        interrupt_command(cluster, "failover", at="pgha-node promote")
        cluster.inv("failover", "--to", "node-1")
        interrupt_command(cluster, "recovery", "--node", "node-0", at=step)
        cluster.inv("recovery", "--node", "node-0")
    assert (cluster.role("node-0"), cluster.role("node-1")) == ("standby", "primary")
    assert cluster.client.psql("SELECT to_regclass('alone')") == ""
    assert_healthy_without_loss(cluster, writing.written)


def test_rerun_during_the_interrupted_promotion_keeps_the_new_primary(shared: RealCluster) -> None:
    status = shared.wait_for_verdict("healthy")
    (new,) = {"node-0", "node-1"} - {status["primary"]}
    term = status["nodes"][0]["agent"]["term"] + 1
    docker("stop", shared.container(status["primary"]))
    for voter in ("node-2", new):
        inside = ("exec", "-u", "postgres", shared.container(voter))
        docker(*inside, "pgha-node", "vote", f"term={term}", f"for={new}")
    # The promotion cannot end while the startup process is stopped.
    startup = "-f '^postgres: .*startup'"
    slow = f"""pkill -STOP {startup}; pgha-node promote term={term} &
        until grep -q promote {paths.LOCK}; do sleep 0.05; done
        (sleep 5; pkill -CONT {startup}) &"""
    docker(*inside, "timeout", "--foreground", "30", "sh", "-ec", f"exec > /dev/null 2>&1; {slow}")
    shared.inv("failover", "--to", new)
    shared.inv("recovery")
    status = shared.wait_for_verdict("healthy")
    assert (status["primary"], status["nodes"][0]["agent"]["term"]) == (new, term)


@pytest.mark.parametrize("step", FAILOVER if SOAK else FAILOVER[:1])
def test_interrupted_switchover_finishes_when_rerun(shared: RealCluster, step: str) -> None:
    old = shared.wait_for_verdict("healthy")["primary"]
    (new,) = {"node-0", "node-1"} - {old}
    with shared.client.writing() as writing:
        interrupt_command(shared, "failover", "--to", new, at=step)
        rerun_switchover(shared, old, "failover", "--to", new)
    assert shared.role(new) == "primary"
    assert_healthy_without_loss(shared, writing.written)


@soak
@pytest.mark.parametrize("step", ["pgha-node copy", "pgha-node follow", "pgha-node steer"])
def test_interrupted_recovery_by_a_new_copy_finishes_when_rerun(
    cluster: RealCluster, step: str
) -> None:
    with cluster.client.writing() as writing:
        interrupt_command(cluster, "recovery", "--node", "node-1", "-f", at=step)
        cluster.inv("recovery", "--node", "node-1", "-f")
    assert cluster.role("node-1") == "standby"
    assert_healthy_without_loss(cluster, writing.written)


@pytest.mark.parametrize(
    ("stop_step", "removes_networks", "start_steps"),
    [
        ("pgha-node halt services=all", True, ("container create", "pgha-node serve")),
        *in_soak(
            ("pgha-node halt services=all", True, ("container rm",)),
            ("pgha-node halt services=all", False, ("container start", "pgha-node serve")),
            ("pgha-node halt services=doors", False, ("pgha-node follow",)),
            ("container stop", False, ("pgha-node steer",)),
        ),
    ],
)
def test_interrupted_stop_and_start_finish_when_rerun(
    shared: RealCluster, stop_step: str, removes_networks: bool, start_steps: tuple[str, ...]
) -> None:
    with shared.client.writing() as writing:
        pass
    interrupt_command(shared, "stop", at=stop_step)
    shared.inv("stop")
    assert {n["container"] for n in shared.status()["nodes"]} == {"stopped"}
    shared.client.remove()
    if removes_networks:
        # The containers refer to the deleted networks by ID, whatever the new ones are called.
        shared.remove_networks()
    for step in start_steps:
        interrupt_command(shared, "start", at=step)
    shared.inv("start")
    shared.client.start()
    assert_healthy_without_loss(shared, writing.written)


INIT = (
    "network create",
    "pgha-node prepare",
    "container create",
    "pgha-node initdb",
    "pgha-node door_users_set",
    "pgha-node serve",
    "pgha-node copy",
    "pgha-node follow",
    "pgha-node steer",
)


@soak
@pytest.mark.parametrize("step", ["pgha-node copy", "pgha-node prepare", "pgha-node complete"])
def test_interrupted_init_finishes_without_force(tmp_path: Path, step: str) -> None:
    cluster = RealCluster("cut-once", tmp_path)
    try:
        interrupt_command(cluster, "init", at=step)
        assert cluster.inv("init", check=None).code in ((0, 3) if "complete" in step else (0,))
        cluster.wait_for_verdict("healthy")
        assert "node-0 on localhost already has data" in cluster.inv("init", check=3).stderr
    finally:
        cluster.tear_down()


class TestInterruptedInit:
    """These tests share one cluster, and run in order."""

    @pytest.fixture(scope="class")
    @classmethod
    def in_use(cls, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealCluster]:
        """A cluster whose `init` was interrupted repeatedly, and finally killed at its last step.

        It was healthy by then, so an application has written to it.
        """
        cluster = RealCluster("cut-init", tmp_path_factory.mktemp("cut-init"))
        try:
            for step in INIT if SOAK else INIT[1::4]:
                interrupt_command(cluster, "init", at=step)
            cluster.interrupt_with_signal("init", at="pgha-node complete", by=signal.SIGKILL)
            cluster.client.start()
            cluster.client.psql("CREATE TABLE kept (n int); INSERT INTO kept VALUES (1)")
            yield cluster
        finally:
            cluster.tear_down()

    def test_a_rerun_finishes_and_keeps_new_writes(self, in_use: RealCluster) -> None:
        # `init` may have been finishing when the signal came. It then refuses, because the cluster
        # exists.
        assert in_use.inv("init", check=None).code in (0, 3)
        assert in_use.client.psql("SELECT n FROM kept") == "1"
        in_use.wait_for_verdict("healthy")

    @soak
    def test_a_rerun_restarts_a_dead_primary_with_its_data(self, in_use: RealCluster) -> None:
        """Also checks that -f moves data that has been in service aside only after `stop`."""
        mark_as_initialising(in_use)
        in_use.kill("node-0")
        refused = in_use.inv("init", "-f", check=3).stderr
        assert "completes it" in refused
        assert "inv stop" in refused
        in_use.inv("init")
        in_use.wait_for_verdict("healthy")
        assert in_use.client.psql("SELECT n FROM kept") == "1"
        assert "node-0 on localhost already has data" in in_use.inv("init", check=3).stderr

    def test_a_forced_init_finishes_when_rerun_and_keeps_the_old_data(
        self, in_use: RealCluster
    ) -> None:
        in_use.inv("stop")
        later = in_soak("container create", "pgha-node serve", "pgha-node copy")
        for step in ("pgha-node prepare", *later):
            interrupt_command(in_use, "init", "-f", at=step)
        in_use.inv("init", "-f")
        in_use.wait_for_verdict("healthy")
        assert "inv stop" in in_use.inv("init", "-f", check=3).stderr
        volumes = in_use.directory / "volumes"
        kept = volumes.glob("*/postgresql/data/aside/*/pgdata/PG_VERSION")
        assert {file.relative_to(volumes).parts[0] for file in kept} >= {"master", "standby"}


def mark_as_initialising(cluster: RealCluster) -> None:
    """Mark every node as initialising, as if `init` had been killed before completing any."""
    for node in ("node-0", "node-1", "node-2"):
        docker("exec", cluster.container(node), "touch", "/etc/pgpool2/pgha/initialising")


WRITE_WITHOUT_FOLLOWERS = """SET synchronous_commit = local;
DO $$ BEGIN LOOP
  PERFORM pg_stat_clear_snapshot();
  EXIT WHEN NOT EXISTS (SELECT FROM pg_stat_replication);
  PERFORM pg_sleep(0.01);
END LOOP; END $$;
CREATE TABLE alone AS SELECT generate_series(1, 9)"""


def diverge(cluster: RealCluster) -> None:
    """Give node-0, the primary, WAL that no other node will ever have, and kill it."""
    others = ("node-1", "node-2")
    words = ("exec", "-u", "postgres", cluster.container("node-0"), "psql", "-XAtq")
    where = ("-h", "/var/run/postgresql", "-p", str(cluster.settings.pgport), "postgres", "-c")
    # The writer waits inside PostgreSQL for the followers to go, because the agent soon stops a
    # primary without heartbeats.
    writer = subprocess.Popen(docker.words(*words, *where, WRITE_WITHOUT_FOLLOWERS))
    there = "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query LIKE '%alone%'"
    wait_until(
        lambda: docker(*words, *where, f"SELECT EXISTS ({there})").strip() == "t",
        timeout_s=30,
        what="the writer waits",
    )
    docker("kill", *(cluster.container(node) for node in others))
    assert writer.wait(30) == 0
    cluster.kill("node-0")
    docker("start", *(cluster.container(node) for node in others))
    wait_until(
        lambda: [cluster.role(node) for node in others] == ["standby", "witness"],
        timeout_s=30,
        what="the others are back",
    )


def assert_healthy_without_loss(cluster: RealCluster, written: Written | None) -> None:
    """Assert that the cluster becomes healthy and has every acknowledged row."""
    assert written is not None
    cluster.wait_for_verdict("healthy")
    assert written.acknowledged
    assert cluster.client.lost(written) == []
