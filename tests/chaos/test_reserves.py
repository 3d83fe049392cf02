"""Users' clients neither count for the quorum, nor use up what the nodes need."""

from contextlib import contextmanager

import pytest

from tests.chaos import net
from tests.chaos.watch import until
from tests.client.client import docker
from tests.extent import first_line, in_soak

WAIT_S = 60.0
FILL_SLOTS = """SELECT count(pg_create_physical_replication_slot('own_' || n))
FROM generate_series(1, (SELECT current_setting('max_replication_slots')::int - count(*)
FROM pg_replication_slots)) n"""
OWN_SLOTS = "SELECT count(*) FROM pg_replication_slots WHERE slot_name ~ '^own_'"
# Takes every connection that it can get, again and again.
CROWD = """import psycopg, select, sys, time
held = []
while True:
    held = [each for each in held if not select.select([each], [], [], 0)[0]]
    try:
        held.append(psycopg.connect(sys.argv[1]))
    except psycopg.Error:
        open('/tmp/full', 'w')
        time.sleep(1)
"""


def sql(cluster, node, text):
    psql = ("psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-p", str(cluster.settings.pgport))
    return docker("exec", "-i", "-upostgres", cluster.container(node), *psql, stdin=text).strip()


def wait_for(condition, what):
    return until(condition, timeout_s=WAIT_S, what=what, pause_s=0.5)


@contextmanager
def crowd(cluster, node, options):
    where = f"host={node} port={cluster.settings.pgport} dbname=postgres {options}"
    client = cluster.client.name
    docker("exec", client, "rm", "-f", "/tmp/full")
    docker("exec", "-d", client, "python3", "-c", CROWD, where)
    try:
        wait_for(lambda: "full" in docker("exec", client, "ls", "/tmp"), f"{node} is full")
        yield
    finally:
        docker("exec", client, "pkill", "-f", where, check=False)


@contextmanager
def wal_receiver(cluster, roles, name):
    """Run a user's pg_receivewal with the replication role, in the standby's container."""
    container, settings = cluster.container(roles.standby), cluster.settings
    where = (
        f"host={cluster.topology.node(roles.primary).address} port={settings.pgport} "
        f"user={settings.replication_user} passfile=/etc/pgpool2/pgha/pgpass "
        f"application_name={name}"
    )
    script = f"exec pg_receivewal --no-loop --synchronous -D $(mktemp -d) -d '{where}'"
    docker("exec", "-d", "-upostgres", container, "sh", "-c", script)
    found = (
        "SELECT sync_state FROM pg_stat_replication LEFT JOIN pg_replication_slots"
        " ON pid = active_pid WHERE slot_name IS NULL AND flush_lsn IS NOT NULL"
    )
    try:
        yield wait_for(lambda: sql(cluster, roles.primary, found), "the client streams")
    finally:
        docker("exec", container, "pkill", "-KILL", "pg_receivewal", check=False)


@first_line
def test_replication_client_with_the_name_of_a_node_does_not_count(cluster):
    roles = cluster.put_right()
    with wal_receiver(cluster, roles, roles.witness) as sync_state:
        assert sync_state == "async"
        assert cluster.status()["verdict"] == "healthy"


def test_users_clients_keep_postgresqls_timeouts_but_do_not_hold_up_a_switchover(cluster):
    roles = cluster.put_right()
    shown = sql(cluster, roles.standby, "SHOW wal_sender_timeout; SHOW max_standby_streaming_delay")
    assert shown.split() == ["1min", "30s"]
    with wal_receiver(cluster, roles, "own"):
        docker("exec", cluster.container(roles.standby), "pkill", "-STOP", "pg_receivewal")
        cluster.inv("failover")
    journal = docker(
        "exec", cluster.container(roles.primary), "cat", "/etc/pgpool2/pgha/journal.jsonl"
    )
    assert journal.rpartition("fenced (")[2].startswith("fast)")
    assert sql(cluster, roles.primary, "SHOW wal_sender_timeout") == "1min"


def test_standby_whose_slots_and_wal_senders_users_want_takes_over_and_keeps_the_slots(cluster):
    def codes():
        return [problem["code"] for problem in cluster.look()["problems"]]

    standby = cluster.put_right().standby
    count = sql(cluster, standby, FILL_SLOTS)
    docker("restart", cluster.container(standby))
    cluster.wait_until_healthy()
    with crowd(cluster, standby, "user=postgres replication=database"):
        wait_for(lambda: "senders-full" in codes(), "status reports the clients")
        with cluster.scenario() as s, net.cut_from_nodes(cluster, s.primary):
            s.expect_failover()
            s.writes_go_on(on=standby)
    assert sql(cluster, standby, OWN_SLOTS) == count
    cluster.inv("recovery", "--node", s.primary, "--force", "--yes")

    with cluster.scenario() as s, net.cut_from_nodes(cluster, standby):
        s.writes_go_on(on=s.standby)
    assert sql(cluster, standby, OWN_SLOTS) == "0"
    history = cluster.inv("history", "--json").stdout
    assert "Disconnected replication clients" in history
    assert "own_1, " in history


@pytest.mark.parametrize("role", ["postgres", *in_soak("crowd")])
def test_old_primary_is_rewound_although_clients_have_all_connections(cluster, role):
    roles = cluster.put_right()
    sql(cluster, roles.primary, "DROP ROLE IF EXISTS crowd; CREATE ROLE crowd LOGIN PASSWORD 'c'")
    cluster.client.add_password("crowd", "c")
    with net.cut_streams(cluster, roles.primary):
        sql(cluster, roles.primary, "SET synchronous_commit = local; CREATE TABLE diverged ()")
        cluster.kill(roles.primary)
    psql = ("exec", cluster.client.name, "psql", cluster.client.conninfo(door=False), "-cSELECT 1")
    wait_for(lambda: docker(*psql, check=False), "the standby has taken over")
    with crowd(cluster, roles.standby, f"user={role}"):
        cluster.start_all_containers()
        streams = (
            f"SELECT state FROM pg_stat_replication WHERE application_name = '{roles.primary}'"
        )
        wait_for(lambda: sql(cluster, roles.standby, streams) == "streaming", "it has rejoined")
    cluster.wait_until_healthy()
