"""Servers that only the upgrade reaches, and in which nothing acts by itself.

They have the node's own settings otherwise: standbys stop at WAL with higher limits than theirs.
"""

from __future__ import annotations

import contextlib
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.node import paths, process
from pgha.node.backup import lineage, local
from pgha.node.errors import Failed
from pgha.node.postgres.disk import data, placeholders
from pgha.node.upgrade.programs import LONG_S, Programs, first_error

PORT = "5434"
_PRIVATE = {
    "listen_addresses": "",
    "port": PORT,
    "ssl": "off",
    "archive_mode": "off",
    "synchronous_standby_names": "",
    "synchronized_standby_slots": "",
    "sync_replication_slots": "off",
    "hot_standby": "off",
    "max_worker_processes": "0",
    "autovacuum": "off",
    "jit": "off",
    "huge_pages": "off",
    # A helper container has 64 MB of /dev/shm.
    "dynamic_shared_memory_type": "sysv",
    "logging_collector": "off",
    "log_destination": "stderr",
    "log_min_error_statement": "panic",
    "log_min_duration_statement": "-1",
    "log_statement": "none",
}
# For data that are thrown away after a crash; whoever keeps them syncs them.
UNSYNCED = {"fsync": "off", "full_page_writes": "off"}
# For a rehearsal, beside the node's own server.
MODEST = {**UNSYNCED, "shared_buffers": "128MB"}


def configuration(more: Mapping[str, str]) -> Path:
    """Write a configuration file into a new directory, which also takes the socket."""
    place = Path(tempfile.mkdtemp())
    (place / "pg_hba.conf").write_text("local all all trust\n")
    own = {"hba_file": f"{place}/pg_hba.conf", "unix_socket_directories": str(place)}
    settings = {**_PRIVATE, **own, **more}
    lines = (f"{name} = {commands.quote_setting(value)}\n" for name, value in settings.items())
    file = place / "postgresql.conf"
    file.write_text(f"include '{paths.POSTGRESQL_CONF}'\n{''.join(lines)}")
    return file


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
        psql = (*commands.psql(self.programs.bindir, self.at(database)), "-v", "VERBOSITY=terse")
        return [line for line in self.programs.run_words(psql, text).split("\n") if line]


@contextlib.contextmanager
def running(
    programs: Programs, directory: Path, user: str, more: Mapping[str, str], *flags: str
) -> Iterator[Server]:
    """Run a server for the block, and shut it down cleanly. Raises Failed("upgrade")."""
    config = configuration(more)
    words = (*commands.postmaster(programs.bindir, str(directory), str(config)), *flags)
    log, env = config.with_name("log"), process.environment(programs.env)
    # One that was killed in another container left it, with a number that may be ours now.
    (directory / "postmaster.pid").unlink(missing_ok=True)
    with log.open("wb") as said, subprocess.Popen(words, stderr=said, env=env) as child:
        try:
            process.holds_within(
                lambda: child.poll() is not None or data.accepting(directory), LONG_S
            )
            if child.poll() is not None:
                raise _failure("start", log)
            yield Server(programs, str(config.parent), PORT, user)
        finally:
            child.send_signal(signal.SIGINT)
    if child.returncode != 0:
        raise _failure("shut down cleanly", log)


def _failure(what: str, log: Path) -> Failed:
    why = first_error(log.read_text(errors="replace"))
    return Failed("upgrade", f"PostgreSQL did not {what}: {why}.")


def begin_term(
    programs: Programs,
    directory: Path,
    term: int,
    life: lineage.Mark | None,
    more: Mapping[str, str],
) -> None:
    """Promote data at rest to the timeline `term`; they are a stopped primary's then.

    life: it begins there. Nobody may have read the history file before it has that mark, so no
    node's own server can do this. Raises Failed("upgrade").
    """
    pg_wal, timeline = directory / "pg_wal", programs.control(directory).timeline
    placeholders.lay(pg_wal, timeline, range(timeline + 1, term))
    (directory / "standby.signal").unlink(missing_ok=True)
    (directory / "recovery.signal").touch()
    recovery = {"restore_command": "false", "recovery_target_timeline": "current"}
    with running(programs, directory, "", {**more, **recovery}):
        pass
    if (taken := programs.control(directory).timeline) != term:
        raise Failed("upgrade", f"PostgreSQL selected timeline {taken}, not {term}.")
    if life is not None:
        local.begin_life(pg_wal, term, life)
