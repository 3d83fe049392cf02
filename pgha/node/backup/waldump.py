"""Reads the commits and restore points in a segment of WAL, with pg_waldump."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Sequence
from datetime import datetime
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.commands.lsn import SEGMENT_BYTES, format_lsn, parse_lsn, segment_name
from pgha.node import process
from pgha.node.backup.route import Record
from pgha.node.errors import Failed
from pgha.node.postgres.disk import data
from pgha.time_scale import scaled

READ_S = scaled(120.0)

# PostgreSQL 17, src/backend/access/rmgrdesc/xactdesc.c and xlogdesc.c.
_RECORD = re.compile(
    r"^rmgr: \w+ +len \(rec/tot\): +\d+/ *\d+, tx: +(?P<xid>\d+), lsn: (?P<lsn>\w+/\w+), prev \S+"
    r" desc: (?:RESTORE_POINT (?P<point>.*)|(?P<kind>COMMIT|ABORT|PREPARE)"
    r"(?:_PREPARED (?P<prepared>\d+):| gid .*?:)? (?P<at>\d{4}-\d\d-\d\d [\d:.]+) UTC.*)$",
    re.MULTILINE,
)
# The messages with which pg_waldump reports the end of the WAL.
_ENDS = re.compile(r"error in WAL record at (\w+/\w+)|could not find a valid record after")


class Unreadable(Failed):
    """A finished segment is damaged: its valid records end before the segment does."""


def parse(text: str) -> list[Record]:
    """Parse pg_waldump's output into the records at which a replay can stop."""
    return [_parse_record(found) for found in _RECORD.finditer(text)]


def _parse_record(found: re.Match[str]) -> Record:
    lsn = parse_lsn(found["lsn"])
    if found["kind"] is None:
        return Record(lsn, "point", name=found["point"])
    at = datetime.fromisoformat(f"{found['at']}Z").timestamp()
    kind = "abort" if found["kind"] == "ABORT" else "commit"
    return Record(lsn, kind, at, found["prepared"] or found["xid"])


def is_full(file: Path) -> bool:
    """Tell whether a segment's last page is in use, so its last record may span the next one."""
    with file.open("rb") as opened:
        opened.seek(SEGMENT_BYTES - commands.PAGE_BYTES)
        return any(opened.read(2))


def read_records(
    files: Sequence[Path], start: int, limit: int | None = None, *, whole: bool = False
) -> list[Record]:
    """Return the commits, aborts and restore points that begin in the first of `files`.

    files: consecutive segments.
    start: the LSN at which the first file begins.
    limit: the maximum number of records to read.
    whole: all files are finished, so the WAL must not end within the first one.

    Raises Unreadable if it does; Failed("wal") if pg_waldump fails for another reason.
    """
    with tempfile.TemporaryDirectory(prefix="pgha-wal-") as links:
        # pg_waldump needs names of one timeline, and does not compare them with the pages.
        for number, file in enumerate(files):
            name = segment_name(1, start + number * SEGMENT_BYTES, SEGMENT_BYTES)
            Path(links, name).symlink_to(file)
        end = format_lsn(start + len(files) * SEGMENT_BYTES)
        words = commands.waldump(data.bindir(), links, timeline=1, start=start, limit=limit)
        kinds = ("--rmgr=Transaction", "--rmgr=XLOG")
        done = process.run((*words, "--end", end, *kinds), timeout_s=READ_S)
    ends, why = _ENDS.search(done.stderr), f"pg_waldump cannot read {files[0].name}: {done.reason}"
    if done.status != 0 and not ends:
        raise Failed("wal", why)
    # If one record fills a whole segment, no record begins in that segment.
    early = ends and (
        parse_lsn(ends[1]) < start + SEGMENT_BYTES if ends[1] else not is_full(files[0])
    )
    if whole and early:
        raise Unreadable("wal", why)
    return [record for record in parse(done.stdout) if record.lsn < start + SEGMENT_BYTES]
