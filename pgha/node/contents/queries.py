"""The sessions in which this node inspects its own databases."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Iterator
from typing import Any

from pgha.node import socket_client
from pgha.node.activity import report_progress
from pgha.node.errors import Failed
from pgha.node.postgres import shared_session, sql
from pgha.node.state import Node
from pgha.node.supervision import progress
from pgha.programs import contents
from pgha.time_scale import scaled

QUERY_S, LOW_PRIORITY = scaled(20.0), 10
# Sessions must be short, because DROP DATABASE waits only 5 s for them to end.
REUSE_S = 0.5


class QueryRunner:
    """A `contents.Sql` that runs queries in short sessions.

    Calls raise Failed.
    reuses: the queries of a database share a session, until `expire` closes it.
    cpu_s: the CPU time that the server has spent on this runner's low-priority sessions.
    """

    def __init__(
        self,
        node: Node,
        *,
        low_priority: bool = False,
        reuses: bool = False,
        timeout_s: float = QUERY_S,
    ) -> None:
        self.node, self.cpu_s = node, 0.0
        self._low_priority, self._timeout_s = low_priority, timeout_s
        self._reuses, self._sessions = reuses, dict[str, socket_client.Session]()

    def __call__(self, text: str, database: str) -> list[str]:
        progress.still_waiting()
        report_progress()
        server = shared_session.server(self.node.pgport, self.node.postgres_user, database)
        new = socket_client.Session(server, lifetime_s=REUSE_S)
        try:
            with self._prioritized(connection := self._sessions.setdefault(database, new)):
                return [value or "" for (value,) in connection.ask(text, self._timeout_s)]
        finally:
            self.expire(at_once=not self._reuses)

    def expire(self, *, at_once: bool = False) -> None:
        for each in tuple(self._sessions.values()):
            each.expire(at_once=at_once)

    @contextlib.contextmanager
    def _prioritized(self, connection: socket_client.Session) -> Iterator[None]:
        if not self._low_priority:
            yield
            return
        pid = int(connection.ask("SELECT pg_backend_pid()", self._timeout_s)[0][0] or "")
        # The backend may have exited, or may already have a lower priority.
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.setpriority(os.PRIO_PROCESS, pid, LOW_PRIORITY)
        begun, before_s = time.monotonic(), _cpu_s(pid) or 0.0
        try:
            yield
        finally:
            after_s = _cpu_s(pid)
            self.cpu_s += time.monotonic() - begun if after_s is None else after_s - before_s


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
