"""A client container for tests and benchmarks: runs psql and a writer against a cluster."""

from __future__ import annotations

import json
import os
import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from pgha.images.inputs import image_name
from pgha.settings.load import Settings
from pgha.settings.topology import topology
from tests.client.engine import Engine, copy_image, docker
from tests.integration.image import IMAGE, VERSION

__all__ = ["Client", "Engine", "Writing", "Written", "docker"]

HERE = Path(__file__).parent
FIRST_WRITE_S = 30.0


@dataclass(frozen=True)
class Written:
    """The results of one run of the writer.

    acknowledged: the row numbers whose commit was acknowledged.
    unknown: the row numbers whose outcome is unknown.
    gap_s: the longest time between two acknowledgements.
    gap_door: the address of the server that the writer was connected to when that gap began.
    table: the table that holds the rows.
    acknowledged_at: the time of each acknowledgement, in seconds since the writer started.
    """

    acknowledged: tuple[int, ...]
    unknown: tuple[int, ...]
    gap_s: float
    gap_at_s: float
    gap_door: str
    errors: dict[str, int]
    events: tuple[tuple[float, str], ...]
    table: str = "written"
    acknowledged_at: tuple[float, ...] = ()


def client_image(settings: Settings) -> str:
    """Build the client's image on this machine's Docker engine, and return its name.

    Clusters with images of their own share it, since its packages take a minute to install.
    """
    shares = str(settings.postgres_version) == VERSION and docker("image", "ls", "-q", IMAGE)
    image = f"pgha-test-client:{settings.postgres_version}"
    node = f"NODE_IMAGE={IMAGE if shares else image_name(settings)}"
    docker("build", "-q", "-t", image, "--build-arg", node, str(HERE), timeout_s=600.0)
    return image


class Client:
    """A container on the frontend network, with the superuser's password in its pgpass."""

    def __init__(self, settings: Settings, name: str, engine: Engine = docker) -> None:
        """Create the client without starting it.

        engine: the Docker engine on which the container runs.
        """
        self.docker = engine
        self.settings = settings
        self.topology = topology(settings)
        self.name = name
        # The role to log in as if a call names none; "": the superuser.
        self.user = ""
        # Overrides the hosts to connect to, as libpq keywords.
        self.where = ""

    def start(self) -> None:
        """Build the client's image and start its container, replacing any leftover one."""
        image = client_image(self.settings)
        copy_image(image, self.docker)
        self.remove()
        self.docker("run", "-d", "--name", self.name, *self._network(), image)
        self.add_password(self.settings.postgres_user, self.settings.postgres_password.reveal())

    def _network(self) -> tuple[str, ...]:
        # Shorten the DNS timeout: a dead node's name is forwarded to this machine's name servers
        # (docs/guides/applications.md).
        return ("--network", self.topology.frontend_network, "--dns-opt", "timeout:1")

    def add_password(self, user: str, password: str) -> None:
        """Add a role's password to the client's pgpass, so that it can log in as that role."""
        # The first matching line wins, so a new password goes before the old one.
        script = "umask 077; cd; touch .pgpass; { cat; cat .pgpass; } > .new; mv .new .pgpass"
        line = f"*:*:*:{user}:{password}\n"
        self.docker("exec", "-i", self.name, "sh", "-c", script, stdin=line)

    def remove(self) -> None:
        self.docker("rm", "-f", self.name, check=False)

    def conninfo(self, *, door: bool = True, user: str = "") -> str:
        """Return a libpq connection string.

        door: connect through the cluster's alias and Pgpool-II; otherwise directly to whichever
            data node is read-write.
        """
        hosts = ",".join(n.name for n in self.topology.data_nodes)
        where = (
            f"host={self.topology.alias} port={self.settings.pgpool_port}"
            if door
            else f"host={hosts} port={self.settings.pgport} target_session_attrs=read-write"
        )
        user = user or self.user or self.settings.postgres_user
        # The timeouts of `dsn --fail-fast`, which limit how long clients wait for a lost host.
        limits = "connect_timeout=2 keepalives_idle=1 keepalives_interval=1 tcp_user_timeout=1000"
        return f"{self.where or where} user={user} dbname=postgres {limits}"

    def psql(self, sql: str, *, door: bool = True, user: str = "", password: str = "") -> str:
        """Run SQL and return its rows, with fields separated by `|`.

        Raises AssertionError.
        """
        words = ["exec", "-i"]
        if password:
            # Pass the password through stdin, so that it is in no argument or container variable.
            script = 'read -r PGPASSWORD; export PGPASSWORD; exec psql "$@"'
            inner: tuple[str, ...] = ("sh", "-c", script, "psql")
            stdin = f"{password}\n{sql}"
        else:
            inner, stdin = ("psql",), sql
        words += [self.name, *inner, "-XAtq", "-v", "ON_ERROR_STOP=1"]
        return self.docker(*words, self.conninfo(door=door, user=user), stdin=stdin).strip()

    def begin(self, sql: str, *, door: bool = True) -> subprocess.Popen[bytes]:
        """Start a statement in the background.

        The caller must wait for the process.
        """
        words = ("exec", self.name, "psql", "-XAtq", self.conninfo(door=door), "-c", sql)
        quiet = subprocess.DEVNULL
        return subprocess.Popen(self.docker.words(*words), stdout=quiet, stderr=quiet)

    @contextmanager
    def writing(
        self, *, door: bool = True, user: str = "", table: str = "written", uri: str = ""
    ) -> Iterator[Writing]:
        """Run a writer for the duration of the `with` block; its result is available afterwards.

        uri: the connection string to use instead of `conninfo`.
        """
        writing = Writing(self, door, uri or self.conninfo(door=door, user=user), table)
        try:
            writing.start()
            yield writing
        finally:
            writing.stop()

    def lost(self, written: Written, *, door: bool = True) -> list[int]:
        """Return the acknowledged rows that are missing from the database."""
        rows = self.psql(f"SELECT n FROM {written.table}", door=door).split()
        return sorted(set(written.acknowledged) - {int(row) for row in rows})


class Writing:
    """One run of tests/client/writer.py in the client's container."""

    # Benchmarks keep this; tests/conftest.py lowers it.
    full_speed_s = float("inf")

    def __init__(self, client: Client, door: bool, conninfo: str, table: str) -> None:
        self._client = client
        self._door = door
        self._conninfo, self._table = conninfo, table
        self._process: subprocess.Popen[str] | None = None
        self.written: Written | None = None

    def start(self) -> None:
        """Start the writer, and wait for its first acknowledged row.

        Raises AssertionError.
        """
        # Each run begins with an empty table.
        self._client.psql(f"DROP TABLE IF EXISTS {self._table}", door=self._door)
        inner = ("python3", "/client/writer.py", self._conninfo, self._table)
        inner += (str(self.full_speed_s),)
        words = self._client.docker.words("exec", self._client.name, *inner)
        # If Ctrl-C reached it, the error of `stop` would replace the interruption.
        self._process = subprocess.Popen(words, stdout=subprocess.PIPE, text=True, process_group=0)
        self.acknowledged_after(0.0, timeout_s=FIRST_WRITE_S)

    def acknowledged_after(self, since: float, *, timeout_s: float) -> None:
        """Wait for a row that is acknowledged after `since`, in seconds since 1970.

        The writer reports one row each second. Raises AssertionError on timeout.
        """
        writes = self.writes_after(since, timeout_s=timeout_s)
        assert writes, f"nothing was acknowledged within {timeout_s} s"

    def writes_after(self, since: float, *, timeout_s: float) -> bool:
        """Like `acknowledged_after`, but tell whether there was such a row instead of raising."""
        assert self._process is not None
        assert self._process.stdout is not None
        os.set_blocking(self._process.stdout.fileno(), False)
        end = time.monotonic() + timeout_s
        while True:
            found = any(
                _parse_acknowledged_time(line) > since
                for line in iter(self._process.stdout.readline, "")
            )
            if found or time.monotonic() > end:
                os.set_blocking(self._process.stdout.fileno(), True)
                return found
            assert self._process.poll() is None, "the writer ended"
            time.sleep(0.02)

    def stop(self) -> None:
        """Stop the writer and read its result."""
        if self._process is None:
            return
        own = f"writer.py .* {self._table} {self.full_speed_s}$"
        end = ("exec", self._client.name, "pkill", "-TERM", "-f", own)
        self._client.docker(*end, check=False)
        out, _ = self._process.communicate(timeout=60.0)
        last: dict[str, Any] = json.loads(out.splitlines()[-1])
        self.written = Written(
            tuple(last["acknowledged"]),
            tuple(last["unknown"]),
            last["gap_s"],
            last["gap_at_s"],
            last["gap_door"],
            last["errors"],
            tuple((at, what) for at, what in last["events"]),
            self._table,
            tuple(last["acknowledged_at"]),
        )


def _parse_acknowledged_time(line: str) -> float:
    """Return the time in a writer's line "acknowledged 7 at 1767225600.123"; 0 if it has none."""
    found = re.search(r" at ([\d.]+)$", line)
    return float(found[1]) if found else 0.0
