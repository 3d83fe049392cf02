"""Tests that for pooler clients, a failure of the primary aborts only running transactions."""

import subprocess
import time

import pytest

from tests.chaos import faults, net
from tests.chaos.chaos_cluster import ChaosCluster
from tests.client.sessions import only_transactions_end, pooler_conninfo
from tests.extent import extent, repetitions

# Longer than the interval of the probes.
PROBED_S = extent(20.0, 20.0, 30.0)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    made = ChaosCluster("held", tmp_path_factory.mktemp("held"), POOLER_PORT="6432")
    try:
        made.inv("init")
        made.client.start()
        yield made
    finally:
        made.tear_down()


@pytest.mark.parametrize(
    "fault",
    repetitions(
        (net.isolate, faults.kill_postgres, faults.kill_backend, faults.kill, faults.pause), 1
    ),
    ids=lambda fault: fault.__name__,
)
def test_200_pooler_sessions_survive_a_primary_failure_unless_in_a_transaction(cluster, fault):
    broken = fault(cluster, cluster.put_right().primary)
    try:
        with only_transactions_end(cluster):
            broken.begin()
    finally:
        broken.end()
    cluster.wait_until_healthy()


def psql(cluster, where, *statements):
    words = [word for statement in statements for word in ("-c", statement)]
    inner = ("psql", "-XAtq", "-v", "VERBOSITY=verbose", where, *words)
    words = cluster.client.docker.words("exec", cluster.client.name, *inner)
    return subprocess.run(words, capture_output=True, text=True, timeout=100.0)


def test_requests_wait_30_seconds_for_a_primary_even_beyond_tcp_user_timeout(cluster):
    roles = cluster.put_right()
    where = pooler_conninfo(cluster, roles.standby)
    assert psql(cluster, where, "CREATE TABLE never (n int)").returncode == 0
    large_statement = (
        "import psycopg, sys\n"
        "session = psycopg.connect(sys.argv[1], autocommit=True)\n"
        "print('ready', flush=True); input()\n"
        "print(session.execute('SELECT length(%s)', ['x' * 2_000_000]).fetchone()[0])"
    )
    words = cluster.client.docker.words("exec", "-i", cluster.client.name, "python3", "-c")
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(
        [*words, large_statement, f"{where} tcp_user_timeout=1000"], **pipes
    ) as run:
        assert run.stdout.readline() == "ready\n"
        witness, primary = faults.kill(cluster, roles.witness), faults.kill(cluster, roles.primary)
        with faults.all_of(witness, primary):
            begun = time.monotonic()
            said = psql(cluster, where, "INSERT INTO never VALUES (1)").stderr
            assert time.monotonic() - begun >= 30
            assert "no primary for 30 s, so this request was not sent" in said

            print(file=run.stdin, flush=True)
            with pytest.raises(subprocess.TimeoutExpired):
                run.wait(timeout=4.0)
        assert run.communicate(timeout=100.0)[0] == "2000000\n"
    cluster.wait_until_healthy()
    assert psql(cluster, where, "SELECT count(*) FROM never").stdout == "0\n"


def test_pooler_forwards_a_postgresql_login_error_and_does_not_cache_it(cluster):
    where = f"{pooler_conninfo(cluster, cluster.put_right().standby)} dbname=later"
    assert 'database "later" does not exist' in psql(cluster, where, "SELECT 1").stderr
    cluster.client.psql("CREATE DATABASE later", door=False)
    assert psql(cluster, where, "SELECT 1").stdout == "1\n"


def test_working_pooler_is_not_reported_as_failing_if_its_node_resolves_no_names(cluster):
    with net.cut_dns(cluster, cluster.put_right().primary):
        end = time.monotonic() + PROBED_S
        while time.monotonic() < end:
            assert cluster.status()["problems"] == []
            time.sleep(1.0)
