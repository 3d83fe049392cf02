"""Fills gaps in a rewound node's WAL, before the point from which it can stream.

pg_rewind copies files that its source may not have updated since its last checkpoint, so replay
begins at that checkpoint. A node that has just been promoted made that checkpoint as a standby,
perhaps gigabytes earlier. The rewound node may have removed that WAL long ago, and the source
removes it with its first checkpoint as a primary.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.commands.lsn import format_lsn, segment_start
from pgha.node.errors import Refused, VerbError
from pgha.node.postgres.disk import archive
from pgha.node.postgres.disk.wal import SEGMENT_BYTES, WalEnd
from pgha.node.postgres.transfer import fetch
from pgha.node.state import Node, write_durably
from pgha.protocol import paths

# The length of a complete segment's name; an incomplete segment has a suffix.
SEGMENT_NAME_LENGTH = 24


def fill(node: Node, begin: int, wal_end: WalEnd, sources: Collection[str]) -> None:
    """Fetch the segments missing between `begin` and `wal_end`, from the first source with them.

    PostgreSQL must be stopped.

    Raises Refused("cannot-rewind") if no source has that WAL any more.
    """
    places = (paths.DATA / "pg_wal", Path(node.archive))
    incoming, last = archive.incoming_directory(Path(node.archive)), None
    while (gap := first_gap(_present_segments(places, wal_end), begin, wal_end.lsn)) is not None:
        archive.drop_incoming(Path(node.archive))
        incoming.mkdir(mode=0o700, parents=True)
        part = _fetch_from_any_source(
            node, wal_end.prefix_up_to(gap), sources if gap != last else (), incoming
        )
        for name in part.names:
            target = paths.DATA / "pg_wal" / name
            if not target.exists():
                write_durably(target, (incoming / name).read_bytes())
        last = gap  # If the same gap remains after a fetch, give up.
    archive.drop_incoming(Path(node.archive))


def first_gap(present: Collection[int], begin: int, end: int) -> int | None:
    """Return the start LSN of the first missing segment between `begin` and `end`, or None."""
    first = begin // SEGMENT_BYTES * SEGMENT_BYTES
    return next((at for at in range(first, end, SEGMENT_BYTES) if at not in present), None)


def _present_segments(directories: Iterable[Path], wal_end: WalEnd) -> set[int]:
    """Return the start LSNs of the segments that PostgreSQL or restore_command would find."""
    timelines = {wal_end.timeline, *(timeline for timeline, _ in wal_end.history)}
    names = (file.name for place in directories for file in place.iterdir())
    # Recovery ignores `.partial` segments.
    whole = (n for n in names if commands.is_segment(n) and len(n) == SEGMENT_NAME_LENGTH)
    begun = (segment_start(name, SEGMENT_BYTES) for name in whole)
    return {start for timeline, start in begun if timeline in timelines}


def _fetch_from_any_source(
    node: Node, local_end: WalEnd, sources: Iterable[str], incoming: Path
) -> fetch.WalPart:
    for source in sources:
        with contextlib.suppress(VerbError, OSError):
            part = fetch.request_part(node, local_end, source, incoming)
            if part is not None:
                return part
    raise Refused(
        "cannot-rewind",
        "No reachable node has the WAL needed for replay, starting at "
        f"{format_lsn(local_end.lsn)}.",
    )
