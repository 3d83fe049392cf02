"""Clients for tests/chaos that write and read continuously, and print every outcome.

The script runs inside a client container, which has psycopg: `python3 -u - JSON <
chaos_clients.py`, where JSON is {"run": name, "pool": conninfo, "direct": conninfo}, and
optionally "proxy": conninfo. Until SIGTERM it prints one JSON record per line;
tests/chaos/history.py lists the kinds. Times are CLOCK_MONOTONIC, which all containers on a machine
share.

The `retry` clients cancel a slow write, and repeat it until it is acknowledged. The others never
repeat a write: its number is used up. The `long` clients keep a session for as long as it lives and
wait long for a response, like an application's connection pool. The rest time out early and open a
new session.
"""

from __future__ import annotations

import contextlib
import json
import select
import signal
import sys
import threading
import time
from collections.abc import Sequence

import psycopg

PAUSE_S = 0.015  # Between two writes, and before reconnecting.
READ_PAUSE_S = 0.1
# Logins are costly, and would slow an election down. So only the readers and the plain writers try
# often enough to notice a node that admits clients for a moment.
RARE_RECONNECT_S = 0.1
SHORT_S = 4.0
LONG_S = 30.0
# Shorter than ELECTION_TIMEOUT, so that the retry still reaches a primary that is cut off.
CANCEL_AFTER_S = 0.3
REFUSED_EVERY_S = 1.0

# The server identifies itself in the same transaction, by its container's host name.
NAME = "trim(E'\\n' from pg_read_file('/etc/hostname'))"
TIMELINE = "('x' || substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8))::bit(32)::int"
WRITE = f"INSERT INTO chaos (client, n) VALUES ($1, $2) RETURNING {NAME}, {TIMELINE}"
# If the row is there, this writes nothing, and so waits for no other node.
RETRY = (
    "WITH w AS (INSERT INTO chaos (client, n) VALUES ($1, $2) ON CONFLICT DO NOTHING)"
    f" SELECT {NAME}, {TIMELINE}"
)
READ = (
    f"SELECT {NAME}, CASE WHEN pg_is_in_recovery() THEN 0 ELSE {TIMELINE} END, json_object_agg(c,"
    " coalesce((SELECT max(n) FROM chaos WHERE client = c), -1)) FROM unnest($1::text[]) AS c"
)
# SQLSTATEs that PostgreSQL raises before the commit, so the row was certainly not written. After
# any other error the outcome is unknown: Pgpool-II raises its own errors when it loses a server.
BEFORE_COMMIT = {"25006", "42P01", "53100", "55000"}

ends = threading.Event()
printing = threading.Lock()


def record(*words: object) -> None:
    line = json.dumps(words, separators=(",", ":"))
    with printing:
        print(line, flush=True)


class Late(Exception):
    """No response arrived within the timeout."""


class Session:
    """A connection with a timeout on every response, which libpq's own calls lack."""

    def __init__(self, conninfo: str) -> None:
        self.connection = psycopg.connect(conninfo, autocommit=True)
        self.raw = self.connection.pgconn

    def ask(self, sql: str, values: Sequence[str], limit_s: float) -> list[bytes]:
        """Run a statement and return its first row.

        Raises psycopg.Error, with the server's sqlstate if it sent one, and Late on timeout.
        """
        end = time.monotonic() + limit_s
        self.raw.send_query_params(sql.encode(), [value.encode() for value in values])
        row: list[bytes] | None = None
        error: str | None = None
        while True:
            unsent = self.raw.flush()
            if not self._wait_for_socket(bool(unsent), end):
                continue
            self.raw.consume_input()
            while not self.raw.is_busy():
                result = self.raw.get_result()
                # Only the end of all results proves that the commit succeeded too.
                if result is None:
                    if error is not None or row is None:
                        failure = psycopg.OperationalError(error or "no row")
                        failure.sqlstate = error
                        raise failure
                    return row
                if result.status == psycopg.pq.ExecStatus.FATAL_ERROR:
                    state = result.error_field(psycopg.pq.DiagnosticField.SQLSTATE)
                    error = state.decode() if state else "lost"
                elif result.ntuples:
                    row = [result.get_value(0, column) for column in range(result.nfields)]

    def _wait_for_socket(self, unsent: bool, end: float) -> bool:
        """Wait briefly, and tell whether the socket is readable.

        Raises Late after the deadline.
        """
        if time.monotonic() > end or ends.is_set():
            raise Late
        writable = [self.raw.socket] if unsent else []
        readable, _, _ = select.select([self.raw.socket], writable, [], 0.2)
        return bool(readable)

    def cancel(self) -> None:
        """Send a cancel request, without waiting long for a server that may be unreachable."""
        with contextlib.suppress(psycopg.Error):
            self.connection.cancel_safe(timeout=1.0)

    def close(self) -> None:
        # Avoid psycopg's close: it sends a goodbye message, which may block if the server is
        # partitioned.
        self.raw.finish()


class Client:
    """A client that reconnects after every error, and counts the failed attempts."""

    reconnect_s = PAUSE_S

    def __init__(self, name: str, conninfo: str) -> None:
        self.name = name
        self.conninfo = conninfo
        self.refused = 0
        self.said = 0.0

    def connect(self) -> Session | None:
        try:
            return Session(self.conninfo)
        except psycopg.Error as error:
            self.refused += 1
            if time.monotonic() - self.said > REFUSED_EVERY_S:
                why = error.sqlstate or str(error).strip().replace("\n", "; ")
                record("refused", self.name, time.monotonic(), self.refused, why)
                self.refused, self.said = 0, time.monotonic()
            ends.wait(self.reconnect_s)
            return None


class Writer(Client):
    def __init__(self, name: str, conninfo: str, limit_s: float) -> None:
        super().__init__(name, conninfo)
        self.limit_s = limit_s
        self.number = 0

    def run(self) -> None:
        while not ends.is_set():
            session = self.connect()
            while session is not None and not ends.is_set():
                goes_on = self.write(session)
                ends.wait(PAUSE_S)
                if not goes_on:
                    session.close()
                    session = None

    def write(self, session: Session) -> bool:
        """Write one row, and tell whether this session is still usable."""
        number, self.number = self.number, self.number + 1
        begun = time.monotonic()
        try:
            node, timeline = session.ask(WRITE, (self.name, str(number)), self.limit_s)
        except Late:
            outcome, error = "unknown", "late"
        except psycopg.Error as failure:
            error = failure.sqlstate or "lost"
            outcome = "failed" if error in BEFORE_COMMIT else "unknown"
        else:
            ended = time.monotonic()
            record("write", self.name, number, begun, ended, "ok", node.decode(), int(timeline), "")
            return True
        record("write", self.name, number, begun, time.monotonic(), outcome, "", 0, error)
        # Keep the session only after a full disk, which may pass; a standby rejects writes forever.
        return error == "53100"


class LongWriter(Writer):
    reconnect_s = RARE_RECONNECT_S


class RetryingWriter(Writer):
    """Treats a timeout as drivers do: it cancels the statement, and retries on a new session."""

    reconnect_s = RARE_RECONNECT_S
    begun = None

    def record_outcome(self, *outcome) -> None:
        record("write", self.name, self.number, self.begun, time.monotonic(), *outcome)

    def write(self, session: Session) -> bool:
        self.begun = self.begun or time.monotonic()
        try:
            node, timeline = session.ask(RETRY, (self.name, str(self.number)), self.limit_s)
        except Late:
            self.record_outcome("unknown", "", 0, "late")
            session.cancel()
            return False
        except psycopg.Error as failure:
            self.record_outcome("unknown", "", 0, failure.sqlstate or "lost")
            return False
        self.record_outcome("ok", node.decode(), int(timeline), "")
        self.number, self.begun = self.number + 1, None
        ends.wait(READ_PAUSE_S)
        return True


class Reader(Client):
    """Opens a new session for each read, because the endpoint's routing is what is being tested."""

    def __init__(self, name: str, conninfo: str, writers: Sequence[str]) -> None:
        super().__init__(name, conninfo)
        self.writers = "{" + ",".join(f'"{writer}"' for writer in writers) + "}"

    def run(self) -> None:
        while not ends.is_set():
            # A read may be as stale as the moment at which its session was opened, but no staler.
            session = self.connect()
            if session is not None:
                self.read(session)
                session.close()
                ends.wait(READ_PAUSE_S)

    def read(self, session: Session) -> None:
        begun = time.monotonic()
        try:
            node, timeline, seen = session.ask(READ, (self.writers,), SHORT_S)
        except (Late, psycopg.Error):
            return
        ended, numbers = time.monotonic(), json.loads(seen)
        record("read", self.name, begun, ended, node.decode(), int(timeline), numbers)


def main(run: str, pool: str, direct: str, proxy: str = "") -> None:
    signal.signal(signal.SIGTERM, lambda *_: ends.set())
    # A dead host sends no reply, and without these options the kernel retries for a quarter of an
    # hour.
    short = " tcp_user_timeout=2000 keepalives_idle=1 keepalives_interval=1"
    writers = [
        Writer(f"{run}/pool", pool + short, SHORT_S),
        Writer(f"{run}/direct", direct + short, SHORT_S),
        LongWriter(f"{run}/pool-long", pool, LONG_S),
        LongWriter(f"{run}/direct-long", direct, LONG_S),
        RetryingWriter(f"{run}/pool-retry", pool + short, CANCEL_AFTER_S),
        RetryingWriter(f"{run}/direct-retry", direct + short, CANCEL_AFTER_S),
    ]
    if proxy:
        writers += (
            Writer(f"{run}/proxy", proxy, SHORT_S),
            LongWriter(f"{run}/proxy-long", proxy, LONG_S),
            RetryingWriter(f"{run}/proxy-retry", proxy, CANCEL_AFTER_S),
        )
    names = [writer.name for writer in writers]
    readers = [
        Reader(f"{run}/pool-read", pool + short, names),
        Reader(f"{run}/direct-read", direct + short, names),
    ]
    runs = [*(writer.run for writer in writers), *(reader.run for reader in readers)]
    threads = [threading.Thread(target=run, daemon=True) for run in runs]
    for thread in threads:
        thread.start()
    while not ends.wait(1.0):
        pass
    for thread in threads:
        thread.join(3.0)


if __name__ == "__main__":
    main(**json.loads(sys.argv[1]))
