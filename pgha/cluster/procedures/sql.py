"""`Cluster.sql` and `restore_point`: a superuser's session on the primary, over SSH."""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from pg8000 import dbapi  # type: ignore[import-untyped]

from pgha.cluster.choosing import with_database
from pgha.cluster.context import Context
from pgha.commands import docker
from pgha.commands.base import Command, Secret
from pgha.errors import SqlError, Unreachable
from pgha.hosts.splice import hang_up, splice
from pgha.limits import DOCKER_S
from pgha.node import paths
from pgha.operations.create.recovery_target import moment_of

Parameters = Sequence[object] | Mapping[str, object]


class _Session(dbapi.Connection):  # type: ignore[misc]
    """Keeps the rows of the last statement that has any; pg8000 would join those of all."""

    def handle_ROW_DESCRIPTION(self, data: bytes, context: Any) -> None:
        context.rows = None
        super().handle_ROW_DESCRIPTION(data, context)


def run_sql(
    context: Context, text: str, params: Parameters, database: str, node: str | None = None
) -> list[tuple[Any, ...]]:
    """Run the text in a session of its own, and return its rows. Raises SqlError, Unreachable."""
    text, values = _numbered(text, params) if params else (text, [])
    with _session(context, database, node) as session:
        done = session.execute_unnamed(text, values) if params else session.execute_simple(text)
    return [tuple(row) for row in done.rows or ()]


def restore_point(context: Context, name: str) -> str:
    """Write a restore point into the WAL, and return its LSN. Raises Usage for a wrong name."""
    moment_of(f"point:{name}")
    # With a transaction ID the commit waits until a majority has the point.
    text = "SELECT pg_create_restore_point(%s)::text, pg_current_xact_id()::text"
    ((lsn, _),) = run_sql(context, text, (name,), "postgres")
    return str(lsn)


def _numbered(text: str, params: Parameters) -> tuple[str, list[object]]:
    """Return the text with `$1`, `$2`, … and their values. Raises TypeError, ValueError."""
    if isinstance(params, str | bytes):
        raise TypeError("params is a sequence of values or a mapping, as in (name,).")
    style = "pyformat" if isinstance(params, Mapping) else "format"
    try:
        text, values = dbapi.convert_paramstyle(style, text, params)
    except dbapi.InterfaceError as error:
        raise ValueError(str(error)) from None
    return text, [each.reveal() if isinstance(each, Secret) else each for each in values]


@contextlib.contextmanager
def _session(context: Context, database: str, name: str | None) -> Iterator[Any]:
    """Connect by the socket in the primary's container, where the superuser needs no password."""
    settings, node = context.settings, with_database(context.access, name)
    target = f"UNIX-CONNECT:{paths.SOCKETS}/.s.PGSQL.{settings.pgport}"
    command = docker.exec_in(node.container, Command(("socat", "-", target), b"", "postgres"))
    stream = context.access.reach.host(node.name).open(command, timeout_s=DOCKER_S)
    near, far = socket.socketpair()
    with ThreadPoolExecutor(1) as threads, near:
        ended = threads.submit(splice, far, stream)
        try:
            session = _Session(
                settings.postgres_user,
                database=database,
                sock=near,
                ssl_context=False,
                application_name="pgha sql",
            )
            yield session
            session.close()
        except dbapi.DatabaseError as error:
            raise _refusal(error.args[0]) from None
        except (dbapi.InterfaceError, OSError) as error:
            hang_up(near)
            raise Unreachable(
                f"The session on {node.name} ended early: whether it committed is not known.",
                next="inv status",
                details=(str(error), *ended.result().splitlines()),
            ) from None
        finally:
            hang_up(near)


def _refusal(fields: Mapping[str, str]) -> SqlError:
    """Read an error; PostgreSQL 17, "Error and Notice Message Fields"."""
    details = tuple(fields[key] for key in "DH" if key in fields)
    return SqlError(f"PostgreSQL says: {fields['M']}", sqlstate=fields["C"], details=details)
