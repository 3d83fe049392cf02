"""Runs commands on a pseudo-terminal, and reads their output."""

from __future__ import annotations

import contextlib
import fcntl
import os
import pty
import select
import subprocess
import termios
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

LIMIT_S = 60.0


def start_on_terminal(
    argv: Sequence[str], place: Path, environ: Mapping[str, str]
) -> tuple[int, subprocess.Popen[bytes]]:
    """Start a command on a new terminal; return the master side and the process.

    The caller closes the master side.
    """
    ours, theirs = pty.openpty()
    process = subprocess.Popen(
        argv,
        cwd=place,
        env={**environ, "COLUMNS": "80"},
        stdin=theirs,
        stdout=theirs,
        stderr=theirs,
        start_new_session=True,
        preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0),
    )
    os.close(theirs)
    return ours, process


@contextlib.contextmanager
def at_a_terminal(
    argv: Sequence[str], cwd: Path, environ: Mapping[str, str]
) -> Iterator[tuple[int, subprocess.Popen[bytes]]]:
    """Run a command on a new terminal for the duration of the block."""
    ours, process = start_on_terminal(argv, cwd, environ)
    try:
        yield ours, process
    finally:
        if process.poll() is None:
            process.kill()
        process.wait()
        os.close(ours)


def read_until(terminal: int, expected: bytes, *, may_end: bool = False) -> bytes:
    """Read the terminal's output until `expected` appears, or to the end if that is empty.

    may_end: the output may also end without it.
    """
    seen, deadline = b"", time.monotonic() + LIMIT_S
    while not expected or expected not in seen:
        ready, _, _ = select.select([terminal], [], [], max(0.0, deadline - time.monotonic()))
        assert ready, seen
        try:
            chunk = os.read(terminal, 4096)
        except OSError:  # the other end was closed
            chunk = b""
        if not chunk:
            assert may_end or not expected, seen
            return seen
        seen += chunk
    return seen
