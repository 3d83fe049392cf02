"""Computes what one row would contain without the transactions that are being undone.

Values are in COPY's text format. Intervening writes by other transactions follow the same rules as
later writes do in `statements.compare_updated`. This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

Values = list[bytes]


class Step(NamedTuple):
    """A write to one row by a transaction that is being undone.

    lsn: the LSN of the write.
    previous: the LSN of the row's previous write, by any transaction.
    old: the values before the write.
    new: the values after the write; None for a delete.
    stamp: the new row version's xmin, ctid and digest.
    """

    lsn: bytes
    previous: bytes
    old: Values
    new: Values | None = None
    stamp: bytes = b""


class Conflict(NamedTuple):
    """A column value that conflicts with another transaction's intervening write.

    problem: `changed` if the intervening write is kept. `written` if that write left the value as
        it was, perhaps on purpose, and the value is undone.
    column: an index into the row's values.
    before: the value that the undo would restore.
    after: the value that the undone transaction wrote.
    now: the value after the intervening write.
    """

    problem: bytes
    column: int
    before: bytes
    after: bytes
    now: bytes


def merge_steps(steps: Iterable[Step]) -> tuple[Values, Step, list[Conflict]]:
    """Return the values to restore, the last step, and the conflicts with intervening writes.

    Example: an undone transaction changes (1, paid, 5) to (1, void, 5), an unrelated one changes it
        to (1, void, 6), and an undone one deletes the row. Then (1, paid, 6) is restored.
    """
    later = iter(steps)
    last = next(later)
    wanted, conflicts = [*last.old], list[Conflict]()
    for step in later:
        if step.previous != last.lsn and last.new is not None:
            is_same = step.old == last.new
            for column, (after, now) in enumerate(zip(last.new, step.old, strict=True)):
                before, is_kept = wanted[column], is_same or now != after
                if before not in (after, now):
                    problem = b"changed" if is_kept else b"written"
                    conflicts.append(Conflict(problem, column, before, after, now))
                if is_kept:
                    wanted[column] = now
        last = step
    return wanted, last, conflicts
