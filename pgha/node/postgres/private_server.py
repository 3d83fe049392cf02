"""A temporary PostgreSQL server that only its starter can reach, without background jobs.

Restores, rehearsals and upgrades use it. None of its settings is left in the data directory.
"""

from __future__ import annotations

import signal
import subprocess
import time
from collections.abc import Callable, Mapping
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.node import process
from pgha.node.postgres import sql
from pgha.node.postgres.disk import data
from pgha.node.supervision import procfs
from pgha.time_scale import scaled

PORT, SQL_S, POLL_S = "5434", scaled(600.0), 0.05
_PRIVATE = {
    "listen_addresses": "",
    "port": PORT,
    "ssl": "off",
    "ident_file": "/dev/null",
    "archive_mode": "off",
    "synchronous_standby_names": "",
    "synchronized_standby_slots": "",
    "sync_replication_slots": "off",
    # With hot_standby on, replay stops at the point where the primary's limits were raised.
    "hot_standby": "off",
    "max_worker_processes": "0",
    "autovacuum": "off",
    "jit": "off",
    "huge_pages": "off",
    "logging_collector": "off",
    "log_destination": "stderr",
    "log_min_messages": "warning",
    "log_min_error_statement": "panic",
    "log_min_duration_statement": "-1",
    "log_statement": "none",
    "lc_messages": "C",
}


def write_configuration(directory: Path, base: str, overrides: Mapping[str, str]) -> Path:
    """Write a private server's configuration files, and return the path of postgresql.conf.

    directory: holds the files and the server's socket.
    base: the first lines of postgresql.conf.
    overrides: settings that take precedence over all others.
    """
    (directory / "pg_hba.conf").write_text("local all all trust\n")
    own = {"hba_file": f"{directory}/pg_hba.conf", "unix_socket_directories": str(directory)}
    settings = {**_PRIVATE, **own, **overrides}
    lines = (f"{name} = {commands.quote_setting(value)}\n" for name, value in settings.items())
    file = directory / "postgresql.conf"
    file.write_text(f"{base}\n{''.join(lines)}")
    return file


class PrivateServer:
    """A temporary PostgreSQL server that listens only on a private socket.

    place: the directory prepared by `write_configuration`, which no other user can enter.
    log: the file for the server's messages.
    low_priority: run the server, and the programs that work on its data, with `nice`.
    """

    def __init__(self, user: str, place: Path, log: Path, *, low_priority: bool = False) -> None:
        self.user, self.place, self._log = user, place, log
        self.nice = ("/usr/bin/nice", "-n", "10") if low_priority else ()
        self._child: subprocess.Popen[bytes] | None = None
        self._log_offset = 0
        # Called in the new process, before PostgreSQL starts.
        self.confine: Callable[[], None] | None = None

    def start(self, bindir: str, directory: Path, *flags: str, **env: str) -> bool:
        """Start the server and wait until it accepts connections; False if it exits first."""
        words = commands.postmaster(bindir, str(directory), f"{self.place}/postgresql.conf")
        # A server that was killed in another container may have left this file, with a PID that is
        # now in use in this container.
        (directory / "postmaster.pid").unlink(missing_ok=True)
        with self._log.open("ab") as log:
            self._log_offset = log.tell()
            self._child = child = subprocess.Popen(
                ("/usr/bin/setpriv", "--pdeathsig", "QUIT", "--", *self.nice, *words, *flags),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=process.environment(env),
                preexec_fn=self.confine,
            )
        while child.poll() is None and not data.accepts_connections(directory):
            time.sleep(POLL_S)
        return child.poll() is None

    @property
    def said(self) -> str:
        """The server's log output since its last start."""
        return self._log.read_bytes()[self._log_offset :].decode(errors="replace")

    def sql(self, text: str, database: str) -> list[str]:
        """Run statements as the superuser. Raises Failed."""
        values = {"host": str(self.place), "port": PORT, "user": self.user, "dbname": database}
        return sql.ask(
            commands.conninfo(values), text, timeout_s=SQL_S, superuser=True, workers=self.pids
        )

    def pids(self) -> list[int]:
        """Return the PIDs of the server's processes."""
        return procfs.process_tree(self._child.pid) if self._child else []

    def stop(self, *, at_once: bool = False) -> bool:
        """Shut the server down if it is running; return whether it exited without an error."""
        if self._child is not None:
            self._child.send_signal(signal.SIGQUIT if at_once else signal.SIGINT)
        return self._child is None or self._child.wait() == 0
