"""Exports a table's deleted and updated rows from the restored server.

Rows remain lines in COPY's text format and the database's encoding, and pass through files. They
are never parsed as values here, and never all held in memory.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from itertools import groupby
from operator import itemgetter
from pathlib import Path

from pgha.node.undo.commits import Inexact
from pgha.node.undo.merge import Step, Values, merge_steps
from pgha.node.undo.restored import RestoredDatabase
from pgha.node.undo.tables import Table

_ESCAPES = str.maketrans({"\\": r"\\", "\t": r"\t", "\n": r"\n", "\r": r"\r"})


@dataclass
class Rows:
    """One table's deleted and updated rows, stored in files.

    place: the directory with the files.
    deleted, updated: how many rows there are of each kind.
    conflicts: how many values conflict with intervening writes.
    changes: for each column, how many updated rows differ in it.
    """

    table: Table
    place: Path
    deleted: int = 0
    updated: int = 0
    conflicts: int = 0
    changes: Counter[str] = field(default_factory=Counter)

    @property
    def columns(self) -> list[str]:
        """The names of the columns that at least one update changed."""
        return [name for name in self.table.columns if name in self.changes]

    def file(self, kind: str) -> Path:
        """Return the path of the file with one kind of rows.

        kind: `deleted`, `copies`, `conflicts`, `unchanged` (only digests), or `updated`, which has
            three lines for each row.
        """
        return self.place / f"{self.table.oid}.{kind}"

    def pairs(self) -> Iterator[tuple[Values, Values, bytes]]:
        """Yield each updated row's old and new values, and its `Step.stamp`."""
        with self.file("updated").open("rb") as lines:
            for old, new, stamp in zip(lines, lines, lines, strict=True):
                yield _split_copy_line(old), _split_copy_line(new), stamp[:-1]


def changed_rows(restored: RestoredDatabase, table: Table) -> Rows:
    """Export the rows of `table` that the selected transactions deleted or updated.

    Raises Inexact, Failed.
    """
    rows, of_table = Rows(table, restored.reader.place), f"s.file = {table.file}"
    old = f"steps s JOIN {table.from_item('t')} ON t.ctid = s.old WHERE {of_table}"
    new = f"steps s JOIN {table.from_item('t')} ON t.ctid = s.new WHERE {of_table}"
    order, values = "ORDER BY s.row, s.lsn", table.values("t")
    script = _export_sql(
        rows, "old", f"s.row, s.kind, s.lsn, s.previous, {values} FROM {old} {order}"
    )
    stamp = f"s.xid, s.live_ctid, {table.digest()}"
    script += _export_sql(rows, "new", f"{stamp}, {values} FROM {new} {order}")
    restored.reader.run(script)
    _merge_writes(rows)
    if not table.key:
        restored.reader.run(_copies_sql(rows, old, restored.ends[table.oid]))
    return _require_restorable(rows)


def _copies_sql(rows: Rows, old: str, end: str) -> str:
    """Return the SQL that counts the surviving copies of the deleted rows of a table without a key.

    A copy is an identical row that the selected transactions did not touch, or left unchanged.
    An earlier version of a touched row is not a copy.
    """
    table = rows.table
    counts = f"""digest, count(*) FROM (TABLE unchanged UNION ALL
  SELECT {table.digest()} FROM {table.from_item("t")} WHERE t.ctid < {end}
    AND NOT EXISTS (SELECT FROM steps s JOIN replaced r USING (file, row)
      WHERE s.file = {table.file} AND r.origin = t.ctid AND r.creator = t.xmin::text::int8)) c
WHERE digest IN (SELECT {table.digest()} FROM {old}
  AND s.row IN (SELECT row FROM steps WHERE file = {table.file} AND kind = 'D')) GROUP BY 1"""
    return f"""CREATE UNLOGGED TABLE unchanged (digest text);
\\copy unchanged FROM '{rows.file("unchanged").name}'
{_export_sql(rows, "copies", counts)}DROP TABLE unchanged;
"""


def truncated_rows(restored: RestoredDatabase, table: Table) -> Rows:
    """Export a truncated table's rows as deleted rows; with `--where`, only the matching ones."""
    rows, source = Rows(table, restored.reader.place), table.from_item("t")
    found = f"{table.values('t')} FROM {source} WHERE t.ctid < {restored.ends[table.oid]}"
    if restored.selection.where:
        found += f" AND t.ctid IN (SELECT place FROM matches WHERE file = {table.file})"
    restored.reader.run(_export_sql(rows, "deleted", found))
    rows.file("copies").write_bytes(b"")
    with rows.file("deleted").open("rb") as lines:
        rows.deleted = sum(1 for _ in lines)
    return _require_restorable(rows)


def _export_sql(rows: Rows, kind: str, selected: str) -> str:
    return f"COPY (SELECT {selected}) TO STDOUT \\g {rows.file(kind).name}\n"


def _split_copy_line(line: bytes) -> Values:
    return line[:-1].split(b"\t")


def _join_copy_line(*values: bytes) -> bytes:
    return b"\t".join(values) + b"\n"


def _read_steps(rows: Rows) -> Iterator[tuple[bytes, Step]]:
    """Yield each exported write with the number that identifies its row."""
    with rows.file("old").open("rb") as olds, rows.file("new").open("rb") as news:
        for row, kind, lsn, previous, *old in map(_split_copy_line, olds):
            if kind == b"D":
                yield row, Step(lsn, previous, old)
            else:
                xid, ctid, digest, *new = _split_copy_line(next(news))
                yield row, Step(lsn, previous, old, new, b"\t".join((xid, ctid, digest)))


def _merge_writes(rows: Rows) -> None:
    """Merge each row's writes, and write the files of deleted rows, updated rows and conflicts."""
    table = rows.table
    keys = [*map(table.columns.index, table.identity)]
    names = [n.translate(_ESCAPES).encode(errors="surrogateescape") for n in table.columns]
    with ExitStack() as stack:
        kinds = "deleted", "updated", "conflicts", "unchanged"
        files = (stack.enter_context(rows.file(kind).open("wb")) for kind in kinds)
        deleted, updated, between, unchanged = files
        for _, steps in groupby(_read_steps(rows), itemgetter(0)):
            wanted, last, conflicts = merge_steps(step for _, step in steps)
            for problem, column, *values in conflicts:
                between.write(
                    _join_copy_line(*(wanted[i] for i in keys), problem, names[column], *values)
                )
                rows.conflicts += 1
            if last.new is None:
                deleted.write(_join_copy_line(*wanted))
                rows.deleted += 1
            elif wanted != last.new:
                updated.write(
                    _join_copy_line(*wanted)
                    + _join_copy_line(*last.new)
                    + _join_copy_line(last.stamp)
                )
                rows.updated += 1
                pairs = zip(table.columns, wanted, last.new, strict=True)
                rows.changes.update([name for name, old, new in pairs if old != new])
            elif not table.key:
                unchanged.write(_join_copy_line(last.stamp.rpartition(b"\t")[2]))


def _require_restorable(rows: Rows) -> Rows:
    """Return `rows`, or raise Inexact if a key was updated or a needed column changed its type."""
    table = rows.table
    if not rows.changes.keys().isdisjoint(table.key):
        raise Inexact(f"it changed the primary key of rows in {table.name}")
    affected = {*table.columns} if rows.deleted else {*rows.changes, *table.identity}
    if (rows.deleted or rows.updated) and (retyped := affected.intersection(table.retyped)):
        raise Inexact(f"the type of {table.name}.{min(retyped)} has been altered since")
    return rows
