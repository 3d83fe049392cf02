"""Which WAL the repository must have, and what it lacks. Pure.

pgBackRest does not notice that a segment is missing in the middle; a restore would end there.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass


@dataclass(frozen=True)
class Row:
    """Segments that follow one another, oldest first, and those that are not there.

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


def row(names: Iterable[str], there: Collection[str]) -> Row:
    """names: the needed segments, oldest first. there: what the repository has."""
    wanted = tuple(names)
    ends = next((i for i in range(len(wanted), 0, -1) if wanted[i - 1] in there), 0)
    gaps = tuple(name for name in wanted[:ends] if name not in there)
    return Row(wanted, gaps, wanted[ends:])
