"""`stop` on a primary whose commits cannot get their quorum, with and without the commit module.

The tests share a cluster, and run in order.
"""

import re
import subprocess

import pytest

from pgha.node.postgres.roles.lead import HALT_S
from tests.chaos.watch import until
from tests.client.engine import docker
from tests.integration.queries import sql
from tests.integration.real_cluster import RealCluster

PSQL = ("psql", "-XAtq", "-p5433")


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    """With two nodes, a primary without its standby keeps running, and its commits wait."""
    settings = {"WITNESS_NODE": "", "SYNCHRONOUS_MODE": "on", "COMMIT_MODULE": "on"}
    made = RealCluster("stop", tmp_path_factory.mktemp("stop"), **settings)
    try:
        made.inv("init")
        sql(made, "node-0", "CREATE TABLE orders AS SELECT 1 AS id")
        yield made
    finally:
        made.tear_down()


def begin(pair, wait_event, *statements):
    inside = ("exec", "-upostgres", pair.container("node-0"))
    words = docker.words(*inside, *PSQL, *(f"-c{s}" for s in statements))
    session = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    query = f"SELECT pid FROM pg_stat_activity WHERE wait_event = '{wait_event}'"
    until(lambda: sql(pair, "node-0", query), timeout_s=30, what=f"a session in {wait_event}")
    return session


def stop_while_a_commit_waits(pair, stop):
    """Run the command line `stop` without a quorum, and return PostgreSQL's shutdown mode."""
    sessions = [begin(pair, "PgSleep", "CREATE TEMP TABLE scratch ()", "SELECT pg_sleep(600)")]
    pair.kill("node-1")
    sessions.append(begin(pair, "SyncRep", "INSERT INTO orders VALUES (2)"))
    done = pair.typed(f"{stop} --yes --json")
    assert done.code == 0, done
    # The shutdown must not run into its timeout.
    assert done.json["seconds"] < HALT_S
    for session in sessions:
        session.communicate(timeout=30)
        assert session.returncode != 0
    log = pair.inv("logs", "--node", "node-0").stdout
    return re.findall(r"received (fast|immediate) shutdown request", log)[-1]


def test_a_restart_is_refused_with_advice_whose_fast_stop_needs_no_quorum(pair):
    pair.change(COMMIT_MODULE="off")
    pair.inv("apply", "--dry-run", check=3)
    stop, *rest = pair.inv("apply", "--yes", "--json", check=3).json["next"].split(", then ")
    assert stop_while_a_commit_waits(pair, stop) == "fast"
    assert [pair.typed(f"{each} --yes").code for each in rest] == [0, 0]
    assert pair.wait_for_verdict("healthy")["problems"] == []
    assert sql(pair, "node-0", "SELECT min(id) FROM orders") == "1"


def test_without_the_module_the_stop_is_immediate_and_loses_nothing(pair):
    assert stop_while_a_commit_waits(pair, f"inv stop -e {pair.env}") == "immediate"
    pair.inv("start")
    pair.wait_for_verdict("healthy")
    assert sql(pair, "node-0", "SELECT min(id) FROM orders") == "1"
