"""Runs `inv` in a forked process, to save the time that its imports take.

A multiprocessing fork server has the modules preloaded, and forks for each command.
tests/integration/cli/test_invoke_pitfalls.py starts `inv` as a shell does.
"""

from __future__ import annotations

import atexit
import json
import multiprocessing
import os
import runpy
import sys
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from multiprocessing.connection import wait
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from tests.completion import record_command

# A command imports its procedure only when it runs, which costs up to half a second.
_ROOT = Path(__file__).parents[2]
_PROCEDURES = [
    ".".join(file.relative_to(_ROOT).with_suffix("").parts)
    for file in _ROOT.glob("pgha/cluster/procedures/*/[a-z]*.py")
]
_SERVER = multiprocessing.get_context("forkserver")
_SERVER.set_forkserver_preload(
    [
        "invoke.main",
        "fabric.main",
        "pgha.tasks",
        "pgha.tasks.program",
        "pgha.hosts.ssh.connect",
        "rich.progress",
        "rich.table",
        *_PROCEDURES,
        __name__,
    ]
)


# Starting a process polls for ended ones, which two threads must not do at once (multiprocessing's
# Popen.poll).
_ONE_AT_A_TIME = threading.Lock()
STREAMS = ("stdin", "stdout", "stderr")


@dataclass(frozen=True)
class Done:
    """The result of a command.

    The exit code is also 137 if the command timed out.
    """

    code: int
    stdout: str
    stderr: str

    @property
    def json(self) -> Any:
        return json.loads(self.stdout)


def inv(
    words: Sequence[str],
    *,
    cwd: Path,
    env: Mapping[str, str],
    stdin: str = "",
    limit_s: float,
    script: Path | None = None,
) -> Done:
    """Run `inv WORDS` in a directory, with exactly this environment.

    script: a Python program to run instead of `inv`.
    """
    with TemporaryDirectory() as folder:
        place = Path(folder)
        for name in STREAMS:
            Path(place, name).write_text(stdin if name == "stdin" else "", newline="")
        process = _SERVER.Process(
            target=_run_inv_in_child, args=(list(words), cwd, dict(env), place, script)
        )
        with _ONE_AT_A_TIME:
            process.start()
        if not wait([process.sentinel], limit_s):
            process.kill()
            wait([process.sentinel])
        with _ONE_AT_A_TIME:
            code = process.exitcode
        assert code is not None
        if not script:
            record_command(words, code, env)
        return Done(
            code if code >= 0 else 128 - code,
            Path(place, "stdout").read_bytes().decode(),
            Path(place, "stderr").read_bytes().decode(),
        )


def _run_inv_in_child(
    words: list[str], cwd: Path, env: dict[str, str], place: Path, script: Path | None
) -> None:
    """Set up this process like a new interpreter, then do what `python -m invoke` does."""
    os.environ.clear()
    os.environ.update(env)
    os.chdir(cwd)
    sys.path.insert(0, str(cwd))
    for number, name in enumerate(STREAMS):
        opened = os.open(place / name, os.O_RDWR | os.O_APPEND)
        os.dup2(opened, number)
        os.close(opened)
    sys.stdin = os.fdopen(0, "r", encoding="utf-8", errors="surrogateescape", closefd=False)
    sys.stdout = os.fdopen(1, "w", encoding="utf-8", closefd=False)
    sys.stderr = os.fdopen(2, "w", encoding="utf-8", errors="backslashreplace", closefd=False)
    sys.argv = [str(script or "inv"), *words]
    try:
        if script:
            runpy.run_path(str(script), run_name="__main__")
        else:
            _program().run()
    finally:
        atexit._run_exitfuncs()


def _program() -> Any:
    from invoke.main import program

    return program
