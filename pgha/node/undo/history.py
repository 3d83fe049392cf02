"""Rebuilds the old and new row version of each insert, update and delete from the WAL.

A restored server shows one point in time. It misses every version that was written and replaced
between two such points, which happens when many transactions are undone. The WAL has all versions:
after a checkpoint, the first change to a page carries an image of the page, and every later version
is logged. That image can be missing only right after a promotion; the restored page is then used
instead.
"""

from __future__ import annotations

import os
import re
import struct
import tempfile
from collections import defaultdict, deque
from collections.abc import Callable, Collection, Iterator
from itertools import count
from typing import NamedTuple

from pgha.commands.postgres import PAGE_BYTES
from pgha.node.undo import heap
from pgha.node.undo.wal import Wal

# XLOG records carry the page images that are logged for hint bits.
_MANAGERS = ("--rmgr=Heap", "--rmgr=Heap2", "--rmgr=XLOG")
# PostgreSQL 17, src/backend/access/rmgrdesc/heapdesc.c
_LINE = re.compile(
    r"tx: +(\d+), lsn: (\w+)/(\w+), prev \S+ desc: (?:HOT_)?(DELETE|UPDATE|(?:MULTI_)?INSERT)\b"
    r"[^#]*+#0: rel (\S+) blk (\d+)(?:[^#\n]*+#1: rel \S+ blk (\d+))?"
)
# A row version's row number, LSN and xmin, and the position and length of its tuple on disk.
_ENTRY = struct.Struct("<QQIQH")
_MAX_TUPLES_PER_PAGE = 291
_SLOT_BYTES = PAGE_BYTES + _MAX_TUPLES_PER_PAGE * _ENTRY.size


class Version(NamedTuple):
    """One version of a row.

    row: a number that all versions of the row share.
    lsn: the LSN of the record that wrote the version; 0 if it comes from a page image.
    xmin: the ID of the transaction that wrote the version.
    stored: the tuple; None if the WAL does not contain it.
    """

    row: int
    lsn: int
    xmin: int
    stored: bytes | None


class Write(NamedTuple):
    """An insert, update or delete of one row.

    file: the relation, as `TABLESPACE/DATABASE/FILE`.
    old: the version before the write; None for an insert.
    new: the version after the write; None for a delete, and if the file is not tracked.
    ctid: the location of the old version.
    new_ctid: the location of an update's new version.
    """

    file: str
    xid: int
    lsn: int
    old: Version | None
    new: Version | None
    ctid: tuple[int, int] = (0, 0)
    new_ctid: tuple[int, int] = (0, 0)


class Record(NamedTuple):
    """The header fields of a heap WAL record.

    block: the block of the new row version, or of the deleted one.
    old_block: the block of the old row version.
    """

    file: str
    xid: int
    lsn: int
    block: int
    old_block: int


# Returns a page that is known to contain a record's old row version, or None.
Fallback = Callable[[Record], bytes | None]


def read_writes(
    wal: Wal, starts: range, files: Collection[str], fallback: Fallback
) -> Iterator[Write]:
    """Yield all writes to `files`, including rolled-back ones, and the inserts into other files.

    starts: the start LSNs of the segments to read. The first segment must contain a checkpoint.
    files: relations, each as `TABLESPACE/DATABASE/FILE`.

    Raises Gap, Failed.
    """
    with (
        tempfile.TemporaryFile(dir=wal.place) as slots,
        tempfile.TemporaryFile(dir=wal.place) as tuples,
    ):
        pages = _Pages(slots.fileno(), tuples.fileno(), fallback)
        for start in starts:
            with wal.dump_with_images(start, *_MANAGERS) as (texts, found):
                images = deque((n, i) for n in sorted(found) for i in found[n] if i[0] in files)
                lines = (line for text in texts for line in _LINE.findall(text))
                for xid, high, low, kind, file, block, other in lines:
                    lsn = int(high, 16) << 32 | int(low, 16)
                    if file not in files:
                        rows = _count_inserted_rows(wal, lsn, kind)
                        yield from (Write(file, int(xid), lsn, None, None),) * rows if rows else ()
                        continue
                    while images and images[0][0] <= lsn:
                        pages.store_image(*images.popleft()[1])
                    record = Record(file, int(xid), lsn, int(block), int(other or block))
                    yield from pages.apply(kind, record, *heap.record_data(wal.record(lsn)))
                for _, image in images:
                    pages.store_image(*image)


def _count_inserted_rows(wal: Wal, lsn: int, kind: str) -> int:
    if kind == "MULTI_INSERT":
        return len(_multi_insert_offsets(heap.record_data(wal.record(lsn))[1]))
    return int(kind == "INSERT")


class _Pages:
    """Tracks the latest tuple at each ctid, in two files so that memory use stays bounded.

    Each page has a slot with its last image, followed by an entry for each row version that a
    record wrote. Pruning can be ignored: an offset is reused only by a record that replaces the
    offset's entry.
    """

    def __init__(self, slots: int, tuples: int, fallback: Fallback) -> None:
        self._fallback = fallback
        self._slots, self._tuples, self._tuples_bytes = slots, tuples, 0
        self._positions: defaultdict[str, dict[int, int]] = defaultdict(dict)
        self._free, self._rows = count(0, _SLOT_BYTES), count(1)

    def store_image(self, file: str, block: int, image: os.PathLike[str]) -> None:
        with open(image, "rb") as page:
            _write_at(self._slots, page.read(), self._slot_position(file, block))

    def apply(self, kind: str, record: Record, data: bytes | None, main: bytes) -> Iterator[Write]:
        head = record[:3]
        if kind == "DELETE":
            (offset,) = struct.unpack_from("<H", main, 4)
            yield Write(*head, self._read_old_version(record, offset), None, (record.block, offset))
        elif kind == "UPDATE":
            old_offset, flags, offset = struct.unpack_from("<4xHxB4xH", main)
            old = self._read_old_version(record, old_offset)
            if data is None:
                stored = self._tuple_from_image(record, offset)
            else:
                stored = heap.rebuild_updated_tuple(old.stored, data, flags)
            new = self._store_version(record, offset, old.row, stored)
            yield Write(*head, old, new, (record.old_block, old_offset), (record.block, offset))
        else:
            offsets = (
                struct.unpack_from("<H", main) if kind == "INSERT" else _multi_insert_offsets(main)
            )
            if data is None:
                tuples = [self._tuple_from_image(record, offset) for offset in offsets]
            else:
                tuples = [data] if kind == "INSERT" else [*heap.multi_insert_tuples(data)]
            for offset, stored in zip(offsets, tuples, strict=True):
                yield Write(
                    *head, None, self._store_version(record, offset, next(self._rows), stored)
                )

    def _slot_position(self, file: str, block: int) -> int:
        positions = self._positions[file]
        if block not in positions:
            positions[block] = next(self._free)
        return positions[block]

    def _read_image(self, slot: int) -> bytes:
        return os.pread(self._slots, PAGE_BYTES, slot).ljust(PAGE_BYTES, b"\0")

    def _tuple_from_image(self, record: Record, offset: int) -> bytes | None:
        found = heap.tuple_at(
            self._read_image(self._slot_position(record.file, record.block)), offset
        )
        return found[1] if found else None

    def _read_old_version(self, record: Record, offset: int) -> Version:
        slot = self._slot_position(record.file, record.old_block)
        entry = os.pread(self._slots, _ENTRY.size, _entry_position(slot, offset))
        row, lsn, xmin, position, length = _ENTRY.unpack(entry.ljust(_ENTRY.size, b"\0"))
        if length:
            return Version(row, lsn, xmin, os.pread(self._tuples, length, position))
        found = heap.tuple_at(self._read_image(slot), offset)
        if found is None and (page := self._fallback(record)):
            found = heap.tuple_at(page, offset)
        xmin, stored = found or (0, None)
        return Version(row or next(self._rows), lsn, xmin, stored)

    def _store_version(
        self, record: Record, offset: int, row: int, stored: bytes | None
    ) -> Version:
        entry = _ENTRY.pack(row, record.lsn, record.xid, self._tuples_bytes, len(stored or b""))
        _write_at(
            self._slots,
            entry,
            _entry_position(self._slot_position(record.file, record.block), offset),
        )
        _write_at(self._tuples, stored or b"", self._tuples_bytes)
        self._tuples_bytes += len(stored or b"")
        return Version(row, record.lsn, record.xid, stored)


def _entry_position(slot: int, offset: int) -> int:
    return slot + PAGE_BYTES + (offset - 1) * _ENTRY.size


def _multi_insert_offsets(main: bytes) -> tuple[int, ...]:
    """Return the item offsets that a MULTI_INSERT record fills.

    For a new page the record lists no offsets, since they begin at 1.
    """
    (tuples,) = struct.unpack_from("<H", main, 2)
    return struct.unpack_from(f"<{tuples}H", main, 4) if main[4:] else (*range(1, tuples + 1),)


def _write_at(handle: int, data: bytes, position: int) -> None:
    while data:
        written = os.pwrite(handle, data, position)
        data, position = data[written:], position + written
