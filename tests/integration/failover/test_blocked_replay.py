"""Tests failovers while a query on a standby blocks WAL replay, as long delay settings allow.

Each kind of conflict meets one kind of failover; the soak adds the other combinations.
"""

import pytest

from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.extent import in_soak
from tests.integration.queries import psql
from tests.integration.real_cluster import RealCluster

WAITS_S = 60.0
STARTUP = "SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup'"
# For each wait event of WAL replay: the reader's first statements, and the conflicting write.
CONFLICTS = {
    "relation": ("TABLE report", "ALTER TABLE report ADD COLUMN more int"),
    "RecoveryConflictSnapshot": (
        "TABLE report",
        "DELETE FROM report; VACUUM (TRUNCATE off) report",
    ),
    "BufferPin": (
        "DECLARE c CURSOR FOR TABLE report; FETCH c",
        "BEGIN; INSERT INTO report VALUES (0); ROLLBACK; VACUUM (TRUNCATE off) report",
    ),
}


@pytest.fixture(scope="module")
def three_with_data(tmp_path_factory):
    """Three data nodes and no witness, so the new primary's commits also need the other standby."""
    more = {"WITNESS_NODE": "", "STANDBY_2_NODE": "node-2", "ELECTION_TIMEOUT": "4"}
    cluster = RealCluster("readers", tmp_path_factory.mktemp("readers"), **more)
    cluster.set_postgres_settings(
        max_standby_streaming_delay="10min",
        max_standby_archive_delay="10min",
        hot_standby_feedback="off",
        track_activities="off",
    )
    try:
        cluster.inv("init")
        yield cluster
    finally:
        cluster.tear_down()


def block_standbys(cluster, event):
    """Block WAL replay on both standbys, and return the primary's name."""
    primary = cluster.wait_for_verdict("healthy")["primary"]
    standbys = [cluster.container(n) for n in ("node-0", "node-1", "node-2") if n != primary]
    read, write = CONFLICTS[event]

    def on_standbys(query, result):
        def hold():
            return all(psql(each, query, "postgres", check=False) == result for each in standbys)

        wait_until(hold, timeout_s=WAITS_S, what=f"{query} returns {result}")

    create = "DROP TABLE IF EXISTS report; CREATE TABLE report AS SELECT generate_series(1, 9) n"
    oid = psql(cluster.container(primary), f"{create}; SELECT 'report'::regclass::oid", "postgres")
    on_standbys("SELECT 'report'::regclass::oid", oid)
    session = f"BEGIN ISOLATION LEVEL REPEATABLE READ; {read}; SELECT pg_sleep(900)"
    for standby in standbys:
        docker("exec", "-d", "-u", "postgres", standby, "psql", "-p", "5433", "-c", session)
    on_standbys("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'", "1")
    psql(cluster.container(primary), f"{write}; CREATE TABLE after_{oid} ()", "postgres")
    on_standbys(STARTUP, event)
    return primary


def new_primary_accepts_a_write(cluster, old):
    def new_primary():
        return (name := cluster.look()["primary"]) != old and name

    name = wait_until(new_primary, timeout_s=WAITS_S, what="a standby is promoted", pause_s=0.5)
    write = "SET statement_timeout = '40s'; CREATE TEMP TABLE t (); DROP TABLE report; SELECT 1"
    return psql(cluster.container(name), write, "postgres") == "1"


@pytest.mark.parametrize("event", ["relation", "BufferPin", *in_soak("RecoveryConflictSnapshot")])
def test_switchover_terminates_the_blocking_query_before_stopping_the_primary(
    three_with_data, event
):
    old = block_standbys(three_with_data, event)
    titles = [step["title"] for step in three_with_data.inv("failover", "--json").json["steps"]]
    replay = next(title for title in titles if title.startswith("Replay pending WAL"))
    assert titles.index(replay) < titles.index(f"Stop and demote {old}")
    assert new_primary_accepts_a_write(three_with_data, old)


def test_primary_keeps_serving_if_the_blocking_query_cannot_be_terminated(three_with_data):
    """A suspended session simulates one that is stuck in a function without interrupt checks."""
    cluster = three_with_data
    old = block_standbys(cluster, "relation")
    heir = next(name for name in ("node-0", "node-1") if name != old)
    sleeper = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
    pid = psql(cluster.container(heir), sleeper, "postgres")
    # The health checker resumes a stopped process, so keep stopping it.
    freeze = f"until [ -e /tmp/thaw ]; do kill -STOP {pid}; done; kill -CONT {pid}"
    docker("exec", "-d", cluster.container(heir), "sh", "-c", freeze)
    try:
        said = cluster.inv("failover", "--to", heir, check=1).stderr
        assert "WAL replay has been stuck" in said
        assert cluster.status()["primary"] == old
        assert psql(cluster.container(old), "CREATE TABLE still (); SELECT 1", "postgres") == "1"
    finally:
        docker("exec", cluster.container(heir), "touch", "/tmp/thaw")
        for name in {"node-0", "node-1", "node-2"} - {old}:
            end = sleeper.replace("pid", "pg_terminate_backend(pid)")
            psql(cluster.container(name), end, "postgres")


@pytest.mark.parametrize("event", ["RecoveryConflictSnapshot", *in_soak("relation", "BufferPin")])
def test_automatic_failover_does_not_wait_for_a_query_that_blocks_replay(three_with_data, event):
    three_with_data.follow_advice()
    old = block_standbys(three_with_data, event)
    three_with_data.kill(old)
    assert new_primary_accepts_a_write(three_with_data, old)
    three_with_data.wait_for_verdict("degraded")
