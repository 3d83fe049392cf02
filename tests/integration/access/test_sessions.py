"""Tests of `dsn`, `psql`, `shell`, `tunnel` and `Cluster`'s deployment API, on a real cluster.

tests/lab/test_sessions.py runs them again on separate hosts.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import signal
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from decimal import Decimal

import pg8000.native
import pytest

from pgha import Cluster, Locked, Refused, Secret, SqlError, Unreachable
from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.completion import completes, record_command
from tests.extent import first_line
from tests.integration import terminal
from tests.integration.real_cluster import INVOKE, LIMIT_S, ROOT, environment
from tests.integration.tunnels import connect_through_tunnel

TRICKY_TEXT = """it's "odd": $(x) `y` \\ %s ü;\n--"""
ON_A_STANDBY = "SELECT pg_is_in_recovery()"
KILL_THE_RELAY = r"""for p in /proc/[0-9]*; do
    tr '\0' ' ' < $p/cmdline | grep -q '^socat - UNIX-CONNECT:.*PGSQL' && kill ${p#/proc/}
done; true"""


def inv(cluster, *words, stdin=""):
    """Run `inv` in a real subprocess, so that psql inherits that process's file descriptors."""
    return subprocess.run(
        (*INVOKE, *words, "-e", str(cluster.env)),
        cwd=ROOT,
        env=environment(),
        input=stdin,
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
    )


@first_line
def test_psql_runs_a_command_or_standard_input_and_returns_its_exit_code(cluster):
    done = inv(cluster, "psql", "-c", f"SELECT $odd${TRICKY_TEXT}$odd$ = $1", stdin="")
    assert (done.returncode, "there is no parameter $1" in done.stderr) == (1, True)
    script = "\\pset tuples_only\nSELECT current_database();\nSELECT 1/0;\nSELECT 'never';\n"
    done = inv(cluster, "psql", "template1", stdin=script)
    assert (done.returncode, done.stdout.split()[-1]) == (3, "template1")
    assert "division by zero" in done.stderr


def test_psql_connects_to_the_primary_or_to_the_named_node(cluster):
    def answer(*flags):
        return inv(cluster, "psql", "-c", f"COPY ({ON_A_STANDBY}) TO STDOUT", *flags).stdout

    assert (answer(), answer("--node", "node-1")) == ("f\n", "t\n")
    refused = inv(cluster, "psql", "--node", "node-2")
    assert (refused.returncode, "is the witness" in refused.stderr) == (3, True)
    assert 'database "stop" does not exist' in inv(cluster, "psql", "stop").stderr
    assert inv(cluster, "psql", "--node", "nobody").returncode == 2


def test_special_characters_in_a_database_name_and_command_reach_psql_unchanged(cluster, opened):
    name = "host=elsewhere 'x' $y"
    opened.sql(f'CREATE DATABASE "{name}"')
    try:
        text = f"COPY (SELECT current_database(), md5($odd${TRICKY_TEXT}$odd$)) TO STDOUT"
        ((digest,),) = opened.sql("SELECT md5(%s)", (TRICKY_TEXT,))
        assert inv(cluster, "psql", name, "-c", text).stdout == f"{name}\t{digest}\n"
    finally:
        opened.sql(f'DROP DATABASE "{name}"')


@first_line
def test_ctrl_c_ends_a_script_of_psql(cluster, opened, tmp_path):
    sleeping = "SELECT count(*) FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(600);'"
    script = tmp_path / "script.sql"
    script.write_text("\\set ON_ERROR_STOP off\nSELECT pg_sleep(600);\nCREATE TABLE too_late ();\n")
    with (
        script.open() as stdin,
        subprocess.Popen(
            (*INVOKE, "psql", "-e", str(cluster.env)),
            cwd=ROOT,
            env=environment(),
            stdin=stdin,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        ) as process,
    ):
        wait_until(lambda: opened.sql(sleeping) == [(1,)], timeout_s=LIMIT_S, what="psql sleeps")
        os.killpg(process.pid, signal.SIGINT)
        said = process.communicate(timeout=LIMIT_S)[1]
    assert (process.returncode, "Interrupted" in said, "Nothing was" in said) == (1, True, False)
    wait_until(lambda: opened.sql(sleeping) == [(0,)], timeout_s=20, what="the session has ended")
    assert opened.sql("SELECT to_regclass('too_late')") == [(None,)]


@first_line
def test_psql_has_a_prompt_at_a_terminal(cluster):
    words = (*INVOKE, "psql", "-e", str(cluster.env))
    with terminal.at_a_terminal(words, ROOT, environment({"TERM": "xterm"})) as (screen, process):
        terminal.read_until(screen, b"postgres=#")
        os.write(screen, b"SELECT 6 * 7, pg_sleep(0);\n")
        terminal.read_until(screen, b" 42 ")
        os.write(screen, b"\\q\n")
        assert process.wait(LIMIT_S) == 0


def test_shell_runs_in_the_nodes_container_and_returns_the_exit_code(cluster):
    done = inv(cluster, "shell", "node-2", "-c", "id -un; cat; exit 7", stdin="fed")
    assert (done.returncode, done.stdout) == (7, "postgres\nfed")


@first_line
def test_sql_returns_rows_and_its_parameters_never_become_sql(opened):
    now = datetime.now(UTC)
    text = "SELECT %s::text, %s::timestamptz, 1.50, NULL, ARRAY[1, 2], 7 %% 4"
    assert opened.sql(text, (TRICKY_TEXT, now)) == [
        (TRICKY_TEXT, now, Decimal("1.50"), None, [1, 2], 3)
    ]
    assert opened.sql("SELECT 1, 2; SELECT 3") == [(3,)]
    assert opened.sql("SELECT $1::int + 1", [1]) == [(2,)]
    assert opened.sql("SELECT %(word)s::text", {"word": Secret("x")}) == [("x",)]
    assert opened.sql("SELECT 7 % 4, current_database()", database="template1") == [
        (3, "template1")
    ]


def test_sql_is_one_transaction_and_an_error_has_its_sqlstate(opened):
    with pytest.raises(SqlError, match="division by zero") as error:
        opened.sql("CREATE TABLE half (n int); SELECT 1/0")
    assert (error.value.sqlstate, opened.sql("SELECT to_regclass('half')")) == ("22012", [(None,)])
    with pytest.raises(SqlError, match='"nowhere" does not exist'):
        opened.sql("SELECT 1", database="nowhere")
    assert len(opened.sql("SELECT repeat('x', 100) FROM generate_series(1, 50000)")) == 50_000


def test_lost_sql_session_reports_that_the_outcome_is_unknown(cluster, opened):
    with ThreadPoolExecutor() as threads:
        asleep = threads.submit(opened.sql, "SELECT pg_sleep(600)")
        sleeping = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
        wait_until(
            lambda: cluster.client.psql(sleeping) == "1", timeout_s=LIMIT_S, what="it sleeps"
        )
        cluster.engine("node-0")("exec", cluster.container("node-0"), "sh", "-c", KILL_THE_RELAY)
        with pytest.raises(Unreachable, match="outcome is unknown"):
            asleep.result(LIMIT_S)
    opened.sql(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
    )


@first_line
@completes("tunnel")
def test_tunnel_command_prints_its_port_and_exits_cleanly_on_ctrl_c(cluster):
    words = (*INVOKE, "tunnel", "--node", "node-1", "--json", "-e", str(cluster.env))
    with subprocess.Popen(words, cwd=ROOT, env=environment(), stdout=subprocess.PIPE) as process:
        try:
            session = connect_through_tunnel(json.loads(process.stdout.readline())["port"])
            assert session.run(ON_A_STANDBY) == [[True]]
        finally:
            process.send_signal(signal.SIGINT)
        assert (process.wait(LIMIT_S), process.stdout.read()) == (0, b"")
    record_command(["tunnel"], process.returncode)


def test_a_connection_runs_commands_on_the_primarys_host(cluster, opened, tmp_path):
    import fabric

    connection = opened.connection()
    assert isinstance(connection, fabric.Connection)
    quietly = {"hide": True, "in_stream": False}
    names = connection.sudo("docker ps --format '{{.Names}}'", **quietly).stdout.split()
    assert cluster.container("node-0") in names
    (tmp_path / "sent").write_text(TRICKY_TEXT)
    there = connection.run("mktemp", **quietly).stdout.strip()
    connection.put(str(tmp_path / "sent"), there)
    connection.close()  # The connection reopens on its next use.
    connection.get(there, str(tmp_path / "back"))
    connection.run(f"rm {shlex.quote(there)}", **quietly)
    assert (tmp_path / "back").read_text() == TRICKY_TEXT


@first_line
def test_a_lock_keeps_other_operators_out_but_not_its_holder(cluster, opened):
    with opened.locked("deploy of v42"):
        assert "deploy of v42" in cluster.inv("stop", check=6).stderr
        with Cluster.load(str(cluster.env), environ={}) as other, pytest.raises(Locked):
            other.stop()
        with opened.locked("an inner block"):
            opened.user_create("within", "a password")
        opened.user_delete("within")
        cluster.inv("start", check=6)
    cluster.inv("start")


@first_line
def test_the_primary_reports_the_session_that_holds_the_oldest_transaction_id(cluster, opened):
    with opened.tunnel() as tunnel, connect_through_tunnel(tunnel.port) as session:
        session.run("BEGIN")
        [[pid, xid]] = session.run("SELECT pg_backend_pid(), txid_current()")
        # Later commits make the ID old enough that the slots, which inherit it, are candidates too.
        inv(cluster, "psql", stdin="SELECT txid_current();" * 5).check_returncode()
        # A slot holds an older ID until its standby's next feedback, which takes up to a second.
        held = "SELECT DISTINCT xmin::text FROM pg_replication_slots WHERE xmin IS NOT NULL"
        wait_until(
            lambda: session.run(held) == [[str(xid)]], timeout_s=60, what="the slots have its ID"
        )
        printed = inv(cluster, "psql", stdin="\\! pgha-node probe\n").stdout
    assert re.search(rf'"xid_holder": ?{{"kind": ?"session", ?"name": ?"{pid}"', printed)


@pytest.mark.parametrize("way", [(), ("--direct",)])
def test_psql_connects_to_the_primary_with_the_printed_dsn(cluster, way):
    uri = cluster.inv("dsn", *way).stdout.strip()
    assert docker("exec", cluster.client.name, "psql", "-XAtq", uri, "-c", ON_A_STANDBY) == "f\n"


def test_tunnel_requires_a_password_and_follows_a_switchover(cluster, opened):
    with opened.tunnel() as tunnel:
        with pytest.raises(pg8000.native.DatabaseError, match="28P01"):
            connect_through_tunnel(tunnel.port, "a wrong one")
        with (
            pytest.raises(Refused, match="Cannot listen on local port"),
            opened.tunnel(tunnel.port),
        ):
            pass
        cluster.inv("failover")
        with connect_through_tunnel(tunnel.port) as session:
            assert session.run(ON_A_STANDBY) == [[False]]
            assert len(session.run("SELECT repeat('x', 9999999)")[0][0]) == 9_999_999
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", tunnel.port))
