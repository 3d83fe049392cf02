"""A forked child promises its parent progress, through shared memory: no disk can delay that."""

from __future__ import annotations

import math
import mmap
import threading
import time

FIRST_BEAT_S = 30.0

_own: list[Deadline] = []
_promised: dict[int, float] = {}
_lock = threading.Lock()


class Deadline:
    """The time by which the child's slowest loop has promised its next `beat`."""

    def __init__(self) -> None:
        self._cell = memoryview(mmap.mmap(-1, 8)).cast("d")
        self.set(math.inf)

    def set(self, at: float) -> None:
        self._cell[0] = at

    def has_passed(self) -> bool:
        return time.monotonic() > self._cell[0]

    def adopt(self) -> None:
        """In the child: from now on, `beat` moves this deadline."""
        _own[:] = [self]


def beat(next_within_s: float) -> None:
    """Record that this thread made progress, and will again within that time."""
    with _lock:
        _promised[threading.get_ident()] = time.monotonic() + next_within_s
        for deadline in _own:
            deadline.set(min(_promised.values()))


def still_waiting() -> None:
    """A thread that has promised progress is in a wait that has its own time limit."""
    if threading.get_ident() in _promised:
        beat(FIRST_BEAT_S)
