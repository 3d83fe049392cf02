"""The primary is lost, and WAL that the standby needs is missing or damaged."""

import os
from pathlib import Path

import pytest

from pgha.commands.lsn import SEGMENT_BYTES, parse_lsn, segment_name
from tests.chaos import net
from tests.chaos.chaos_cluster import WRITES_RESUME_S, ChaosCluster
from tests.chaos.watch import until
from tests.client.engine import docker
from tests.extent import first_line
from tests.integration.queries import sql
from tests.integration.real_cluster import NO_AUTOMATION
from tests.integration.shapes import AUTOMATIC

PRIMARY, STANDBY, WITNESS = "node-0", "node-1", "node-2"
SWITCH = "SELECT pg_current_wal_insert_lsn(); SELECT pg_switch_wal()"


@pytest.fixture
def cluster(request, shapes):
    with shapes.fresh(getattr(request, "param", AUTOMATIC), ChaosCluster) as made:
        assert made.put_right().primary == PRIMARY
        sql(made, PRIMARY, "CREATE TABLE kept (n int)")
        yield made


def write_segments(cluster, *numbers):
    """Commit each row at the start of a new segment; return the LSNs behind the commits."""
    ends = []
    for number in numbers:
        sql(cluster, PRIMARY, "SELECT pg_switch_wal()")
        sql(cluster, PRIMARY, f"INSERT INTO kept VALUES ({number})")
        ends.append(parse_lsn(sql(cluster, PRIMARY, "SELECT pg_current_wal_insert_lsn()")))
    return ends


def segment_of(cluster, node, lsn):
    volumes = cluster.topology.node(node).volumes
    directory = (
        volumes.postgres_archive if node == WITNESS else f"{volumes.postgres_data}/pgdata/pg_wal"
    )
    return Path(directory, segment_name(1, lsn, SEGMENT_BYTES))


def zero_from(segment, lsn):
    os.truncate(segment, lsn % SEGMENT_BYTES)
    os.truncate(segment, SEGMENT_BYTES)


def rows_on_the_primary(cluster):
    def serving():
        seen = cluster.status()
        return seen["primary"] if seen["verdict"] != "down" else None

    primary = until(serving, timeout_s=WRITES_RESUME_S, what="a primary serves", pause_s=0.5)
    sql(cluster, primary, "INSERT INTO kept VALUES (0)")
    return sql(cluster, primary, "SELECT array_agg(n ORDER BY n) FROM kept WHERE n > 0")


def await_hole(cluster):
    def reported():
        first = cluster.status()["problems"][0]
        return first if first["code"] == "wal-hole" else None

    return until(reported, timeout_s=WRITES_RESUME_S, what="status reports the hole", pause_s=0.5)


def lose_primary_with_a_hole_on_the_witness(cluster, damage):
    """The witness alone has rows 1 to 3, and the commit of row 2 is in its hole."""
    with net.cut_pair(cluster, PRIMARY, STANDBY):
        _, second, _ = write_segments(cluster, 1, 2, 3)
        segment = segment_of(cluster, WITNESS, second)
        segment.unlink() if damage == "deleted" else zero_from(segment, 64)
        cluster.kill(PRIMARY)


def lose_primary_with_a_hole_on_the_standby(cluster):
    """The standby alone has row 4, which it has acknowledged."""
    sql(cluster, STANDBY, "SELECT pg_wal_replay_pause()")
    _, second, _ = write_segments(cluster, 1, 2, 3)
    with net.cut_pair(cluster, PRIMARY, WITNESS):
        sql(cluster, PRIMARY, "INSERT INTO kept VALUES (4)")
        segment_of(cluster, STANDBY, second).unlink()
        for archived in Path(cluster.topology.node(STANDBY).volumes.postgres_archive).glob("0*"):
            archived.unlink()
        cluster.kill(PRIMARY)
    # The old primary has all the WAL, and `failover` would start it.
    docker("rm", cluster.container(PRIMARY))


@first_line
def test_a_hole_that_hides_only_a_segment_switch_does_not_keep_the_standby_from_leading(cluster):
    """A primary whose pg_wal was emptied sends such WAL when it shuts down."""
    with net.cut_pair(cluster, PRIMARY, STANDBY):
        write_segments(cluster, 1)
        switch_at = parse_lsn(sql(cluster, PRIMARY, SWITCH).split()[0])
        sql(cluster, PRIMARY, "CHECKPOINT")
        end = sql(cluster, PRIMARY, "SELECT pg_current_wal_flush_lsn()")
        arrived = f"SELECT bool_or(flush_lsn >= '{end}') FROM pg_stat_replication"
        until(
            lambda: sql(cluster, PRIMARY, arrived) == "t", timeout_s=30, what="the witness has it"
        )
        zero_from(segment_of(cluster, WITNESS, switch_at), switch_at)
        cluster.kill(PRIMARY)
    assert rows_on_the_primary(cluster) == "{1}"


@first_line
def test_commits_behind_a_hole_stop_the_cluster_until_the_old_primary_brings_them(cluster):
    lose_primary_with_a_hole_on_the_witness(cluster, "zeroed")
    problem = await_hole(cluster)
    assert f"The WAL of {WITNESS} is missing or damaged" in problem["message"]
    assert f"If {PRIMARY} comes back" in problem["message"]
    docker("start", cluster.container(PRIMARY))
    assert rows_on_the_primary(cluster) == "{1,2,3}"
    cluster.wait_until_healthy()


@pytest.mark.parametrize("damage", ["zeroed", "deleted"])
def test_the_advice_of_status_leads_out_and_keeps_the_rows_before_the_hole(cluster, damage):
    lose_primary_with_a_hole_on_the_witness(cluster, damage)
    docker("rm", cluster.container(PRIMARY))
    advice = await_hole(cluster)["remedy"]
    assert "--force" in cluster.inv("failover", check=3).stderr
    assert (done := cluster.typed(f"{advice} --yes -e {cluster.env}")).code == 0, done
    assert rows_on_the_primary(cluster) == "{1}"


@pytest.mark.parametrize("cluster", [NO_AUTOMATION], indirect=True)
def test_without_automatic_failover_the_second_command_gets_around_the_hole(cluster):
    lose_primary_with_a_hole_on_the_witness(cluster, "deleted")
    assert "missing or damaged" in cluster.inv("failover", check=1).stderr
    cluster.inv("failover")
    assert rows_on_the_primary(cluster) == "{1,2,3}"


@pytest.mark.parametrize("restarts", [False, True])
def test_the_witness_bridges_a_hole_in_the_standbys_own_wal(cluster, restarts):
    lose_primary_with_a_hole_on_the_standby(cluster)
    if restarts:
        cluster.kill(STANDBY)
        docker("start", cluster.container(STANDBY))
    assert rows_on_the_primary(cluster) == "{1,2,3,4}"


def test_damage_in_the_segment_in_which_the_standby_ends_is_a_hole_too(cluster):
    (first,) = write_segments(cluster, 1)
    until(lambda: sql(cluster, STANDBY, "TABLE kept") == "1", timeout_s=30, what="it is replayed")
    with net.cut_pair(cluster, PRIMARY, STANDBY):
        write_segments(cluster, 2, 3)
        zero_from(segment_of(cluster, WITNESS, first), 64)
        cluster.kill(PRIMARY)
    docker("rm", cluster.container(PRIMARY))
    await_hole(cluster)
    cluster.inv("failover", "--force", "--yes")
    assert rows_on_the_primary(cluster) == "{1}"


def test_force_leads_out_if_the_standby_accepts_no_connections(cluster):
    """After a restart, it waits for a transaction with more than 64 subtransactions."""
    savepoints = "SAVEPOINT s; INSERT INTO kept VALUES (0); RELEASE s;" * 100
    words = ("psql", "-p", str(cluster.settings.pgport), "-c")
    migration = f"BEGIN; {savepoints} SELECT pg_sleep(600)"
    docker("exec", "--detach", "--user", "postgres", cluster.container(PRIMARY), *words, migration)
    sql(cluster, PRIMARY, "SELECT pg_sleep(1); CHECKPOINT")
    sql(cluster, STANDBY, "SELECT pg_sleep(1); CHECKPOINT")
    docker("restart", cluster.container(STANDBY))
    until(
        lambda: "accepts no connections yet" in str(cluster.status()["problems"]),
        timeout_s=60,
        what="status reports the standby",
    )
    lose_primary_with_a_hole_on_the_witness(cluster, "zeroed")
    docker("rm", cluster.container(PRIMARY))
    await_hole(cluster)
    cluster.inv("failover", "--force", "--yes")
    assert rows_on_the_primary(cluster) == "{1}"


@pytest.mark.parametrize("cluster", [NO_AUTOMATION], indirect=True)
def test_a_stopped_standby_is_not_promoted_without_what_lies_behind_its_own_hole(cluster):
    lose_primary_with_a_hole_on_the_standby(cluster)
    cluster.inv("shell", STANDBY, "-c", "pgha-node halt services=all")
    assert "missing or damaged" in cluster.inv("failover", "--to", STANDBY, check=1).stderr
    cluster.inv("failover", "--to", STANDBY)
    assert rows_on_the_primary(cluster) == "{1,2,3,4}"
