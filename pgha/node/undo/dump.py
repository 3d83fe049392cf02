"""Runs pg_dump on the temporary server, for `db.dump --at`."""

from __future__ import annotations

import subprocess
import tempfile
from collections.abc import Iterator, Sequence

from pgha.commands import session
from pgha.commands.dump import dump_options
from pgha.commands.postgres import quote_literal
from pgha.messages.program_output import error_text
from pgha.node.errors import Failed, Refused
from pgha.node.postgres.private_server import PrivateServer
from pgha.node.undo.reader import LOCK_TIMEOUT, client_environment, release_locks
from pgha.node.undo.workspace import FRAME_BYTES
from pgha.programs import contents


def prepare_database(server: PrivateServer, database: str) -> list[str]:
    """Release the locks on the database's tables, and return notes on what a dump will omit.

    Raises Refused if the database does not exist on the restored server.
    """
    valid = f"datname = {quote_literal(database)} AND datconnlimit <> -2"
    if server.sql(f"SELECT count(*) FROM pg_database WHERE {valid};", "postgres") == ["0"]:
        why = f"The database {database} did not exist at that time, or was being dropped."
        raise Refused("nothing", why)
    release_locks(server, database)
    found = contents.read_database(server.sql, {"name": database, "locales": ()})["unlogged"]
    unlogged = ", ".join(f"{t['schema']}.{t['name']}" for t in found if not t["is_sequence"])
    return [f"Unlogged tables have no rows in a backup: {unlogged}."] * bool(unlogged)


def stream_dump(
    server: PrivateServer, database: str, tables: Sequence[str], plain: bool
) -> Iterator[bytes]:
    """Yield pg_dump's output in pieces.

    Raises Failed after the last piece if pg_dump failed.
    """
    words = ("pg_dump", f"--lock-wait-timeout={LOCK_TIMEOUT}", *dump_options(tables, plain=plain))
    env = client_environment(server, server.user, database, session.options(dumps=True))
    with (
        tempfile.TemporaryFile("w+", errors="replace") as stderr_file,
        subprocess.Popen(words, stdout=subprocess.PIPE, stderr=stderr_file, env=env) as child,
    ):
        assert child.stdout is not None
        while piece := child.stdout.read(FRAME_BYTES):
            yield piece
        if child.wait():
            stderr_file.seek(0)
            raise Failed("dump", f"No dump was created. {error_text(stderr_file.read())}")
