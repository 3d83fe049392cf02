"""The host's own proxy, judged by psycopg with the URLs that pgha prints.

The tests share a cluster and run in order.
"""

import socket

import pytest

from pgha.protocol import paths
from pgha.waiting import wait_until
from tests.client.client import client_image, docker
from tests.client.engine import pause_container
from tests.extent import first_line
from tests.integration.access.proxied_cluster import ProxiedCluster
from tests.integration.ports import free_base_port
from tests.integration.problems import problems
from tests.integration.queries import sql

IS_READY = """set -e
for family in v4 v6; do pg_isready -t 30 -h "$(getent ahosts$family db | sed 's/ .*//;q')"; done
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    place = tmp_path_factory.mktemp("local")
    made = ProxiedCluster("local", place, LOCAL_PROXY="on", POOLER_PORT="6432")
    try:
        made.start()
        yield made
    finally:
        made.tear_down()


@first_line
def test_verify_full_copy_listen_and_cancel_work(cluster):
    assert "sslmode=verify-full" in cluster.url("--for", "libpq")
    code = """
session = connect()
session.execute("CREATE TEMP TABLE t (n int); LISTEN news")
with session.cursor().copy("COPY t FROM STDIN") as copy: copy.write("1\\n" * 100000)
connect().execute("NOTIFY news, 'hello'")
print(next(session.notifies()).payload, one(session, "SELECT count(*) FROM t"))
threading.Timer(1, session.cancel_safe).start()
try: session.execute("SELECT pg_sleep(60)")
except psycopg.errors.QueryCanceled: print("cancelled")
"""
    assert cluster.python(code, "--for", "libpq") == "hello 100000\ncancelled"


@first_line
def test_reads_go_to_the_standby_and_the_other_urls_to_the_primary(cluster):
    code = 'print(one(connect(), "SELECT pg_is_in_recovery()"))'
    found = [cluster.python(code, flag) for flag in ("--read", "--pooler", "--direct")]
    assert found == ["True", "False", "False"]


def test_reads_go_to_the_primary_while_the_standby_accepts_no_logins(cluster):
    """After a restart, a standby waits for a transaction with more than 64 subtransactions."""
    standby = cluster.container("node-1")
    savepoints = "SAVEPOINT s; INSERT INTO migrated VALUES (1); RELEASE s;" * 100
    migration = f"BEGIN; CREATE TABLE migrated (n int); {savepoints} SELECT pg_sleep(600)"
    sleeping = "FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query LIKE 'BEGIN%'"
    words = ("psql", "-p", str(cluster.settings.pgport), "-c", migration)
    docker("exec", "--detach", "--user", "postgres", cluster.container("node-0"), *words)
    wait_until(
        lambda: sql(cluster, "node-0", f"SELECT pid {sleeping}"), timeout_s=30, what="it runs"
    )
    sql(cluster, "node-0", "CHECKPOINT")
    sql(cluster, "node-1", "SELECT pg_sleep(1); CHECKPOINT")
    docker("restart", standby)
    wait_until(
        lambda: "accepts no connections yet" in str(cluster.look()["problems"]),
        timeout_s=60,
        what="status reports the standby",
    )
    code = 'print(one(connect(), "SELECT pg_is_in_recovery()"))'
    assert cluster.python(code, "--read") == "False"
    sql(cluster, "node-0", f"SELECT pg_terminate_backend(pid) {sleeping}")
    wait_until(
        lambda: cluster.python(code, "--read") == "True", timeout_s=90, what="it serves reads"
    )


def test_reads_go_to_the_primary_while_an_edited_rule_of_the_standby_rejects_the_role(cluster):
    code = 'print(one(connect(), "SELECT pg_is_in_recovery()"))'
    (role, database) = cluster.python(
        'print(one(connect(), "SELECT current_user || chr(32) || current_database()"))', "--read"
    ).split()
    rule = f"1i host {database} {role} all reject"
    docker("exec", cluster.container("node-1"), "sed", "-i", rule, f"{paths.CONFIG}/pg_hba.conf")
    sql(cluster, "node-1", "SELECT pg_reload_conf()")
    attempt = f"try:\n    {code}\nexcept Exception as error:\n    print(error)"
    wait_until(
        lambda: cluster.python(attempt, "--read") == "False", timeout_s=30, what="reads fall back"
    )
    cluster.wait_for_verdict("degraded")
    (problem,) = problems(cluster, "standby-rejects-logins")
    assert problem["node"] == "node-1"
    assert f'user "{role}"' in problem["message"]
    assert cluster.typed(problem["remedy"]).code == 0
    wait_until(
        lambda: cluster.python(code, "--read") == "True", timeout_s=30, what="it serves reads"
    )
    cluster.wait_for_verdict("healthy")


def test_the_server_limits_the_sessions_and_gives_its_own_error(cluster):
    code = """
sessions = []
try:
    while True: sessions.append(connect())
except psycopg.OperationalError as error: print(error)
"""
    assert "remaining connection slots are reserved" in cluster.python(code)


@first_line
def test_new_connections_wait_during_a_switchover(cluster):
    with cluster.writing(loses=1), cluster.writing("--pooler", loses=0):
        cluster.inv("failover")


def test_a_container_that_takes_the_proxys_name_later_gets_no_client_and_is_reported(cluster):
    other, network = f"{cluster.name}-old-db", f"--net={cluster.name}-apps"
    docker("run", "-d", "--name", other, network, "--net-alias=db", client_image(cluster.settings))
    try:
        found = docker("exec", cluster.app, "getent", "hosts", "db", cluster.proxy)
        assert len({line.split()[0] for line in found.splitlines()}) == 1, found
        (problem,) = cluster.proxy_problems()
        assert (problem["code"], other in problem["remedy"]) == ("proxy-name-taken", True)
    finally:
        docker("rm", "-f", other)
    assert cluster.proxy_problems() == []


def test_a_session_survives_an_update_and_is_still_closed_when_its_primary_is_replaced(cluster):
    """The update connects the proxy to a network with IPv6."""
    network, other = f"{cluster.name}-kamal", f"{cluster.name}-other"
    frozen = cluster.container(cluster.wait_for_verdict("healthy")["primary"])
    docker("network", "create", "--ipv6", "--subnet=fd4e:70:6768::/64", network)
    try:
        with cluster.writing(loses=1):
            image = client_image(cluster.settings)
            docker("run", "-d", "--name", other, "--net", network, "--net-alias", "db", image)
            cluster.change(LOCAL_PROXY_NETWORK=network)
            assert [p["code"] for p in cluster.proxy_problems()] == [
                "proxy-name-taken",
                "proxy-outdated",
            ]
            assert "Set PGPOOL_ALIAS=db2" in cluster.inv("apply", check=3).stderr
            docker("rm", "-f", other)
            cluster.inv("apply")
            ipv4, ipv6 = docker("run", "--rm", "--net", network, image, "sh", "-c", IS_READY).split(
                "\n", 1
            )
            assert "accepting connections" in ipv4
            assert ipv6.startswith("fd4e:")
            pause_container(frozen)
    finally:
        docker("unpause", frozen, check=False)
    cluster.wait_for_verdict("healthy")
    cluster.change(LOCAL_PROXY_NETWORK="")
    cluster.inv("apply", "--yes")
    docker("network", "rm", network)


@first_line
def test_a_dead_proxy_restarts_and_a_stopped_one_is_reported(cluster):
    docker("exec", cluster.proxy, "pkill", "-9", "-n", "haproxy")
    count = ("inspect", "-f", "{{.RestartCount}} {{.State.Status}}", cluster.proxy)
    wait_until(lambda: docker(*count) == "1 running\n", timeout_s=60, what="it has restarted")
    cluster.wait_for_verdict("healthy")
    docker("stop", cluster.proxy)
    assert "is not running" in cluster.inv("status", check=4).stdout
    assert (
        cluster.typed(cluster.inv("status", "--json", check=4).json["problems"][0]["remedy"]).code
        == 0
    )
    assert cluster.python('print(one(connect(), "SELECT 1"))') == "1"


def test_publishing_on_loopback_and_turning_the_proxy_off_need_confirmation(cluster):
    cluster.change(LOCAL_PROXY="off")
    assert "disconnect applications" in cluster.inv("apply", check=3).stderr
    cluster.change(LOCAL_PROXY="on", LOCAL_PROXY_PORT=str(free_base_port()))
    assert "Replace the proxy" in cluster.inv("apply", "--dry-run").stdout
    cluster.inv("apply", check=3)
    cluster.inv("apply", "--yes")
    run = ("run", "--rm", "--net", "host", "-e", f"PGPASSWORD={cluster.password}")
    psql = ("psql", cluster.url("--proxy", "127.0.0.1"), "-Atc", "SELECT 1")
    assert docker(*run, client_image(cluster.settings), *psql) == "1\n"


def test_recovery_fails_if_it_cannot_start_the_proxy(cluster):
    port, primary = cluster.settings.local_proxy_port, cluster.status()["primary"]
    docker("stop", cluster.proxy)
    with socket.create_server(("127.0.0.1", port)):
        assert str(port) in cluster.inv("recovery", check=1).stderr
    cluster.inv("recovery")
    assert cluster.status()["proxies"] == [
        {"host": "localhost", "running": True, "primary": primary}
    ]


@first_line
def test_destroy_removes_the_proxy_with_its_network_and_volume(cluster):
    cluster.client.remove()
    cluster.inv("destroy", "--yes")
    for kind in (("ps", "-a"), ("network", "ls"), ("volume", "ls")):
        assert cluster.name not in docker(*kind)
