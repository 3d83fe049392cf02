"""Loads row versions from the WAL into the restored server, so that PostgreSQL can print them.

The versions are appended as new pages to their own tables, so that PostgreSQL reads them with the
right column types, defaults and TOAST table. The reader's table `steps` then lists each write of
the selected transactions, with the ctids of its appended old and new version.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from pgha.commands.postgres import PAGE_BYTES
from pgha.node.undo import heap, history
from pgha.node.undo.history import Version, Write
from pgha.node.undo.reader import Reader
from pgha.node.undo.selection import SelectedCommits
from pgha.node.undo.spool import Spool
from pgha.node.undo.tables import Table
from pgha.node.undo.wal import Wal, precedes

_BLOCKS_PER_FILE = 131072
_FILES = """SELECT coalesce(json_object_agg(c.oid, json_build_array(
  format('%s/%s/%s', coalesce(nullif(reltablespace, 0), dattablespace), d.oid,
    pg_relation_filenode(c.oid)),
  pg_relation_filepath(c.oid), pg_relation_size(c.oid), reltoastrelid::int8)), '{{}}')
FROM pg_class c, pg_database d, (SELECT ARRAY{}::oid[]) o (oids)
WHERE datname = current_database() AND (c.oid = ANY (oids)
  OR c.oid IN (SELECT reltoastrelid FROM pg_class WHERE oid = ANY (oids)))"""
# Columns of `steps`: `kind` is I, U or D. `previous` is the LSN that wrote the old row version.
# `width` is the versions' column count. `live_ctid` locates the new version in the live table.
# For tables without a key, `replaced` has the ctid (`origin`) and the xmin (`creator`) of each
# version that any transaction updated or deleted.
_STEPS = """CREATE UNLOGGED TABLE commits (xid int8, top int8, at timestamp, commit pg_lsn);
\\copy commits FROM 'commits'
CREATE UNLOGGED TABLE writes (file int8, xid int8, kind "char", row int8, lsn int8, previous int8,
  width int, old tid, new tid, live_ctid tid);
\\copy writes FROM 'writes'
ANALYZE commits, writes;
CREATE UNLOGGED TABLE steps AS SELECT * FROM writes JOIN commits USING (xid);
DROP TABLE writes;
ANALYZE steps;
CREATE UNLOGGED TABLE pointers (toast oid, id oid);
\\copy pointers FROM 'pointers'
CREATE UNLOGGED TABLE replaced (file int8, row int8, origin tid, creator int8);
\\copy replaced FROM 'replaced'
ANALYZE pointers, replaced;
"""


class _Relation:
    """A relation's file on the restored server, to which tuples can be appended.

    blocks: how many blocks the file had before any were appended.
    """

    def __init__(self, data: Path, in_wal: str, path: str, size_bytes: int, toast: int) -> None:
        self.in_wal, self.blocks, self.toast = in_wal, size_bytes // PAGE_BYTES, toast
        self.pointer = heap.toast_pointer_pattern(toast)
        self._path, self._page = data / path, heap.NewPage(self.blocks)

    def append(self, stored: bytes) -> str:
        """Append a tuple to the relation, and return the tuple's ctid."""
        if not self._page.add(stored):
            self.flush()
            self._page.add(stored)
        return f"({self._page.block},{self._page.count})"

    def _locate_block(self, block: int) -> tuple[str, int]:
        number, block = divmod(block, _BLOCKS_PER_FILE)
        return f"{self._path}.{number}" if number else str(self._path), block * PAGE_BYTES

    def read_page(self, block: int) -> bytes | None:
        """Read a page of the relation as restored; return None for a block beyond its end."""
        if block >= self.blocks:
            return None
        name, position = self._locate_block(block)
        with open(name, "rb") as file:
            file.seek(position)
            return file.read(PAGE_BYTES)

    def flush(self) -> None:
        if self._page.count:
            name, position = self._locate_block(self._page.block)
            with open(os.open(name, os.O_WRONLY | os.O_CREAT, 0o600), "wb") as file:
                file.seek(position)
                file.write(self._page.serialize())
            self._page = heap.NewPage(self._page.block + 1)


@dataclass
class Loaded:
    """The result of `load_versions`.

    ends: for each table's OID, the first ctid after the table's restored rows.
    dropped: the catalog's OID and the object's OID, for each catalog row that the first transaction
        deleted.
    """

    ends: dict[int, str]
    dropped: set[tuple[int, int]] = field(default_factory=set)


def load_versions(
    wal: Wal,
    reader: Reader,
    selected: SelectedCommits,
    tables: Sequence[Table],
    catalogs: Collection[int],
) -> Loaded:
    """Append the selected writes' row versions to their tables, and create the table `steps`.

    catalogs: the OIDs of the system catalogs to track for `Loaded.dropped`.

    Raises Gap, Failed.
    """
    data = Path(reader.run_as_superuser("SHOW data_directory;").strip())
    found = reader.query_json(_FILES.format([*(each.oid for each in tables), *catalogs]))
    relations = {int(oid): _Relation(data, *row) for oid, row in found.items()}
    own = {each.oid: relations[each.oid] for each in tables}
    toasts = {each.toast: relations[each.toast] for each in own.values() if each.toast}
    oids = {relations[oid].in_wal: oid for oid in (*own, *toasts, *catalogs)}
    loaded = Loaded({oid: f"'({each.blocks},0)'::tid" for oid, each in own.items()})
    chunks, (low, high) = Spool[tuple[int, bytes]](wal.place / "chunks"), selected.xids
    assert selected.first is not None
    first = {*map(int, (selected.first.xid, *selected.first.details.subtransactions))}

    def restored_page(record: history.Record) -> bytes | None:
        """Return the restored page, if it is certain to still hold the record's old row version.

        Once a write is in the page and has committed, its old version may have been pruned.
        """
        page = relations[oids[record.file]].read_page(record.old_block)
        return page if page and (record.xid in first or heap.page_lsn(page) <= record.lsn) else None

    keyless = {each.oid: each.file for each in tables if not each.key}
    with (
        (wal.place / "writes").open("w") as out,
        (wal.place / "pointers").open("w") as pointers,
        (wal.place / "replaced").open("w") as replaced,
    ):
        for write in history.read_writes(wal, selected.segments, oids, restored_page):
            oid, old, new = oids.get(write.file, 0), write.old, write.new
            if old and oid in keyless:
                block, offset = write.ctid
                replaced.write(f"{keyless[oid]}\t{old.row}\t({block},{offset})\t{old.xmin}\n")
            if oid in toasts:
                if new and new.stored:
                    chunks.append((oid, new.stored))
            elif oid in catalogs:
                if write.xid in first and old and old.stored and not new:
                    loaded.dropped.add((oid, heap.leading_oid(old.stored)))
            elif not (precedes(write.xid, low) or precedes(high, write.xid)):
                out.write(_format_write_for_copy(write, own.get(oid)))
                if old and own[oid].toast:
                    pointers.writelines(_format_toast_pointers(own[oid], old, new))
    for relation in own.values():
        relation.flush()
    reader.run(_STEPS)
    _load_toast(reader, toasts, chunks)
    return loaded


def _format_write_for_copy(write: Write, relation: _Relation | None) -> str:
    old, new, head = write.old, write.new, f"{write.file.rpartition('/')[2]}\t{write.xid}"
    if old is None or relation is None:
        return f"{head}\tI\t{new.row if new else 0}\t{write.lsn}" + "\t\\N" * 5 + "\n"
    before = relation.append(old.stored) if old.stored else r"\N"
    after = relation.append(new.stored) if new and new.stored else r"\N"
    width = heap.column_count((new or old).stored or b"")
    block, offset = write.new_ctid
    return (
        f"{head}\t{'U' if new else 'D'}\t{old.row}\t{write.lsn}\t{old.lsn}"
        f"\t{width}\t{before}\t{after}\t({block},{offset})\n"
    )


def _format_toast_pointers(relation: _Relation, *versions: Version | None) -> Iterator[str]:
    for version in filter(None, versions):
        for value in relation.pointer.findall(version.stored or b""):
            yield f"{relation.toast}\t{int.from_bytes(value, 'little')}\n"


def _load_toast(
    reader: Reader, toasts: Mapping[int, _Relation], chunks: Spool[tuple[int, bytes]]
) -> None:
    """Append the TOAST values that were not yet committed at the recovery target."""
    for oid in {oid for oid, _ in chunks}:
        name = reader.run(f"SELECT {oid}::regclass;").strip()
        absent = f"NOT EXISTS (SELECT FROM {name} WHERE chunk_id = id)"
        query = f"SELECT DISTINCT id FROM pointers WHERE toast = {oid} AND {absent};"
        if missing := {*map(int, reader.run(query).split())}:
            for each, chunk in chunks:
                if each == oid and heap.leading_oid(chunk) in missing:
                    toasts[oid].append(chunk)
            toasts[oid].flush()
            reader.run_as_superuser(f"REINDEX TABLE {name};")
