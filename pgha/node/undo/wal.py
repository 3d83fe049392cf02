"""Runs pg_waldump on one segment at a time, so that disk and memory use stay bounded."""

from __future__ import annotations

import re
import struct
import subprocess
import tempfile
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.commands.lsn import SEGMENT_BYTES, format_lsn, segment_name
from pgha.commands.postgres import PAGE_BYTES
from pgha.commands.session import environment
from pgha.messages.program_output import error_text
from pgha.node.backup.waldump import is_full
from pgha.node.errors import Failed
from pgha.node.postgres.disk import data
from pgha.protocol.lineage import segment_floor
from pgha.protocol.undo import XID_MODULUS

# The capacity of a pipe. Larger buffers would be mapped and unmapped for each read.
_CHUNK_BYTES = 1 << 16
_END_OF_WAL = re.compile(r"error in WAL record at|could not find a valid record after")
# The line formats are from PostgreSQL 17, src/backend/access/rmgrdesc/standbydesc.c and xactdesc.c.
RUNNING = re.compile(r"desc: RUNNING_XACTS nextXid (\d+) \w+ \d+ oldestRunningXid (\d+)")
_IMAGE = re.compile(r"(\w{8})-(\w{8})\.(\d+)\.(\d+)\.(\d+)\.(\d+)_main")
_SUBTRANSACTIONS = re.compile(r"; subxacts:([ \d]+)")


# A page image: the relation's `TABLESPACE/DATABASE/FILE`, the block, and the file with the page.
Image = tuple[str, int, Path]


class Gap(Failed):
    """The WAL segment that begins at the LSN `start` is missing or corrupt."""

    def __init__(self, start: int) -> None:
        message = f"The WAL at {format_lsn(start)} is missing or corrupt in the repository."
        super().__init__("gap", message)
        self.start = start


@dataclass(frozen=True)
class Wal:
    """A range of WAL that is read segment by segment.

    fetch: returns the file of the segment with a given start LSN, or None.
    begin: the start LSN of the first segment.
    end: the LSN at which the range ends.
    place: a working directory on the same file system as the segments.
    unfinished: the last segment may end early.
    """

    fetch: Callable[[int], Path | None]
    begin: int
    end: int
    place: Path
    unfinished: bool = False
    _segment: dict[int, bytes] = field(default_factory=dict, repr=False)

    def dump_segment(self, lsn: int, *options: str) -> Iterator[str]:
        """Yield pg_waldump's output for the records from `lsn` to the end of that segment.

        Each piece consists of whole lines. Raises Gap, Failed.
        """
        start = segment_floor(lsn)
        behind = start + SEGMENT_BYTES
        if self._first_record_lsn(start) >= behind:
            return
        continues = behind < self.end and is_full(self._segment_file(start))
        end = min(self._first_record_lsn(behind), self.end) if continues else behind
        with tempfile.TemporaryDirectory(dir=self.place) as links:
            # Name all segments as timeline 1: pg_waldump reads the file names of one timeline only,
            # and does not compare them with the page headers.
            for each in range(start, end, SEGMENT_BYTES):
                Path(links, segment_name(1, each, SEGMENT_BYTES)).hardlink_to(
                    self._segment_file(each)
                )
            words = commands.waldump(data.bindir(), links, timeline=1, start=lsn)
            try:
                yield from _stream_output((*words, "--end", format_lsn(end), *options))
            except Failed as error:
                if not _END_OF_WAL.search(error.message):
                    raise
                if not (self.unfinished and behind >= self.end):
                    raise Gap(start) from error

    @contextmanager
    def dump_with_images(
        self, start: int, *options: str
    ) -> Iterator[tuple[Iterator[str], dict[int, list[Image]]]]:
        """Provide pg_waldump's output for a segment, and the segment's page images by LSN.

        Raises Gap, Failed.
        """
        with (
            tempfile.TemporaryDirectory(dir=self.place) as pages,
            tempfile.TemporaryFile("w+", encoding="latin-1", dir=self.place) as text,
        ):
            text.writelines(
                self.dump_segment(start, *options, "--fork=main", f"--save-fullpage={pages}")
            )
            text.seek(0)
            images = defaultdict(list)
            for file in Path(pages).iterdir():
                if found := _IMAGE.search(file.name):
                    image = "/".join(found.groups()[2:5]), int(found[6]), file
                    images[int(found[1] + found[2], 16)].append(image)
            yield iter(lambda: text.read(_CHUNK_BYTES) + text.readline(), ""), dict(images)

    def record(self, lsn: int) -> bytes:
        """Return the bytes of the record at `lsn`, which pg_waldump must have verified.

        Raises Gap.
        """
        (length,) = struct.unpack("<I", self._read_cached(lsn, 4))
        if lsn % PAGE_BYTES + length <= PAGE_BYTES:
            return self._read_cached(lsn, length)
        return b"".join(self._read_cached(*piece) for piece in _record_pieces(lsn, length))

    def _read_cached(self, lsn: int, length: int) -> bytes:
        at = lsn % SEGMENT_BYTES
        if (start := lsn - at) not in self._segment:
            self._segment.clear()
            self._segment[start] = self._segment_file(start).read_bytes()
        return self._segment[start][at : at + length]

    def _first_record_lsn(self, start: int) -> int:
        """Return the end LSN of the record that continues into a segment, else `start`."""
        # XLogPageHeaderData in src/include/access/xlog_internal.h
        flags, rest = struct.unpack("<2xH12xI", self._read(start, 20))
        end = max(map(sum, _record_pieces(start, rest if flags & 1 else 0)), default=start)
        return end + -end % 8

    def _read(self, lsn: int, length: int) -> bytes:
        with self._segment_file(segment_floor(lsn)).open("rb") as file:
            file.seek(lsn % SEGMENT_BYTES)
            return file.read(length)

    def _segment_file(self, start: int) -> Path:
        if start < self.begin or (file := self.fetch(start)) is None:
            raise Gap(start)
        return file


def _record_pieces(lsn: int, length: int) -> Iterator[tuple[int, int]]:
    """Yield the LSN and size of each part of a record, skipping the page headers."""
    while length:
        if lsn % PAGE_BYTES == 0:
            lsn += 24 if lsn % SEGMENT_BYTES else 40
        size = min(length, PAGE_BYTES - lsn % PAGE_BYTES)
        yield lsn, size
        lsn, length = lsn + size, length - size


def _stream_output(arguments: tuple[str, ...]) -> Iterator[str]:
    pipe, arguments = subprocess.PIPE, ("stdbuf", f"--output={_CHUNK_BYTES}", *arguments)
    with subprocess.Popen(arguments, stdout=pipe, stderr=pipe, env=environment()) as child:
        assert child.stdout is not None
        assert child.stderr is not None
        while chunk := child.stdout.read(_CHUNK_BYTES):
            yield (chunk + child.stdout.readline()).decode("latin-1")
        said = child.stderr.read().decode(errors="replace").strip()
    if child.returncode:
        raise Failed("wal", f"pg_waldump failed: {error_text(said) or 'killed'}")


def parse_subtransactions(commit: str) -> list[str]:
    """Return the subtransaction IDs in pg_waldump's line for a commit.

    Subtransactions that were rolled back are not listed.
    """
    found = _SUBTRANSACTIONS.search(commit)
    return found[1].split() if found else []


def precedes(xid: int, other: int) -> bool:
    """Tell whether transaction ID `xid` was assigned before `other`, allowing for wraparound."""
    return (xid - other) % XID_MODULUS >= XID_MODULUS // 2


def began_later(xid: int, text: str) -> bool:
    """Tell whether a RUNNING_XACTS record in the text was written before `xid` was assigned."""
    return any(not precedes(xid, int(next_xid)) for next_xid, _ in RUNNING.findall(text))


def find_scan_start(wal: Wal, start: int) -> int:
    """Return the segment at which a scan must begin to cover the transactions open at `start`.

    The search goes back to the beginning of all those transactions, and further to a checkpoint. A
    gap ends the search; the scan then reports the gap.
    """
    oldest, has_all = None, False
    with suppress(Gap):
        while start > wal.begin:
            start -= SEGMENT_BYTES
            for text in wal.dump_segment(start, "--rmgr=Standby", "--rmgr=XLOG"):
                if oldest is None and (running := RUNNING.search(text)):
                    oldest = int(running[2])
                _, checkpoint, after = text.partition("desc: CHECKPOINT_REDO")
                if checkpoint and oldest is not None and (has_all or began_later(oldest, after)):
                    return start
            if oldest is not None and not has_all:
                has_all = any(
                    began_later(oldest, t) for t in wal.dump_segment(start, "--rmgr=Standby")
                )
    return start


def find_scan_start_for_xid(wal: Wal, xid: int) -> int:
    """Return the segment at which a scan must begin to cover the transaction `xid`."""

    def is_assigned(start: int) -> bool:
        for each in range(start, wal.end, SEGMENT_BYTES):
            with suppress(Gap):
                if running := RUNNING.search("".join(wal.dump_segment(each, "--rmgr=Standby"))):
                    return precedes(xid, int(running[1]))
        return True

    before = bisect_left(range(wal.begin, wal.end, SEGMENT_BYTES), True, key=is_assigned)
    return find_scan_start(wal, wal.begin + before * SEGMENT_BYTES)
