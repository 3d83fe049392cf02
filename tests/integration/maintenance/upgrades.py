"""Helpers for tests that upgrade a cluster from PostgreSQL 17 to 18."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from pgha.protocol import paths
from pgha.provision.pre_upgrade import pre_upgrade_image
from pgha.waiting import wait_until
from tests.client.client import Writing, docker
from tests.integration.real_cluster import RealCluster

# Debian's 18.6 was released before its 17.12, and cannot read that version's catalog. This SQL
# makes them compatible for `pg_upgrade --link`. It would corrupt stored values of composite types,
# so only test fixtures may run it.
WITHOUT_COLUMN_VERSIONS = """UPDATE pg_attribute SET attoptions = nullif(
 ARRAY(SELECT o FROM unnest(attoptions) o WHERE o NOT LIKE 'pg_attver=%'), '{}')
WHERE attoptions::text LIKE '%pg_attver=%';
"""
FAST = f"{paths.VOLUME}/fast"
THREE: dict[str, str] = {}
THREE_WITH_DATA = {"WITNESS_NODE": "", "STANDBY_2_NODE": "node-2"}
FIVE = {"STANDBY_2_NODE": "node-3", "STANDBY_3_NODE": "node-4"}


def version(major: int) -> dict[str, str]:
    return {"POSTGRES_VERSION": str(major), "EXTENSIONS": ""}


@contextmanager
def before_upgrade(
    name: str, directory: Path, *, kind=RealCluster, **settings: str
) -> Iterator[RealCluster]:
    """Yield a PostgreSQL 17 cluster with poolers whose env file says 18.

    Both images are built.
    """
    cluster = kind(name, directory, POOLER_PORT="6432", **version(17), **settings)
    try:
        cluster.set_postgres_settings(wal_level="logical")
        cluster.inv("build")
        cluster.inv("init")
        cluster.client.start()
        cluster.change(**version(18))
        cluster.inv("build")
        yield cluster
    finally:
        cluster.tear_down()
        docker("rmi", pre_upgrade_image(cluster.name, 17), check=False)


@contextmanager
def restored(cluster: RealCluster, to: str) -> Iterator[Callable[[str, str], str]]:
    """Restore to `to` in a new single node, and yield a function that runs SQL on that copy."""
    name = f"{cluster.name}-copy"
    env = cluster.env.with_name(f"{name}.env")

    def ask(text: str, database: str) -> str:
        words = ("psql", "-XAt", "-p", str(cluster.settings.pgport), database, "-c", text)
        return docker("exec", "-u", "postgres", f"{name}-node-0", *words).strip()

    try:
        cluster.inv("restore", "--to", to, "--into", name, "--one-node")
        assert len(cluster.typed(f"inv status --json -e {env}").json["nodes"]) == 1
        yield ask
    finally:
        if env.exists():
            assert cluster.typed(f"inv destroy --data --yes -e {env}").code == 0
            env.unlink()


def sql(cluster: RealCluster, text: str, database: str = "postgres") -> str:
    connect = f"\\connect {database}\n" if database != "postgres" else ""
    return cluster.client.psql(connect + text, door=False)


def major(cluster: RealCluster) -> int:
    return int(sql(cluster, "SHOW server_version_num")) // 10000


def prepare_for_link_upgrade(cluster: RealCluster) -> None:
    """Make every database compatible with `pg_upgrade --link`.

    Call this after the last DDL.
    """
    for name in sql(cluster, "SELECT datname FROM pg_database WHERE datallowconn").split():
        sql(cluster, WITHOUT_COLUMN_VERSIONS, name)


@contextmanager
def writing(cluster: RealCluster, *, links: bool) -> Iterator[Writing]:
    """Write through a pooler during the block, and check that no acknowledged row is lost."""
    uri = f"host={cluster.client.topology.pooler_alias} port=6432 user=postgres dbname=postgres"
    with cluster.client.writing(door=False, uri=uri) as writer:
        if links:
            prepare_for_link_upgrade(cluster)
        yield writer
    assert writer.written is not None
    assert not cluster.client.lost(writer.written, door=False)


def add_tablespace(cluster):
    for node in cluster.client.topology.data_nodes:
        docker("exec", "-u", "postgres", node.container, "mkdir", FAST)
    sql(cluster, f"CREATE TABLESPACE fast LOCATION '{FAST}'")


def assert_failover_works(cluster):
    cluster.wait_for_verdict("healthy")
    old = cluster.status()["primary"]
    cluster.kill(old)
    wait_until(
        lambda: cluster.status()["primary"], timeout_s=90, what="another node leads", pause_s=0.5
    )
    cluster.follow_advice()
    assert cluster.status()["primary"] != old


def wait_for_next_write(writer):
    writer.acknowledged_after(time.time(), timeout_s=90)
