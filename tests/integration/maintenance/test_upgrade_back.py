"""Tests that failed or interrupted upgrades and `upgrade --back` lose no data unless confirmed."""

import signal
from datetime import UTC, datetime

import pytest

from tests.extent import in_soak
from tests.integration.maintenance.upgrades import (
    THREE,
    THREE_WITH_DATA,
    add_tablespace,
    assert_failover_works,
    before_upgrade,
    major,
    restored,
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


@with_a_witness
def test_failed_pg_upgrade_rolls_back_automatically_and_clients_keep_sessions(cluster):
    def spoil(_):
        sql(cluster, "CREATE TABLE late (a regproc)")  # pg_upgrade rejects this column type.

    with writing(cluster, links=True) as writer:
        done = cluster.interrupted("upgrade", "--yes", at="pgha-node backup", by=spoil)
        wait_for_next_write(writer)
    assert done.code == 1, done
    assert "Rolled back to PostgreSQL 17; your data is intact" in done.stderr
    assert "public.late.a" in done.stderr
    assert writer.written.errors == {}
    assert cluster.status()["verdict"] == "healthy"
    sql(cluster, "DROP TABLE late")


@pytest.mark.parametrize(
    ("at", "becomes"),
    [
        # At the first, the primary has stopped, and its followers are about to stop.
        *in_soak((" lsn=", 17), ("upgrade_convert", 17)),
        ("container rename", 17),
        *in_soak(("pgha-node follow", 17)),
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


@with_a_witness
def test_rerunning_a_killed_upgrade_rolls_back_and_then_upgrades(cluster):
    with writing(cluster, links=True) as writer:
        cluster.interrupt_with_signal("upgrade", "--yes", at="upgrade_swap", by=signal.SIGKILL)
        assert "inv upgrade --back" in cluster.inv("start", check=3).stderr
        cluster.inv("upgrade", "--yes")
        wait_for_next_write(writer)
    assert (major(cluster), cluster.status()["verdict"]) == (18, "healthy")


@with_a_witness
def test_ctrl_c_before_clients_are_admitted_rolls_the_upgrade_back(cluster):
    with writing(cluster, links=True) as writer:
        done = cluster.interrupt_with_signal(
            "upgrade", "--yes", at="upgrade_convert", by=signal.SIGINT
        )
        assert "Rolled back to PostgreSQL 17" in done.stderr, done.stderr[-6000:]
        wait_for_next_write(writer)
    assert (done.code, major(cluster), cluster.status()["verdict"]) == (1, 17, "healthy")


@without_a_witness
def test_upgrade_rolls_back_if_the_primary_dies_before_clients_are_admitted(cluster):
    with writing(cluster, links=True) as writer:
        dies = {"at": "pgha-node follow", "by": lambda _: cluster.kill("node-0")}
        done = cluster.interrupted("upgrade", "--yes", **dies)
        assert "Rolled back to PostgreSQL 17" in done.stderr, done.stderr
        wait_for_next_write(writer)
    assert (major(cluster), cluster.status()["verdict"]) == (17, "healthy")


@without_a_witness
def test_upgrade_back_needs_confirmation_and_latest_then_restores_the_old_version(cluster):
    with writing(cluster, links=True):
        pass
    cluster.inv("upgrade", "--yes")
    sql(cluster, "CREATE TABLE since AS SELECT 1 AS n")
    moment = datetime.now(UTC).isoformat()
    said = cluster.inv("upgrade", "--back", check=3).stderr
    assert "loses everything written to PostgreSQL 18" in said
    cluster.inv("upgrade", "--back", "--yes")
    assert (major(cluster), sql(cluster, "SELECT to_regclass('since')")) == (17, "")
    told = cluster.inv("history").stdout
    assert "Upgrade from PostgreSQL 17 to 18" in told
    assert "Roll back to PostgreSQL 17" in told
    assert "No node reports an upgrade" in cluster.inv("upgrade", "--back").stderr
    assert_failover_works(cluster)
    with restored(cluster, "latest") as copy:
        assert copy("SELECT n, to_regclass('since') FROM kept", "postgres") == "7|"
    with restored(cluster, moment) as copy:
        assert copy("SELECT n FROM since", "postgres") == "1"
