"""Further kinds of cluster and further interruptions for the scenarios of test_upgrade.py."""

import signal

import pytest

from tests.extent import repetitions, soak
from tests.integration.maintenance.shop import (
    assert_shop_is_intact,
    assert_upgraded_as_announced,
    create_shop_database,
    upgrade_under_load,
)
from tests.integration.maintenance.upgrades import (
    FIVE,
    THREE,
    THREE_WITH_DATA,
    add_tablespace,
    assert_failover_works,
    before_upgrade,
    major,
    sql,
    wait_for_next_write,
    writing,
)

SHAPES = {"witness": THREE, "data": THREE_WITH_DATA}
with_a_witness = pytest.mark.parametrize("made", ["witness"], indirect=True, scope="module")
# With three data nodes, hard links make the old data of two unusable, so no election is possible
# during the rollback.
without_a_witness = pytest.mark.parametrize("made", ["data"], indirect=True, scope="module")


@pytest.fixture(scope="module")
def made(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp("cut")
    (directory / "repository").mkdir()
    more = {**SHAPES[request.param], "BACKUP_REPO": str(directory / "repository")}
    with before_upgrade("cut", directory, **more) as cluster:
        add_tablespace(cluster)
        sql(cluster, "CREATE TABLE kept TABLESPACE fast AS SELECT 7 AS n")
        yield cluster


@pytest.fixture
def cluster(made):
    """Yield the cluster on PostgreSQL 17, whatever state the previous test left."""
    made.inv("upgrade", "--back", "--yes")
    yield made.reset_to_healthy()
    assert sql(made, "SELECT n FROM kept") == "7"


@soak
@pytest.mark.parametrize(
    ("at", "becomes"),
    [
        # At the first, the primary has stopped, and its followers are about to stop.
        (" lsn=", 17),
        ("upgrade_convert", 17),
        ("container rename", 17),
        ("pgha-node follow", 17),
        ("pgha-node confirm", 18),
    ],
)
@with_a_witness
def test_suggested_command_recovers_the_cluster_after_a_killed_upgrade(cluster, at, becomes):
    with writing(cluster, links=True) as writer:
        cluster.interrupt_with_signal("upgrade", "--yes", at=at, by=signal.SIGKILL)
        cluster.wait_for_verdict("down", "degraded")
        cluster.follow_advice()
        wait_for_next_write(writer)
    assert major(cluster) == becomes


@soak
@with_a_witness
def test_rerunning_a_killed_upgrade_rolls_back_and_then_upgrades(cluster):
    with writing(cluster, links=True) as writer:
        cluster.interrupt_with_signal("upgrade", "--yes", at="upgrade_swap", by=signal.SIGKILL)
        assert "inv upgrade --back" in cluster.inv("start", check=3).stderr
        cluster.inv("upgrade", "--yes")
        wait_for_next_write(writer)
    assert (major(cluster), cluster.status()["verdict"]) == (18, "healthy")


@soak
@with_a_witness
def test_ctrl_c_before_clients_are_admitted_rolls_the_upgrade_back(cluster):
    with writing(cluster, links=True) as writer:
        done = cluster.interrupt_with_signal(
            "upgrade", "--yes", at="upgrade_convert", by=signal.SIGINT
        )
        assert "Rolled back to PostgreSQL 17" in done.stderr, done.stderr[-6000:]
        wait_for_next_write(writer)
    assert (done.code, major(cluster), cluster.status()["verdict"]) == (1, 17, "healthy")


@soak
@without_a_witness
def test_upgrade_rolls_back_if_the_primary_dies_before_clients_are_admitted(cluster):
    with writing(cluster, links=True) as writer:
        dies = {"at": "pgha-node follow", "by": lambda _: cluster.kill("node-0")}
        done = cluster.interrupted("upgrade", "--yes", **dies)
        assert "Rolled back to PostgreSQL 17" in done.stderr, done.stderr
        wait_for_next_write(writer)
    assert (major(cluster), cluster.status()["verdict"]) == (17, "healthy")


@pytest.mark.parametrize("links", [pytest.param(True, marks=soak), False], ids=["links", "dump"])
@pytest.mark.parametrize(
    "nodes", repetitions([THREE, {"WITNESS_NODE": ""}, FIVE], 1), ids=["three", "two", "five"]
)
def test_other_kinds_of_cluster_are_upgraded_under_load(tmp_path, nodes, links):
    (tmp_path / "repository").mkdir()
    with before_upgrade("up", tmp_path, BACKUP_REPO=str(tmp_path / "repository"), **nodes) as made:
        create_shop_database(made)
        upgraded = upgrade_under_load(made, links=links)
        assert_upgraded_as_announced(made, upgraded.said, links=links)
        if made.settings.witness_node:
            assert_failover_works(made)
        else:
            made.inv("failover")
        made.wait_for_verdict("healthy")
        assert_shop_is_intact(made)
        assert not made.client.lost(upgraded.written, door=False)
