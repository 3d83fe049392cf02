"""Keeps the temporary files of queries from filling the data disk.

`temp_file_limit` applies to each process, so several can fill the disk together. Every writer would
fail then, and PostgreSQL exits if it cannot write WAL.
"""

from __future__ import annotations

import contextlib
import math
import re
import shutil
import signal
import time
from collections import Counter
from collections.abc import Mapping
from pathlib import Path

from pgha.messages.shown import format_size
from pgha.node import process, state
from pgha.node.errors import VerbError
from pgha.node.postgres.disk import temp_limit
from pgha.node.postgres.server import server as postgres
from pgha.node.supervision import records, schedule
from pgha.protocol import paths

MEGABYTE = 1024 * 1024
# The next check comes before the disk could reach its reserve at this write speed.
FASTEST_WRITE_BYTES_S = 2048 * MEGABYTE
SHORTEST_PAUSE_S, LONGEST_PAUSE_S = 0.1, schedule.TEMP_FILES.period_s
REPORTED_S = 600.0
# PostgreSQL 17, "Database File Layout". A parallel query's directory has its leader's PID.
_NAME = re.compile(r"pgsql_tmp(\d+)\.")


def reserve_bytes(total_bytes: int) -> int:
    """Return the free space that is kept for writers: 5 % of the disk, from 256 MB to 2 GB."""
    return max(256 * MEGABYTE, min(total_bytes // 20, 2048 * MEGABYTE))


def process_to_terminate(usage: Mapping[int, int], free_bytes: int) -> int | None:
    """Return the PID with the most temporary bytes, or None if temporary files are not the cause.

    They are not if removing them all would not even double the free space.
    """
    return max(usage, key=usage.__getitem__) if sum(usage.values()) > free_bytes else None


def _temp_bytes_by_pid() -> Counter[int]:
    """Return the size of each process's temporary files on the data disk."""
    usage, disk = Counter[int](), paths.DATA.stat().st_dev
    patterns = "base/pgsql_tmp/*", "pg_tblspc/*/*/pgsql_tmp/*"
    for entry in (each for pattern in patterns for each in paths.DATA.glob(pattern)):
        if (match := _NAME.match(entry.name)) and process.is_named(int(match[1]), "postgres"):
            usage[int(match[1])] += _size_on_disk(entry, disk)
    return usage


def _size_on_disk(entry: Path, disk: int) -> int:
    try:
        found = [each.stat() for each in (entry.iterdir() if entry.is_dir() else (entry,))]
    except FileNotFoundError:  # The query is removing its files.
        return 0
    return sum(each.st_size for each in found if each.st_dev == disk)


class TempFileGuard:
    """The periodic check that ends sessions whose temporary files fill the disk."""

    def __init__(self) -> None:
        self._ended_bytes, self._ended_at, self._limit_at = 0, -math.inf, -math.inf
        # For each signalled session that still has files: the free bytes when it was signalled.
        self._exiting = dict[int, int]()

    def recently_ended_bytes(self) -> int:
        """Return the temporary bytes of a session that was recently terminated; else 0."""
        return self._ended_bytes if time.monotonic() - self._ended_at < REPORTED_S else 0

    def run_once(self) -> float:
        """Check once, and return the seconds to wait. Raises OSError."""
        pause_s = self._check_disk()
        # The node has no data yet, or its report says what is wrong with the disk.
        with contextlib.suppress(VerbError, OSError):
            self._update_limit()
        return pause_s

    def _update_limit(self) -> None:
        if time.monotonic() - self._limit_at >= LONGEST_PAUSE_S:
            self._limit_at = time.monotonic()
            if temp_limit.update(state.read_node()):
                postgres.reload()

    def _check_disk(self) -> float:
        """Terminate a session if the disk is almost full; return the seconds to wait."""
        disk = shutil.disk_usage(paths.VOLUME)
        spare_bytes = disk.free - reserve_bytes(disk.total)
        usage = _temp_bytes_by_pid() if spare_bytes < 0 and paths.DATA.exists() else Counter[int]()
        self._exiting = {pid: free for pid, free in self._exiting.items() if pid in usage}
        # While one session is removing its files, terminate another only if the free space keeps
        # shrinking.
        if all(disk.free < free for free in self._exiting.values()):
            others = {pid: size for pid, size in usage.items() if pid not in self._exiting}
            if (pid := process_to_terminate(others, disk.free)) is not None:
                self._terminate_session(pid, usage[pid], disk.free)
        return min(max(spare_bytes / FASTEST_WRITE_BYTES_S, SHORTEST_PAUSE_S), LONGEST_PAUSE_S)

    def _terminate_session(self, pid: int, size_bytes: int, free_bytes: int) -> None:
        """Terminate a session with SIGTERM, and log that.

        A cancel request would not free a cursor's files, and would report a commit that is waiting
        for the quorum as successful.
        """
        process.send(pid, signal.SIGTERM)
        self._ended_bytes, self._ended_at = size_bytes, time.monotonic()
        self._exiting[pid] = free_bytes
        text = (
            f"terminated session {pid}, which had {format_size(size_bytes)} of temporary "
            "files with "
            f"{format_size(free_bytes)} left on the data disk"
        )
        records.log_line(text)
        state.journal({"event": "terminated", "by": "main", "text": text})
