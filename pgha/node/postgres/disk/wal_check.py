"""Checks that the witness can read the WAL that it has received.

pg_waldump reports "could not find a valid record" for empty WAL, for damaged WAL, and for WAL of
another major version. The page headers tell these cases apart: if two records begin, the first is
complete (PostgreSQL 17, src/include/access/xlog_internal.h, XLogPageHeaderData).
"""

from __future__ import annotations

import itertools
import os
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from pgha.commands.lsn import format_lsn
from pgha.commands.postgres import LONG_HEADER_BYTES, PAGE_BYTES, SHORT_HEADER_BYTES
from pgha.node import process
from pgha.node.errors import Failed
from pgha.node.postgres.disk import data, wal
from pgha.node.state import Node
from pgha.protocol.report import TIMED_OUT_ERROR, Wal, WalFault
from pgha.time_scale import scaled

# xlp_magic, xlp_pageaddr, xlp_rem_len.
_HEADER = struct.Struct("<H6xQI")
# XLOG_PAGE_MAGIC → the major version that writes it.
_MAJORS = {0xD110: "15", 0xD113: "16", 0xD116: "17", 0xD118: "18", 0xD122: "19"}
# Read at most this many segments: a record may fill many, and a probe must stay fast.
MAX_SEGMENTS_READ = 2
TRIES = 3
VERSION_S = scaled(5.0)


@dataclass(frozen=True)
class RecordStart:
    """The position at which a WAL record begins.

    magic: the XLOG_PAGE_MAGIC of the record's page.
    """

    timeline: int
    lsn: int
    magic: int


def check_witness_wal(node: Node, running: bool) -> Wal:
    """Return where the witness's WAL ends, and whether it is readable.

    The WAL receiver renames a full segment, even while it is being read. So a fault counts only if
    no file was renamed during the check.
    """
    archive = Path(node.archive)
    for _ in range(TRIES):
        names = set(archive.glob("*.partial"))
        found = _check_witness_wal_once(node, running)
        if not found.unreadable or names == set(archive.glob("*.partial")):
            return found
    return Wal(running, error=TIMED_OUT_ERROR)


def _check_witness_wal_once(node: Node, running: bool) -> Wal:
    archive, whole = Path(node.archive), None
    try:
        # Check this first: in unreadable WAL, the search for the end would try every segment.
        whole = find_complete_record(archive)
        if whole and not wal.can_read_record(
            wal.timeline_segments(archive, whole.timeline), whole.lsn
        ):
            # Report neither an end nor an error, so that `failover` does not ask the witness for
            # its vote.
            why = f"pg_waldump could not find the record at {format_lsn(whole.lsn)}"
            return Wal(running, unreadable=why, fault=_diagnose_fault(whole))
        return unchecked_witness_wal(node, running)
    except (Failed, OSError) as error:
        return Wal(running, error=str(error), unreadable=str(error), fault=_diagnose_fault(whole))


def unchecked_witness_wal(node: Node, running: bool) -> Wal:
    """Return where the witness's WAL ends, without checking that it is readable.

    Raises Failed("wal"), OSError.
    """
    end = wal.end_of_witness(node)
    return Wal(running, end.timeline if end else None, end.lsn if end else None)


def require_empty(node: Node) -> None:
    """Raise Failed("wal") if the witness's WAL has a complete record.

    Call this if no end of the WAL was found, which is valid only for empty WAL.
    """
    whole = find_complete_record(Path(node.archive))
    if whole is not None:
        raise Failed("wal", f"pg_waldump cannot read this node's WAL at {format_lsn(whole.lsn)}.")


def _diagnose_fault(record: RecordStart | None) -> WalFault:
    """Tell why the WAL is unreadable: a broken pg_waldump, damaged files or another version."""
    programs = Path(data.bindir())
    done = process.run((str(programs / "pg_waldump"), "--version"), timeout_s=VERSION_S)
    if done.status not in (0, process.TIMED_OUT):
        return WalFault.PROGRAM
    written_by = _MAJORS.get(record.magic) if record else None
    return WalFault.FILES if written_by in (None, programs.parent.name) else WalFault.VERSION


def find_complete_record(directory: Path) -> RecordStart | None:
    """Return the newest timeline's second-to-last record, which must be complete.

    Return None if fewer than two records have begun.
    """
    timelines = wal.timelines(directory) if directory.is_dir() else ()
    starts = (
        start for t in timelines for start in _record_starts(wal.timeline_segments(directory, t))
    )
    last_two = list(itertools.islice(starts, 2))
    # The last record of an earlier timeline may have been left incomplete.
    if len(last_two) < 2 or last_two[0].timeline != last_two[1].timeline:
        return None
    return last_two[1]


def _record_starts(log: wal.TimelineSegments) -> Iterator[RecordStart]:
    """Yield the starts of the timeline's own records in its newest segments, last one first."""
    begun = filter(log.is_segment_written, sorted(log.files, reverse=True))
    for begin in itertools.islice(begun, MAX_SEGMENTS_READ):
        with log.files[begin].open("rb") as file:
            for offset in reversed(range(0, wal.SEGMENT_BYTES, PAGE_BYTES)):
                header = os.pread(file.fileno(), _HEADER.size, offset).ljust(_HEADER.size, b"\0")
                magic, address, continued_bytes = _HEADER.unpack(header)
                if magic == 0 or address != begin + offset:
                    continue
                first = (SHORT_HEADER_BYTES if offset else LONG_HEADER_BYTES) + continued_bytes
                page = os.pread(file.fileno(), PAGE_BYTES, offset)
                for at in reversed(_record_offsets(page, first)):
                    if address + at < (log.forked_at or 0):
                        return
                    yield RecordStart(log.timeline, address + at, magic)


def _record_offsets(page: bytes, first: int) -> list[int]:
    """Return the offsets of a page's records; each is 8-byte aligned and starts with its length."""
    found, at = [], first + -first % 8
    while length := int.from_bytes(page[at : at + 4], "little"):
        found.append(at)
        at += length + -length % 8
    return found
