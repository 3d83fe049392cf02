"""A primary that runs but cannot serve, and a command that falls silent."""

import re
import signal
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest

from pgha.cluster.cluster import Cluster
from pgha.node.election.giving_way import PERSISTS_S
from pgha.node.hold import MAX_AGE_S
from pgha.node.lease import LEASE_S
from pgha.waiting import Deadline
from tests.chaos import faults
from tests.chaos.grey import grey_fault
from tests.chaos.watch import until
from tests.client.engine import docker
from tests.extent import extent, first_line, in_soak
from tests.integration.problems import problems, wait_for_problems, wait_until_cleared
from tests.integration.queries import psql

PORT = "PostgreSQL's port"
# Longer than the interval of the nodes' probes, each of which could leave a waiting login behind.
PILE_UP_S = extent(20.0, 20.0, 35.0)
WAITING_LOGIN = re.compile(r" (\[local]|[\d.]+)(?:\(\d+\))? startup waiting")


@first_line
def test_a_primary_that_no_node_can_reach_gives_way_and_is_not_chosen_again(cluster):
    with cluster.scenario() as s, grey_fault(cluster, PORT, "gone", s.primary):
        s.expect_failover()
        s.writes_go_on(on=s.standby)
        cluster.wait_until_healthy()
        wait_for_problems(cluster, "standby-unreachable")
        assert "no other node can connect" in cluster.inv("failover", check=3).stderr
        events = cluster.inv("history", "--json").json["events"]
        assert [e["out_s"] for e in events if e["event"] == "failover"][-1] >= PERSISTS_S
    wait_until_cleared(cluster, "standby-unreachable")


@first_line
def test_the_nodes_finish_or_undo_the_switchover_of_a_sleeping_command_which_then_aborts(cluster):
    def sleep(command):
        command.send_signal(signal.SIGSTOP)
        try:
            # The signal may arrive before or after the verb is sent, so either node may lead.
            time.sleep(2 * LEASE_S)
            s.writes_go_on(door="pool")
        finally:
            command.send_signal(signal.SIGCONT)

    with cluster.scenario() as s:
        done = cluster.interrupted("failover", at="pgha-node fence", by=sleep)
        assert done.code == 1, done
        # The lease or a closed session stops it, before a verb has to check the term.
        assert "newer failover" not in done.stderr


@pytest.mark.parametrize(
    ("resource", "cause"),
    [
        ("processes", "could not fork"),
        ("the frontend", "frontend"),
        *in_soak((PORT, "backend network")),
    ],
)
def test_during_a_pause_status_names_the_cause_and_its_advice_leads_out(cluster, resource, cause):
    cluster.inv("pause")
    try:
        with cluster.scenario() as s, grey_fault(cluster, resource, "gone", s.primary):
            s.expect_failover()
            (problem,) = wait_for_problems(cluster, "primary-failing")
            assert cause in problem["message"]
            assert "Writes continue" not in cluster.inv("status", check=5).stdout
            done = cluster.typed(problem["remedy"])
            assert done.code == 0, done
            s.writes_go_on(on=s.standby)
    finally:
        cluster.inv("resume")
    wait_until_cleared(cluster, "standby-unreachable")


def test_a_primary_that_dies_during_a_long_command_is_replaced(cluster):
    with cluster.scenario() as s, Cluster.load(str(cluster.env)) as operator:
        s.expect_failover()
        world = operator._context.access.world
        with world.nodes.held("a long command", cluster.names):
            assert all(node.answers for node in world.whole(patient=True).nodes)
            time.sleep(2 * LEASE_S)
            assert all(node.report.agent.held for node in world.whole(patient=True).nodes)
            with faults.kill(cluster, s.primary):
                # A hold that did not yield would last for longer.
                s.watch.writes_go_on("direct", timeout_s=MAX_AGE_S / 2, on=s.standby)


def test_the_open_session_does_not_keep_its_database_from_being_copied(cluster):
    cluster.client.psql("CREATE DATABASE copied TEMPLATE postgres", door=False)
    assert cluster.client.psql("SELECT 1 FROM pg_database WHERE datname = 'copied'") == "1"


def test_a_long_lock_on_the_database_postgres_moves_nothing_and_status_leads_out(cluster):
    # A copy with it as the template blocks logins in the same way, for as long as it takes.
    lock = "BEGIN; ALTER DATABASE postgres RENAME TO locked; SELECT pg_sleep(240); ROLLBACK"
    before = cluster.put_right()
    login = ("exec", cluster.client.name, "psql", "-Atc", "SELECT 1")
    impatient = cluster.client.conninfo(door=False)

    def sql(text):
        return psql(cluster.container(before.primary), text, "template1")

    def waiting_after(seconds):
        """Count the waiting logins by their origin."""
        time.sleep(seconds)
        titles = docker("top", cluster.container(before.primary), "-o", "pid,args")
        return Counter(WAITING_LOGIN.findall(titles))

    with ThreadPoolExecutor() as threads:
        holder, reported = threads.submit(sql, lock), Deadline(90.0)
        assert waiting_after(45)
        patient = threads.submit(docker, *login, f"{impatient} connect_timeout=0")
        for _ in range(3):
            assert not docker(*login, impatient, check=False).startswith("1")
        # Count while nothing else logs in, such as `status`.
        later = waiting_after(PILE_UP_S)
        until(
            lambda: any("a lock" in p["message"] for p in problems(cluster, "pgpool-failing")),
            timeout_s=reported.left_s,
            what="status names the lock",
            pause_s=1.0,
        )

        docker("restart", cluster.container(before.standby))
        (silent,) = wait_for_problems(cluster, "door-silent")
        assert silent["remedy"].startswith("inv top")
        sessions = cluster.inv("top", "--json").json["sessions"]
        (pid,) = (each["pid"] for each in sessions if "pg_sleep(240)" in each["query"])
        cluster.inv("cancel", str(pid))
        assert "canceling statement" in str(holder.exception())
        assert patient.result() == "1\n"
    assert cluster.wait_until_healthy() == before
    nodes = {"[local]", *(node.address for node in cluster.client.topology.nodes)}
    assert [later[at] for at in later.keys() - nodes] == [1], "Only the patient client is left."
    # A probe, which begins at any time, tries three logins.
    assert max(later.values()) <= 3, "Abandoned logins must not pile up in the connection slots."


def test_a_primary_that_a_killed_apply_has_stopped_starts_again(cluster):
    def kill(command):
        next(line for line in command.stdout if "✓" in line and "Stop PostgreSQL" in line)
        command.kill()

    cluster.set_postgres_settings(max_locks_per_transaction="50", autovacuum_naptime="2")
    with cluster.scenario() as s:
        cluster.interrupted("apply", "--yes", at="pgha-node halt", by=kill)
        s.writes_go_on(door="pool")


def test_background_work_that_keeps_failing_is_reported_with_its_error(cluster):
    for text in (
        "CREATE TABLE broken AS SELECT 0 n FROM generate_series(1, 100)",
        "CREATE STATISTICS ON (1 / n) FROM broken; INSERT INTO broken TABLE broken",
    ):
        cluster.client.psql(text, door=False)
    # This also finishes the previous test's `apply`, while the errors recur.
    cluster.set_postgres_settings(autovacuum_naptime="2")
    cluster.inv("apply", "--yes")
    told = lambda: [p for p in problems(cluster, "server-errors") if "by zero" in p["message"]]  # noqa: E731
    assert until(told, timeout_s=120, what="autovacuum's error is reported", pause_s=2.0)
