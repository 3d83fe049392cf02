"""A user's project directory, in which real `inv`, `fab` and `pgha` processes run."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from tests.integration import forked

CHECKOUT = Path(__file__).resolve().parents[3]
VENV_BIN = Path(sys.executable).parent
LIMIT_S = 30.0
PGHA = f"""#!{sys.executable}
from pgha.tasks.program import main
main()
"""
MOUNTED = """
from invoke import Collection, task
from pgha.tasks import namespace as cluster

@task
def mine(c):
    print("mine ran")

namespace = Collection(mine)
namespace.add_collection(cluster, name="db")
"""


class Workspace:
    """An operator's working directory with pgha's tasks, two env files and no Docker."""

    def __init__(self, root: Path) -> None:
        self.root, self.bin = root / "desk", root / "bin"
        (self.root / "env").mkdir(parents=True)
        self.bin.mkdir()
        for name in ("default", "prod"):
            text = f"COMPOSE_PROJECT_NAME=traps-{os.getpid()}-{name}\n"
            (self.root / "env" / f"{name}.env").write_text(text)
        for name in ("tasks.py", "fabfile.py"):
            (self.root / name).write_text("from pgha.tasks import namespace as namespace\n")
        (self.bin / "pgha").write_text(PGHA)
        (self.bin / "pgha").chmod(0o755)
        self.environ = {
            "PATH": str(self.bin),
            "PYTHONPATH": str(CHECKOUT),
            "HOME": str(root),
            "TMPDIR": str(root),
            "LANG": "C.UTF-8",
            "TERM": "xterm",
            "DOCKER_HOST": f"unix://{root}/no-engine",
        }

    def mount(self, tasks: str = MOUNTED) -> None:
        """Add pgha's tasks to a user's own collection, and write a db_ctl.sh-style env.sh."""
        for name in ("tasks.py", "fabfile.py"):
            (self.root / name).write_text(tasks)
        (self.root / "env.sh").write_text("export PGPORT=5433\n")

    def hanging_docker(self) -> Path:
        """Install a Docker client that hangs, and return the file that it creates on starting."""
        started = self.root / "docker-started"
        docker = self.bin / "docker"
        docker.write_text(f"#!/bin/sh\n: > {started}\nexec /bin/sleep 300\n")
        docker.chmod(0o755)
        return started

    def argv(self, words: Sequence[str]) -> list[str]:
        program = self.bin / words[0]
        return [str(program if program.exists() else VENV_BIN / words[0]), *words[1:]]

    def run(
        self, *words: str, cwd: Path | None = None, **environ: str
    ) -> subprocess.CompletedProcess[str]:
        """Run a program in a fork of an interpreter that has already imported its libraries."""
        script, *rest = self.argv(words)
        env = {**self.environ, **environ}
        done = forked.inv(rest, cwd=cwd or self.root, env=env, limit_s=LIMIT_S, script=Path(script))
        return subprocess.CompletedProcess(words, done.code, done.stdout, done.stderr)

    def spawn(self, *words: str, **environ: str) -> subprocess.CompletedProcess[str]:
        """Run a program in a new interpreter, if its start, its imports or its exit matter."""
        return subprocess.run(
            self.argv(words),
            cwd=self.root,
            env={**self.environ, **environ},
            input="",
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )

    def start(self, *words: str, **environ: str) -> subprocess.Popen[str]:
        return subprocess.Popen(
            self.argv(words),
            cwd=self.root,
            env={**self.environ, **environ},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )


@pytest.fixture
def desk(tmp_path: Path) -> Iterator[Workspace]:
    yield Workspace(tmp_path)
    for name in ("default", "prod"):
        Path(f"/tmp/pgha-traps-{os.getpid()}-{name}.lock").unlink(missing_ok=True)


def assert_usage_error(done: subprocess.CompletedProcess[str], *expected: str) -> None:
    assert done.returncode == 2, done
    assert "Traceback" not in done.stderr
    for words in expected:
        assert words in done.stderr
