"""Temporary space for a replay, on the archive's disk.

A directory is locked while it is in use, so the leftovers of a killed process can be recognized.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

from pgha.node import free_space
from pgha.node.contents.findings import findings
from pgha.node.errors import Refused
from pgha.protocol import paths

# Released images use exactly this directory name, so their leftovers are removed too.
_PREFIX = "rehearsal"


@contextlib.contextmanager
def temporary_directory(archive: Path) -> Iterator[Path]:
    """Yield a new, empty directory, and remove it afterwards."""
    remove_unused(archive)
    with contextlib.ExitStack() as stack:
        with _locked(archive):
            place = Path(tempfile.mkdtemp(prefix=f"{_PREFIX}-", dir=archive))
            stack.enter_context(_locked(place))
        stack.callback(shutil.rmtree, place)
        yield place


@contextlib.contextmanager
def temporary_volume(archive: Path) -> Iterator[Path]:
    """Make VOLUME a link to a new, empty directory; yield its parent, for other files."""
    with temporary_directory(archive) as place:
        (place / "volume").mkdir(mode=0o700)
        paths.VOLUME.symlink_to(place / "volume")
        try:
            yield place
        finally:
            paths.VOLUME.unlink()


def remove_unused(archive: Path) -> None:
    """Remove the temporary directories that no process is using."""
    for place in archive.glob(f"{_PREFIX}*"):
        in_use_or_gone = contextlib.suppress(BlockingIOError, FileNotFoundError)
        with in_use_or_gone, _locked(archive), _locked(place, fcntl.LOCK_NB):
            shutil.rmtree(place, ignore_errors=True)
    if paths.VOLUME.is_symlink() and not paths.VOLUME.exists():
        paths.VOLUME.unlink()


def require_disk_space(archive: Path, size_bytes: int) -> None:
    """Raise Refused("no-room") unless `size_bytes` leaves half of the free space for WAL."""
    disk = free_space.measure(archive)
    if lack := disk.inodes.shortage(findings().relations):
        raise Refused("no-room", f"For a temporary restore in CLUSTER_ARCHIVE, {lack}")
    if size_bytes > (free := disk.free_bytes) // 2:
        raise Refused(
            "no-room",
            "Not enough disk space in CLUSTER_ARCHIVE: a temporary restore needs "
            f"{2 * size_bytes >> 20} MB free (twice its size), but only {free >> 20} MB is free.",
        )


@contextlib.contextmanager
def _locked(directory: Path, flags: int = 0) -> Iterator[None]:
    handle = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(handle, fcntl.LOCK_EX | flags)
        yield
    finally:
        os.close(handle)
