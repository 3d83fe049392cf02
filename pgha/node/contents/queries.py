"""The sessions in which this node inspects its own databases."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Iterator
from typing import Any

from pgha.commands import probing, session
from pgha.node import socket_client
from pgha.node.activity import report_progress
from pgha.node.errors import Failed
from pgha.node.postgres import sql
from pgha.node.state import Node
from pgha.node.supervision import progress
from pgha.programs import contents
from pgha.protocol import paths

QUERY_S, LOW_PRIORITY = 20.0, 10
# These sessions must not fill the log. They must also be short, because DROP DATABASE waits only 5
# s for other sessions to end.
_OPTIONS = session.options(
    application_name=probing.HEALTH_CHECK,
    statement_timeout="4000",
    log_statement="none",
    log_duration="off",
    log_disconnections="off",
)


class QueryRunner:
    """A `contents.Sql` that runs each query in a new session.

    Calls raise Failed.
    cpu_s: the CPU time that the server has spent on this runner's low-priority sessions.
    """

    def __init__(
        self, node: Node, *, low_priority: bool = False, timeout_s: float = QUERY_S
    ) -> None:
        self.node, self.cpu_s = node, 0.0
        self._low_priority, self._timeout_s = low_priority, timeout_s

    def __call__(self, text: str, database: str) -> list[str]:
        progress.still_waiting()
        report_progress()
        socket = paths.SOCKETS / f".s.PGSQL.{self.node.pgport}"
        server = socket_client.Server(socket, self.node.postgres_user, database, _OPTIONS)
        with (
            contextlib.closing(socket_client.Session(server)) as connection,
            self._prioritized(connection),
        ):
            return [value or "" for (value,) in connection.ask(text, self._timeout_s)]

    @contextlib.contextmanager
    def _prioritized(self, connection: socket_client.Session) -> Iterator[None]:
        if not self._low_priority:
            yield
            return
        pid = int(connection.ask("SELECT pg_backend_pid()", self._timeout_s)[0][0] or "")
        # The backend may have exited, or may already have a lower priority.
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.setpriority(os.PRIO_PROCESS, pid, LOW_PRIORITY)
        begun = time.monotonic()
        try:
            yield
        finally:
            self.cpu_s += _cpu_s(pid) or time.monotonic() - begun


def _cpu_s(pid: int) -> float | None:
    """Return a process's CPU time; None if it has exited, as it does after an error."""
    try:
        return time.clock_gettime(~pid << 3 | 2)  # Linux's value of clock_getcpuclockid(3).
    except OSError:
        return None


def select_shared(run: contents.Sql, *expressions: str) -> list[Any]:
    """Return the values of JSON expressions about the whole server. Raises Failed."""
    try:
        return contents.select(run, sql.unlocked_database(), *expressions, shared=True)
    except Failed:  # Users may drop, close or lock either of the two databases.
        return contents.select(run, sql.FALLBACK_DATABASE, *expressions, shared=True)
