"""The temporary PostgreSQL servers of an upgrade.

They use the node's own settings, with a few overrides: a standby stops if WAL was written with
higher limits than its own.
"""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.node.backup import local
from pgha.node.errors import Failed
from pgha.node.postgres import private_server
from pgha.node.postgres.disk import placeholders
from pgha.node.upgrade.programs import Programs, first_error
from pgha.protocol import lineage, paths

# For data that is discarded after a crash. A caller that keeps the data must sync it.
UNSYNCED = {"fsync": "off", "full_page_writes": "off"}
# For a rehearsal, which runs next to the node's own server.
REHEARSAL_SETTINGS = {**UNSYNCED, "shared_buffers": "128MB"}


def write_configuration(overrides: Mapping[str, str]) -> Path:
    """Write a configuration file into a new directory, which also holds the socket."""
    overrides = {
        "dynamic_shared_memory_type": "sysv",
        **overrides,
    }  # A helper has only 64 MB of /dev/shm.
    base = f"include '{paths.POSTGRESQL_CONF}'"
    return private_server.write_configuration(Path(tempfile.mkdtemp()), base, overrides)


@dataclass(frozen=True)
class Server:
    """A running server, and the programs that talk to it."""

    programs: Programs
    host: str
    port: str
    user: str

    def at(self, database: str) -> str:
        where = {"host": self.host, "port": self.port, "user": self.user}
        return commands.conninfo({**where, "dbname": database})

    def sql(self, text: str, database: str = "template1") -> list[str]:
        """Run statements up to the first error. Raises Failed("upgrade")."""
        psql = commands.psql(self.programs.bindir, self.at(database))
        return [line for line in self.programs.run_command(psql, text).split("\n") if line]


@contextlib.contextmanager
def running(
    programs: Programs, directory: Path, user: str, overrides: Mapping[str, str], *flags: str
) -> Iterator[Server]:
    """Run a server for the block, and shut it down cleanly. Raises Failed("upgrade")."""
    place = write_configuration(overrides).parent
    server = private_server.PrivateServer(user, place, place / "log")
    try:
        if not server.start(programs.bindir, directory, *flags, **programs.env):
            raise Failed("upgrade", f"PostgreSQL did not start: {first_error(server.said)}.")
        yield Server(programs, str(place), private_server.PORT, user)
    finally:
        cleanly = server.stop()
    if not cleanly:
        raise Failed("upgrade", f"PostgreSQL did not shut down: {first_error(server.said)}.")


def begin_term(
    programs: Programs,
    directory: Path,
    term: int,
    life: lineage.LifeMark | None,
    overrides: Mapping[str, str],
) -> None:
    """Promote a stopped cluster to the timeline `term`, and shut it down as a primary.

    life: the mark of a backup history that begins with this timeline. No process may read the
        history file before it has that mark, so the node's regular server cannot do this promotion.

    Raises Failed("upgrade").
    """
    pg_wal, timeline = directory / "pg_wal", programs.control(directory).timeline
    placeholders.write_history_files(pg_wal, timeline, range(timeline + 1, term))
    (directory / "standby.signal").unlink(missing_ok=True)
    (directory / "recovery.signal").touch()
    recovery = {"restore_command": "false", "recovery_target_timeline": "current"}
    with running(programs, directory, "", {**overrides, **recovery}):
        pass
    if (taken := programs.control(directory).timeline) != term:
        raise Failed("upgrade", f"Promoted to the wrong timeline: {taken}, expected {term}.")
    if life is not None:
        local.begin_life(pg_wal, term, life)
