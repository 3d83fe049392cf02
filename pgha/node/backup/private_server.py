"""A PostgreSQL for restored data that only its starter reaches, and in which nothing acts by
itself. None of its settings is left in the data."""

from __future__ import annotations

import signal
import subprocess
import time
from collections.abc import Mapping
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.commands.limits_of_standbys import of_the_primary
from pgha.node import paths, process
from pgha.node.errors import Failed
from pgha.node.postgres import sql
from pgha.node.postgres.disk import data

DATA = paths.INCOMING_DATA
PORT = 5434
SQL_S = 600.0
LOOK_S = 0.05
# Replay fails if more transactions are prepared at once, and the limit may have been raised since
# the backup.
PREPARED = 2000

_SETTINGS = {
    # With it on, replay stops where the primary's limits were raised.
    "hot_standby": "off",
    "max_worker_processes": "0",
    "autovacuum": "off",
    "listen_addresses": "",
    "port": str(PORT),
    "ssl": "off",
    "synchronous_standby_names": "",
    "archive_mode": "off",
    # The new timeline's first segment stays, also if a second one is begun.
    "wal_keep_size": "256MB",
    # Another server may be at work on this host. The whole file system is synced at the end.
    "shared_buffers": "128MB",
    "huge_pages": "off",
    "fsync": "off",
    "logging_collector": "off",
    "log_destination": "stderr",
    "log_min_messages": "warning",
    "lc_messages": "C",
}


class PrivateServer:
    """place: a directory that nobody else can enter. log: the file for its messages. calm: it
    and the programs for its data give way to others."""

    def __init__(self, user: str, place: Path, log: Path, *, calm: bool) -> None:
        self.user, self.place, self._log = user, place, log
        self.nice = ("/usr/bin/nice", "-n", "10") if calm else ()
        self._child: subprocess.Popen[bytes] | None = None
        self._said_from = 0

    @property
    def bindir(self) -> str:
        """The programs of the data's major version. Raises Failed("restore")."""
        version = (DATA / "PG_VERSION").read_text().strip()
        if not (data.LIBRARY / version / "bin/postgres").exists():
            raise Failed("restore", f"The backup needs POSTGRES_VERSION={version}.")
        return str(data.LIBRARY / version / "bin")

    def start(self, recovery: Mapping[str, str]) -> bool:
        """Run it until it takes connections; False if it ends before that."""
        config, hba = self.place / "postgresql.conf", self.place / "pg_hba.conf"
        # Users' settings name the libraries that the data need. Each replication origin takes a
        # slot's place.
        config.write_text(
            f"max_replication_slots = 1000\ninclude_if_exists '{paths.SETTINGS_CONF}'\n"
        )
        hba.write_text("local all all trust\n")
        control = process.run(commands.controldata(self.bindir, str(DATA)), timeout_s=SQL_S)
        prepared = of_the_primary(control.stdout).get("max_prepared_transactions", 0)
        places = {"hba_file": hba, "ident_file": "/dev/null", "unix_socket_directories": self.place}
        settings = {**_SETTINGS, **places, "max_prepared_transactions": max(prepared, PREPARED)}
        words = commands.postmaster(self.bindir, str(DATA), str(config), {**settings, **recovery})
        with self._log.open("ab") as log:
            self._said_from = log.tell()
            self._child = child = subprocess.Popen(
                ("/usr/bin/setpriv", "--pdeathsig", "QUIT", "--", *self.nice, *words),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=process.environment(),
            )
        while child.poll() is None and not data.accepting(DATA):
            time.sleep(LOOK_S)
        return child.poll() is None

    @property
    def said(self) -> str:
        """Its log since the last start."""
        return self._log.read_bytes()[self._said_from :].decode(errors="replace")

    def sql(self, text: str, database: str) -> list[str]:
        """Run statements as the superuser. Raises Failed."""
        values = {"host": str(self.place), "port": str(PORT), "user": self.user, "dbname": database}
        return sql.ask(commands.conninfo(values), text, timeout_s=SQL_S, superuser=True)

    def stop(self) -> None:
        """Shut it down cleanly. Raises Failed("restore")."""
        if self._end(signal.SIGINT) != 0:
            raise Failed("restore", "PostgreSQL did not shut down cleanly.")

    def kill(self) -> None:
        """End it at once, if it runs."""
        self._end(signal.SIGQUIT)

    def _end(self, number: signal.Signals) -> int | None:
        if self._child is None:
            return None
        self._child.send_signal(number)
        return self._child.wait()
