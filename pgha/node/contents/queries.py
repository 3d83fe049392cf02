"""The sessions in which this node inspects its own databases."""

from __future__ import annotations

import contextlib
import os
from typing import Any

from pgha.commands import probing, session
from pgha.node import talk
from pgha.node.errors import Failed
from pgha.node.postgres import sql
from pgha.node.state import Node
from pgha.node.supervision import progress
from pgha.programs import contents
from pgha.protocol import paths

QUERY_S, LOW_PRIORITY = 20.0, 10
# They must not fill the log, and DROP DATABASE waits only 5 s for another session to end.
_OPTIONS = session.options(
    application_name=probing.HEALTH_CHECK,
    statement_timeout="4000",
    log_statement="none",
    log_duration="off",
    log_disconnections="off",
)


def runner(node: Node, *, low_priority: bool = False) -> contents.Sql:
    """Return a function that runs each text in a new session. It raises Failed."""
    socket = paths.SOCKETS / f".s.PGSQL.{node.pgport}"

    def run(text: str, database: str) -> list[str]:
        progress.still_waiting()
        server = talk.Server(socket, node.postgres_user, database, _OPTIONS)
        with contextlib.closing(talk.Session(server)) as connection:
            if low_priority:
                ((pid,),) = connection.ask("SELECT pg_backend_pid()", QUERY_S)
                # It may have exited, or have a lower priority already.
                with contextlib.suppress(ProcessLookupError, PermissionError):
                    os.setpriority(os.PRIO_PROCESS, int(pid or ""), LOW_PRIORITY)
            return [value or "" for (value,) in connection.ask(text, QUERY_S)]

    return run


def select_shared(run: contents.Sql, *expressions: str) -> list[Any]:
    """Return the values of JSON expressions about the whole server. Raises Failed."""
    try:
        return contents.select(run, sql.HOME, *expressions, shared=True)
    except Failed:  # Users may drop, close or lock either database.
        return contents.select(run, sql.ALWAYS_THERE, *expressions, shared=True)
