"""A server that is held still: its processes neither run nor answer, and nothing of theirs is lost.

It is for a primary that was asleep with its whole node. Whether it still leads is asked first; its
sessions find out nothing but that they waited.
"""

from __future__ import annotations

import contextlib
import signal
from collections.abc import Iterator
from pathlib import Path

from pgha.node import process


def begin(postmaster: int) -> None:
    """It first: from then on it has no new children."""
    process.send(postmaster, signal.SIGSTOP)
    for child in _children(postmaster):
        process.send(child, signal.SIGSTOP)


def end(postmaster: int) -> None:
    """They go on. Whoever was sent another signal meanwhile obeys that first."""
    for child in _children(postmaster):
        process.send(child, signal.SIGCONT)
    process.send(postmaster, signal.SIGCONT)


def holds(postmaster: int) -> bool:
    """Whether that process is held still, by whomever."""
    return _stat(postmaster)[:1] == ["T"]


def _children(postmaster: int) -> Iterator[int]:
    """Told by their parent: one that has just begun has no title yet."""
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit() and _stat(int(entry.name))[1:2] == [str(postmaster)]:
            yield int(entry.name)


def _stat(pid: int) -> list[str]:
    """What the kernel says of a process, from its state on (proc(5)); empty where it is gone."""
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return []
