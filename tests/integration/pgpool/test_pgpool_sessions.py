"""A session through Pgpool-II gets the same results as a direct one.

The tests run with one backend and with READ_BALANCE=on.
"""

from __future__ import annotations

import pytest

from pgha.commands.pgpool import PID_FILE
from pgha.waiting import wait_until
from tests.client.client import docker
from tests.extent import everything, first_line
from tests.integration.access.client_scripts import assert_cancels_work
from tests.integration.pgpool.standby_replay import SCRIPT_S, wait_for_standby
from tests.integration.real_cluster import RealCluster

# The scripts' preamble. `bound` uses the extended protocol, like drivers that prepare or bind.
PREAMBLE = """
import sys
from psycopg import pq
conn = pq.PGconn.connect(sys.argv[1].encode())
assert conn.status == pq.ConnStatus.OK, conn.error_message
def said(result):
    state = result.error_field(pq.DiagnosticField.SQLSTATE) or b""
    print(pq.ExecStatus(result.status).name, state.decode())
def bound(statement):
    said(conn.exec_params(statement, None))
def plain(statement):
    said(conn.exec_(statement))
def value(statement):
    print(conn.exec_(statement).get_value(0, 0).decode())
def rest():
    while result := conn.get_result():
        said(result)
"""
OK, ROWS = "COMMAND_OK ", "TUPLES_OK "


@pytest.fixture(scope="module")
def balanced(tmp_path_factory):
    made = RealCluster("balanced", tmp_path_factory.mktemp("balanced"), TLS="required")
    try:
        made.inv("init")
        made.change(READ_BALANCE="on")
        made.inv("apply")
        made.client.start()
        wait_for_standby(made)
        yield made
    finally:
        made.tear_down()


@pytest.fixture(params=["cluster", *everything("balanced")])
def either(request):
    return request.getfixturevalue(request.param)


def run_script(cluster, script, *, door=True, more="", times=1):
    """Run a libpq script through Pgpool-II or directly, and return its output lines.

    times: how often to run it, each time in a new session.
    """
    words = ("exec", "-i", cluster.client.name, "timeout", str(SCRIPT_S), "python3", "-")
    # Disable tcp_user_timeout, so that a client that pauses reading does not time out.
    where = f"{cluster.client.conninfo(door=door)} tcp_user_timeout=0 connect_timeout=20 {more}"
    return docker(
        *words, where, stdin=(PREAMBLE + script) * times, timeout_s=2 * SCRIPT_S
    ).splitlines()


def compare_with_direct(cluster, script, more=""):
    """Run a script directly and through Pgpool-II, and return the output, which must match."""
    directly = run_script(cluster, script, door=False, more=more)
    # With READ_BALANCE, each session reads from a random node.
    times = 8 if cluster.settings.read_balance else 1
    assert run_script(cluster, script, more=more, times=times) == directly * times
    return directly


DEFERRED = """
plain(b"CREATE TEMPORARY TABLE parent (n int PRIMARY KEY)")
plain(b"CREATE TEMPORARY TABLE child (n int REFERENCES parent DEFERRABLE INITIALLY DEFERRED)")
"""


@first_line
@pytest.mark.parametrize("send", ["plain", "bound"])
def test_session_stays_usable_after_a_failed_commit(either, send):
    script = f"""{DEFERRED}
{send}(b"BEGIN"); {send}(b"INSERT INTO child VALUES (1)"); {send}(b"COMMIT")
plain(b"SELECT 1")
{send}(b"INSERT INTO child VALUES (2)")
bound(b"SELECT 1"); plain(b"SELECT 1")
"""
    failed = "FATAL_ERROR 23503"
    assert compare_with_direct(either, script)[4:] == [failed, ROWS, failed, ROWS, ROWS]


COPY_IN = """
plain(b"CREATE TEMPORARY TABLE copied (n int)")
for rows in (b"1\\n2\\n", b"no number\\n"):
    bound(b"COPY copied FROM STDIN")
    conn.put_copy_data(rows)
    conn.put_copy_end()
    rest()
bound(b"COPY nowhere FROM STDIN")
value(b"SELECT sum(n) FROM copied")
"""

COPY_OUT = """
bound(b"COPY (SELECT generate_series(1, 3)) TO STDOUT")
while True:
    length, row = conn.get_copy_data(0)
    if length <= 0: break
    print(bytes(row).decode().strip())
rest()
plain(b"SELECT 1")
"""


@first_line
def test_copy_in_and_out_complete_over_the_extended_protocol(either):
    assert compare_with_direct(either, COPY_IN)[1:] == [
        *("COPY_IN ", OK, "COPY_IN ", "FATAL_ERROR 22P02"),
        *("FATAL_ERROR 42P01", "3"),
    ]
    assert compare_with_direct(either, COPY_OUT) == ["COPY_OUT ", "1", "2", "3", OK, ROWS]


@first_line
def test_empty_query_and_rollback_to_savepoint_work_in_a_failed_transaction(either):
    """The liveness check is an empty statement, which also succeeds in a failed transaction."""
    script = """
plain(b"BEGIN"); plain(b"SAVEPOINT one"); bound(b"SELECT 1/0")
plain(b";")
plain(b"ROLLBACK TO SAVEPOINT one"); bound(b"SELECT 1"); plain(b"COMMIT")
"""
    assert compare_with_direct(either, script)[2:5] == ["FATAL_ERROR 22012", "EMPTY_QUERY ", OK]


@first_line
def test_unknown_prepared_statement_is_an_error_that_keeps_the_session_usable(either):
    script = """
said(conn.exec_prepared(b"nobody prepared this", None))
said(conn.describe_prepared(b"nor this"))
plain(b"SELECT 1")
"""
    assert compare_with_direct(either, script) == ["FATAL_ERROR 26000", "FATAL_ERROR 26000", ROWS]


def test_temporary_table_shadows_a_regular_one_and_read_write_mode_can_be_set(either):
    # With remote_apply, the commit returns only once the standby has the table.
    made = "SET synchronous_commit = remote_apply; CREATE TABLE IF NOT EXISTS hidden (n int)"
    either.client.psql(made, door=False)
    either.client.psql("SELECT count(*) FROM hidden")
    script = """
plain(b"CREATE TEMPORARY TABLE hidden AS SELECT 1 AS n"); value(b"SELECT count(*) FROM hidden")
plain(b"BEGIN"); plain(b"SET transaction_read_only = 0"); plain(b"COMMIT")
"""
    assert compare_with_direct(either, script) == [OK, "1", OK, OK, OK]


@first_line
def test_pgpool_answers_its_own_commands_and_leaves_the_transaction_as_it_is(cluster):
    script = f"""{COPY_IN}
plain(b"BEGIN")
print(conn.exec_(b"/* which? */ SHOW POOL_NODES;").ntuples, conn.transaction_status)
value(b"PGPOOL SHOW use_watchdog")
value(b"SELECT 'show pool_nodes'")
plain(b"SHOW pool_nothing"); plain(b"SHOW pool_nodes"); plain(b"ROLLBACK")
value(b"SHOW pool_version")
"""
    *_, nodes, watchdog, text, unknown, aborted, back, version = run_script(cluster, script)
    assert nodes == "2 2"  # PQTRANS_INTRANS
    assert (watchdog, text) == ("off", "show pool_nodes")
    assert (unknown, aborted, back) == ("FATAL_ERROR 42704", "FATAL_ERROR 25P02", OK)
    assert version.startswith("4.6.1.")


@first_line
@pytest.mark.parametrize("mode", ["require", "disable"])
def test_large_pipeline_does_not_deadlock_and_a_statement_can_be_cancelled(cluster, mode):
    """In a pipeline both sides write at once, so a relay that blocks on either one deadlocks."""
    script = """
import psycopg, threading
with psycopg.connect(sys.argv[1], autocommit=True) as session:
    with session.pipeline():
        asked = [session.execute("SELECT %s::text", [str(n) * 200_000]) for n in range(100)]
    print(all(each.fetchone()[0] == str(n) * 200_000 for n, each in enumerate(asked)))
    done = threading.Event()
    def cancel():
        while not done.wait(0.3):
            session.cancel()
    threading.Thread(target=cancel).start()
    try:
        session.execute("SELECT pg_sleep(50)")
    except psycopg.errors.QueryCanceled:
        print("cancelled")
    done.set()
"""
    assert run_script(cluster, script, more=f"sslmode={mode}") == ["True", "cancelled"]


def test_idle_session_receives_notifications_and_its_termination_message(cluster):
    script = """
import select
other = pq.PGconn.connect(sys.argv[1].encode())
def wait():
    select.select([conn.socket], [], [])
    conn.consume_input()
plain(b"LISTEN news"); other.exec_(b"NOTIFY news, 'today'")
wait(); print(conn.notifies().extra.decode())
conn.notice_handler = said
other.exec_(b"SELECT pg_terminate_backend(%d)" % conn.backend_pid)
wait(); conn.is_busy()
"""
    assert compare_with_direct(cluster, script) == [OK, "today", "NONFATAL_ERROR 57P01"]


def test_read_balance_also_sends_reads_to_the_standby(balanced):
    def reached():
        seen.add(balanced.client.psql("SELECT inet_server_addr()"))
        return len(seen) == 2

    seen = set()
    wait_until(reached, timeout_s=SCRIPT_S, what="both nodes answer reads")


def test_cancel_requests_work_with_read_balancing(balanced):
    client = balanced.client
    assert_cancels_work(client.name, client.conninfo(), "node-0:5432", "node-1:5432")


def test_a_session_with_prepared_statements_ends_cleanly_if_its_backend_is_terminated(balanced):
    """Pgpool-II 4.6.1 used freed memory here, which test_sanitized.py would report."""
    script = """
said(conn.prepare(b"kept", b"SELECT 1")); said(conn.exec_prepared(b"kept", None))
direct = pq.PGconn.connect(sys.argv[1].encode() + b" host=node-0 port=5433")
said(direct.exec_(b"SELECT pg_terminate_backend(pid, 20000) FROM pg_stat_activity"
    b" WHERE application_name = 'victim' AND pid <> pg_backend_pid()"))
print(pq.ExecStatus(conn.exec_prepared(b"kept", None).status).name)
"""
    for _ in range(4):
        answers = run_script(balanced, script, more="application_name=victim")
        assert answers == [OK, ROWS, ROWS, "FATAL_ERROR"]
    assert "segmentation fault" not in balanced.said()


def test_pgpool_shuts_down_at_a_signal_and_is_started_again(cluster):
    node = cluster.container("node-2")
    pid = docker("exec", node, "cat", str(PID_FILE)).strip("\0\n")
    docker("exec", "-u", "postgres", node, "bash", "-c", f"kill -INT {pid}")
    wait_until(
        lambda: "Pgpool-II system is shutdown" in cluster.said(),
        timeout_s=SCRIPT_S,
        what="Pgpool-II has shut down",
    )
    cluster.reset_to_healthy()
