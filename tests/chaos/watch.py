"""Records a cluster's behaviour during faults: clients on both endpoints, a probe on each node.

A Watch writes its records (see history.py) to a directory. The clients run in the client container,
and the probes in the data nodes' containers; each is restarted when its container is. The records
are streamed out through `docker exec`, so those from before a container died are kept.
"""

from __future__ import annotations

import json
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import IO

from pgha.messages.errors import Failed
from pgha.waiting import wait_until
from tests.chaos.history import History, Record, Write, parse_record
from tests.client import client as client_module
from tests.client.client import Client, Engine

CLIENTS = Path(client_module.__file__).with_name("chaos_clients.py")
PROBE = Path(__file__).with_name("probe.py")
TABLE = (
    "CREATE TABLE IF NOT EXISTS chaos (client text, n bigint);"
    # The index is not unique: a duplicate row must be detected, not rejected.
    "CREATE INDEX IF NOT EXISTS chaos_n ON chaos (client, n);"
    "CREATE UNIQUE INDEX IF NOT EXISTS chaos_retry ON chaos (client, n) WHERE client ~ '-retry$'"
)
FIRST_ANSWERS_S = 180.0
RESTART_CHECK_S = 0.3
EXITS_S = 10.0


@dataclass
class RecordingScript:
    """A script that runs in a container, and the file that collects its output."""

    engine: Engine
    container: str
    user: str
    script: Path
    argument: str
    file: IO[bytes]
    process: subprocess.Popen[bytes] | None = None

    def ensure_running(self) -> None:
        """Start the script unless it is running.

        If the container is down or paused, a later call will start it.
        """
        if self.process is not None and self.process.poll() is None:
            return
        words = self.engine.words("exec", "-i", "-u", self.user, self.container)
        # Terminate any truncated line, so that it does not swallow the next one.
        self.file.write(b"\n" if self.file.tell() else b"")
        self.file.flush()
        with self.script.open("rb") as script:
            self.process = subprocess.Popen(
                (*words, "python3", "-u", "-", self.argument),
                stdin=script,
                stdout=self.file,
                stderr=subprocess.DEVNULL,
                # Ctrl-C must reach only the process that evaluates the records.
                start_new_session=True,
            )

    def stop(self, pattern: str) -> None:
        """Terminate the script, whose command line matches `pattern`, and close its file."""
        self.engine("exec", self.container, "pkill", "-TERM", "-f", pattern, check=False)
        if self.process is not None:
            try:
                self.process.wait(timeout=EXITS_S)
            except subprocess.TimeoutExpired:
                self.process.kill()
        self.file.close()


class Watch:
    """Records everything that the clients and probes observe between `start` and `stop`."""

    def __init__(
        self, client: Client, run: str, directory: Path, engine_of: Callable[[str], Engine]
    ) -> None:
        """Prepare a watch without starting it.

        run: becomes part of the clients' names, so that several runs can share a table.
        directory: for the records; it is created here.
        engine_of: returns the Docker engine that runs a node's container, by node name.
        """
        self.client, self._engine_of = client, engine_of
        self.run = run
        self.directory = directory
        self._sources: list[RecordingScript] = []
        self._ended = threading.Event()
        self._tender = threading.Thread(target=self._keep_scripts_running, daemon=True)
        self._records: list[Record] = []
        self._read_to: dict[Path, int] = {}
        directory.mkdir(parents=True)

    @property
    def doors(self) -> tuple[str, ...]:
        return ("direct", "pool", *["proxy"] * self.client.settings.local_proxy)

    def start(self) -> None:
        """Start recording, and wait for an acknowledged write on each endpoint.

        Raises AssertionError on timeout.
        """
        client = self.client
        client.psql(TABLE, door=False)
        settings, nodes = client.settings, client.topology.data_nodes
        doors = {"pool": client.conninfo(), "direct": client.conninfo(door=False)}
        about: dict[str, object] = {"run": self.run, **doors}
        if settings.local_proxy:
            # The printed URL has no timeouts.
            proxy = f"host={client.topology.cluster}-proxy port={settings.pgpool_port}"
            about["proxy"] = f"{proxy} user={settings.postgres_user} dbname=postgres"
        self._add_script("clients", client.docker, client.name, "root", CLIENTS, about)
        place = {"port": settings.pgport, "user": settings.postgres_user}
        for node in nodes:
            engine, about = self._engine_of(node.name), {"run": self.run, **place}
            self._add_script(f"probe-{node.name}", engine, node.container, "postgres", PROBE, about)
        self._tender.start()
        self.writes_go_on_at(self.doors, timeout_s=FIRST_ANSWERS_S)

    def stop(self) -> History:
        """Stop the clients and probes, and return everything that was recorded."""
        self._ended.set()
        if self._tender.is_alive():
            self._tender.join()
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda source: source.stop(f'"run": "{self.run}"'), self._sources))
        return self.history()

    def close(self) -> None:
        """Stop the watch, for `contextlib.closing`."""
        self.stop()

    def history(self) -> History:
        """Return everything recorded so far."""
        for source in self._sources:
            path = Path(source.file.name)
            with path.open("rb") as file:
                file.seek(self._read_to.get(path, 0))
                whole = file.read().rpartition(b"\n")[0]
            self._read_to[path] = self._read_to.get(path, 0) + len(whole)
            found = (parse_record(line) for line in whole.decode().splitlines() if line)
            self._records += [record for record in found if record is not None]
        return History.of(self._records)

    def acknowledged_since(self, since: float, door: str) -> list[Write]:
        """Return the acknowledged writes that began after `since`.

        door: only those of this endpoint's client; "": those of all clients and probes.
        """
        found = [w for w in self.history().acknowledged if w.begun > since]
        return [w for w in found if not door or w.client == f"{self.run}/{door}"]

    def writes_go_on(self, door: str = "direct", *, timeout_s: float, on: str = "") -> Write:
        """Wait for a write that begins from now on and is acknowledged, and return it.

        on: the node that must acknowledge it; "": any node.
        """
        since = time.monotonic()
        found = until(
            lambda: [w for w in self.acknowledged_since(since, door) if on in ("", w.node)],
            timeout_s=timeout_s,
            what=f"a write through the {door} door is acknowledged {on and 'by ' + on}",
        )
        return found[0]

    def writes_go_on_at(self, doors: Sequence[str], *, timeout_s: float) -> None:
        """Wait until each endpoint has acknowledged a write that begins from now on."""
        since = time.monotonic()
        for door in doors:
            until(
                partial(self.acknowledged_since, since, door),
                timeout_s=timeout_s,
                what=f"a write through the {door} door is acknowledged",
            )

    def nothing_is_acknowledged(self, *, for_s: float) -> None:
        """Assert that no write that begins within the next `for_s` seconds is acknowledged."""
        since = time.monotonic()
        while time.monotonic() < since + for_s:
            writes = [w for w in self.history().acknowledged if w.begun > since]
            assert not writes, f"acknowledged though no majority is there: {writes[0]}"
            time.sleep(0.2)

    def rows(self) -> dict[tuple[str, int], int]:
        """Return how often each of this run's rows is in the database, by client and number."""
        sql = (
            f"SELECT client || ' ' || n || ' ' || count(*) FROM chaos"
            f" WHERE client LIKE '{self.run}/%' GROUP BY client, n"
        )
        rows = (line.split() for line in self.client.psql(sql, door=False).splitlines())
        return {(client, int(number)): int(times) for client, number, times in rows}

    def _add_script(
        self,
        name: str,
        engine: Engine,
        container: str,
        user: str,
        script: Path,
        argument: dict[str, object],
    ) -> None:
        file = (self.directory / f"{name}.jsonl").open("ab")
        self._sources.append(
            RecordingScript(engine, container, user, script, json.dumps(argument), file)
        )

    def _keep_scripts_running(self) -> None:
        while True:
            for source in self._sources:
                source.ensure_running()
            if self._ended.wait(RESTART_CHECK_S):
                return


def until[T](condition: Callable[[], T], *, timeout_s: float, what: str, pause_s: float = 0.1) -> T:
    """Wait until a condition is true, and return its value.

    Raises AssertionError with the last observation on timeout.
    """
    try:
        return wait_until(condition, timeout_s=timeout_s, what=what, pause_s=pause_s)
    except Failed as error:
        raise AssertionError(f"{error.message} {' '.join(error.details)[:2000]}") from None
