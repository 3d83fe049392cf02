"""A failure shows its cause and a remedy that leads out; readers learn how old their rows are."""

import contextlib
import subprocess

import pytest

from pgha.waiting import wait_until
from tests.client.client import docker
from tests.extent import first_line, soak

NOISE = "seq --format 'processing item %g' 20000 >&2"
# It fails only if its arguments contain the word, so that the node's own checks go on working.
FAILING = """#!/bin/sh
case "$*" in *{word}*) ;; *) exec "$0.real" "$@" ;; esac
{noise}
echo '{name}: error: ERROR:  the real cause' >&2
echo 'DETAIL:  Its detail.' >&2
echo 'HINT:  Its hint.' >&2
{noise}
exit 1
"""


@contextlib.contextmanager
def failing(cluster, node, name, word=""):
    """Make one of PostgreSQL's programs fail on a node, with an error amid 800 kB of output."""
    shell = ("exec", cluster.container(node), "sh", "-c")
    file = docker(*shell, f"echo /usr/lib/postgresql/*/bin/{name}").strip()
    script = FAILING.format(name=name, word=word, noise=NOISE)
    docker(*shell, 'cp "$0" "$0.real"; printf %s "$1" > /n; chmod 755 /n; mv /n "$0"', file, script)
    try:
        yield
    finally:
        docker(*shell, 'mv "$0.real" "$0"', file)


def psql(cluster, text, *more):
    return cluster.inv("psql", "-c", text, *more).stdout


@pytest.mark.parametrize(
    ("node", "program", "word", "command"),
    [
        pytest.param("node-0", "pg_dump", "", "db.dump postgres {}/new.dump", marks=first_line),
        ("node-0", "pg_restore", "", "db.load errors {}/old.dump --yes"),
        ("node-0", "psql", "ON_ERROR_STOP", "db.list"),
        ("node-1", "pg_basebackup", "", "verify --node node-1"),
        pytest.param("node-1", "pg_basebackup", "", "recovery --node node-1 -f --yes", marks=soak),
    ],
)
def test_a_program_s_error_is_shown_however_long_its_output_is(
    cluster, tmp_path, node, program, word, command
):
    if program == "pg_restore":
        psql(cluster, "CREATE DATABASE errors")
        cluster.inv("db.dump", "errors", f"{tmp_path}/old.dump")
    with failing(cluster, node, program, word):
        said = cluster.inv(*command.format(tmp_path).split(), check=None)
    assert said.code in (1, 3), said
    assert [
        each for each in ("real cause", "Its detail", "Its hint") if each not in said.stderr
    ] == []
    assert len(said.stderr) < 3000, said


@first_line
def test_a_dump_that_fills_the_lock_table_names_the_setting(cluster, tmp_path):
    psql(cluster, "CREATE DATABASE tenants")
    # A partitioned table has no file, so thousands are quickly made.
    many = """DO $$ BEGIN FOR n IN 1..4 * current_setting('max_locks_per_transaction')::int
        * current_setting('max_connections')::int LOOP
        EXECUTE format('CREATE TABLE x%s (i int) PARTITION BY LIST (i)', n);
        IF n % 500 = 0 THEN COMMIT; END IF; END LOOP; END $$"""
    try:
        psql(cluster, many, "tenants")
        said = cluster.inv("db.dump", "tenants", f"{tmp_path}/dump", check=1).stderr
    finally:
        psql(cluster, "DROP DATABASE tenants (FORCE)")
    assert "out of shared memory" in said
    assert said.splitlines()[-1].startswith("→ double max_locks_per_transaction")


@first_line
def test_status_shows_the_age_of_reads_while_a_query_blocks_replay(cluster):
    psql(cluster, "DROP TABLE IF EXISTS stale; CREATE TABLE stale (i int)")
    local = ("psql", "-Xq", "-h", "/var/run/postgresql", "-p", "5433", "-d", "postgres", "-c")
    on_standby = ("exec", "--user", "postgres", cluster.container("node-1"), *local)
    holds = "SELECT 1 / count(*) FROM pg_locks WHERE relation = 'stale'::regclass"

    def works(text):
        return subprocess.run(docker.words(*on_standby, text), capture_output=True).returncode == 0

    def row():
        return next(each for each in cluster.inv("status").stdout.split("\n") if "node-1" in each)

    wait_until(lambda: works("TABLE stale"), timeout_s=30, what="the table is replicated")
    docker("exec", "--detach", *on_standby[1:], "BEGIN; TABLE stale; SELECT pg_sleep(60)")
    wait_until(lambda: works(holds), timeout_s=30, what="the reader has its lock")
    try:
        psql(cluster, "DROP TABLE stale")
        wait_until(lambda: " s " in row(), timeout_s=25, what="the lag is a time")
        probe = docker(
            "exec", "--user", "postgres", cluster.container("node-1"), "pgha-node", "probe"
        )
        assert '"replay_blocked": true' in probe
    finally:
        works("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep'")


@first_line
def test_the_url_for_readers_sends_dumps_to_db_dump(cluster, tmp_path):
    advice = cluster.inv("dsn", "postgres", "--read").stderr.partition("For a dump, use ")[2]
    command = " ".join(advice.split()).partition(". ")[0].rstrip(".")
    assert cluster.typed(command.replace("FILE", f"{tmp_path}/dump")).code == 0
    assert (tmp_path / "dump").read_bytes().startswith(b"PGDMP")
