"""A cluster that subscribes to another server. The tests run in order."""

import subprocess

import pytest

from pgha.node.contents.subscription_watch import SUBSCRIPTIONS, observe_subscriptions
from pgha.programs import contents
from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.integration.maintenance.upgrades import sql
from tests.integration.plain_server import NAME, PASSWORD, plain_server
from tests.integration.queries import primary, psql
from tests.integration.real_cluster import RealCluster

WAITS_S = 90.0
SETTING = "SELECT subsynccommit FROM pg_subscription"
TIMEOUTS = "SHOW wal_receiver_timeout; SHOW wal_retrieve_retry_interval"
OF_PRIMARY, OF_STANDBY = "1min\n5s", "5s\n100ms"


@pytest.fixture(scope="module")
def publisher():
    with plain_server() as server:
        server.sql("CREATE TABLE t (i serial PRIMARY KEY); CREATE PUBLICATION p FOR TABLE t")
        yield server


@pytest.fixture(scope="module")
def subscriber(tmp_path_factory, publisher):
    settings = {"ELECTION_TIMEOUT": "4", "SYNCHRONOUS_SUBSCRIPTIONS": "off"}
    cluster = RealCluster("subscriber", tmp_path_factory.mktemp("subscriber"), **settings)
    try:
        # This leaves no worker that could copy a table.
        cluster.set_postgres_settings(max_logical_replication_workers="1")
        cluster.inv("init")
        cluster.client.start()
        where = f"host={publisher.address} port={publisher.port} dbname=postgres user=boss"
        sql(
            cluster,
            f"""CREATE TABLE t (i int PRIMARY KEY);
            CREATE SUBSCRIPTION "it's" CONNECTION $${where} password='{PASSWORD}'$$ PUBLICATION p
            WITH (slot_name = s, copy_data = false, synchronous_commit = 'LOCAL')""",
        )
        yield cluster
    finally:
        cluster.tear_down()


def wait_for_value(cluster, query, value):
    what = f"{query} is {value}"
    wait_until(lambda: sql(cluster, query) == value, timeout_s=WAITS_S, what=what, pause_s=0.5)


def test_only_the_primary_has_postgresqls_default_timeouts_for_subscriptions(subscriber):
    wait_for_value(subscriber, TIMEOUTS, OF_PRIMARY)
    subscriber.inv("failover")
    wait_for_value(subscriber, TIMEOUTS, OF_PRIMARY)
    assert psql(subscriber.container("node-0"), TIMEOUTS, "postgres") == OF_STANDBY


def test_a_subscription_is_corrected_unless_the_operator_opts_out(subscriber):
    assert sql(subscriber, SETTING) == "LOCAL"
    subscriber.change(SYNCHRONOUS_SUBSCRIPTIONS="on")
    subscriber.inv("apply")
    wait_for_value(subscriber, SETTING, "on")
    sql(subscriber, """ALTER SUBSCRIPTION "it's" SET (synchronous_commit = off)""")
    wait_for_value(subscriber, SETTING, "on")
    assert "synchronous_commit from off to on for subscription it's" in " ".join(
        event["text"] for event in subscriber.inv("history", "--json").json["events"]
    )


def test_no_row_is_lost_if_the_primary_is_partitioned_from_all_but_the_publisher(
    subscriber, publisher
):
    insert = "echo 'INSERT INTO t DEFAULT VALUES;'"
    psql = f"psql -q -h /tmp -p {publisher.port} -U boss postgres"
    loop = f"until [ -e /tmp/end ]; do {insert}; sleep 0.02; done | {psql}"
    old, backend = subscriber.container("node-1"), f"{subscriber.name}-backend"
    with subprocess.Popen(docker.words("exec", NAME, "sh", "-c", loop)):
        try:
            wait_for_value(subscriber, "SELECT count(*) > 10 FROM t", "t")
            docker("network", "disconnect", backend, old)
            wait_until(
                lambda: subscriber.look()["primary"] == "node-0",
                timeout_s=WAITS_S,
                what="node-0 leads",
                pause_s=0.5,
            )
        finally:
            docker("exec", NAME, "touch", "/tmp/end")
    docker("network", "connect", "--ip", str(subscriber.settings.standby_ip), backend, old)
    subscriber.wait_for_verdict("healthy")
    wait_for_value(subscriber, "SELECT max(i) FROM t", publisher.sql("SELECT max(i) FROM t"))
    assert sql(subscriber, "SELECT count(*) FROM t") == publisher.sql("SELECT count(*) FROM t")
    wait_for_value(subscriber, TIMEOUTS, OF_PRIMARY)


def test_the_periodic_check_sees_a_table_without_a_worker_and_a_conflict(subscriber, publisher):
    """A node reports these only after three checks, so the test runs the check itself."""
    container = primary(subscriber)

    def run(text, database):
        return psql(container, text, database).splitlines()

    def observed():
        (rows,) = contents.select(run, "postgres", SUBSCRIPTIONS, shared=True)
        ((subscription, stalled),) = observe_subscriptions(run, rows)
        return subscription.lacks_worker, stalled, subscription.errors

    assert observed()[:2] == (False, False)
    publisher.sql("CREATE TABLE more (i int); ALTER PUBLICATION p ADD TABLE more")
    sql(subscriber, """CREATE TABLE more (i int); ALTER SUBSCRIPTION "it's" REFRESH PUBLICATION""")
    *found, errors = observed()
    assert found == [True, True]
    sql(subscriber, "INSERT INTO t VALUES (0)")
    publisher.sql("INSERT INTO t VALUES (0)")
    wait_until(lambda: observed()[2] > errors, timeout_s=WAITS_S, what="it fails", pause_s=0.5)
