"""Tests `init --from --follow` with another pgha cluster as the source.

The tests are the stages of one migration, and run in order.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.extent import soak
from tests.integration.networks import own_address
from tests.integration.ports import free_base_port
from tests.integration.real_cluster import PASSWORDS, RealCluster

FOLLOWERS = ("node-0", "node-1")


@pytest.fixture(scope="module")
def old(tmp_path_factory) -> Iterator[RealCluster]:
    base = free_base_port()
    ports = {"PGPOOL_PORT": str(base), "PGPORT": str(base + 1)}
    # The election timeout is long enough to write once more after the majority is lost.
    more = {"PUBLISH": own_address(), "ELECTION_TIMEOUT": "8", **ports}
    made = RealCluster("old", tmp_path_factory.mktemp("old"), **more)
    try:
        made.inv("init")
        sql_on_node(made, "node-0", "CREATE TABLE t (n int)")
        yield made
    finally:
        made.tear_down()


@pytest.fixture(scope="module")
def new(tmp_path_factory) -> Iterator[RealCluster]:
    own = {name: f"new-{value}" for name, value in PASSWORDS.items()}
    made = RealCluster("new", tmp_path_factory.mktemp("new"), **own)
    yield made
    made.tear_down()


def sql_on_node(cluster: RealCluster, node: str, text: str) -> str:
    words = ("psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-p", str(cluster.settings.pgport))
    return docker("exec", "-i", "-u", "postgres", cluster.container(node), *words, stdin=text)


def rows(cluster: RealCluster, node: str) -> list[int]:
    return [int(n) for n in sql_on_node(cluster, node, "SELECT n FROM t ORDER BY 1").split()]


def await_rows_on_followers(new: RealCluster, *wanted: int) -> None:
    def have_them() -> bool:
        return all(rows(new, node) == list(wanted) for node in FOLLOWERS)

    wait_until(have_them, timeout_s=90, what=f"the followers have {wanted}", pause_s=0.5)


def init_from(old: RealCluster, new: RealCluster, flag: str, check: int = 0) -> str:
    hosts = ",".join(f"{own_address()}:{old.settings.pgport + shift}" for shift in (0, 100))
    words = ("init", "--from", f"postgresql://postgres@{hosts}/", "--password-file", "-", flag)
    told = new.inv(*words, stdin=PASSWORDS["POSTGRES_PASSWORD"], check=check)
    return told.stdout + told.stderr


def await_primary(old: RealCluster, node: str) -> None:
    def leads() -> bool:
        return old.status()["primary"] == node

    wait_until(leads, timeout_s=120, what=f"{node} leads", pause_s=0.5)


@pytest.fixture(scope="module", autouse=True)
def following(old, new) -> None:
    init_from(old, new, "--follow")
    sql_on_node(old, "node-0", "INSERT INTO t VALUES (1)")
    await_rows_on_followers(new, 1)


@soak
def test_nodes_keep_following_a_source_cluster_whose_primary_dies(old, new):
    old.wait_for_verdict("healthy")
    old.kill("node-0")
    await_primary(old, "node-1")
    sql_on_node(old, "node-1", "INSERT INTO t VALUES (0)")
    await_rows_on_followers(new, 0, 1)
    sql_on_node(old, "node-1", "DELETE FROM t WHERE n = 0")
    old.reset_to_healthy()


def test_nodes_keep_following_a_source_cluster_across_a_switchover(old, new):
    old.wait_for_verdict("healthy")
    old.inv("failover")
    sql_on_node(old, "node-1", "INSERT INTO t VALUES (2)")
    await_rows_on_followers(new, 1, 2)
    assert [problem["code"] for problem in new.status()["problems"]] == ["following-server"]
    slots = sql_on_node(old, "node-1", "TABLE pg_replication_slots")
    assert "pgha_" not in slots.replace("pgha_node", "")


def test_rows_that_the_source_lost_in_a_failover_are_never_taken_over(old, new):
    old.wait_for_verdict("healthy")
    majority = [old.container(node) for node in ("node-0", "node-2")]
    docker("kill", *majority)
    # Write enough WAL that the followers' LSN stays ahead of the next primary's.
    lost = "INSERT INTO t VALUES (3); SELECT pg_switch_wal(); INSERT INTO t VALUES (4)"
    sql_on_node(old, "node-1", f"SET synchronous_commit = local; {lost}")
    await_rows_on_followers(new, 1, 2, 3, 4)
    old.kill("node-1")
    docker("start", *majority)
    await_primary(old, "node-0")
    sql_on_node(old, "node-0", "INSERT INTO t VALUES (5)")

    assert "not-following-server" in [problem["code"] for problem in new.status()["problems"]]
    assert "failed over and now lacks WAL" in init_from(old, new, "--take-over", check=1)
    init_from(old, new, "--follow")
    sql_on_node(old, "node-0", "INSERT INTO t VALUES (6)")
    assert "Copied all 4 rows of 1 databases." in init_from(old, new, "--take-over")
    new.wait_for_verdict("healthy")
    new.inv("failover")
    assert rows(new, "node-1") == [1, 2, 5, 6]


def test_a_repeated_take_over_is_refused_only_if_the_source_has_changed(old, new):
    init_from(old, new, "--take-over")
    sql_on_node(old, "node-0", "UPDATE t SET n = 7 WHERE n = 6")
    said = init_from(old, new, "--take-over", check=3)
    assert "an earlier --take-over stopped replication" in said
