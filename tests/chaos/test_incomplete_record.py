"""Tests a primary that dies in the middle of a WAL record that spans many segments."""

from pathlib import Path

import pytest

from tests.chaos.change_faults import await_primary
from tests.chaos.chaos_cluster import WRITES_RESUME_S, ChaosCluster
from tests.chaos.watch import until
from tests.client.engine import docker
from tests.extent import repetitions
from tests.integration.queries import psql
from tests.integration.shapes import AUTOMATIC

TWO_STANDBYS = {"WITNESS_NODE": "", "STANDBY_2_NODE": "node-2"}
STOP_INSIDE_A_RECORD = """
import os, signal, subprocess, sys, time
def finished():
    return {name[:24] for name in os.listdir("/var/lib/pgha/volume/pgdata/pg_wal/archive_status")}
before = finished()
record = "SELECT pg_logical_emit_message(true, 'test', repeat('x', 400000000))"
words = ("psql", "-XAtq", "-p", sys.argv[1], "-c", "SELECT pg_backend_pid()", "-c", record)
session = subprocess.Popen(words, stdout=subprocess.PIPE)
backend = int(session.stdout.readline())
while len(finished() - before) < 4:
    assert session.poll() is None
    time.sleep(0.002)
os.kill(backend, signal.SIGSTOP)
time.sleep(2)
"""


@pytest.fixture(params=repetitions((AUTOMATIC, TWO_STANDBYS), 1), ids=["witness", "two standbys"])
def cluster(request, shapes):
    with shapes.fresh(request.param, ChaosCluster) as made:
        yield made


def test_all_nodes_rejoin_automatically_after_a_crash_inside_a_wal_record(cluster):
    primary = cluster.put_right().primary
    old, port = cluster.container(primary), str(cluster.settings.pgport)
    psql(old, "CREATE DATABASE shop", "postgres")
    psql(old, "CREATE TABLE kept AS SELECT 1")
    docker(
        "exec", "-u", "postgres", old, "python3", "-c", STOP_INSIDE_A_RECORD, port, timeout_s=120
    )
    cluster.kill(primary)
    await_primary(cluster)
    docker("start", old)
    psql(
        cluster.container(cluster.wait_for_verdict("healthy", within_s=120)["primary"]),
        "INSERT INTO kept VALUES (2)",
    )
    until(
        lambda: psql(old, "SELECT count(*) FROM kept") == "2",
        timeout_s=WRITES_RESUME_S,
        what="replay",
    )
    aside = Path(cluster.topology.node(primary).volumes.postgres_data, "aside")
    assert any("incomplete WAL record" in note.read_text() for note in aside.glob("*/NOTE"))
