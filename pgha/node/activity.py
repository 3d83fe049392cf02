"""Time limits for work that grows with the data: they count only the time without progress.

A checkpoint, a file system sync or an index build reports no progress, so the processes that do it
are observed instead (proc(5)).
"""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from pgha.commands.postgres import segment_in_process_title
from pgha.node.supervision import procfs
from pgha.protocol import paths

Pids = Callable[[], Iterable[int]]
SAMPLE_S = 1.0
# A process that merely polls, as one that waits for WAL does, stays below these rates.
MIN_CPU_SHARE, MIN_BYTES_PER_S = 0.1, 256 * 1024

# A value that alternates among this many does not count as progress.
REMEMBERED_VALUES = 16


class _ProgressFiles(threading.local):
    def __init__(self) -> None:
        self.files: list[int] = []


_listeners: list[Callable[[], object]] = []
_progress = _ProgressFiles()


@dataclass(frozen=True)
class Usage:
    """The counters of one process.

    cpu_s: its CPU time.
    disk_bytes: what it has read from storage and written to it.
    disk_wait: while it waits for the disk, counters that change if requests complete; else None.
    segment: for a startup process, the furthest WAL segment that it has asked for; else "".
    child_faults: the page faults of its ended children, which rise with each restore_command.
    """

    cpu_s: float
    disk_bytes: int
    disk_wait: object = None
    segment: str = ""
    child_faults: int = 0

    def repeats(self, before: Usage) -> bool:
        """Tell whether a startup process has only restored the same WAL again since `before`."""
        return "" != self.segment <= before.segment and self.child_faults != before.child_faults


def has_worked(before: Mapping[int, Usage], now: Mapping[int, Usage], seconds: float) -> bool:
    """Tell whether any process did real work between two samples, which are keyed by PID."""
    return any(
        new.cpu_s - old.cpu_s >= MIN_CPU_SHARE * seconds
        or new.disk_bytes - old.disk_bytes >= MIN_BYTES_PER_S * seconds
        or (None not in (old.disk_wait, new.disk_wait) and old.disk_wait != new.disk_wait)
        for old, new in ((before[pid], now[pid]) for pid in before.keys() & now.keys())
        if not new.repeats(old)
    )


def process_usage(pid: int) -> Usage:
    waits = procfs.state(pid) == "D"
    segment = segment_in_process_title(procfs.read(f"{pid}/cmdline")) or ""
    return Usage(
        procfs.sample(pid).cpu_s,
        procfs.io_bytes(pid, "read_bytes", "write_bytes"),
        (procfs.count_wakeups(pid), _completed_writes()) if waits else None,
        segment[8:],  # without the timeline
        procfs.count_child_faults(pid),
    )


def _completed_writes() -> str:
    """Return the number of writes that the data's device has completed; "" if it has no device."""
    try:
        device = paths.VOLUME.stat().st_dev
        counters = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text()
    except OSError:
        return ""
    return counters.split()[4]  # Linux, "Block layer statistics".


class ProgressTimeout:
    """A timeout that restarts whenever an observed value is new, or the `workers` do new work."""

    def __init__(self, limit_s: float, workers: Pids = tuple) -> None:
        self._limit_s, self._workers = limit_s, workers
        self._seen = deque[object]((None,), maxlen=REMEMBERED_VALUES)
        self._usage: Mapping[int, Usage] = {}
        self._since = self._sampled = time.monotonic()

    def has_expired(self, progress: object = None) -> bool:
        now = time.monotonic()
        if progress not in self._seen:
            self._seen.append(progress)
            self._since = now
        if now - self._sampled >= SAMPLE_S:
            before, self._usage = self._usage, {pid: self._sample(pid) for pid in self._workers()}
            if has_worked(before, self._usage, now - self._sampled):
                self._since = now
            if self._since > self._sampled:
                report_progress()
            self._sampled = now
        return now - self._since >= self._limit_s

    def _sample(self, pid: int) -> Usage:
        usage = process_usage(pid)
        return replace(usage, segment=max(usage.segment, self._usage.get(pid, usage).segment))


@contextlib.contextmanager
def reporting_to(listener: Callable[[], object]) -> Iterator[None]:
    """Report the block's progress to a caller who waits for as long as there is any."""
    _listeners.append(listener)
    try:
        yield
    finally:
        _listeners.remove(listener)


@contextlib.contextmanager
def noting_progress_in(file: int) -> Iterator[None]:
    """Keep the monotonic time of the block's last progress as an open file's modification time."""
    _progress.files.append(file)
    note_progress()
    try:
        yield
    finally:
        _progress.files.remove(file)


def note_progress() -> None:
    for file in _progress.files:
        with contextlib.suppress(OSError):  # The time only informs an operator's command.
            os.utime(file, (0, time.monotonic()))


def report_progress() -> None:
    note_progress()
    for listener in _listeners:
        with contextlib.suppress(BrokenPipeError):  # The verb must finish without its caller.
            listener()


def if_caller_waits(workers: Pids) -> Pids:
    """Return `workers` within `reporting_to`, and none for an urgent caller such as the agent."""
    return workers if _listeners else tuple
