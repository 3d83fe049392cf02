"""People change a node by hand, behind pgha's back."""

from __future__ import annotations

import subprocess
import time
from contextlib import contextmanager

from pgha.protocol import paths
from tests.chaos import net
from tests.chaos.watch import until
from tests.client.client import docker

REPAIRED_S = 30.0


def test_edit_of_auto_conf_cannot_turn_synchronous_replication_off(cluster):
    edit = f"echo \"synchronous_standby_names = ''\" >> {paths.DATA}/postgresql.auto.conf"
    with cluster.scenario() as s:
        s.expect_failover()
        docker("exec", "-u", "postgres", cluster.container(s.primary), "sh", "-c", edit)
        cluster.client.psql("SELECT pg_reload_conf(), pg_sleep(0.5)")
        until(
            lambda: cluster.client.psql("SHOW synchronous_standby_names"),
            timeout_s=REPAIRED_S,
            what="commits wait for the quorum again",
        )
        with net.cut_from_nodes(cluster, s.primary):
            s.writes_go_on(on=s.standby)


def test_standby_without_free_slots_is_reported_and_no_switchover_goes_to_it(cluster):
    standby = cluster.put_right().standby
    free = "current_setting('max_replication_slots')::int - count(*) FROM pg_replication_slots"
    fill = (
        "SELECT pg_create_physical_replication_slot('own_' || n)"
        f" FROM generate_series(1, (SELECT {free})) n"
    )
    drop = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots"
    cluster.inv("psql", "--node", standby, "-c", fill)
    try:
        assert [problem["code"] for problem in cluster.status()["problems"]] == ["slots-full"]
        assert "free replication slots" in cluster.inv("failover", check=3).stderr
    finally:
        cluster.inv("psql", "--node", standby, "-c", drop)
    cluster.inv("failover")


def test_verify_of_the_witness_says_that_it_has_no_database(cluster):
    refused = cluster.inv("verify", "--node", cluster.put_right().witness, check=3)
    assert "is the witness" in refused.stderr


def problem_codes(cluster):
    return [problem["code"] for problem in cluster.look()["problems"]]


@contextmanager
def replication_clients(cluster, node, name, count=1):
    """Open `count` replication connections to a node, as a user's own subscribers do."""
    where = f"host={node} port={cluster.settings.pgport} user=postgres application_name={name}"
    stream = f'sleep 601 | psql "{where} replication=database"'
    script = f"for _ in $(seq {count}); do {stream} & sleep 0.1; done; wait"
    docker("exec", "-d", cluster.client.name, "sh", "-c", script)
    try:
        yield
    finally:
        docker("exec", cluster.client.name, "pkill", "-xf", "sleep 601", check=False)


def test_replication_client_with_the_name_of_a_node_is_reported(cluster):
    roles = cluster.put_right()
    with replication_clients(cluster, roles.primary, roles.witness.upper()):
        until(
            lambda: problem_codes(cluster) == ["false-follower"],
            timeout_s=REPAIRED_S,
            what="status reports the client",
        )
        assert cluster.look()["verdict"] == "degraded"
    cluster.wait_until_healthy()


def test_standby_without_free_wal_senders_is_reported_and_still_takes_over(cluster):
    limit = int(cluster.client.psql("SHOW max_wal_senders"))
    count = "SELECT count(*) FROM pg_stat_replication WHERE application_name = 'own'"
    with cluster.scenario() as s, replication_clients(cluster, s.standby, "own", 2 * limit):
        s.expect_failover()
        psql = ("exec", "-u", "postgres", cluster.container(s.standby), "psql", "-XAt")
        until(
            lambda: int(docker(*psql, "-p", str(cluster.settings.pgport), "-c", count)) == limit,
            timeout_s=REPAIRED_S,
            what="all WAL senders are in use",
        )
        assert "senders-full" in problem_codes(cluster)
        with net.cut_from_nodes(cluster, s.primary):
            s.writes_go_on(on=s.standby)


def test_read_only_auto_conf_keeps_no_node_from_being_rewound_or_copied(cluster):
    with cluster.scenario() as s:
        s.expect_failover()
        for name in (s.primary, s.standby):
            file = f"{paths.DATA}/postgresql.auto.conf"
            docker("exec", cluster.container(name), "chmod", "400", file)
        since = str(time.time())
        with net.cut_from_nodes(cluster, s.primary):
            s.writes_go_on(on=s.standby)
    logs = ("docker", "logs", "--since", since, cluster.container(s.primary))
    assert b"rewound to" in subprocess.check_output(logs, stderr=subprocess.STDOUT)
    cluster.inv("recovery", "--node", s.primary, "--force", "--yes")
