"""Tests the operations on a real cluster, with a client that keeps writing through `db`."""

from __future__ import annotations

import re
from functools import partial

from pgha.images.inputs import POSTGRES_UID, debian_testing_warning
from pgha.waiting import wait_until
from tests.client.client import docker
from tests.completion import completes
from tests.extent import first_line
from tests.integration.forked import Done
from tests.integration.real_cluster import VERDICT_WAIT_S, RealCluster


def steps(done: Done) -> list[str]:
    """Return the titles of the steps that a command executed, from its `--json` output."""
    return [step["title"] for step in done.json["steps"]]


def dry_run_steps(done: Done) -> list[str]:
    """Return the titles of the steps that `--dry-run` printed."""
    return re.findall(r"^\s+(?:\d+\.|-) (?!in parallel)(.+?)$", done.stdout, re.MULTILINE)


def run_and_compare_with_dry_run(cluster: RealCluster, *words: str) -> None:
    """Run a command after its dry run, and assert that both list the same steps."""
    said = dry_run_steps(cluster.inv(*words, "--dry-run"))
    assert steps(cluster.inv(*words, "--json")) == said


@first_line
def test_a_new_cluster_is_healthy_and_clients_write_and_read_through_db(
    cluster: RealCluster,
) -> None:
    assert cluster.status()["verdict"] == "healthy"
    cluster.client.psql("CREATE TABLE hello (t text); INSERT INTO hello VALUES ('world')")
    assert cluster.client.psql("SELECT t FROM hello") == "world"
    assert cluster.client.psql("SELECT t FROM hello", door=False) == "world"


@first_line
def test_full_text_search_folds_the_case_of_non_ascii_letters(cluster: RealCluster) -> None:
    words = "to_tsvector('russian', 'Привет') @@ to_tsquery('russian', 'привет')"
    assert cluster.client.psql(f"SELECT {words}") == "t"


def test_standby_with_paused_replay_is_reported_and_failover_to_it_is_refused(
    cluster: RealCluster,
) -> None:
    def on_the_standby(sql: str) -> None:
        place = ("-h", "/var/run/postgresql", "-p", str(cluster.settings.pgport), "-d", "postgres")
        psql = ("psql", "-XAtq", "-U", cluster.settings.postgres_user, *place, "-c", sql)
        docker("exec", "-u", "postgres", cluster.container("node-1"), *psql)

    on_the_standby("SELECT pg_wal_replay_pause()")
    try:
        cluster.client.psql(
            "CREATE TABLE much AS SELECT repeat(md5(n::text), 30) FROM generate_series(1, 30000) n"
        )
        refused = cluster.inv("failover", check=3)
        assert "left to replay, and is not making progress" in refused.stderr
        told = cluster.status()["problems"]
        assert [problem["code"] for problem in told] == ["lagging"]
    finally:
        on_the_standby("SELECT pg_wal_replay_resume()")
    cluster.client.psql("DROP TABLE much")
    cluster.wait_for_verdict("healthy")


def rows(listed: str) -> list[tuple[str, str, str]]:
    lines = [line.split(None, 2) for line in listed.splitlines()[1:]]
    return [(pid, nice, words) for pid, nice, words in lines]


@first_line
def test_only_the_agent_and_its_supervisor_run_at_top_cpu_priority(cluster: RealCluster) -> None:
    for node in ("node-0", "node-1", "node-2"):
        listed = cluster.engine(node)("top", cluster.container(node), "-eo", "pid,ni,comm,uid")
        # Sort by name: process IDs wrap around, so their order means nothing.
        urgent = sorted(who.split() for _, nice, who in rows(listed) if nice == "-20")
        # pgha-files tells the supervisor which primary to terminate if the agent hangs.
        supervisor = [["pgha-files", "0"], ["pgha-main", "0"]]
        assert urgent == [["pgha-agent", str(POSTGRES_UID)], *supervisor]


@first_line
@completes("doctor")
def test_doctor_finds_no_problem_in_a_new_cluster(cluster: RealCluster) -> None:
    found = cluster.inv("doctor", "--json").json["findings"]
    # Ignore disks and clocks, which depend on the test machine.
    ours = [f for f in found if f["check"] in ("image", "configuration", "keys", "cluster")]
    assert ours
    expected = debian_testing_warning(cluster.settings)  # Only for PostgreSQL 18.
    assert tuple(f["message"] for f in ours if f["level"] != "fine") == expected


@first_line
def test_doctor_reports_a_database_that_uses_the_c_locale(cluster: RealCluster) -> None:
    """The `init` of version 0.1 created databases with this locale."""
    words = "LOCALE_PROVIDER builtin BUILTIN_LOCALE 'C.UTF-8' LC_COLLATE 'C' LC_CTYPE 'C'"
    cluster.client.psql(f'CREATE DATABASE "o\'ld" TEMPLATE template0 {words}')
    found = cluster.inv("doctor", "--json").json["findings"]
    cluster.client.psql('DROP DATABASE "o\'ld"')
    (letters,) = (f for f in found if f["check"] == "letters")
    assert "in databases that use the C locale: o'ld." in letters["message"]


@first_line
def test_completed_wal_segment_is_archived_on_the_primary_and_the_witness(
    cluster: RealCluster,
) -> None:
    """The primary archives through `archive_command`; the witness receives the WAL by streaming."""
    sql = "SELECT pg_walfile_name(pg_logical_emit_message(true, 'x', 'x')); SELECT pg_switch_wal()"
    segment = cluster.client.psql(sql).split()[0]
    find = ("find", cluster.settings.cluster_archive, "-name", segment)

    def is_there(node: str) -> bool:
        return segment in cluster.engine(node)("exec", cluster.container(node), *find)

    for node in ("node-0", "node-2"):
        there = partial(is_there, node)
        wait_until(there, timeout_s=VERDICT_WAIT_S, what=f"{node} has {segment}")


@first_line
@completes("stop start")
def test_start_recreates_removed_containers_and_networks(cluster: RealCluster) -> None:
    """After `docker system prune` the containers and networks are gone, but the volumes remain."""
    cluster.client.psql("CREATE TABLE kept (t text); INSERT INTO kept VALUES ('there')")
    cluster.inv("stop")
    cluster.client.remove()
    for engine in cluster.engines():
        cluster.remove_containers(engine)
    cluster.remove_networks()
    cluster.inv("start")
    cluster.wait_for_verdict("healthy")
    cluster.client.start()
    assert cluster.client.psql("SELECT t FROM kept") == "there"


@first_line
def test_no_acknowledged_write_is_lost_across_failovers_and_recovery(cluster: RealCluster) -> None:
    with cluster.client.writing() as writing:
        run_and_compare_with_dry_run(cluster, "failover")
        assert cluster.role("node-1") == "primary"
        assert cluster.role("node-0") == "standby"
        run_and_compare_with_dry_run(cluster, "failback")
        assert cluster.role("node-0") == "primary"
        cluster.kill("node-0")
        run_and_compare_with_dry_run(cluster, "failover")
        assert cluster.role("node-1") == "primary"
        run_and_compare_with_dry_run(cluster, "recovery")
        assert cluster.role("node-0") == "standby"
        run_and_compare_with_dry_run(cluster, "failback")
    assert writing.written is not None
    assert len(writing.written.acknowledged) > 100
    assert cluster.client.lost(writing.written) == []
    status = cluster.status()
    assert (status["verdict"], status["primary"]) == ("healthy", "node-0")
    # `history` lists each failover as requested by an operator.
    told = [e for e in cluster.inv("history", "--json").json["events"] if e["event"] == "failover"]
    moves = [(e["from"], e["to"], e["asked_by"]) for e in told[-4:]]
    there, back = ("node-0", "node-1", "operator"), ("node-1", "node-0", "operator")
    assert moves == [there, back, there, back]
