"""Transfers WAL between nodes: `hand_out` runs on the node that has more, `fetch` on the other.

The stream is one line of JSON, {"timeline", "lsn", "history", "up_to", "files": [{"name",
"bytes"}]}, followed by the files' bytes in that order. The last segment is sent only up to the end
of the WAL, and the receiver pads it with zeros, so that no old pages of a recycled file are
transferred. `up_to` is the LSN at which the files end: a node that is gigabytes behind
fetches them in parts, so that neither disk has to hold all of them twice.
"""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import IO

from pgha.commands import postgres as commands
from pgha.commands.lsn import format_lsn, is_prefix_of_history, segment_start
from pgha.messages.program_output import error_text
from pgha.node import process
from pgha.node.activity import note_progress
from pgha.node.errors import Failed, Refused, VerbError
from pgha.node.postgres import sql
from pgha.node.postgres.disk import archive, data, placeholders, wal, wal_holes
from pgha.node.postgres.disk.wal import SEGMENT_BYTES, WalEnd
from pgha.node.postgres.server import replay
from pgha.node.postgres.server import server as postgres
from pgha.node.postgres.server.receiving import disconnect
from pgha.node.state import Node, change, read_assignment, sync_directory, write_durably
from pgha.protocol import paths
from pgha.protocol.report import WAL_HOLE

CHUNK_BYTES = 1024 * 1024
# Segments per request (half a gigabyte). PostgreSQL replays one part while the next one arrives.
PART_SEGMENTS = 32
PART_BYTES = PART_SEGMENTS * SEGMENT_BYTES

_Files = list[tuple[str, Path, int]]


@dataclass(frozen=True)
class WalPart:
    """The WAL files received in one request.

    theirs: the end of the source's whole WAL.
    up_to: the LSN at which these files end.
    names: the files' names.
    """

    theirs: WalEnd
    up_to: int
    names: tuple[str, ...]

    @property
    def is_last(self) -> bool:
        return self.up_to >= self.theirs.lsn

    @property
    def end(self) -> WalEnd:
        """The end of the local WAL once this part is added."""
        if self.is_last:
            return self.theirs
        left = (t for t, at in self.theirs.history if self.up_to <= at)
        return WalEnd(next(left, self.theirs.timeline), self.up_to)


class WalGone(Failed):
    """The source has later WAL, which ends at `theirs`, but not the segment that is needed next."""

    def __init__(self, source: str, theirs: WalEnd) -> None:
        super().__init__("wal-gone", f"{source} no longer has the WAL that this node needs.")
        self.theirs = theirs


def hand_out(
    node: Node, timeline: int, lsn: int, out: IO[bytes], most: int = 0, line: int = 0
) -> None:
    """Write this node's WAL after (timeline, lsn) to `out`.

    No files are sent unless that position lies on this node's history, and none from a missing
    segment on.

    most: the maximum number of segments; 0 for all.
    line: the maximum size of the header line in bytes, for a node with an older image.
    """
    end = wal.current_end(node)
    if end is None:
        raise Refused("no-data", "Cannot send WAL to another node: this node has none.")
    directory = wal.wal_directory(node)
    histories: _Files = []
    segments: _Files = []
    beyond = (end.timeline, end.lsn) > (timeline, lsn)
    if beyond and is_prefix_of_history(timeline, lsn, end.history, end.timeline):
        for number in sorted({end.timeline, *(t for t, _ in end.history)}):
            history = directory / commands.history_file_name(number)
            if number > timeline and history.exists():
                histories.append((history.name, history, history.stat().st_size))
        for name, file in wal.segment_chain(directory, end, lsn, up_to_hole=True):
            start = segment_start(name, SEGMENT_BYTES)[1]
            segments.append((name, file, min(SEGMENT_BYTES, end.lsn - start)))
    files = histories + (segments[:most] if most else segments) if segments else []
    header = _stream_header(end, files)
    if line and len(header) > line:
        files, header = _fit_into_header(end, histories, segments, line)
    out.write(header)
    for _, file, size in files:
        with file.open("rb") as source:
            _copy_bytes(source, out, size)
    out.flush()


def _stream_header(end: WalEnd, files: _Files) -> bytes:
    ends = [segment_start(n, SEGMENT_BYTES)[1] + s for n, _, s in files if commands.is_segment(n)]
    header = {
        "timeline": end.timeline,
        "lsn": end.lsn,
        "history": end.history,
        "up_to": max(ends, default=end.lsn),
        "files": [{"name": name, "bytes": size} for name, _, size in files],
    }
    return json.dumps(header).encode() + b"\n"


def _fit_into_header(
    end: WalEnd, histories: _Files, segments: _Files, line: int
) -> tuple[_Files, bytes]:
    """Return as many segments as fit into a header of `line` bytes, and that header.

    An older node takes `lsn` for the end of the WAL, and waits until that is replayed. So the
    header reports the start of the last segment sent, since a record may be cut in two at its end.
    The node fetches more with the next vote.
    """
    count = len(segments)
    while count > 2:
        count -= 1
        files = histories + segments[:count]
        reported_lsn = segment_start(segments[count - 1][0], SEGMENT_BYTES)[1]
        header = _stream_header(replace(end, lsn=reported_lsn), files)
        if len(header) <= line:
            return files, header
        # Each file takes more than 50 bytes of the header.
        count -= min(count - 2, (len(header) - line) // 64)
    files = histories + segments
    return files, _stream_header(end, files)


def fetch(node: Node, source: str, *, up_to_hole: bool = False) -> str:
    """Fetch the WAL that `source` has beyond this node's, and wait until it is replayed.

    A standby that accepts no connections yet only gets the WAL into pg_wal, and replays it before
    its promotion. The WAL receiver is stopped, because WAL that grows from two sources could not be
    compared. Return a description of what was done.

    up_to_hole: succeed although the source's WAL has a hole.

    Raises Refused("diverged") if this node's WAL is not a prefix of the source's, by timeline
    history or by content; Failed("wal-hole").
    """
    if not data.has_standby_signal() or sql.runs_as_primary(node):
        raise Refused("not-standby", "Cannot fetch WAL: this node is not a standby.")
    mine = disconnect(node) or wal.end_on_disk(node)
    if mine is None:
        raise Refused("no-data", "Cannot fetch newer WAL: this node's own WAL is missing.")
    if (hole := wal_holes.own(node)) and hole.at < mine.lsn:
        mine = mine.prefix_up_to(hole.at)
    voted_lsn, replays = read_assignment().position, data.accepts_connections()
    try:
        if replays:
            theirs = _fetch_parts(node, mine, source, partial(_replay_part, node, source, mine))
        else:
            theirs = _fetch_and_install(node, mine, source)
    except Failed as error:
        if error.code != WAL_HOLE:
            raise
        _discard_fetched_hole(node, source, mine.timeline, voted_lsn)
        if not up_to_hole:
            raise
        return f"fetched WAL up to a hole: {error.message}"
    finally:
        archive.drop_incoming(Path(node.archive))
    if theirs is None:
        return f"{source} has no WAL beyond {format_lsn(mine.lsn)}"
    how = "replayed" if replays else "kept"
    return f"fetched WAL from {source} and {how} it up to {format_lsn(theirs.lsn)}"


def _discard_fetched_hole(node: Node, source: str, timeline: int, voted_lsn: int | None) -> None:
    """Remove the source's WAL from its hole on, unless this node has voted with WAL beyond it.

    This node has then acknowledged nothing behind the hole, and its next vote must not claim that.
    """
    hole = next((each for each in wal_holes.recorded() if each.node == source), None)
    if hole is None or voted_lsn is None or voted_lsn > hole.at:
        return
    archive.drop_incoming(Path(node.archive))  # PostgreSQL would copy the damaged segment again.
    for each in wal.timelines(paths.DATA / "pg_wal"):
        if each >= timeline:
            truncate_wal(each, hole.at)
    record_wal_end(wal.end_on_disk(node))


def _fetch_and_install(node: Node, mine: WalEnd, source: str) -> WalEnd | None:
    """Fetch WAL for a server that accepts no connections; return the source's end, if later."""
    theirs = _fetch_parts(node, mine, source, lambda part: _install_part(node, part))
    end = wal.end_on_disk(node) or mine
    record_wal_end(end)
    postgres.start_standby()
    if theirs is not None:
        claim = wal_holes.Claim(node, source, theirs, theirs.lsn, mine.lsn)
        if (end.timeline, end.lsn) < (theirs.timeline, theirs.lsn):
            raise claim.proven_hole(end.lsn)
        replay.require_readable(claim)
        wal_holes.forget(theirs.lsn)
    return theirs


def _fetch_parts(
    node: Node, local_end: WalEnd, source: str, consume: Callable[[WalPart], None]
) -> WalEnd | None:
    """Fetch the missing WAL part by part, and pass each part to `consume`.

    Return the end of the source's WAL, or None if the source has nothing beyond `local_end`.
    """
    archive.drop_incoming(Path(node.archive))
    incoming = archive.incoming_directory(Path(node.archive))
    incoming.mkdir(mode=0o700, parents=True)
    begin, theirs = local_end, None
    while theirs is None or begin.lsn < theirs.lsn:
        try:
            part = request_part(node, begin, source, incoming)
        except WalGone as gone:
            # An empty last part: what has arrived is still to be replayed, and ends at a hole.
            part = WalPart(gone.theirs, gone.theirs.lsn, ())
        except (VerbError, OSError):
            archive.drop_incoming(Path(node.archive))
            raise
        if part is None:
            break
        consume(part)
        begin, theirs = part.end, part.theirs
    return theirs


def _replay_part(node: Node, source: str, mine: WalEnd, part: WalPart) -> None:
    """Wait until PostgreSQL has replayed enough from `incoming`, which it reads by itself.

    Before the next part is fetched, all but about one part must be replayed; after the last part,
    everything.

    Raises Failed("wal-hole"), Failed("replay").
    """
    incoming = archive.incoming_directory(Path(node.archive))

    def passed(lsn: int) -> None:
        wal_holes.forget(lsn)
        for file in incoming.iterdir():
            if commands.is_segment(file.name):
                start = segment_start(file.name, SEGMENT_BYTES)[1]
                if start + SEGMENT_BYTES <= lsn:
                    file.unlink()  # PostgreSQL has copied it to pg_wal.

    # The reload wakes the startup process, which would otherwise look for WAL again only after
    # wal_retrieve_retry_interval.
    postgres.reload()
    target = part.up_to if part.is_last else max(0, part.up_to - PART_BYTES)
    claim = wal_holes.Claim(node, source, part.theirs, part.theirs.lsn, mine.lsn)
    if replay.wait_for_lsn(node, target, passed, claim=claim) < target:
        # No commit lies behind the hole. `promote` proves that again from this node's own files.
        for file in incoming.iterdir():
            write_durably(paths.DATA / "pg_wal" / file.name, file.read_bytes())
        record_wal_end(part.theirs)


def _install_part(node: Node, part: WalPart) -> None:
    """Stop PostgreSQL, and move a part's files into pg_wal.

    A server that accepts no connections yet could not report how much it has restored from
    `incoming`.
    """
    postgres.stop()
    incoming = archive.incoming_directory(Path(node.archive))
    for name in part.names:
        write_durably(paths.DATA / "pg_wal" / name, (incoming / name).read_bytes())
        (incoming / name).unlink()


def record_wal_end(end: WalEnd | None) -> None:
    """Record the end of the WAL in the assignment, if this standby has no upstream.

    This is for a standby that accepts no connections yet, and so cannot be queried.
    """
    if end is not None:
        lsn, timeline = end.lsn, end.timeline
        change(lambda a: a if a.upstream else replace(a, position=lsn, ended_on=timeline))


def fetch_until_consistent(node: Node, sources: Iterable[str]) -> None:
    """Fetch the WAL that stopped data still needs to become consistent, trying each source.

    Rewound data is consistent only with the WAL that the source had written by the time of the
    rewind. It is no error if no source has that WAL now, since it may be streamed later.
    """
    control = data.require_control()
    pg_wal = paths.DATA / "pg_wal"
    history = wal.read_history(pg_wal, control.timeline)
    for source in sources:
        with contextlib.suppress(VerbError, OSError):
            mine = wal.end_of_newest_timeline(
                pg_wal, (control.timeline, *(t for t, _ in reversed(history)))
            )
            if mine is None or mine.lsn >= control.minimum_lsn:
                return
            _fetch_parts(node, mine, source, lambda part: _install_part(node, part))
    archive.drop_incoming(Path(node.archive))


def truncate_wal(timeline: int, lsn: int) -> None:
    """Truncate the WAL of `timeline` at `lsn`. No process may be writing it.

    WAL that was copied while being written may have holes, and may yet be lost on the node that it
    came from.
    """
    for start, file in wal.segments(paths.DATA / "pg_wal", timeline).items():
        if start >= lsn:
            file.unlink()
        elif start + SEGMENT_BYTES > lsn:
            with file.open("r+b") as opened:
                opened.truncate(lsn - start)
                opened.truncate(SEGMENT_BYTES)
                os.fsync(opened.fileno())


def request_part(node: Node, local_end: WalEnd, source: str, incoming: Path) -> WalPart | None:
    """Request the next part from `source`'s agent, or by SSH if the agent is unreachable.

    Return None if the source has no WAL beyond `local_end`.
    """
    from pgha.node.postgres.transfer import wal_client

    try:
        with wal_client.ask(
            node, source, local_end.timeline, local_end.lsn, PART_SEGMENTS
        ) as coming:
            return _receive_part(local_end, source, incoming, coming.stream, coming.verify)
    except Failed as error:
        if error.code != "no-courier":
            raise
    words = (
        "ssh",
        *("-o", "BatchMode=yes", "-o", "ConnectTimeout=2", "-o", "StrictHostKeyChecking=yes"),
        *("-o", "ServerAliveInterval=1", "-o", "ServerAliveCountMax=3"),
        f"postgres@{node.member(source).address}",
        f"pgha-node hand_out from={format_lsn(local_end.lsn)} timeline={local_end.timeline}",
    )
    with subprocess.Popen(
        words,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env=process.environment(),
    ) as ssh:
        assert ssh.stdout is not None
        assert ssh.stderr is not None
        try:
            return _receive_part(local_end, source, incoming, ssh.stdout, lambda: None)
        except (Refused, WalGone):
            ssh.kill()
            raise
        except Failed as error:
            ssh.kill()
            said = error_text(ssh.stderr.read().decode("utf-8", "replace"))
            raise Failed(error.code, f"{error.message} {said}".strip()) from error


def _receive_part(
    local_end: WalEnd, source: str, incoming: Path, stream: IO[bytes], verify: Callable[[], None]
) -> WalPart | None:
    """Read a `hand_out` stream into `incoming`; return None if the source has no newer WAL.

    verify: called after everything is read, and before any of it can be used.
    """
    line = stream.readline()
    try:
        header = json.loads(line)
        theirs = WalEnd(
            header["timeline"], header["lsn"], tuple((t, at) for t, at in header["history"])
        )
        files = [(str(f["name"]), int(f["bytes"])) for f in header["files"]]
        up_to = int(header.get("up_to", theirs.lsn))
    except (ValueError, KeyError, TypeError) as error:
        raise Failed("source", f"Could not fetch WAL from {source}.") from error
    if (theirs.timeline, theirs.lsn) <= (local_end.timeline, local_end.lsn):
        verify()
        return None
    if not is_prefix_of_history(local_end.timeline, local_end.lsn, theirs.history, theirs.timeline):
        raise Refused("diverged", f"This node's WAL has diverged from {source}'s.")
    if not files:
        raise WalGone(source, theirs)
    if up_to < theirs.lsn and up_to <= local_end.lsn:
        raise Failed("source", f"{source} sent none of the WAL that this node needs.")
    segments: list[Path] = []
    for name, size in files:
        if not (commands.is_segment(name) or name.endswith(".history")) or "/" in name:
            raise Failed("source", f"{source} sent a file that is not a WAL file.")
        beside = incoming / (name + ".new")
        with beside.open("wb") as target:
            _copy_bytes(stream, target, size)
            if commands.is_segment(name):
                target.write(_own_wal_beyond(name, size))
                target.truncate(SEGMENT_BYTES)
                segments.append(beside)
            target.flush()
            os.fsync(target.fileno())
    verify()
    _require_same_bytes(local_end, source, segments)
    for name, _ in files:
        os.rename(incoming / (name + ".new"), incoming / name)
    sync_directory(incoming)
    _write_skipped_timeline_histories(
        local_end.timeline, theirs.timeline, {name for name, _ in files}
    )
    return WalPart(theirs, up_to, tuple(name for name, _ in files))


def _own_wal_beyond(name: str, size: int) -> bytes:
    """Return what this node has voted with in a segment, beyond the `size` bytes that arrived.

    A node with a hole fetches from one that has less WAL, whose segment will replace its own.
    """
    (timeline, start), voted = segment_start(name, SEGMENT_BYTES), read_assignment()
    own, end = paths.DATA / "pg_wal" / name, (voted.position or 0) - start
    is_current = voted.upstream is None and voted.ended_on == timeline
    return own.read_bytes()[size:end] if is_current and size < end and own.exists() else b""


def _write_skipped_timeline_histories(
    local_timeline: int, source_timeline: int, received: set[str]
) -> None:
    """Write placeholder history files for the unused timelines between the two nodes.

    A standby searches for later timelines number by number, and stops at the first one without a
    file. The placeholders are written last, and the highest first, so that the standby sees no new
    timeline until the sequence is complete.
    """
    between = range(source_timeline - 1, local_timeline, -1)
    unused = (n for n in between if commands.history_file_name(n) not in received)
    placeholders.write_history_files(paths.DATA / "pg_wal", local_timeline, unused)


def _require_same_bytes(local_end: WalEnd, source: str, segments: list[Path]) -> None:
    """Raise Refused("diverged") unless the received WAL equals the local WAL up to `local_end`.

    Matching timelines and LSNs alone do not prove that. If the received WAL is unreadable there,
    the local bytes replace it. Replay then shows whether the rest continues them.
    """
    own = dict(_read_last_segment(local_end))
    for file in segments:
        timeline, start = segment_start(file.name[:24], SEGMENT_BYTES)
        common = min(SEGMENT_BYTES, local_end.lsn - start)
        if common <= 0:
            continue
        if start in own and own[start][:common] == file.read_bytes()[:common]:
            continue
        received = wal.TimelineSegments(timeline, {start: file}, None)
        if start not in own or (wal.last_record_end(received, start) or 0) >= local_end.lsn:
            raise Refused("diverged", f"This node's WAL differs from {source}'s at the same LSN.")
        with file.open("r+b") as damaged:
            damaged.write(own[start][:common])


def _read_last_segment(local_end: WalEnd) -> list[tuple[int, bytes]]:
    """Return the (start LSN, bytes) of the segment in which the local WAL ends.

    The stream begins with that segment. The list is empty if the WAL ends at a segment boundary.
    """
    if local_end.lsn % SEGMENT_BYTES == 0:
        return []
    found = wal.segment_chain(paths.DATA / "pg_wal", local_end, local_end.lsn)
    return [(segment_start(name, SEGMENT_BYTES)[1], file.read_bytes()) for name, file in found]


def _copy_bytes(source: IO[bytes], target: IO[bytes], size: int) -> None:
    left = size
    while left:
        part = source.read(min(CHUNK_BYTES, left))
        if not part:
            raise Failed("source", "A WAL transfer between nodes ended in the middle of a file.")
        target.write(part)
        left -= len(part)
        note_progress()
