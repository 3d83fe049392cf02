"""Runs the witness's WAL receiver: pg_receivewal, which writes into CLUSTER_ARCHIVE."""

from __future__ import annotations

import contextlib
import os
import signal
import time
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.commands.lsn import is_prefix_of_history, segment_name, segment_start
from pgha.node import process
from pgha.node.errors import Failed
from pgha.node.postgres import sql
from pgha.node.postgres.disk import aside, data, wal, wal_check
from pgha.node.postgres.server import senders
from pgha.node.postgres.sql import SqlFailed
from pgha.node.postgres.transfer import upstream
from pgha.node.state import Node, sync_directory
from pgha.protocol import paths
from pgha.protocol.report import WalFault
from pgha.time_scale import scaled

PROGRAM = "pg_receivewal"

# How long to wait after SIGINT, and after SIGKILL. On SIGINT pg_receivewal waits for a final reply
# from the primary, which never comes if that is unreachable. Killing it is safe: the WAL that it
# has acknowledged is already on disk.
INTERRUPT_S, STOP_S = 0.1, 5.0
STREAM_S = scaled(15.0)
# The minimum time between two starts of a receiver that exits at once.
RESTART_INTERVAL_S = 0.2


def receiver_pid() -> int | None:
    """Return the PID of the running pg_receivewal, or None.

    The PID file is only a shortcut: the process that started the receiver may have been killed
    before it wrote the file.
    """
    number = process.read_pid(paths.RECEIVER_PID)
    if number is not None and process.is_named(number, PROGRAM):
        return number
    return next(iter(process.pids_of(PROGRAM)), None)


def has_run_for(pid: int, seconds: float) -> bool:
    """Tell whether a process started at least `seconds` ago (proc(5): starttime, in ticks)."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        began = int(stat[19]) / os.sysconf("SC_CLK_TCK")
    except (OSError, IndexError, ValueError):
        return False
    return time.clock_gettime(time.CLOCK_BOOTTIME) - began >= seconds


def extend_partial_segments(archive: Path) -> None:
    """Extend every `.partial` segment to its full size, durably.

    No receiver may be running.

    pg_receivewal fills a new segment with zeros before it writes to it, and rejects the file from
    then on if that was interrupted (PostgreSQL 17, src/bin/pg_basebackup/receivelog.c,
    open_walfile). So only zeros are missing. Raises OSError.
    """
    odd = [
        file
        for file in sorted(archive.glob("*.partial"))
        if commands.is_segment(file.name) and 0 < file.stat().st_size < wal.SEGMENT_BYTES
    ]
    for file in odd:
        handle = os.open(file, os.O_RDWR)
        try:
            os.ftruncate(handle, wal.SEGMENT_BYTES)
            os.fsync(handle)
        finally:
            os.close(handle)
    if odd:
        sync_directory(archive)


def start(node: Node, source: str) -> None:
    """Start pg_receivewal unless it is running.

    It exits when its connection ends, and the container's main process restarts it.
    """
    if receiver_pid() is not None:
        return
    extend_partial_segments(Path(node.archive))
    words = commands.receivewal(
        data.bindir(),
        node.archive,
        connection=sql.connection_to(node, source, streams=True),
        slot=node.me.slot,
    )
    started = process.spawn(words)
    # Until nice(1) has executed pg_receivewal, the process has another name, so a vote would not
    # find and stop it.
    process.holds_within(
        lambda: started.poll() is not None or process.is_named(started.pid, PROGRAM), STOP_S
    )
    # Replace the file atomically: a partly written PID would name another process.
    beside = paths.RECEIVER_PID.with_name(f"receiver.{os.getpid()}")
    beside.write_text(f"{started.pid}\n")
    beside.replace(paths.RECEIVER_PID)


def receiver_command_line() -> str | None:
    """Return the command line of the running pg_receivewal, or None if none is running."""
    with contextlib.suppress(OSError):
        return Path(f"/proc/{receiver_pid()}/cmdline").read_text()
    return None


def stop() -> None:
    """Stop every pg_receivewal and wait until it exits, so that no more WAL is acknowledged.

    This includes receivers that the PID file does not name, because the safety of a vote depends on
    it.
    """

    def gone() -> bool:
        return not process.pids_of(PROGRAM)

    for number, limit_s in ((signal.SIGINT, INTERRUPT_S), (signal.SIGKILL, STOP_S)):
        for pid in process.pids_of(PROGRAM):
            process.send(pid, number)
        if process.holds_within(gone, limit_s):
            paths.RECEIVER_PID.unlink(missing_ok=True)
            return
    raise Failed("stop", "pg_receivewal did not stop.")


def sync_files(directory: Path) -> None:
    """Sync the newest received segments.

    A killed receiver has not synced its last bytes, and a vote must not report a position that a
    power failure could undo.
    """
    newest = sorted(f for f in directory.iterdir() if commands.is_segment(f.name))[-2:]
    for file in newest:
        handle = os.open(file, os.O_RDONLY)
        try:
            os.fsync(handle)
        finally:
            os.close(handle)
    sync_directory(directory)


def _is_too_far_behind(end: wal.WalEnd, source: upstream.Upstream) -> bool:
    """Tell whether the source has already removed the WAL that follows `end`."""
    return end.lsn // wal.SEGMENT_BYTES * wal.SEGMENT_BYTES < source.oldest


def set_aside_unusable_wal(node: Node, source: upstream.Upstream, end: wal.WalEnd | None) -> str:
    """Move aside WAL that keeps the receiver from streaming from `source`.

    That is WAL outside the source's history, or all WAL if the witness is too far behind. Return a
    sentence that describes the move, or "" if nothing was moved.

    A voter's extra WAL is not on a majority, or else the source would have it. Raft's followers
    discard such entries; pgha keeps them in `aside/`.
    """
    if end is None:
        return ""
    fits = is_prefix_of_history(end.timeline, end.lsn, source.history, source.timeline)
    left = {**dict(source.history), source.timeline: None}
    wrong: list[Path] = []
    for file in Path(node.archive).iterdir():
        if not commands.is_segment(file.name):
            continue
        timeline, start = segment_start(file.name, wal.SEGMENT_BYTES)
        at = left.get(timeline, 0)
        if at is not None and (start >= at or (not fits and start + wal.SEGMENT_BYTES > at)):
            wrong.append(file)
    note = f"The WAL in this directory diverged from {source.name}'s timeline {source.timeline}."
    if not wrong and _is_too_far_behind(end, source):
        # The missing WAL no longer exists. With an empty directory, the receiver resumes at the
        # position of its slot.
        wrong = [f for f in Path(node.archive).iterdir() if commands.is_segment(f.name)]
        note = f"The witness set these WAL files aside after falling too far behind {source.name}."
    if not wrong:
        return ""
    return aside.move_files(Path(node.archive), wrong, note)


def set_aside_unreadable(node: Node) -> str:
    """Move all WAL aside if some of it is damaged, so that the receiver resumes at its slot.

    Return a sentence that describes the move, or "" if nothing was moved.

    Keeping the readable part would let the witness vote with less WAL than it has acknowledged.
    """
    found = wal_check.check_witness_wal(node, running=True)
    if found.fault != WalFault.FILES:
        return ""
    stop()
    archive = Path(node.archive)
    # Oldest first: if this is interrupted, the end of the WAL is unchanged.
    files = sorted(file for file in archive.iterdir() if commands.is_segment(file.name))
    return aside.move_files(archive, files, f"This WAL is unreadable: {found.unreadable}")


def prepare_timeline_switch(archive: Path, source: upstream.Upstream) -> None:
    """Make the receiver start on a later timeline if the witness's own timeline has ended.

    This applies if the source left that timeline in or before the segment that the receiver would
    request.

    pg_receivewal requests the WAL after the newest files that it finds, on their timeline
    (PostgreSQL 17, src/bin/pg_basebackup/pg_receivewal.c, FindStreamingStart). The source refuses a
    position past that timeline's end, or in a segment in which the next timeline ended too. So this
    function creates an empty `.partial` segment of the right timeline, which pg_receivewal finds as
    the newest. Existing files are kept.
    """
    found = [f for f in archive.iterdir() if commands.is_segment(f.name)]
    if not found:
        return
    start, timeline = max(segment_start(f.name, wal.SEGMENT_BYTES)[::-1] for f in found)
    if (archive / segment_name(timeline, start, wal.SEGMENT_BYTES)).exists():
        start += wal.SEGMENT_BYTES
    left = {t: at // wal.SEGMENT_BYTES * wal.SEGMENT_BYTES for t, at in source.history}
    begins = left.get(timeline)
    if begins is None or begins > start:
        return
    next_one = dict(zip(left, [*left, source.timeline][1:], strict=True))
    while left.get(timeline) == begins:
        timeline = next_one[timeline]
    _allocate(archive / f"{segment_name(timeline, begins, wal.SEGMENT_BYTES)}.partial")
    sync_directory(archive)


def _allocate(segment: Path) -> None:
    """Preallocate a segment without writing to it.

    Otherwise pg_receivewal would write and sync 16 MB of zeros while the new primary's clients wait
    for its first acknowledgement.
    """
    segment.touch(mode=0o600)
    # If the allocation fails, pg_receivewal fills the file itself, or reports why it cannot.
    with contextlib.suppress(OSError), segment.open("r+b") as opened:
        os.posix_fallocate(opened.fileno(), 0, wal.SEGMENT_BYTES)


def _ensure_slot(node: Node, source: str) -> None:
    """Recreate this node's slot on `source` if it is lost; PostgreSQL 18 rejects such a slot."""
    with contextlib.suppress(SqlFailed):
        text = commands.create_slots_sql((node.me.slot,))
        sql.ask(upstream.database_connection(node, source), text)


def is_streaming(node: Node, source: str) -> bool:
    """Tell whether `source` reports this node as streaming in pg_stat_replication."""
    try:
        text = senders.streaming_sql((node.me,))
        return bool(sql.ask(upstream.database_connection(node, source), text))
    except SqlFailed:
        return False


def _has_wal_of_timeline(node: Node, timeline: int) -> bool:
    """Tell whether the witness has received any WAL of `timeline`."""
    files = Path(node.archive).glob(f"{timeline:08X}*")
    try:
        return any(commands.is_segment(file.name) and _has_header(file) for file in files)
    except FileNotFoundError:
        return True  # The segment was just completed and renamed.


def _has_header(segment: Path) -> bool:
    with segment.open("rb") as opened:
        return any(opened.read(commands.LONG_HEADER_BYTES))


def follow(
    node: Node,
    primary: upstream.Upstream,
    voted: wal.WalEnd | None,
    *,
    timeout_s: float = STREAM_S,
    again: bool = False,
) -> str:
    """Start receiving WAL from `primary`, and wait until the receiver streams.

    voted: the end of this node's WAL at its vote, if nothing was received since.
    again: the assignment is unchanged, so the receiver may already be streaming.

    Raises Failed("not-streaming").
    """
    source = primary.name
    if again and receiver_pid() is not None and is_streaming(node, source):
        return f"is receiving WAL from {source}"
    stop()
    end = voted or wal.end_of_witness(node)
    moved = set_aside_unusable_wal(node, primary, end)
    if end is None or _is_too_far_behind(end, primary):
        _ensure_slot(node, source)
    known = _has_wal_of_timeline(node, primary.timeline)
    started = float("-inf")

    def look() -> tuple[bool | None, str]:
        nonlocal started
        if receiver_pid() is None:
            if time.monotonic() - started >= RESTART_INTERVAL_S:
                if started > 0:
                    _ensure_slot(node, source)
                started = time.monotonic()
                prepare_timeline_switch(Path(node.archive), primary)
                start(node, source)
            return None, "pg_receivewal exited; see the container's log"
        if not known and not _has_wal_of_timeline(node, primary.timeline):
            return None, f"no WAL of timeline {primary.timeline} yet"
        # Right after a vote, such WAL is proof enough, and clients would wait for another login.
        streams = (voted and not known) or is_streaming(node, source)
        return (True, "") if streams else (None, "not streaming yet")

    process.wait_until(
        look, timeout_s=timeout_s, code="not-streaming", what="WAL is received", pause_s=0.01
    )
    return f"is receiving WAL from {source}" + (f"; {moved}" if moved else "")
