"""The acknowledged rows of a cluster, and which of them a restore must give. Pure.

Times are seconds since 1970. One client writes one row after the other, so a cluster's rows at any
time are the first so many of one life's. A drill is no life of the cluster: its rows are not here.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from itertools import pairwise

# The numbers of a table's rows, in ascending order.
Numbers = tuple[int, ...]


@dataclass(frozen=True)
class Row:
    """A row whose commit has a time between `before` and `after`."""

    number: int
    before: float
    after: float


@dataclass(frozen=True)
class Life:
    """A cluster from one `init` or restore to the next; that command ran from `before` to `after`.

    rows: those that it began with, then its own.
    """

    before: float
    after: float
    rows: tuple[Row, ...] = ()

    @property
    def numbers(self) -> Numbers:
        return tuple(row.number for row in self.rows)

    def at(self, moment: float) -> set[Numbers]:
        """Return each right result of a restore to a moment of this life's own history.

        With row 1 committed from 10 to 11: at 9 {()}, at 10.5 {(), (1,)}, at 12 {(1,)}.
        """
        least = sum(row.after <= moment for row in self.rows)
        most = sum(row.before <= moment for row in self.rows)
        return {self.numbers[:count] for count in range(least, most + 1)}


@dataclass(frozen=True)
class Ledger:
    """lives: the oldest first."""

    lives: tuple[Life, ...] = ()

    @property
    def present(self) -> Life:
        return self.lives[-1]

    def written(self, row: Row) -> Ledger:
        """Return the ledger with one more row in the present life."""
        return self._with_rows((*self.present.rows, row))

    def cut(self, kept: Numbers) -> Ledger:
        """Return the ledger after the end of the present life was lost, with its hosts or in a
        damaged file: no later restore can give more than `kept`."""
        return self._with_rows(tuple(row for row in self.present.rows if row.number in kept))

    def begun(self, before: float, after: float, numbers: Numbers = ()) -> Ledger:
        """Return the ledger with a new life, which has these rows of earlier ones."""
        known = {row.number: row for life in self.lives for row in life.rows}
        return Ledger((*self.lives, Life(before, after, tuple(known[n] for n in numbers))))

    def at(self, moment: float | None) -> set[Numbers]:
        """Return each right result of a restore to a moment; None: `latest`.

        It is the cluster as it was then, with rows that a later restore threw away. While the
        command ran that began a life, both that life and the one before it are right.
        """
        if moment is None:
            return {self.present.numbers}
        ends = (*(life.after for life in self.lives[1:]), float("inf"))
        spans = zip(self.lives, ends, strict=True)
        then = (life for life, end in spans if life.before <= moment <= end)
        return {numbers for life in then for numbers in life.at(moment)}

    def moment(self, begin: float, end: float, share: float) -> float:
        """Pick a moment from `begin` to `end`, halfway between two events.

        Each gap between two commits is as likely as any other, however short it is.
        """
        events = {life.before for life in self.lives}
        events |= {row.after for life in self.lives for row in life.rows}
        gaps = list(pairwise((begin, *sorted(at for at in events if begin < at < end), end)))
        return round(sum(gaps[int(share * len(gaps))]) / 2, 6)

    def _with_rows(self, rows: tuple[Row, ...]) -> Ledger:
        return Ledger((*self.lives[:-1], replace(self.present, rows=rows)))
