"""Limits the size of the local WAL archive.

The oldest segments are removed first; timeline history files are kept.
"""

from __future__ import annotations

import contextlib
import os
import shutil
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.commands.lsn import SEGMENT_BYTES
from pgha.node import free_space
from pgha.protocol import disk_space

MIB = 1024 * 1024
# If less than LOW_BYTES is free, the next segments would not fit, so old segments are removed until
# ENOUGH_BYTES is free.
LOW_BYTES, ENOUGH_BYTES = 64 * MIB, 160 * MIB
# This many of the newest segments are never pruned, however full the disk is: the WAL position that
# the witness reports depends on them.
MIN_SEGMENTS_KEPT = 4


def incoming_directory(archive: Path) -> Path:
    """Return the directory for WAL fetched from another node.

    PostgreSQL looks for a segment in this directory first.
    """
    return archive / "incoming"


def drop_incoming(archive: Path) -> None:
    """Delete the WAL that a fetch has put into the `incoming` directory.

    Replayed WAL is in pg_wal anyway. A leftover copy would take precedence over this node's own
    segment of that name, which may have grown since.
    """
    shutil.rmtree(incoming_directory(archive), ignore_errors=True)


def disk_usage(directory: Path, burst_bytes: int = 0) -> disk_space.Disk:
    """Return the size, free space and WAL usage of the disk that holds `directory`.

    Raises OSError.
    """
    total, free = free_space.measure(directory).total_bytes, _free_bytes(directory)
    segments = sum(commands.is_segment(name) for name in os.listdir(directory))
    return disk_space.Disk(total, free, segments * SEGMENT_BYTES, burst_bytes)


def prune(archive: Path, max_bytes: int) -> int:
    """Remove the oldest segments until the archive fits `max_bytes` and the disk has space.

    Return the number of removed segments. Another process may be pruning at the same time. Raises
    OSError if a file cannot be removed.
    """
    files = sorted(f for f in archive.iterdir() if commands.is_segment(f.name[:24]))
    # Sort by WAL position, not by timeline: an old timeline's last WAL may be more recent than its
    # name suggests.
    files.sort(key=lambda f: (f.name[8:24], f.name[:8]))
    sizes: dict[Path, int] = {}
    for file in files:
        with contextlib.suppress(FileNotFoundError):
            sizes[file] = file.stat().st_size
    files = list(sizes)
    total, free = sum(sizes.values()), _free_bytes(archive)
    wanted = ENOUGH_BYTES if free < LOW_BYTES else 0
    count = 0
    for file in files[:-MIN_SEGMENTS_KEPT]:
        if total <= max_bytes and free >= wanted:
            break
        file.unlink(missing_ok=True)
        total -= sizes[file]
        free += sizes[file]
        count += 1
    return count


def _free_bytes(directory: Path) -> int:
    disk = free_space.measure(directory)  # Each segment also needs an inode.
    by_inodes = disk.inodes.free * SEGMENT_BYTES if disk.inodes.limiting else disk.free_bytes
    return min(disk.free_bytes, by_inodes)
