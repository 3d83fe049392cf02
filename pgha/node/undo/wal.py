"""Runs pg_waldump on one segment at a time, so that neither disk space nor memory grows."""

from __future__ import annotations

import re
import struct
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.commands.lsn import SEGMENT_BYTES, segment_name, show_lsn
from pgha.commands.postgres import PAGE_BYTES
from pgha.commands.session import environment
from pgha.node.backup.waldump import is_full
from pgha.node.errors import Failed
from pgha.node.postgres.disk import data
from pgha.protocol.lineage import floor
from pgha.protocol.undo import XID_MODULUS

# The size of a pipe. Larger buffers would be mapped and unmapped for each read.
_CHUNK_BYTES = 1 << 16
_ENDS = re.compile(r"error in WAL record at|could not find a valid record after")
# PostgreSQL 17, src/backend/access/rmgrdesc/standbydesc.c and xactdesc.c.
RUNNING = re.compile(r"desc: RUNNING_XACTS nextXid (\d+) \w+ \d+ oldestRunningXid (\d+)")
_SUBTRANSACTIONS = re.compile(r"; subxacts:([ \d]+)")


class Gap(Failed):
    """The segment that begins at `start` is missing or corrupt."""

    def __init__(self, start: int) -> None:
        message = f"The WAL at {show_lsn(start)} is missing or corrupt in the repository."
        super().__init__("gap", message)
        self.start = start


@dataclass(frozen=True)
class Wal:
    """A log from the segment at `begin` to the LSN `end`. fetch: returns a segment's file by its
    first LSN, or None. place: a directory on the same file system. unfinished: the last segment
    may end early."""

    fetch: Callable[[int], Path | None]
    begin: int
    end: int
    place: Path
    unfinished: bool = False

    def text(self, lsn: int, *options: str) -> Iterator[str]:
        """Yield whole lines about the records that begin between `lsn` and the end of its segment.

        Raises Gap, Failed.
        """
        start = floor(lsn)
        behind = start + SEGMENT_BYTES
        if self._first_record(start) >= behind:
            return
        continues = behind < self.end and is_full(self._file(start))
        end = min(self._first_record(behind), self.end) if continues else behind
        with tempfile.TemporaryDirectory(dir=self.place) as links:
            # It takes one timeline's names, and does not compare them with the pages.
            for each in range(start, end, SEGMENT_BYTES):
                Path(links, segment_name(1, each, SEGMENT_BYTES)).hardlink_to(self._file(each))
            words = commands.waldump(data.bindir(), links, timeline=1, start=lsn)
            try:
                yield from _output((*words, "--end", show_lsn(end), *options))
            except Failed as error:
                if not _ENDS.search(error.message):
                    raise
                if not (self.unfinished and behind >= self.end):
                    raise Gap(start) from error

    def record(self, lsn: int) -> bytes:
        """Return a record that pg_waldump has verified. Raises Gap."""
        (length,) = struct.unpack("<I", self._read(lsn, 4))
        return b"".join(self._read(*piece) for piece in _pieces(lsn, length))

    def _first_record(self, start: int) -> int:
        """Return where the record ends that continues into a segment; else `start`."""
        # XLogPageHeaderData in src/include/access/xlog_internal.h
        flags, rest = struct.unpack("<2xH12xI", self._read(start, 20))
        end = max(map(sum, _pieces(start, rest if flags & 1 else 0)), default=start)
        return end + -end % 8

    def _read(self, lsn: int, length: int) -> bytes:
        with self._file(floor(lsn)).open("rb") as file:
            file.seek(lsn % SEGMENT_BYTES)
            return file.read(length)

    def _file(self, start: int) -> Path:
        if start < self.begin or (file := self.fetch(start)) is None:
            raise Gap(start)
        return file


def _pieces(lsn: int, length: int) -> Iterator[tuple[int, int]]:
    """Yield the position and size of a record's parts, between the page headers."""
    while length:
        if lsn % PAGE_BYTES == 0:
            lsn += 24 if lsn % SEGMENT_BYTES else 40
        size = min(length, PAGE_BYTES - lsn % PAGE_BYTES)
        yield lsn, size
        lsn, length = lsn + size, length - size


def _output(words: tuple[str, ...]) -> Iterator[str]:
    pipe, words = subprocess.PIPE, ("stdbuf", f"--output={_CHUNK_BYTES}", *words)
    with subprocess.Popen(words, stdout=pipe, stderr=pipe, env=environment()) as child:
        assert child.stdout is not None
        assert child.stderr is not None
        while chunk := child.stdout.read(_CHUNK_BYTES):
            yield (chunk + child.stdout.readline()).decode("latin-1")
        said = child.stderr.read().decode(errors="replace").strip()
    if child.returncode:
        raise Failed("wal", f"pg_waldump failed: {said.splitlines()[-1] if said else 'killed'}")


def subtransactions(commit: str) -> list[str]:
    """Return the IDs that a commit's line lists. Those that were rolled back are not among them."""
    found = _SUBTRANSACTIONS.search(commit)
    return found[1].split() if found else []


def began_later(xid: int, text: str) -> bool:
    """Tell whether a RUNNING_XACTS record in the text was written before `xid` was assigned."""
    return any((xid - int(n)) % XID_MODULUS < XID_MODULUS // 2 for n, _ in RUNNING.findall(text))
