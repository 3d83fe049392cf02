"""Read process states from /proc (proc(5)), and resume processes that were stopped."""

from __future__ import annotations

import os
import re
import signal
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from pgha.node.supervision.hangs import Sample

RESUME_AFTER_S = 20.0


def read(path: str) -> str:
    """Return the start of a file below /proc; "" if its process has exited."""
    try:
        with open(f"/proc/{path}", "rb", buffering=0) as file:
            # Stay below the image's MALLOC_MMAP_THRESHOLD_, or each read would map its buffer.
            return file.read(65536).decode(errors="replace")
    except OSError:
        return ""


def _stat_fields(path: str) -> list[str]:
    """Return the fields of /proc/PID/stat from the state on; only "X" if the process has exited."""
    return read(f"{path}/stat").rpartition(")")[2].split() or ["X"]


def state(pid: int) -> str:
    """Return a process's state letter: T if it is stopped, Z or X if it has exited."""
    return _stat_fields(str(pid))[0]


def sockets(pid: int) -> frozenset[str]:
    """Return the sockets that a stopped or waiting process has open, as `socket:[INODE]`."""
    try:
        files = [os.readlink(entry.path) for entry in os.scandir(f"/proc/{pid}/fd")]
    except (FileNotFoundError, ProcessLookupError, PermissionError):  # it has exited
        return frozenset()
    return frozenset(name for name in files if name.startswith("socket:"))


def established_sockets() -> frozenset[str]:
    """Return the container's TCP sockets that neither end has closed, named as by `sockets`."""
    lines = (
        line for file in Path("/proc/net").glob("tcp*") for line in file.read_text().splitlines()
    )
    return frozenset(f"socket:[{row[9]}]" for row in map(str.split, lines) if row[3] == "01")


def _threads(pid: int) -> list[str]:
    try:
        return [f"{pid}/task/{each}" for each in os.listdir(f"/proc/{pid}/task")]
    except (FileNotFoundError, ProcessLookupError):
        return []


def is_runnable(pid: int) -> bool:
    """Tell whether a thread of a process is running, or waiting for a CPU."""
    return any(_stat_fields(thread)[0] == "R" for thread in _threads(pid))


def sample(pid: int, *, waits_for_children: bool = False) -> Sample:
    """Return whether a process is busy, and its CPU time.

    waits_for_children: also count it as busy while it has a child, whose run time it limits itself.
    """
    threads = _threads(pid)
    busy = any(_stat_fields(thread)[0] in "RD" for thread in threads)
    if waits_for_children and not busy:
        children = (child for thread in threads for child in read(f"{thread}/children").split())
        busy = any(_stat_fields(child)[0] not in "ZX" for child in children)
    return Sample(busy, sum(map(int, _stat_fields(str(pid))[11:13])) / os.sysconf("SC_CLK_TCK"))


def count_child_faults(pid: int) -> int:
    """Return the minor page faults of a process's children that have exited."""
    return sum(map(int, _stat_fields(str(pid))[8:9]))


def count_wakeups(pid: int) -> int:
    """Return how often the process has gone to sleep. An event loop with a timer keeps doing so."""
    found = re.search(r"^voluntary_ctxt_switches:\s*(\d+)", read(f"{pid}/status"), re.MULTILINE)
    return int(found[1]) if found else 0


def children(pid: int) -> list[int]:
    """Return the IDs of a process's children, found by parent ID: a new one has no title yet."""
    pids = filter(str.isdigit, os.listdir("/proc"))
    return [int(each) for each in pids if _stat_fields(each)[1:2] == [str(pid)]]


def process_tree(pid: int) -> list[int]:
    """Return the IDs of a process and all its descendants."""
    children = dict[str, list[int]]()
    for each in filter(str.isdigit, os.listdir("/proc")):
        for parent in _stat_fields(each)[1:2]:
            children.setdefault(parent, []).append(int(each))
    found = [pid]
    for number in found:
        found += children.get(str(number), ())
    return found


def io_bytes(pid: int, *counters: str) -> int:
    """Return the sum of these counters in /proc/PID/io; 0 if they cannot be read."""
    pairs = [line.split(": ") for line in read(f"{pid}/io").splitlines()]
    return sum(int(value) for name, value in pairs if name in counters)


def transferred_bytes(pids: Iterable[int]) -> int:
    """Return how much these processes have read and written, through files or pipes."""
    return sum(io_bytes(pid, "rchar", "wchar") for pid in pids)


class Resumer:
    """Sends SIGCONT to processes that stay stopped. Unlike a restart, that loses nothing.

    report: is called with the program of each process that was resumed.
    """

    def __init__(self, report: Callable[[str], None]) -> None:
        self._report, self._stopped_since = report, dict[tuple[int, int], float]()

    def run_once(self, allowed: Callable[[str], bool] = lambda program: True) -> None:
        for program in set(self._resume(allowed)):
            self._report(program)

    def _resume(self, allowed: Callable[[str], bool]) -> Iterator[str]:
        now, pids = time.monotonic(), filter(str.isdigit, os.listdir("/proc"))
        # A process that ran between two scans has a different wakeup count, so its timer restarts.
        stopped = (
            (int(pid), count_wakeups(int(pid))) for pid in pids if _stat_fields(pid)[0] == "T"
        )
        self._stopped_since = {each: self._stopped_since.get(each, now) for each in stopped}
        for (pid, _), since in self._stopped_since.items():
            program = read(f"{pid}/comm").strip()
            if now - since >= RESUME_AFTER_S and allowed(program):
                try:
                    # kill(2) permits this signal to root's processes too, within one session.
                    os.kill(pid, signal.SIGCONT)
                except (ProcessLookupError, PermissionError):
                    continue  # It has exited, or belongs to a user's `docker exec`.
                yield program
