"""Follows pg_class through the WAL, to name the files that the live catalog has forgotten.

After a checkpoint, the first change of each page carries an image of it. Later records carry a new
row, or the bytes by which it differs from the old one. The formats are in PostgreSQL's
xlogrecord.h, heapam_xlog.h, bufpage.h, htup_details.h and pg_class.h.
"""

from __future__ import annotations

import re
import struct
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from pgha.commands.lsn import parse_lsn
from pgha.node.undo.wal import Wal

_LINE = re.compile(r"tx: +(\d+), lsn: (\w+/\w+), prev \S+ desc: (\w+)(.*)")
_IMAGE = re.compile(r"(\w{8})-(\w{8})\.[\d.]+\.(\d+)_main")
_TUPLE_HEADER, _PREFIX, _SUFFIX = 23, 0x20, 0x40


class Relation(NamedTuple):
    """kind: relkind; "" for a temporary relation. root: the OID of its partitioned table, or 0."""

    oid: int
    name: str
    schema: int
    file: int
    kind: str
    root: int = 0
    tablespace: int = 0


# A row before and after; None if it was inserted or deleted.
Edit = tuple[Relation | None, Relation | None]


class PgClass:
    """relation: its `TABLESPACE/DATABASE/FILE`. encoding: Python's name for the database's."""

    def __init__(self, relation: str, major: int, encoding: str) -> None:
        self._relation, self._encoding = relation, encoding
        # PostgreSQL 18 added relallfrozen.
        self._layout = struct.Struct(f"<I64sI16xII{18 if major < 18 else 22}xcc")
        self._rows: dict[tuple[int, int], bytes] = {}
        self.by_file: dict[int, Relation] = {}
        self.by_oid: dict[int, Relation] = {}
        self.edits: defaultdict[str, list[Edit]] = defaultdict(list)

    def read(self, wal: Wal, start: int) -> None:
        """Follow the next segment. Raises as `Wal.text`."""
        with tempfile.TemporaryDirectory(dir=wal.place) as pages:
            options = f"--relation={self._relation}", "--fork=main", f"--save-fullpage={pages}"
            lines = [line for text in wal.text(start, *options) for line in _LINE.findall(text)]
            images = defaultdict(list)
            for file in Path(pages).iterdir():
                if found := _IMAGE.search(file.name):
                    images[int(found[1] + found[2], 16)].append((int(found[3]), file))
            for xid, lsn, kind, details in lines:
                for block, file in images[parse_lsn(lsn)]:
                    for offset, row in _rows_of(file.read_bytes()):
                        self._store((block, offset), row)
                if kind in ("INSERT", "UPDATE", "HOT_UPDATE", "DELETE"):
                    self._apply(xid, kind, details, _block_data(wal.record(parse_lsn(lsn))))

    def forget_pages(self) -> None:
        """After a gap, any position may hold another row."""
        self._rows.clear()

    def _apply(self, xid: str, kind: str, details: str, payload: bytes) -> None:
        blocks = [int(each) for each in re.findall(r"/\d+ blk (\d+)", details)]
        offsets = [int(each) for each in re.findall(r"off: (\d+)", details)]
        old = b"" if kind == "INSERT" else self._rows.get((blocks[-1], offsets[0]))
        place = blocks[0], offsets[-1]
        if old is None:
            self._rows.pop(place, None)
            return
        if payload:
            flags = int(details.partition("flags: ")[2][:4], 16) if old else 0
            self._store(place, _new_row(old, payload, flags))
        new = b"" if kind == "DELETE" else self._rows.get(place, old)
        self.edits[xid].append((self._parse(old), self._parse(new)))

    def _store(self, place: tuple[int, int], row: bytes) -> None:
        self._rows[place] = row
        if (found := self._parse(row)) and found.kind:
            self.by_oid[found.oid] = found
            # A rewrite swaps files with a transient table.
            if not found.name.startswith("pg_temp_"):
                self.by_file[found.file] = found

    def _parse(self, row: bytes) -> Relation | None:
        if len(row) < self._layout.size:
            return None
        oid, name, schema, file, tablespace, persistence, kind = self._layout.unpack_from(row)
        name = name.partition(b"\0")[0].decode(self._encoding, "replace")
        kind = "" if persistence == b"t" else kind.decode("latin-1")
        return Relation(oid, name, schema, file, kind, tablespace=tablespace)


def _rows_of(page: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the offset and the columns of each row version on a page, dead ones too."""
    (lower,) = struct.unpack_from("<H", page, 12)
    for offset, (item,) in enumerate(struct.iter_unpack("<I", page[24:lower]), 1):
        at, state, length = item & 0x7FFF, item >> 15 & 3, item >> 17
        if state == 1:  # LP_NORMAL
            yield offset, page[at + page[at + _TUPLE_HEADER - 1] : at + length]


def _block_data(record: bytes) -> bytes:
    """Return the data of a record's first block; nothing if it has a page image instead."""
    flags, length = struct.unpack_from("<xBH", record, 24)
    if flags & 0x10:  # BKPBLOCK_HAS_IMAGE
        return b""
    at = 24
    while (block := record[at]) != 255:  # The header of the main data comes last.
        if block in (252, 253):  # the top-level xid; the replication origin
            at += 5 if block == 252 else 3
            continue
        flags, at = record[at + 1], at + 4
        if flags & 0x10:
            has_hole, is_compressed = record[at + 4] & 0x01, record[at + 4] & 0x1C
            at += 7 if has_hole and is_compressed else 5
        at += 4 if flags & 0x80 else 16  # BKPBLOCK_SAME_REL
    return record[at + 2 : at + 2 + length]


def _new_row(old: bytes, payload: bytes, flags: int) -> bytes:
    prefix = suffix = 0
    if flags & _PREFIX:
        prefix, payload = int.from_bytes(payload[:2], "little"), payload[2:]
    if flags & _SUFFIX:
        suffix, payload = int.from_bytes(payload[:2], "little"), payload[2:]
    return old[:prefix] + payload[5 + payload[4] - _TUPLE_HEADER :] + old[len(old) - suffix :]
