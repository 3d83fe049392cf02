"""A client that writes continuously, for tests and benchmarks.

It runs in a client container.
`writer.py CONNINFO TABLE [FULL_SPEED_S]` inserts one row per transaction until SIGTERM, and retries
15 ms after an error. After FULL_SPEED_S, each insert sleeps in the server: that saves most of a
core, and a statement is still in progress at almost every moment.
If a commit gets no response, the next row has a new number, so each number is acknowledged
at most once. It prints one progress line per second, and at the end a JSON document:

acknowledged: the numbers of the committed rows.
acknowledged_at: for each of those, the seconds since the start.
unknown: the numbers whose commit got no response.
gap_s: the longest time between two acknowledgements.
gap_at_s: when that gap ended, in seconds since the start.
gap_door: the server's address before that gap.
errors: the count for each SQLSTATE.
events: pairs of the seconds since 1970 and a description.
"""

from __future__ import annotations

import collections
import json
import signal
import sys
import time

import psycopg

RETRY_S = 0.015
INSERT = "INSERT INTO {} (n) VALUES (%s)"
SLOW_INSERT = "INSERT INTO {} (n) SELECT %s FROM pg_sleep(0.03)"
CREATE_TABLE = "CREATE TABLE IF NOT EXISTS {} (n bigint PRIMARY KEY, at timestamptz DEFAULT now())"


class Writer:
    """Inserts numbered rows, and records which ones were acknowledged and when."""

    def __init__(self, conninfo: str, table: str, full_speed_s: str = "inf") -> None:
        self.conninfo, self.table, self.full_speed_s = conninfo, table, float(full_speed_s)
        self.acknowledged: list[int] = []
        self.acknowledged_at: list[float] = []
        self.unknown: list[int] = []
        self.errors: collections.Counter[str] = collections.Counter()
        self.events: collections.deque[tuple[float, str]] = collections.deque(maxlen=200)
        self.gap_s = self.gap_at_s = 0.0
        self.door = self.gap_door = ""
        self.begun = self.last = time.monotonic()
        self.ends = False
        self.next = 0

    def run(self) -> None:
        signal.signal(signal.SIGTERM, self._end)
        signal.signal(signal.SIGINT, self._end)
        while not self.ends:
            try:
                with psycopg.connect(self.conninfo, autocommit=True) as connection:
                    self._note(f"connected to {connection.info.hostaddr}")
                    connection.execute("SET client_min_messages = warning")
                    if not self.acknowledged:
                        connection.execute(CREATE_TABLE.format(self.table))
                    self._write(connection)
            except psycopg.Error as error:
                self.errors[error.sqlstate or type(error).__name__] += 1
                self._note(str(error))
                time.sleep(RETRY_S)
        self._update_longest_gap(time.monotonic())  # an outage that lasts until the end counts too

    def _note(self, text: str) -> None:
        self.events.append((round(time.time(), 3), text))

    def _end(self, *_: object) -> None:
        self.ends = True

    def _write(self, connection: psycopg.Connection) -> None:
        while not self.ends:
            number, self.next = self.next, self.next + 1
            insert = INSERT if time.monotonic() - self.begun < self.full_speed_s else SLOW_INSERT
            try:
                connection.execute(insert.format(self.table), (number,))
            except psycopg.Error:
                self.unknown.append(number)
                raise
            except ValueError as error:
                # psycopg can raise this right after it prepares a statement; see
                # docs/guides/applications.md.
                self.unknown.append(number)
                raise psycopg.OperationalError(f"two answers to one statement: {error}") from error
            self._acknowledge(number, connection.info.hostaddr)

    def _update_longest_gap(self, now: float) -> None:
        """Record the time since the last acknowledgement, if it is the longest gap so far."""
        if self.acknowledged and now - self.last > self.gap_s:
            self.gap_s, self.gap_at_s = now - self.last, now - self.begun
            self.gap_door = self.door

    def _acknowledge(self, number: int, address: str) -> None:
        now = time.monotonic()
        self._update_longest_gap(now)
        self.door = address
        if not self.acknowledged or int(now) != int(self.last):
            print(f"acknowledged {number} at {time.time():.3f}", flush=True)
        self.acknowledged.append(number)
        self.acknowledged_at.append(round(now - self.begun, 4))
        self.last = now


def main() -> None:
    writer = Writer(*sys.argv[1:])
    writer.run()
    print(
        json.dumps(
            {
                "acknowledged": writer.acknowledged,
                "acknowledged_at": writer.acknowledged_at,
                "unknown": writer.unknown,
                "gap_s": writer.gap_s,
                "gap_at_s": writer.gap_at_s,
                "gap_door": writer.gap_door,
                "errors": writer.errors,
                "events": list(writer.events),
            }
        )
    )


if __name__ == "__main__":
    main()
