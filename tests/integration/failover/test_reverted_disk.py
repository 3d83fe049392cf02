"""If the primary's disk is reverted while the cluster is stopped, the most recent WAL wins."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator

import pytest

from tests.client.client import docker
from tests.extent import in_soak
from tests.integration.containers import Nodes
from tests.integration.queries import healthy_primary, sql
from tests.integration.real_cluster import RealCluster
from tests.integration.verbs.verb_nodes import at_rest, cluster

__all__ = ["at_rest", "cluster"]


@pytest.fixture(scope="module")
def real(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealCluster]:
    made = RealCluster("past", tmp_path_factory.mktemp("past"))
    try:
        made.inv("init")
        yield made
    finally:
        made.tear_down()


def volumes(real: RealCluster, name: str) -> tuple[str, ...]:
    return tuple(real.client.topology.node(name).volumes.all())


@pytest.mark.parametrize("taken", ["while it runs", *in_soak("at rest")])
def test_start_refuses_a_primary_whose_disk_was_reverted_and_failover_keeps_all_rows(
    real: RealCluster, taken: str
) -> None:
    """The snapshot predates further writes.

    One taken from a running node looks like a crash.
    """
    name = healthy_primary(real)
    sql(real, name, "CREATE TABLE IF NOT EXISTS kept (a text)")
    if taken == "at rest":
        real.inv("stop")
    for path in volumes(real, name):
        # Files appear and vanish while the node runs; crash recovery must cope with the copy.
        subprocess.run(("cp", "-a", path, f"{path}.snapshot"), check=taken == "at rest")
    if taken == "at rest":
        real.inv("start")
    assert healthy_primary(real) == name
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
    assert (
        sql(real, healthy_primary(real), f"SELECT count(*) FROM kept WHERE a = '{taken}'") == "1000"
    )


WAL_SERVER_SCRIPT = """
import sys, threading
sys.path.append("/usr/lib/pgha")
from pgha.node import state
from pgha.node.agent.wal_server import WalServer as Server
from pgha.node.postgres.transfer.wal_client import key
Server(state.read_node(), key()).start()
threading.Event().wait()
"""


def test_serve_is_refused_if_a_responding_peer_has_more_wal(cluster: Nodes) -> None:
    """This is what agents do after a boot, without any operator's command."""
    for name in ("b", "w"):
        # Run only the agent's WAL server: a whole agent would make the test depend on timing.
        place = ("-d", "-u", "postgres", f"{cluster.prefix}-{name}")
        docker("exec", *place, "/usr/bin/python3", "-IS", "-c", WAL_SERVER_SCRIPT)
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
