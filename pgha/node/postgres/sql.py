"""Runs SQL on this node's PostgreSQL, or on another node's."""

from __future__ import annotations

import contextlib
import time

from pgha.commands import postgres as commands
from pgha.commands import session
from pgha.node import process, socket_client
from pgha.node.activity import Pids
from pgha.node.errors import Failed
from pgha.node.postgres import connection_probe
from pgha.node.postgres.disk.data import bindir, has_standby_signal, postmaster_pid
from pgha.node.process import ProcessResult
from pgha.node.state import Node
from pgha.protocol import paths
from pgha.time_scale import scaled

SQL_S = scaled(10.0)
# Bulk transfers survive a pause this long, as when a virtual machine is migrated to another host.
TOLERATED_PAUSE_S = 60
# The database that pgha's sessions connect to, and the fallback if that is unavailable. template1
# is only the fallback, because a session in it blocks CREATE DATABASE.
HOME_DATABASE, FALLBACK_DATABASE = "postgres", "template1"
# undefined_file, io_error, data_corrupted, index_corrupted
FILE_ERRORS = ("58P01", "58030", "XX001", "XX002")


class SqlFailed(Failed):
    """PostgreSQL refused a statement or a connection.

    sqlstate: the error code; empty if the server was not reached.
    apart: True if the connection itself failed.
    refusal: the SQLSTATE with which the connection was refused, if known.
    """

    def __init__(self, done: ProcessResult, refusal: str = "") -> None:
        self.done = done
        # PostgreSQL 17, "psql", "Exit Status".
        self.apart = done.status == 2
        self.sqlstate = refusal or commands.sqlstate(done.stderr)
        state = f" (SQLSTATE {refusal})" if refusal else ""
        super().__init__("sql", f"The query failed: {done.reason.rstrip('.')}{state}.")


def connection_to(
    node: Node, name: str, *, me: str = "", moves_data: bool = False, streams: bool = False
) -> str:
    """Return the connection string for another node's PostgreSQL, as the replication user.

    me: the application_name, if not this node's name. A WAL stream counts for the quorum only under
        a node's name.
    moves_data: the connection may be used for hours, so it must survive a suspended machine.
    streams: the connection is this node's WAL stream.
    """
    return commands.upstream_conninfo(
        address=node.member(name).address,
        port=node.pgport,
        user=node.replication_user,
        passfile=str(paths.PGPASS),
        me=me or node.node,
        encrypted=None if node.tls == "off" else node.connects_with_tls,
        **({"patient_s": TOLERATED_PAUSE_S} if moves_data else {}),
        options=session.options(superuser=False) if moves_data else "",
        streams=streams,
    )


def is_locked(database: str) -> bool:
    """Tell whether a local login to a database waits for a lock.

    A database is locked for as long as it is being copied. A blocked login keeps its connection
    slot even after its client has left, so repeated attempts would use up all slots.
    """
    titles = map(process.title, process.pids_of("postgres"))
    return any(commands.is_blocked_login_title(title, database) for title in titles)


def unlocked_database() -> str:
    """Return `postgres`, or `template1` while `postgres` is locked."""
    return FALLBACK_DATABASE if is_locked(HOME_DATABASE) else HOME_DATABASE


def sql(
    node: Node,
    text: str,
    *,
    timeout_s: float = SQL_S,
    database: str = "",
    replication: bool = False,
    workers: Pids | None = None,
) -> list[str]:
    """Run SQL as the superuser over the local socket; return the output lines.

    Raises SqlFailed.

    database: by default `postgres`, or `template1` if that is unavailable.
    replication: use a connection that also accepts replication commands.
    workers: as in `ask`.
    """
    values = {
        "host": str(paths.SOCKETS),
        "port": str(node.pgport),
        "user": node.postgres_user,
        "dbname": database or unlocked_database(),
        "application_name": "pgha",
        # On a busy machine, connecting takes seconds. Half the timeout leaves time to report a
        # connection that hangs.
        "connect_timeout": str(max(2, round(timeout_s / 2))),
    }
    if replication:
        values["replication"] = "database"
    try:
        return ask(
            commands.conninfo(values), text, timeout_s=timeout_s, superuser=True, workers=workers
        )
    except SqlFailed as error:
        if database or not error.apart:
            raise
        refusal = connection_probe.refusal_sqlstate(node, values["dbname"])
        if refusal == connection_probe.TOO_MANY_CONNECTIONS:
            # A replication connection does not count against max_connections.
            values["replication"] = "database"
        elif refusal in connection_probe.DATABASE_UNAVAILABLE:
            values["dbname"] = FALLBACK_DATABASE
        elif refusal != "":
            raise SqlFailed(error.done, refusal or "") from error
        # Otherwise the database is available again (a standby may just have replayed its creation),
        # so retry unchanged.
    return ask(
        commands.conninfo(values), text, timeout_s=timeout_s, superuser=True, workers=workers
    )


def read(
    node: Node, *queries: str, timeout_s: float = SQL_S, replication: bool = False
) -> list[str]:
    """Run read-only queries like `sql`, but start psql only after an error."""
    end, limit_ms = time.monotonic() + timeout_s, max(1, int(timeout_s * 1000))
    options = session.options(application_name="pgha", statement_timeout=str(limit_ms))
    path = paths.SOCKETS / f".s.PGSQL.{node.pgport}"
    server = socket_client.Server(
        path, node.postgres_user, unlocked_database(), options, replication
    )
    with (
        contextlib.suppress(Failed),
        contextlib.closing(socket_client.Session(server)) as connection,
    ):
        results = (connection.ask(each, max(0.001, end - time.monotonic())) for each in queries)
        return [line for result in results for line in as_lines(result)]
    if time.monotonic() >= end:
        raise SqlFailed(ProcessResult(process.TIMED_OUT, "", f"timed out after {timeout_s:g} s"))
    return sql(node, "".join(queries), timeout_s=timeout_s, replication=replication)


def as_lines(rows: socket_client.Rows) -> list[str]:
    """Return rows as the lines that `sql` returns."""
    texts = ("|".join(value or "" for value in row) for row in rows)
    return [line for text in texts for line in text.split("\n") if line]


def ask(
    connection: str,
    text: str,
    *,
    timeout_s: float = 3.0,
    superuser: bool = False,
    workers: Pids | None = None,
) -> list[str]:
    """Run SQL over the given connection string; return the output lines.

    Raises SqlFailed.

    workers: the server processes whose work restarts the timeout.
    """
    limit_ms = 0 if workers else max(1, int(timeout_s * 1000) - 100)
    done = process.run(
        commands.psql(bindir(), connection),
        timeout_s=timeout_s,
        stdin=text,
        workers=workers or tuple,
        env={"PGOPTIONS": session.options(superuser=superuser, statement_timeout=str(limit_ms))},
    )
    if done.status != 0:
        raise SqlFailed(done)
    return [line for line in done.stdout.split("\n") if line]


def in_recovery(node: Node) -> bool:
    """Tell whether the running server is a standby.

    Raises SqlFailed.
    """
    return sql(node, "SELECT pg_is_in_recovery();", timeout_s=scaled(2.0)) == ["t"]


def runs_as_primary(node: Node) -> bool:
    """Tell whether PostgreSQL is running and could accept a write now or in a moment.

    A server that does not respond counts as a primary, unless it was started as a standby.
    """
    if postmaster_pid() is None:
        return False
    try:
        return not in_recovery(node)
    except SqlFailed:
        return not has_standby_signal()
