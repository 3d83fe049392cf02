"""Checks that the witness can read the WAL that it has received.

pg_waldump says "could not find a valid record" of an empty log, of a damaged one, and of one of
another major version. The headers of the pages tell them apart: if two records begin, the first is
complete (PostgreSQL 17, src/include/access/xlog_internal.h, XLogPageHeaderData).
"""

from __future__ import annotations

import itertools
import os
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from pgha.commands.lsn import show_lsn
from pgha.commands.postgres import LONG_HEADER_BYTES, PAGE_BYTES, SHORT_HEADER_BYTES
from pgha.node import process
from pgha.node.errors import Failed
from pgha.node.postgres.disk import data, wal
from pgha.node.state import Node
from pgha.protocol.report import LATE, Wal, WalFault

# xlp_magic, xlp_pageaddr, xlp_rem_len.
_HEADER = struct.Struct("<H6xQI")
# XLOG_PAGE_MAGIC → the major version that writes it.
_MAJORS = {0xD110: "15", 0xD113: "16", 0xD116: "17", 0xD118: "18"}
# A record may fill many segments, and a probe must not read them all.
SEGMENTS = 2
TRIES = 3
VERSION_S = 5.0


@dataclass(frozen=True)
class RecordStart:
    """Where a record begins; magic: that of its page."""

    timeline: int
    lsn: int
    magic: int


def look(node: Node, running: bool) -> Wal:
    """Return where the witness's WAL ends, and what of it cannot be read.

    The receiver renames a segment that is full, also under a reader. So a fault counts only if
    the files kept their names meanwhile.
    """
    archive = Path(node.archive)
    for _ in range(TRIES):
        names = set(archive.glob("*.partial"))
        found = _look(node, running)
        if not found.unreadable or names == set(archive.glob("*.partial")):
            return found
    return Wal(running, error=LATE)


def _look(node: Node, running: bool) -> Wal:
    archive, whole = Path(node.archive), None
    try:
        # First, since the search for the end would try every segment of an unreadable log.
        whole = complete_record(archive)
        if whole and not wal.reads_record(wal.log_of(archive, whole.timeline), whole.lsn):
            # Without an end and an error, `failover` does not ask for its vote.
            why = f"pg_waldump could not find the record at {show_lsn(whole.lsn)}"
            return Wal(running, unreadable=why, fault=_fault(whole))
        return unchecked(node, running)
    except (Failed, OSError) as error:
        return Wal(running, error=str(error), unreadable=str(error), fault=_fault(whole))


def unchecked(node: Node, running: bool) -> Wal:
    """Return where the witness's WAL ends, and no more. Raises Failed("wal"), OSError."""
    end = wal.end_of_witness(node)
    return Wal(running, end.timeline if end else None, end.lsn if end else None)


def require_empty(node: Node) -> None:
    """For a witness that has found no end of its log. Raises Failed("wal") if it has records."""
    whole = complete_record(Path(node.archive))
    if whole is not None:
        raise Failed("wal", f"pg_waldump cannot read this node's WAL at {show_lsn(whole.lsn)}.")


def _fault(whole: RecordStart | None) -> WalFault:
    programs = Path(data.bindir())
    done = process.run((str(programs / "pg_waldump"), "--version"), timeout_s=VERSION_S)
    if done.status not in (0, process.LATE):
        return WalFault.PROGRAM
    written_by = _MAJORS.get(whole.magic) if whole else None
    return WalFault.FILES if written_by in (None, programs.parent.name) else WalFault.VERSION


def complete_record(directory: Path) -> RecordStart | None:
    """Return the last record but one of the newest timeline; None if no two have begun yet."""
    timelines = wal.timelines(directory) if directory.is_dir() else ()
    starts = (start for t in timelines for start in _record_starts(wal.log_of(directory, t)))
    last_two = list(itertools.islice(starts, 2))
    # The last record of a timeline that was left may never have come to its end.
    if len(last_two) < 2 or last_two[0].timeline != last_two[1].timeline:
        return None
    return last_two[1]


def _record_starts(log: wal.Log) -> Iterator[RecordStart]:
    """Yield the timeline's own records in its newest segments, the last one first."""
    begun = filter(log.has_begun, sorted(log.files, reverse=True))
    for begin in itertools.islice(begun, SEGMENTS):
        with log.files[begin].open("rb") as file:
            for offset in reversed(range(0, wal.SEGMENT_BYTES, PAGE_BYTES)):
                header = os.pread(file.fileno(), _HEADER.size, offset).ljust(_HEADER.size, b"\0")
                magic, address, continued_bytes = _HEADER.unpack(header)
                if magic == 0 or address != begin + offset:
                    continue
                first = (SHORT_HEADER_BYTES if offset else LONG_HEADER_BYTES) + continued_bytes
                page = os.pread(file.fileno(), PAGE_BYTES, offset)
                for at in reversed(_offsets(page, first)):
                    if address + at < (log.forked_at or 0):
                        return
                    yield RecordStart(log.timeline, address + at, magic)


def _offsets(page: bytes, first: int) -> list[int]:
    """Return where records begin in a page: each at a multiple of 8, with its length first."""
    found, at = [], first + -first % 8
    while length := int.from_bytes(page[at : at + 4], "little"):
        found.append(at)
        at += length + -length % 8
    return found
