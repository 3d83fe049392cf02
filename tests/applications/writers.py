"""Runs a writer program per database driver, with the settings of docs/reference/drivers.md."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
import tempfile
import textwrap
import threading
import time
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Any

from pgha.images.inputs import base_name
from pgha.settings.load import Settings
from tests.client.client import docker
from tests.integration.c_images import build_once

HERE = Path(__file__).parent
DOCUMENT = HERE.parents[1] / "docs" / "reference" / "drivers.md"
IMAGE = "pgha-test-applications"
NOT_IN_THE_IMAGE = ("__pycache__", "default_pools", "regression")
BUILD_S = 900.0


@dataclass(frozen=True)
class Driver:
    """A database driver and its writer program.

    files: the program's files that contain the manual's code blocks.
    doors: the endpoints through which the driver is tested.
    """

    name: str
    command: tuple[str, ...]
    files: tuple[str, ...]
    doors: tuple[str, ...] = ("db", "direct")

    def __str__(self) -> str:
        return self.name


def _python(name: str) -> Driver:
    file = f"with_{name}.py"
    return Driver(name, ("python3", f"/writers/{file}"), (file,))


DRIVERS = (
    _python("psycopg"),
    _python("psycopg2"),
    Driver("jdbc", ("java", "WithJdbc"), ("WithJdbc.java",)),
    _python("asyncpg"),
    Driver(
        "node_postgres",
        ("node", "/writers/with_node_postgres.js"),
        ("with_node_postgres.js",),
        doors=("db",),
    ),
    Driver(
        "rails",
        ("ruby", "/writers/with_rails.rb"),
        ("with_rails.rb", "database.yml"),
    ),
    _python("django"),
    _python("sqlalchemy"),
    Driver("pgx", ("/writers/with_pgx",), ("with_pgx.go",)),
)


def blocks(text: str) -> list[str]:
    """Return the fenced code blocks of a Markdown document."""
    return re.findall(r"^```\w*\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)


def sections() -> dict[str, str]:
    """Return the manual's sections, keyed by heading."""
    _, *found = re.split(r"^## ", DOCUMENT.read_text(), flags=re.MULTILINE)
    return {title: text for title, _, text in (part.partition("\n") for part in found)}


def container_options() -> tuple[str, ...]:
    """Return the DNS and sysctl options from the manual's `docker run` example."""
    (run,) = (block for block in blocks(DOCUMENT.read_text()) if block.startswith("docker run "))
    words = shlex.split(run)
    wanted = ("--dns-opt", "--sysctl")
    return tuple(w for pair in pairwise(words) if pair[0] in wanted for w in pair)


def build(settings: Settings) -> None:
    """Build the drivers' image on this machine's Docker engine, unless it is up to date."""
    with tempfile.TemporaryDirectory() as directory:
        unused = shutil.ignore_patterns(*NOT_IN_THE_IMAGE)
        context = shutil.copytree(HERE, Path(directory, "context"), ignore=unused)
        # Debian's Node.js is older than the one that users have, so the image gets this machine's.
        node = shutil.copy(_node_executable(), context / "node")
        files = (context / "Dockerfile", node, *context.glob("*/*"))
        build_once(IMAGE, context, files, BASE=base_name(settings))


def _node_executable() -> str:
    wanted = int((HERE.parents[1] / ".node-version").read_text())
    needs = f"The drivers' tests need Node.js {wanted} or later on PATH."
    assert shutil.which("node"), needs
    # On PATH may be only a version manager's script.
    script = "process.versions.node + ' ' + process.execPath"
    version, path = subprocess.check_output(("node", "-p", script), text=True).split(maxsplit=1)
    assert int(version.partition(".")[0]) >= wanted, f"{needs} It has {version}."
    return path.strip()


def source_contains_block(block: str, source: str) -> bool:
    """Tell whether the source contains the block's lines consecutively, at any indentation."""
    return textwrap.dedent(block).strip() in _without_indent(block, source)


def _without_indent(block: str, source: str) -> str:
    first = textwrap.dedent(block).strip().splitlines()[0]
    for line in source.splitlines():
        if line.strip() == first:
            indent = line[: len(line) - len(line.lstrip())]
            return re.sub(rf"^{indent}", "", source, flags=re.MULTILINE)
    return ""


class Writing:
    """A writer's container, and each line that it has printed, with its arrival time."""

    def __init__(self, driver: Driver, door: str, name: str, network: str, passwords: Path) -> None:
        self.door = door
        # All drivers write to one table, so each has its own range of row numbers.
        first = str(DRIVERS.index(driver) * 1_000_000)
        self.name = name
        self.said: list[tuple[float, dict[str, Any]]] = []
        options = (
            *("--rm", "--init", "--name", name, "--network", network),
            *("--volume", f"{passwords}:/root/.pgpass:ro"),
            *container_options(),
        )
        self._process = subprocess.Popen(
            docker.words("run", *options, IMAGE, *driver.command, door, first),
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self._threads = [
            threading.Thread(target=self._collect_stdout),
            threading.Thread(target=self._collect_stderr),
        ]
        self.complaints = ""
        for thread in self._threads:
            thread.start()

    def _collect_stdout(self) -> None:
        assert self._process.stdout is not None
        for line in self._process.stdout:
            self.said.append((time.monotonic(), json.loads(line)))

    def _collect_stderr(self) -> None:
        assert self._process.stderr is not None
        self.complaints = self._process.stderr.read()

    def writes_since(self, when: float) -> bool:
        """Tell whether a row was acknowledged after `when`.

        Raises AssertionError if the program has exited.
        """
        code = self._process.poll()
        assert code is None, f"{self.name} ended with {code}: {self.complaints}"
        return any("acknowledged" in what and at > when for at, what in reversed(self.said))

    def stop(self) -> None:
        docker("rm", "-f", self.name, check=False)
        self._process.wait(timeout=30.0)
        for thread in self._threads:
            thread.join(timeout=30.0)

    @property
    def acknowledged(self) -> set[int]:
        return {what["acknowledged"] for _, what in self.said if "acknowledged" in what}

    def gap_s(self, since: float) -> float:
        """Return the longest time between two acknowledged rows that has ended after `since`."""
        times = [at for at, what in self.said if "acknowledged" in what]
        return max(after - before for before, after in pairwise(times) if after > since)

    def lost(self, since: float) -> list[str]:
        """Return the driver's distinct errors for lost sessions, in order of first occurrence."""
        errors = (what for at, what in self.said if at > since and "lost" in what)
        return list(dict.fromkeys(f"{e['lost']} {e['sqlstate'] or ''}".strip() for e in errors))
