"""Finds where this node's WAL ends, and which segment files hold it.

An end position is the end of the last complete record on disk, never the last byte received.
"""

from __future__ import annotations

import os
import re
import subprocess
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.commands.lsn import parse_lsn, segment_name, segment_start
from pgha.messages.program_output import error_text
from pgha.node import process
from pgha.node.errors import Failed
from pgha.node.postgres import sql
from pgha.node.postgres.disk import data
from pgha.node.state import Node, read_assignment, read_node, sync_directory
from pgha.protocol import paths
from pgha.time_scale import scaled

SEGMENT_BYTES = data.SEGMENT_BYTES
_CHUNK_PAGES = 8


@dataclass(frozen=True)
class WalEnd:
    """The end of a node's WAL.

    timeline: the timeline on which the WAL ends.
    lsn: the end of the last complete record.
    history: the ancestors of that timeline, each with the LSN at which it was left.
    """

    timeline: int
    lsn: int
    history: commands.History = ()

    def prefix_up_to(self, lsn: int) -> WalEnd:
        """Return the end of the prefix of this WAL that stops at `lsn`."""
        before = tuple((timeline, left) for timeline, left in self.history if left <= lsn)
        timeline = next((t for t, left in self.history if lsn < left), self.timeline)
        return WalEnd(timeline, lsn, before)


def wal_directory(node: Node) -> Path:
    """Return the directory of this node's WAL; a witness keeps its WAL in the archive volume."""
    return Path(node.archive) if node.kind == "witness" else paths.DATA / "pg_wal"


def read_history(directory: Path, timeline: int) -> commands.History:
    """Read a timeline's history file; return an empty history if there is none."""
    try:
        return commands.parse_history(
            (directory / commands.history_file_name(timeline)).read_text()
        )
    except OSError:
        return ()


def segments(directory: Path, timeline: int | None = None) -> dict[int, Path]:
    """Return a timeline's segment files by start LSN, preferring a complete one to `.partial`."""
    found: dict[int, Path] = {}
    for file in sorted(directory.iterdir(), reverse=True):
        if not commands.is_segment(file.name):
            continue
        its_timeline, start = segment_start(file.name, SEGMENT_BYTES)
        if timeline in (None, its_timeline):
            found[start] = file
    return found


def timelines(directory: Path) -> tuple[int, ...]:
    """Return the timelines that have segments in `directory`, newest first."""
    names = (f.name for f in directory.iterdir() if commands.is_segment(f.name))
    return tuple(sorted({segment_start(n, SEGMENT_BYTES)[0] for n in names}, reverse=True))


@dataclass(frozen=True)
class TimelineSegments:
    """The segment files of one timeline.

    files: the segments by start LSN.
    forked_at: the LSN at which the timeline left its parent; None if unknown.
    """

    timeline: int
    files: dict[int, Path]
    forked_at: int | None

    def is_segment_written(self, begin: int) -> bool:
        """Tell whether this timeline has written to the segment that starts at LSN `begin`.

        If so, the first page carries the segment's address and this timeline's number (or an
        ancestor's, if the segment starts before the fork). A preallocated file is empty, and a
        recycled file still has its old contents.
        """
        file = self.files.get(begin)
        if file is None:
            return False
        with file.open("rb") as opened:
            page = opened.read(commands.PAGE_BYTES)
        behind = self.forked_at is not None and begin >= self.forked_at
        oldest = self.timeline if behind else 1
        # src/include/access/xlog_internal.h, XLogPageHeaderData: xlp_tli.
        its_timeline = int.from_bytes(page[4:8], "little")
        return (
            commands.count_valid_pages(page, begin) == 1 and oldest <= its_timeline <= self.timeline
        )


def timeline_segments(directory: Path, timeline: int) -> TimelineSegments:
    """Return the segments of one timeline in `directory`, with its fork point."""
    history = read_history(directory, timeline)
    forked_at = history[-1][1] if history else 0 if timeline == 1 else None
    return TimelineSegments(timeline, segments(directory, timeline), forked_at)


def end_of_segments(directory: Path, timeline: int) -> int | None:
    """Return the LSN at which a timeline's WAL ends, or None if it has no complete record.

    A vote waits for this function, so it searches backwards: the newest segment first, and its last
    pages first. Only one page of a recycled file is read, because there may be gigabytes of such
    files.
    """
    log = timeline_segments(directory, timeline)
    for start in sorted(log.files, reverse=True):
        if not log.is_segment_written(start):
            continue
        pages = count_valid_pages(log.files[start], start)
        back = 2
        while pages:
            first = max(0, pages - back)
            end = last_record_end(log, start + first * commands.PAGE_BYTES)
            if end is not None:
                return end
            if first == 0:
                break
            back *= 16
    return None


def count_valid_pages(segment: Path, start: int) -> int:
    """Count the written pages of the segment that begins at LSN `start`.

    The rest of its 16 MB is not read.
    """
    count = 0
    with segment.open("rb") as opened:
        while True:
            chunk = opened.read(_CHUNK_PAGES * commands.PAGE_BYTES)
            valid = commands.count_valid_pages(chunk, start + count * commands.PAGE_BYTES)
            count += valid
            if valid < _CHUNK_PAGES:
                return count


def can_read_record(log: TimelineSegments, lsn: int) -> bool:
    """Tell whether pg_waldump can read the record at `lsn`.

    Raises Failed("wal").
    """
    return _last_record(log, lsn, limit=1) is not None


def last_record_end(log: TimelineSegments, start: int) -> int | None:
    """Return the end of the last record that begins at or after `start`, or None."""
    last = _last_record(log, start)
    return commands.record_end(last, SEGMENT_BYTES) if last else None


# The errors with which pg_waldump stops at the end of the WAL. Any other error says nothing about
# where the WAL ends.
_END_OF_WAL_ERRORS = re.compile(rb"error in WAL record at|could not find a valid record after")


def _last_record(
    log: TimelineSegments, start: int, limit: int | None = None
) -> commands.WalRecord | None:
    """Return the last record that begins at or after `start`, or None.

    With `limit`, only that many records are read.
    """
    last = deque(_dump_records(log, start, limit), maxlen=1)
    return commands.parse_waldump_line(last[0].decode("utf-8", "replace")) if last else None


def read_records(log: TimelineSegments, start: int, limit: int) -> Iterator[commands.WalRecord]:
    """Yield the first records that begin at or after `start`. Raises Failed("wal")."""
    lines = (line.decode("utf-8", "replace") for line in _dump_records(log, start, limit))
    return filter(None, map(commands.parse_waldump_line, lines))


def _dump_records(log: TimelineSegments, start: int, limit: int | None) -> Iterator[bytes]:
    """Yield pg_waldump's line for each record that begins at or after `start`.

    pg_waldump does not accept `.partial` names, so it reads from a directory of links. That
    directory has only the segments that were written to: a segment preallocated by PostgreSQL or
    pg_receivewal has no header yet, and pg_waldump, which takes the segment size from the first
    file that it happens to find, would fail on it.

    Raises Failed("wal") if pg_waldump stops for any reason other than the end of the WAL: a vote, a
    fence or a comparison must not mistake that for the end.
    """
    import tempfile  # Imported late: it takes 8 ms, and probing a running node does not need it.

    begin = start - start % SEGMENT_BYTES
    used: dict[int, Path] = {}
    while log.is_segment_written(begin):
        used[begin] = log.files[begin]
        begin += SEGMENT_BYTES
    if not used:
        return
    with tempfile.TemporaryDirectory(prefix="pgha-wal-") as links:
        for at, file in used.items():
            _link_or_pad_segment(file, Path(links) / segment_name(log.timeline, at, SEGMENT_BYTES))
        # If the WAL continues at the start of the next segment, pg_waldump waits five seconds for
        # that file. So supply one with another segment's header: it has the right segment size, but
        # the wrong address.
        behind = segment_name(log.timeline, begin, SEGMENT_BYTES)
        first = next(iter(used.values()))
        with (Path(links) / behind).open("wb") as empty, first.open("rb") as header:
            empty.write(header.read(commands.LONG_HEADER_BYTES))
            empty.truncate(SEGMENT_BYTES)
        words = commands.waldump(
            data.bindir(), links, timeline=log.timeline, start=start, limit=limit
        )
        with subprocess.Popen(
            words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=process.environment()
        ) as dump:
            assert dump.stdout is not None
            assert dump.stderr is not None
            yield from (line for line in dump.stdout if line.startswith(b"rmgr:"))
            stderr = dump.stderr.read()
    if dump.returncode != 0 and not _END_OF_WAL_ERRORS.search(stderr):
        message = error_text(stderr.decode("utf-8", "replace")) or f"status {dump.returncode}"
        raise Failed("wal", f"pg_waldump cannot read this node's WAL: {message}")


def _link_or_pad_segment(file: Path, target: Path) -> None:
    """Make a segment available to pg_waldump as `target`.

    A full-size segment is linked. A short one is copied and padded with zeros, because pg_waldump
    fails at the end of a short file.
    """
    if file.stat().st_size >= SEGMENT_BYTES:
        target.symlink_to(file)
        return
    target.write_bytes(file.read_bytes())
    os.truncate(target, SEGMENT_BYTES)


def end_of_newest_timeline(directory: Path, candidates: Iterable[int]) -> WalEnd | None:
    """Return the end of the newest candidate timeline that has a record of its own, or None.

    `candidates` must be ordered newest first. The first segment of a new timeline begins with a
    copy of the old timeline's bytes, so the WAL is on the new timeline only if it has a record
    after the fork point.
    """
    left: dict[int, int] = {}
    for timeline in candidates:
        end = end_of_segments(directory, timeline)
        if end is None:
            continue
        history = read_history(directory, timeline)
        if not history or end > history[-1][1]:
            return WalEnd(timeline, min(end, left.get(timeline, end)), history)
        left = {**dict(history), **left}
    return None


def history_continues_data(history: commands.History, control: commands.ControlData) -> bool:
    """Tell whether a timeline with this history continues the WAL that pg_control describes.

    It must descend from pg_control's timeline, and must have forked no earlier than the position
    that the data files are certain to have reached. (The placeholder history of an unused timeline
    number forks before all WAL.)
    """
    certain = max(control.minimum_lsn, control.checkpoint_lsn)
    return any(t == control.timeline and at >= certain for t, at in history)


def end_of_stopped_server(control: commands.ControlData) -> WalEnd:
    """Return the end of a stopped data directory's WAL.

    Raises Failed("wal") if it is unreadable.

    After a clean shutdown of a primary, the last record is the shutdown checkpoint. Otherwise the
    files are read to their end, since a start would replay all of them. A primary's pg_control
    names its timeline. A standby's may lag until its next restartpoint, even after a clean shutdown
    (src/backend/access/transam/xlog.c, CreateRestartPoint), so the WAL that it has received and
    acknowledged may be on a later timeline.
    """
    directory = paths.DATA / "pg_wal"
    history = read_history(directory, control.timeline)
    if control.state == "shut down":
        log = timeline_segments(directory, control.checkpoint_timeline)
        record = _last_record(log, control.checkpoint_lsn, limit=1)
        if record is not None and record.lsn == control.checkpoint_lsn:
            end = commands.record_end(record, control.segment_bytes)
            return WalEnd(control.timeline, end, history)
    if not control.was_primary:
        later = [
            t
            for t in timelines(directory)
            if history_continues_data(read_history(directory, t), control)
        ]
        newest = end_of_newest_timeline(directory, later)
        if newest is not None:
            return newest
    end_in_files = end_of_segments(directory, control.timeline)
    if end_in_files is None and control.timeline > 1 and history:
        # The timeline had only just switched, so all WAL still belongs to the parent timeline.
        parent, left_at = history[-1]
        before = end_of_segments(directory, parent)
        if before is not None:
            return WalEnd(parent, min(before, left_at), history[:-1])
    if end_in_files is None:
        raise Failed("wal", "Could not find the end of this node's WAL in pg_wal.")
    return WalEnd(control.timeline, end_in_files, history)


def readable_up_to(end: WalEnd) -> int:
    """Return the LSN up to which the last segment is readable from its beginning.

    `end` was found by searching backwards, so it does not reveal damage earlier in the segment.
    """
    begin = max(0, end.lsn - 1) // SEGMENT_BYTES * SEGMENT_BYTES
    log = timeline_segments(paths.DATA / "pg_wal", end.timeline)
    found = last_record_end(log, begin)
    if found is None:
        # That is no damage if the segment has only the rest of a record that began before it.
        return end.lsn if _first_record_start(log, begin) >= end.lsn else begin
    return min(end.lsn, found)


def _first_record_start(log: TimelineSegments, begin: int) -> int:
    """Return where a segment's first own record starts, by its header (xlp_rem_len)."""
    continued_bytes = int.from_bytes(_read_page(log, begin)[16:20], "little")
    rest = commands.WalRecord(begin + commands.LONG_HEADER_BYTES, continued_bytes, False)
    return commands.record_end(rest, SEGMENT_BYTES)


def _read_page(log: TimelineSegments, lsn: int) -> bytes:
    """Return the page that starts at `lsn`; b"" if its segment is missing."""
    if (file := log.files.get(lsn - lsn % SEGMENT_BYTES)) is None:
        return b""
    with file.open("rb") as opened:
        return os.pread(opened.fileno(), commands.PAGE_BYTES, lsn % SEGMENT_BYTES)


def end_behind_hole(replayed: WalEnd) -> WalEnd:
    """Return the end of the WAL of a standby whose replay is idle at `replayed`.

    That is `replayed`, unless later pages have records. The standby may have acknowledged them.
    """
    log = timeline_segments(paths.DATA / "pg_wal", replayed.timeline)
    page = (replayed.lsn // commands.PAGE_BYTES + 1) * commands.PAGE_BYTES
    later = (start for start in log.files if start >= replayed.lsn)
    has_next_page = commands.count_valid_pages(_read_page(log, page), page)
    if not has_next_page and not any(map(log.is_segment_written, later)):
        return replayed
    end = end_of_segments(paths.DATA / "pg_wal", replayed.timeline)
    return replace(replayed, lsn=max(replayed.lsn, end or 0))


def end_of_data(control: commands.ControlData) -> WalEnd:
    """Return the position that a stopped data directory has reached, in WAL or in data pages.

    After a rewind, pages from the source server may be ahead of the WAL that came with them. Only
    WAL that reaches that position can continue such data, although this node cannot supply that WAL
    itself. Raises Failed("wal").
    """
    end = end_of_stopped_server(control)
    history = read_history(paths.DATA / "pg_wal", control.timeline)
    begun = not history or control.minimum_lsn > history[-1][1]
    if begun and (control.timeline, control.minimum_lsn) > (end.timeline, end.lsn):
        return WalEnd(control.timeline, control.minimum_lsn, history)
    return end


def find_lost_checkpoint_segment(control: commands.ControlData) -> Path | None:
    """Return the segment of a stopped server's last checkpoint if that record is missing.

    Without the record, neither crash recovery nor pg_rewind can begin. Otherwise return None.
    """
    if not control.consistent or (paths.DATA / "backup_label").exists():
        return None  # Recovery begins at another checkpoint, with WAL that it has yet to fetch.
    name = segment_name(control.checkpoint_timeline, control.checkpoint_lsn, SEGMENT_BYTES)
    for file in (paths.DATA / "pg_wal").glob(f"{'?' * 8}{name[8:]}"):
        with file.open("rb") as segment:
            if any(os.pread(segment.fileno(), 8, control.checkpoint_lsn % SEGMENT_BYTES)):
                return None
    return paths.DATA / "pg_wal" / name


def extend_short_segments(directory: Path) -> None:
    """Extend truncated segments to their full size.

    Otherwise a WAL receiver would write into the short file, and replay would wait forever for the
    rest of the last page.
    """
    for file in directory.glob("?" * 24):
        if commands.is_segment(file.name) and file.stat().st_size < SEGMENT_BYTES:
            with file.open("r+b") as segment:
                os.posix_fallocate(segment.fileno(), 0, SEGMENT_BYTES)


def end_of_witness(node: Node) -> WalEnd | None:
    """Return the end of the witness's WAL, or None if it has no WAL."""
    directory = Path(node.archive)
    return end_of_newest_timeline(directory, timelines(directory)) if directory.is_dir() else None


def segment_chain(
    directory: Path, end: WalEnd, start: int, *, up_to_hole: bool = False
) -> list[tuple[str, Path]]:
    """Return the files that hold the WAL from `start` to `end`, as (name, file), in order.

    Each segment is taken from the newest timeline in `end`'s history that has it. If a segment is
    missing, raise Failed("wal-gone"), or with `up_to_hole` return those before it.
    """
    allowed = [end.timeline, *(timeline for timeline, _ in reversed(end.history))]
    by_timeline: dict[int, dict[int, Path]] = {timeline: {} for timeline in allowed}
    # Reversed, so that a complete segment replaces its `.partial` file.
    for file in sorted(directory.iterdir(), reverse=True):
        if commands.is_segment(file.name):
            timeline, at = segment_start(file.name, SEGMENT_BYTES)
            by_timeline.get(timeline, {})[at] = file
    found: list[tuple[str, Path]] = []
    begin = start - start % SEGMENT_BYTES
    for at in range(begin, end.lsn + (1 if end.lsn % SEGMENT_BYTES else 0), SEGMENT_BYTES):
        there = next((by_timeline[t][at] for t in allowed if at in by_timeline[t]), None)
        if there is None and up_to_hole:
            break
        if there is None:
            raise Failed("wal-gone", "Cannot read this node's WAL: a needed segment was removed.")
        found.append((there.name[:24], there))
    return found


def end_on_disk(node: Node) -> WalEnd | None:
    """Return the end of this node's WAL according to its files, or None if it has no WAL.

    PostgreSQL may be running, if it accepts no writes. Raises Failed("wal").
    """
    if node.kind == "witness":
        return end_of_witness(node)
    return end_of_stopped_server(data.require_control()) if data.has_data() else None


def current_end(node: Node) -> WalEnd | None:
    """Return the end of this node's WAL in any role or state, or None if it has no WAL.

    For a running standby that follows a primary, this is the replayed position. For a standby that
    has voted, it is the position reported with the vote, even if that is not replayed yet. Raises
    SqlFailed, Failed("wal").
    """
    recovers = data.has_standby_signal() and not data.accepts_connections()
    if node.kind == "witness" or data.postmaster_pid() is None or recovers:
        return end_on_disk(node)
    timeline, lsn = running_position(node)
    assignment = read_assignment()
    if (
        data.has_standby_signal()
        and assignment.upstream is None
        and assignment.position is not None
    ):
        timeline, lsn = max((timeline, lsn), (assignment.ended_on or 0, assignment.position))
    return WalEnd(timeline, lsn, read_history(paths.DATA / "pg_wal", timeline))


def running_position(node: Node) -> tuple[int, int]:
    """Return the running server's (timeline, LSN): flushed on a primary, replayed on a standby."""
    return running_state(node)[:2]


def running_state(node: Node) -> tuple[int, int, bool]:
    """Return the running server's (timeline, LSN, whether it is a standby).

    Only IDENTIFY_SYSTEM reports the timeline that is being replayed (PostgreSQL 17, "Streaming
    Replication Protocol").
    """
    lines = sql.sql(
        node,
        "IDENTIFY_SYSTEM;\n"
        "SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn()"
        " ELSE pg_current_wal_flush_lsn() END, pg_is_in_recovery();\n",
        replication=True,
        timeout_s=scaled(3.0),
    )
    lsn, in_recovery = lines[1].split("|")
    return int(lines[0].split("|")[1]), parse_lsn(lsn), in_recovery == "t"


def remove_unused_history_files(timeline: int) -> None:
    """Remove the history files that an interrupted promotion left above `timeline`.

    These are the placeholders for skipped numbers, and the new timeline's own file if that timeline
    has no record yet.

    A starting standby takes the last of the consecutive history files as its target timeline. If
    its primary does not descend from that timeline, the standby fails to start or never streams
    (PostgreSQL 17, "Timelines"; src/backend/access/transam/timeline.c). The next promotion writes
    its own files, and a standby fetches the history files that it needs from the primary again.
    """
    directories = (paths.DATA / "pg_wal", Path(read_node().archive))
    unused: list[Path] = []
    number = timeline + 1
    while files := [
        file for d in directories if (file := d / commands.history_file_name(number)).exists()
    ]:
        if all(commands.is_placeholder_history(f.read_text()) for f in files) or _has_no_record(
            number
        ):
            unused += files
        else:
            unused = []
        number += 1
    for file in unused:
        file.unlink()
    for directory in {file.parent for file in unused}:
        sync_directory(directory)


def _has_no_record(timeline: int) -> bool:
    """Tell whether this node certainly has no record of `timeline`; False if that is unknown."""
    try:
        return end_of_newest_timeline(paths.DATA / "pg_wal", (timeline,)) is None
    except Failed:
        return False
