"""Which WAL the repository must have, and what it lacks. Pure.

pgBackRest does not notice that a segment is missing in the middle; a restore would end there.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass

from pgha.commands.lsn import SEGMENT_BYTES, segment_name, segment_start
from pgha.commands.postgres import History, history_name

_ARCHIVED = re.compile(
    r"(?:^|/)([0-9A-F]{24})-[0-9a-f]{40}(?:\.\w+)?$|(?:^|/)([0-9A-F]{8}\.history)(?:\.\w+)?$"
)


@dataclass(frozen=True)
class Row:
    """The segments from the oldest backup to now, oldest first, and those that are not there.

    gaps: what lacks although later WAL is there. waiting: what comes after the last that is there.
    """

    names: tuple[str, ...]
    gaps: tuple[str, ...]
    waiting: tuple[str, ...]

    @property
    def last(self) -> str | None:
        """The last segment up to which, from the last gap on, everything is there."""
        there = len(self.names) - len(self.waiting)
        return self.names[there - 1] if there else None


def archived(listing: str) -> frozenset[str]:
    """The segments and history files in a listing of the repository."""
    found = (_ARCHIVED.search(line.strip()) for line in listing.splitlines())
    return frozenset(match[1] or match[2] for match in found if match)


def copies(listing: str, name: str, checksum: str) -> list[str]:
    """The paths in a listing of one segment with this SHA-1."""
    paths = (line.strip() for line in listing.splitlines())
    return [path for path in paths if f"{name}-{checksum}" in path and archived(path)]


def needed(timeline: int, history: History, begin: int, end: int) -> Iterator[str]:
    """The segments with the WAL from `begin` to `end` of a log, oldest first.

    The segment in which a timeline was left has a copy on the next one, which goes on there: that
    is the one that PostgreSQL looks for first.
    """
    starts = [0, *(left for _, left in history)]
    timelines = [*(each for each, _ in history), timeline]
    first = begin // SEGMENT_BYTES * SEGMENT_BYTES
    for at in range(first, end, SEGMENT_BYTES):
        own = [t for t, start in zip(timelines, starts, strict=True) if start < at + SEGMENT_BYTES]
        yield segment_name(own[-1], at, SEGMENT_BYTES)


def row(names: Iterable[str], there: Collection[str]) -> Row:
    """names: the needed segments, oldest first. there: what the repository has."""
    wanted = tuple(names)
    ends = next((i for i in range(len(wanted), 0, -1) if wanted[i - 1] in there), 0)
    gaps = tuple(name for name in wanted[:ends] if name not in there)
    return Row(wanted, gaps, wanted[ends:])


def histories(timeline: int) -> Iterator[str]:
    """The history files that a restore to a timeline may ask for, those of numbers that were never
    used too: PostgreSQL looks for the newest timeline number by number, and stops where one has
    none."""
    yield from map(history_name, range(2, timeline + 1))


def start_of(name: str) -> int:
    """The LSN where a segment begins."""
    return segment_start(name, SEGMENT_BYTES)[1]
