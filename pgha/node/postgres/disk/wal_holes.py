"""Proves that replay has stopped at a hole in the WAL, and remembers the holes for `status`.

A hole is missing or damaged WAL before the position at which a node's WAL ends. "WAL with a hole"
in docs/safety.md explains when a promotion may do without the rest.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.commands.lsn import format_lsn
from pgha.node.errors import Failed
from pgha.node.postgres.disk import archive, wal
from pgha.node.postgres.disk.wal import SEGMENT_BYTES, TimelineSegments, WalEnd
from pgha.node.state import Node, read_assignment, write_atomically
from pgha.protocol import paths
from pgha.protocol.report import WAL_HOLE, WalHole, read_json, to_json

# A missing record that ends with its segment is taken for a segment switch from this size on. A
# commit record is this large only with thousands of subtransactions or catalog changes.
MIN_SWITCH_BYTES = 64 * 1024
# A shutdown writes one record after its segment switch.
MAX_RECORDS_BEHIND = 100


@dataclass(frozen=True)
class _HolesFile:
    holes: tuple[WalHole, ...] = ()


def hides_no_commit(at: int, behind: Sequence[commands.WalRecord], needed_lsn: int) -> bool:
    """Tell whether the WAL from a hole up to `needed_lsn` is proven to have no commit.

    Each record names the start of the one before it. That shows whether the hole has only one
    record, the switch to the next segment.

    at: the end of the last record before the hole.
    behind: the readable records from the start of the next segment on.
    """
    next_segment = (at // SEGMENT_BYTES + 1) * SEGMENT_BYTES
    return (
        bool(behind)
        and next_segment - at >= MIN_SWITCH_BYTES
        and behind[0].lsn == commands.record_start(next_segment, SEGMENT_BYTES)
        and behind[0].previous == commands.record_start(at, SEGMENT_BYTES)
        and commands.record_end(behind[-1], SEGMENT_BYTES) >= needed_lsn
        and not any(record.manager == "Transaction" for record in behind)
    )


@dataclass(frozen=True)
class Claim:
    """WAL that this node is replaying, and that may turn out to have a hole.

    owner: the node that the WAL came from.
    end: where that node's WAL ends.
    needed_lsn: how far replay must get; None if any position will do.
    begins_at: the LSN before which the WAL is this node's own.
    """

    node: Node
    owner: str
    end: WalEnd
    needed_lsn: int | None
    begins_at: int = 0

    def ends_at(self, lsn: int) -> bool:
        """Tell whether replay, which is stalled at `lsn`, cannot continue and need not.

        Raises Failed("wal-hole") if it cannot, but a commit that is needed may lie behind `lsn`.
        """
        log = self._segments()
        if lsn >= self.end.lsn or wal.can_read_record(log, lsn):
            return False
        if self.needed_lsn is None or lsn >= self.needed_lsn:
            return True
        next_segment = (lsn // SEGMENT_BYTES + 1) * SEGMENT_BYTES
        behind = list(wal.read_records(log, next_segment, MAX_RECORDS_BEHIND))
        if hides_no_commit(lsn, behind, self.needed_lsn):
            return True
        raise self.proven_hole(lsn)

    def ends_in_segment(self, start: int) -> bool:
        """Do as `ends_at`, if only the segment in which replay is stalled is known."""
        log = self._segments()
        nearby = {at: file for at, file in log.files.items() if at <= start + SEGMENT_BYTES}
        return self.ends_at(wal.last_record_end(replace(log, files=nearby), start) or start)

    def proven_hole(self, lsn: int) -> Failed:
        """Record a hole at `lsn`, and return the error that reports it."""
        hole = WalHole(self.owner, self.end.timeline, lsn, self.end.lsn)
        if lsn < self.begins_at:
            own_end = max(self.begins_at, read_assignment().position or 0)
            hole = replace(hole, node=self.node.node, end=own_end)
        _write((*(each for each in recorded() if each.node != hole.node), hole))
        return Failed(
            WAL_HOLE,
            f"{hole.node}'s WAL is missing or damaged at {format_lsn(lsn)}, although it continues "
            f"to {format_lsn(hole.end)}.",
        )

    def _segments(self) -> TimelineSegments:
        """Return the files that PostgreSQL would read, as if they were all of one timeline."""
        places = (archive.incoming_directory(Path(self.node.archive)), Path(self.node.archive))
        files: dict[int, Path] = {}
        for timeline in (*(t for t, _ in self.end.history), self.end.timeline):
            for place in filter(Path.is_dir, (paths.DATA / "pg_wal", *reversed(places))):
                log = wal.timeline_segments(place, timeline)
                whole = ((at, file) for at, file in log.files.items() if not file.suffix)
                files |= {at: file for at, file in whole if _is_written(log, at)}
        return TimelineSegments(self.end.timeline, files, None)


def _is_written(log: TimelineSegments, start: int) -> bool:
    with contextlib.suppress(FileNotFoundError):  # A restartpoint has just removed it.
        return log.is_segment_written(start)
    return False


def recorded() -> tuple[WalHole, ...]:
    """Return the holes that this node has proven since it last followed or led."""
    return (read_json(paths.WAL_HOLES, _HolesFile) or _HolesFile()).holes


def own(node: Node) -> WalHole | None:
    """Return the proven hole in this node's own WAL, if there is one."""
    return next((hole for hole in recorded() if hole.node == node.node), None)


def forget(before_lsn: int | None = None) -> None:
    """Forget all holes, or those that this node has got past."""
    if holes := recorded():
        _write(hole for hole in holes if before_lsn is not None and hole.at >= before_lsn)


def _write(holes: Iterable[WalHole]) -> None:
    write_atomically(paths.WAL_HOLES, json.dumps(to_json(_HolesFile(tuple(holes)))).encode())
