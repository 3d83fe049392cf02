"""The primary's disk is set back while all is stopped: who has most leads."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator

import pytest

from tests.client.client import docker
from tests.extent import at_night, first_line
from tests.integration.containers import Nodes
from tests.integration.real_cluster import RealCluster
from tests.integration.test_verbs import at_rest, cluster

__all__ = ["at_rest", "cluster"]


@pytest.fixture(scope="module")
def real(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealCluster]:
    made = RealCluster("past", tmp_path_factory.mktemp("past"))
    try:
        made.inv("init")
        yield made
    finally:
        made.tear_down()


def leader(real: RealCluster) -> str:
    """The primary, once all is well."""
    real.becomes("healthy")
    return str(real.status()["primary"])


def sql(real: RealCluster, name: str, text: str) -> str:
    """As the superuser over a node's socket."""
    place = f"host=/var/run/postgresql port={real.settings.pgport} dbname=postgres"
    words = ("psql", "-XAtq", "-v", "ON_ERROR_STOP=1", place, "-c", text)
    return docker("exec", "-u", "postgres", real.container(name), *words).strip()


def volumes(real: RealCluster, name: str) -> tuple[str, ...]:
    return tuple(real.client.topology.node(name).volumes.all())


@first_line
@pytest.mark.parametrize("taken", ["while it runs", *at_night("at rest")])
def test_a_primary_whose_disk_was_set_back_does_not_lead(real: RealCluster, taken: str) -> None:
    """A machine's snapshot from before further writes; the second one looks like a crash."""
    name = leader(real)
    sql(real, name, "CREATE TABLE IF NOT EXISTS kept (a text)")
    if taken == "at rest":
        real.inv("stop")
    for path in volumes(real, name):
        # Files come and go while it runs; what a snapshot has is crash recovery's business.
        subprocess.run(("cp", "-a", path, f"{path}.snapshot"), check=taken == "at rest")
    if taken == "at rest":
        real.inv("start")
    assert leader(real) == name
    sql(real, name, f"INSERT INTO kept SELECT '{taken}' FROM generate_series(1, 1000)")
    real.inv("stop")
    for path in volumes(real, name):
        shutil.rmtree(path)
        shutil.move(f"{path}.snapshot", path)
    refused = real.inv("start", check=3)
    assert f"{name}'s data was reverted to an earlier state" in refused.stderr
    assert "inv failover" in refused.stderr
    real.inv("failover")
    real.inv("recovery")
    assert sql(real, leader(real), f"SELECT count(*) FROM kept WHERE a = '{taken}'") == "1000"


HANDS_OUT = """
import sys, threading
sys.path.append("/usr/lib/pgha")
from pgha.node import state
from pgha.node.agent.wal_server import Server
from pgha.node.postgres.transfer.wal_client import key
Server(state.read_node(), key()).start()
threading.Event().wait()
"""


def test_who_answers_keeps_such_a_node_from_serving_its_term_again(cluster: Nodes) -> None:
    """As agents do it after a boot, when nobody types anything."""
    for name in ("b", "w"):
        # What an agent has for it; the rest of one would depend on the clock.
        place = ("-d", "-u", "postgres", f"{cluster.prefix}-{name}")
        docker("exec", *place, "/usr/bin/python3", "-IS", "-c", HANDS_OUT)
    volume = "cd /var/lib/pgha/volume"
    cluster.done("a", "halt", services="all")
    cluster.sh("a", f"{volume} && cp -a pgdata older")
    cluster.done("a", "serve", term=1)
    cluster.sql("a", "INSERT INTO t SELECT generate_series(1, 1000);")
    cluster.done("a", "halt", services="all")
    cluster.sh("a", f"{volume} && mv pgdata newer && mv older pgdata")
    answer = cluster.verb("a", "serve", term=1)
    assert (answer.exit, answer.code) == (3, "set-back")
    cluster.sh("a", f"{volume} && mv pgdata older && mv newer pgdata")
    cluster.done("a", "serve", term=1)
