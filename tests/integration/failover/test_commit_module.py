"""The commit module, in a lone PostgreSQL whose synchronous standby never connects."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from pgha.protocol.paths import COMMIT_MODULE
from tests.chaos.watch import until
from tests.client import commit_sequences
from tests.client.engine import docker
from tests.extent import extent, first_line
from tests.integration.image import IMAGE, PREFIX

pytestmark = first_line
NAME = f"{PREFIX}-commit-module"
PSQL = ("exec", "-i", NAME, "psql", "-XAtq", "-v", "ON_ERROR_STOP=1")
WAITING = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
INSERT = "INSERT INTO orders VALUES (1)"
PREPARE = f"BEGIN; {INSERT}; PREPARE TRANSACTION 'p'"


def sql(text):
    return docker(*PSQL, stdin=text).strip()


def wait_for(text, expected="1"):
    until(lambda: sql(text) == expected, timeout_s=30, what=f"{text} gives {expected}")


def begin(text):
    """Run statements in the background."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    session = subprocess.Popen(docker.words(*PSQL), text=True, **pipes)
    session.stdin.write(f"{text}\n\\q\n")
    session.stdin.flush()
    return session


def set_quorum(names):
    sql(f"ALTER SYSTEM SET synchronous_standby_names = '{names}'; SELECT pg_reload_conf()")
    sql("CHECKPOINT")


def restart(library=COMMIT_MODULE):
    options = f"-cshared_preload_libraries={library} -cmax_prepared_transactions=2"
    options += " -cwal_level=logical -cfsync=off"
    docker("exec", NAME, "pg_ctl", "restart", "-t", "30", "-l", "/tmp/log", "-o", options)


@pytest.fixture(scope="module")
def container():
    options = ("--init", "--network=none", "-upostgres", "-ePGDATA=/tmp/data", "--entrypoint=sleep")
    docker("run", "-d", "--name", NAME, *options, IMAGE, "infinity")
    try:
        docker("exec", NAME, "initdb", "--no-sync", "--auth=trust")
        yield
    finally:
        docker("rm", "-f", NAME)


@pytest.fixture(autouse=True)
def server(container):
    restart()
    sql("DROP TABLE IF EXISTS orders; CREATE TABLE orders (id int PRIMARY KEY)")
    set_quorum('"node-1"')
    yield
    set_quorum("")
    sql("SELECT format('ROLLBACK PREPARED %L', gid) FROM pg_prepared_xacts \\gexec")


def signal_and_assert_still_waiting(function):
    wait_for(f"SELECT count(*) {WAITING}")
    sql(f"SELECT {function}(pid) {WAITING}; SELECT pg_sleep(0.3)")
    assert sql(f"SELECT count(*) {WAITING}; SELECT count(*) FROM orders").split() == ["1", "0"]


@pytest.mark.parametrize(
    "text",
    [
        f"{INSERT};",
        f"BEGIN; {INSERT}; COMMIT;",
        f"BEGIN; SAVEPOINT s; {INSERT}; COMMIT AND CHAIN;",
        "INSERT INTO orders VALUES ($1) \\bind 1 \\g\n",
        f"BEGIN \\; {INSERT} \\; COMMIT \\;",
        f"{PREPARE}; COMMIT PREPARED 'p';",
        f"SET synchronous_commit = local; {PREPARE}; RESET ALL; COMMIT PREPARED 'p';",
    ],
)
def test_cancelled_commit_keeps_waiting_and_the_next_statement_runs(text):
    session = begin(f"{text} SELECT id FROM orders, pg_sleep(0.1);")
    signal_and_assert_still_waiting("pg_cancel_backend")
    set_quorum("")
    assert session.communicate(timeout=30)[0] == "1\n"


@pytest.mark.parametrize(
    ("function", "error"),
    [("pg_cancel_backend", "canceling statement"), ("pg_terminate_backend", "terminating conn")],
)
def test_a_signal_ends_a_procedure_once_its_commit_has_the_quorum(function, error):
    session = begin(f"DO $$ BEGIN {INSERT}; COMMIT; PERFORM pg_sleep(60); END $$;")
    signal_and_assert_still_waiting(function)
    set_quorum("")
    assert error in session.communicate(timeout=30)[0]
    assert sql("TABLE orders") == "1"


def test_a_cancel_during_a_deferred_trigger_still_rolls_back():
    session = begin(f"""BEGIN;
        CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN PERFORM pg_sleep(60); END';
        CREATE CONSTRAINT TRIGGER slow AFTER INSERT ON orders INITIALLY DEFERRED
            FOR EACH ROW EXECUTE FUNCTION slow();
        {INSERT}; COMMIT;""")
    wait_for(
        "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep'", "t"
    )
    assert "canceling statement" in session.communicate(timeout=30)[0]
    assert sql("TABLE orders") == ""


def test_seeded_sequences_end_as_without_the_module_and_report_no_success_before_the_quorum():
    script = Path(commit_sequences.__file__).read_text()
    words = ("python3", "-", str(COMMIT_MODULE), "1", str(extent(20, 40, 2000)))
    found = json.loads(docker("exec", "-i", NAME, *words, stdin=script, timeout_s=3600))
    assert found["violations"] == []
    assert found["reached"].keys() >= {"SyncRep", "PgSleep", "object"}


@pytest.mark.parametrize("text", [f"{INSERT};", "COMMIT PREPARED 'p';"])
def test_the_wait_is_protected_whatever_the_log_level(text):
    sql(f"SET synchronous_commit = local; {PREPARE.replace('1', '2')}")
    session = begin(f"SET log_min_messages = panic; {text} SHOW log_min_messages;")
    signal_and_assert_still_waiting("pg_cancel_backend")
    set_quorum("")
    assert session.communicate(timeout=30)[0] == "panic\n"


def test_a_terminated_subscription_keeps_waiting_for_its_prepared_transaction():
    def publisher(text):
        return docker(*PSQL, "-p5433", stdin=text)

    docker("exec", NAME, "initdb", "--no-sync", "/tmp/publisher")
    options = "-p5433 -cwal_level=logical -cmax_prepared_transactions=1 -cfsync=off"
    docker("exec", NAME, "pg_ctl", "start", "-D/tmp/publisher", "-l/tmp/log", "-o", options)
    set_quorum("")
    try:
        publisher("CREATE TABLE orders (id int); CREATE PUBLICATION p FOR TABLE orders")
        sql("""CREATE SUBSCRIPTION s CONNECTION 'port=5433' PUBLICATION p
            WITH (two_phase, synchronous_commit = on, copy_data = off)""")
        wait_for("SELECT subtwophasestate FROM pg_subscription", "e")
        publisher(PREPARE)
        wait_for("SELECT count(*) FROM pg_prepared_xacts")
        wait_for(f"SELECT count(*) {WAITING}", "0")
        set_quorum('"node-1"')
        publisher("COMMIT PREPARED 'p'")
        signal_and_assert_still_waiting("pg_terminate_backend")
    finally:
        set_quorum("")
        sql("DROP SUBSCRIPTION IF EXISTS s")
        docker("exec", NAME, "pg_ctl", "stop", "-D/tmp/publisher")


def test_a_fast_shutdown_needs_no_quorum_and_acknowledges_nothing():
    session = begin(f"{INSERT};")
    signal_and_assert_still_waiting("pg_terminate_backend")
    restart()
    session.communicate(timeout=30)
    assert session.returncode != 0


def test_a_fast_shutdown_needs_no_quorum_to_drop_temporary_tables():
    create = "SET synchronous_commit = local; CREATE TEMP TABLE scratch (); RESET ALL;"
    session = begin(f"{create} SELECT pg_sleep(600);")
    wait_for("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'")
    restart()
    assert "terminating connection" in session.communicate(timeout=30)[0]


def test_a_fast_shutdown_ends_a_commit_whose_two_signals_were_merged():
    session = begin(f"{INSERT};")
    wait_for(f"SELECT count(*) {WAITING}")
    pid = sql(f"SELECT pid {WAITING}")
    script = f"""kill -STOP {pid}; kill -TERM {pid}; pg_ctl stop --no-wait
        while pgrep -f 'background writer$'; do sleep 0.05; done; kill -CONT {pid}"""
    docker("exec", NAME, "sh", "-c", script)
    restart()
    session.communicate(timeout=30)
    assert session.returncode != 0


CURRENT_SEGMENT = "SELECT pg_walfile_name(pg_current_wal_lsn())"
BLOCK_THE_SEGMENT = 'cd /tmp/data/pg_wal; mv "$0" ..; mkdir "$0"'
# Sends a statement by the extended protocol, and prints all that the server answers.
RAW_CLIENT = r"""
import socket, sys
def message(kind, body):
    return kind + (len(body) + 4).to_bytes(4, "big") + body
server = socket.create_connection(("127.0.0.1", 5432))
server.sendall(message(b"", b"\0\3\0\0user\0postgres\0\0")
    + message(b"P", b"\0" + sys.argv[1].encode() + bytes(3))
    + message(b"B", bytes(8)) + message(b"E", bytes(5)) + message(b"S", b""))
print(server.makefile("rb").read())
"""


@pytest.mark.parametrize("mode", ["fast", "immediate"])
@pytest.mark.parametrize("library", [COMMIT_MODULE, ""])
def test_a_shutdown_sends_the_waiting_statements_result_only_without_the_module(library, mode):
    """postgres.js 3.4.7 takes CommandComplete before a closed connection for success."""
    restart(library)
    words = docker.words("exec", NAME, "python3", "-c", RAW_CLIENT, INSERT)
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as client:
        wait_for(f"SELECT count(*) {WAITING}")
        docker("exec", NAME, "pg_ctl", "restart", "-m", mode, "-l", "/tmp/log")
        received = client.communicate(timeout=30)[0]
    assert "server_version" in received
    assert ("INSERT 0 1" in received) == (not library)


@pytest.mark.parametrize("library", [COMMIT_MODULE, ""])
def test_a_panic_during_the_commit_sends_the_result_only_without_the_module(library):
    """The commit has to open a WAL segment, and finds a directory in its place."""
    restart(library)
    set_quorum("")
    sql("INSERT INTO orders VALUES (2)")
    docker("exec", NAME, "sh", "-c", BLOCK_THE_SEGMENT, sql(CURRENT_SEGMENT))
    received = docker("exec", NAME, "python3", "-c", RAW_CLIENT, INSERT)
    docker("exec", NAME, "sh", "-c", "cd /tmp/data/pg_wal; rmdir 0*0* 2> /dev/null; mv ../0* .")
    restart()
    assert "PANIC" in received
    assert ("INSERT 0 1" in received) == (not library)


def test_a_subscriber_with_a_nodes_name_releases_no_commit():
    sql("SELECT pg_create_logical_replication_slot('own', 'test_decoding')")
    where = "host=127.0.0.1 dbname=postgres application_name=NODE-1"
    docker(
        "exec",
        "-d",
        NAME,
        "pg_recvlogical",
        "-d",
        where,
        "-nSown",
        "--start",
        "-f/tmp/own",
        "-F1",
        "-s1",
    )
    session = begin(f"{INSERT};")
    wait_for(f"SELECT count(*) {WAITING}")
    lsn = sql("SELECT pg_reload_conf() \\gset\nSELECT pg_current_wal_flush_lsn()")
    wait_for(f"SELECT sync_state FROM pg_stat_replication WHERE flush_lsn >= '{lsn}'", "async")
    assert sql("TABLE orders") == ""
    set_quorum("")
    session.communicate(timeout=30)


@pytest.mark.parametrize("function", ["pg_cancel_backend", "pg_terminate_backend"])
def test_the_manuals_retry_waits_for_the_quorum_even_without_the_module(function):
    guide = Path(__file__).parents[3] / "docs/guides/applications.md"
    (clause,) = re.findall(r"`(ON CONFLICT \(id\)[^`]*)`", guide.read_text())
    restart("")
    first = begin(f"{INSERT};")
    wait_for(f"SELECT {function}(pid) {WAITING}", "t")
    first.communicate(timeout=30)
    wait_for("TABLE orders")
    retry = begin(f"{INSERT} {clause};")
    wait_for(f"SELECT count(*) {WAITING}")
    set_quorum("")
    assert retry.communicate(timeout=30)[0] == ""
