"""The cluster survives processes that die or hang, on each kind of node."""

from __future__ import annotations

import time
from contextlib import ExitStack

import pytest

from tests.chaos import faults, net
from tests.chaos.chaos_cluster import WRITES_RESUME_S, ChaosCluster
from tests.chaos.faults import Fault
from tests.chaos.watch import until
from tests.client.client import docker
from tests.extent import first_line, in_soak, one_scenario

EACH = one_scenario("primary", "standby", "witness")


def hold(fault: Fault, for_s: float) -> None:
    """Keep a fault active for `for_s`.

    The sleep is the fault's duration, not a wait for a result.
    """
    with fault:
        time.sleep(for_s)


def test_standby_takes_over_if_all_postgresql_processes_of_the_primary_are_killed(
    cluster: ChaosCluster,
) -> None:
    with cluster.scenario() as s:
        s.expect_failover()
        faults.kill_postgres(cluster, s.primary).begin()
        s.writes_go_on(on=s.standby)
        s.writes_go_on(on=s.standby, door="pool")


def test_one_backend_is_killed_and_postgresql_recovers_in_place(cluster: ChaosCluster) -> None:
    with cluster.scenario() as s:
        s.expect_no_failover()
        faults.kill_backend(cluster, s.primary).begin()
        s.writes_go_on(on=s.primary)


def test_commit_without_a_majority_stays_invisible_after_crash_recovery(
    cluster: ChaosCluster,
) -> None:
    """No WAL reaches the other nodes, although they still receive the primary's heartbeats."""
    client = cluster.client
    client.psql("CREATE TABLE IF NOT EXISTS waits (n int); DELETE FROM waits", door=False)
    with cluster.scenario() as s, ExitStack() as stack:
        cluster.inv("pause")  # Otherwise the primary would give way.
        stack.callback(cluster.inv, "resume")
        s.expect_no_failover()

        def here(sql: str) -> str:
            """Query through the local socket, which bypasses the gate as the node's verbs do."""
            words = ("psql", "-XAt", "-p", str(cluster.settings.pgport), "postgres", "-c", sql)
            return cluster.engine(s.primary)(
                "exec", "-u", "postgres", cluster.container(s.primary), *words, check=False
            ).strip()

        with net.cut_streams(cluster, s.primary):
            # The crash will end this session, and the client with it.
            inserting = client.begin("INSERT INTO waits VALUES (1)", door=False)
            waiting = "wait_event = 'SyncRep' AND query LIKE 'INSERT INTO waits%'"
            until(
                lambda: here(f"SELECT count(*) FROM pg_stat_activity WHERE {waiting}") == "1",
                timeout_s=WRITES_RESUME_S,
                what="the row waits for a majority",
            )
            faults.kill_backend(cluster, s.primary).begin()
            until(
                lambda: here("SELECT n FROM waits") == "1",
                timeout_s=WRITES_RESUME_S,
                what="PostgreSQL has recovered, and has the row",
            )
            assert inserting.wait(timeout=WRITES_RESUME_S) != 0
            end = time.monotonic() + 5.0
            while time.monotonic() < end:
                with pytest.raises(AssertionError):
                    client.psql("SELECT n FROM waits", door=False)
        s.writes_go_on(on=s.primary)
        assert client.psql("SELECT n FROM waits", door=False) == "1"


@first_line
@pytest.mark.parametrize("roles", EACH)
def test_killed_agent_restarts_before_it_causes_a_failover(
    cluster: ChaosCluster, roles: tuple[str, ...]
) -> None:
    with cluster.scenario() as s:
        s.expect_no_failover()
        for role in roles:
            faults.kill_agent(cluster, s.node(role)).begin()
            s.writes_go_on(on=s.primary)
            cluster.wait_until_healthy()


def test_the_primarys_agent_hangs_and_the_standby_takes_over(cluster: ChaosCluster) -> None:
    with cluster.scenario() as s:
        s.expect_failover()
        with faults.freeze_agent(cluster, s.primary):
            s.writes_go_on(on=s.standby)


@pytest.mark.parametrize("role", ["standby", *in_soak("witness")])
def test_hanging_agent_on_a_standby_or_witness_causes_no_failover(
    cluster: ChaosCluster, role: str
) -> None:
    with cluster.scenario() as s:
        s.expect_no_failover()
        hold(faults.freeze_agent(cluster, s.node(role)), 5.0)
        s.writes_go_on(on=s.primary)


@pytest.mark.parametrize("roles", EACH)
def test_hanging_main_process_causes_no_failover(
    cluster: ChaosCluster, roles: tuple[str, ...]
) -> None:
    """On one node or on all: the processes that it supervises need no restart meanwhile."""
    with cluster.scenario() as s:
        s.expect_no_failover()
        with faults.all_of(*(faults.freeze_main(cluster, s.node(role)) for role in roles)):
            time.sleep(5.0)
        s.writes_go_on(on=s.primary)


def test_standby_takes_over_if_the_primarys_agent_dies_while_its_supervisor_hangs(
    cluster: ChaosCluster,
) -> None:
    with cluster.scenario() as s:
        # No process on the old primary can stop its PostgreSQL, so only the quorum keeps it from
        # acknowledging commits. Clients that try it first get stuck, so check with the standby's
        # probe.
        s.expect_failover()
        with s.unattended(s.primary, faults.freeze_main(cluster, s.primary)):
            faults.kill_agent(cluster, s.primary).begin()
            s.writes_go_on(on=s.standby, door="")
        s.writes_go_on(on=s.standby)


@pytest.mark.parametrize("what", ["postgres", *in_soak("postmaster")])
def test_cluster_heals_safely_after_postgresql_hangs_on_the_primary(
    cluster: ChaosCluster, what: str
) -> None:
    """A failover may or may not happen; the cluster only has to heal."""
    with cluster.scenario() as s:
        freeze = {"postmaster": faults.freeze_postmaster, "postgres": faults.freeze_postgres}
        hold(freeze[what](cluster, s.primary), 8.0)
        s.writes_go_on()


def test_primary_with_a_hung_postmaster_is_replaced_and_its_sessions_are_ended(
    cluster: ChaosCluster,
) -> None:
    """The sessions would return stale data, and a signal to the postmaster does not reach them."""
    with cluster.scenario() as s:
        s.expect_failover()
        # Compare PIDs: the node may already be back as a standby, with new processes.
        numbers = ("exec", cluster.container(s.primary), "sh", "-c", "pgrep -f ^postgres: || :")
        with faults.freeze_postmaster(cluster, s.primary):
            old = set(docker(*numbers).split())
            assert old
            s.writes_go_on(on=s.standby)
            # A fast shutdown gets 2 s, and the frozen postmaster does not forward it. Waiting for
            # an immediate shutdown would take 10 s more.
            until(
                lambda: old.isdisjoint(docker(*numbers).split()),
                timeout_s=8.0,
                what="the sessions of the old primary have ended",
            )
        s.writes_go_on(on=s.standby)


def test_writes_go_on_while_the_followers_processes_hang_and_are_killed(
    cluster: ChaosCluster,
) -> None:
    with cluster.scenario() as s:
        s.expect_no_failover()
        with faults.freeze_postgres(cluster, s.standby):
            s.writes_go_on(on=s.primary)
        faults.kill_postgres(cluster, s.standby).begin()
        s.writes_go_on(on=s.primary)
        cluster.wait_until_healthy()
        faults.kill_receiver(cluster, s.witness).begin()
        s.writes_go_on(on=s.primary)


@pytest.mark.parametrize("roles", EACH)
def test_a_pgpool_is_killed_and_is_started_again(
    cluster: ChaosCluster, roles: tuple[str, ...]
) -> None:
    with cluster.scenario() as s:
        s.expect_no_failover()
        for role in roles:
            faults.kill_pgpool(cluster, s.node(role)).begin()
            s.writes_go_on(door="pool")


def test_node_rejoins_despite_a_frozen_child_of_its_killed_postmaster(
    cluster: ChaosCluster,
) -> None:
    """The child holds the shared memory, which blocks crash recovery.

    The node is isolated, because a vote would end that child.
    """

    def writer(found):
        return [each for each in faults.postgres(found) if "background writer" in each.words]

    def others(found):
        return [each for each in faults.postgres(found) if each not in writer(found)]

    with cluster.scenario() as s:
        s.expect_failover()
        faults.freeze("stop one child", cluster, s.primary, writer).begin()
        with net.isolate(cluster, s.primary):
            faults.kill_process("kill the others", cluster, s.primary, others).begin()
            s.writes_go_on(on=s.standby)


def test_writes_resume_after_the_primarys_agent_and_postgresql_die_together(
    cluster: ChaosCluster,
) -> None:
    with cluster.scenario() as s:
        faults.kill_agent(cluster, s.primary).begin()
        faults.kill_postgres(cluster, s.primary).begin()
        s.writes_go_on()
