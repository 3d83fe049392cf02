"""Measures the free bytes and inodes of a file system."""

from __future__ import annotations

import os
from pathlib import Path

from pgha.protocol.disk_space import Inodes
from pgha.protocol.report import Disk


def measure(path: Path | str) -> Disk:
    """Return the space on the file system that holds `path`. Raises OSError."""
    found = os.statvfs(path)
    blocks = (found.f_blocks, found.f_bavail, found.f_blocks - found.f_bfree)
    total, free, used = (count * found.f_frsize for count in blocks)
    inodes = Inodes.reported(found.f_files, found.f_favail, free)
    return Disk(str(path), total, free, used, None, bool(found.f_flag & os.ST_RDONLY), (), inodes)
