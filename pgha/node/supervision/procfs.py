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


def _read_proc_file(path: str) -> str:
    """Return a file below /proc; "" if its process has exited."""
    try:
        with open(f"/proc/{path}", "rb", buffering=0) as file:
            return file.read(65536).decode(errors="replace")
    except (FileNotFoundError, ProcessLookupError):
        return ""


def _stat_fields(path: str) -> list[str]:
    """Return the fields of /proc/PID/stat from the state on; only "X" if the process has exited."""
    return _read_proc_file(f"{path}/stat").rpartition(")")[2].split() or ["X"]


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


def sample(pid: int, *, waits_for_children: bool = False) -> Sample:
    """Return whether a process is busy, and its CPU time.

    waits_for_children: also count it as busy while it has a child, whose run time it limits itself.
    """
    try:
        threads = [f"{pid}/task/{each}" for each in os.listdir(f"/proc/{pid}/task")]
    except (FileNotFoundError, ProcessLookupError):
        threads = []
    busy = any(_stat_fields(thread)[0] in "RD" for thread in threads)
    if waits_for_children and not busy:
        children = (
            child for thread in threads for child in _read_proc_file(f"{thread}/children").split()
        )
        busy = any(_stat_fields(child)[0] not in "ZX" for child in children)
    return Sample(busy, sum(map(int, _stat_fields(str(pid))[11:13])) / os.sysconf("SC_CLK_TCK"))


def count_wakeups(pid: int) -> int:
    """Return how often the process has gone to sleep. An event loop with a timer keeps doing so."""
    found = re.search(
        r"^voluntary_ctxt_switches:\s*(\d+)", _read_proc_file(f"{pid}/status"), re.MULTILINE
    )
    return int(found[1]) if found else 0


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
    try:
        pairs = [line.split(": ") for line in _read_proc_file(f"{pid}/io").splitlines()]
    except PermissionError:
        return 0
    return sum(int(value) for name, value in pairs if name in counters)


def transferred_bytes(pids: Iterable[int]) -> int:
    """Return how much these processes have read and written, through files or pipes."""
    return sum(io_bytes(pid, "rchar", "wchar") for pid in pids)


class Resumer:
    """Sends SIGCONT to processes that stay stopped. Unlike a restart, that loses nothing."""

    def __init__(self) -> None:
        self._stopped_since = dict[tuple[int, int], float]()

    def resume(self, allowed: Callable[[str], bool] = lambda program: True) -> Iterator[str]:
        """Scan the container once, and yield the program of each process that was resumed."""
        now, pids = time.monotonic(), filter(str.isdigit, os.listdir("/proc"))
        # A process that ran between two scans has a different wakeup count, so its timer restarts.
        stopped = (
            (int(pid), count_wakeups(int(pid))) for pid in pids if _stat_fields(pid)[0] == "T"
        )
        self._stopped_since = {each: self._stopped_since.get(each, now) for each in stopped}
        for (pid, _), since in self._stopped_since.items():
            program = _read_proc_file(f"{pid}/comm").strip()
            if now - since >= RESUME_AFTER_S and allowed(program):
                try:
                    # kill(2) permits this signal to root's processes too, within one session.
                    os.kill(pid, signal.SIGCONT)
                except (ProcessLookupError, PermissionError):
                    continue  # It has exited, or belongs to a user's `docker exec`.
                yield program
