"""`changes`: count each transaction's deletes and updates in the WAL, and notice its DDL.

A busy hour has millions of records. So regular expressions do the work for each record,
and IDs and times stay pg_waldump's strings until a transaction is listed.
"""

from __future__ import annotations

import codecs
import heapq
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, NamedTuple

from pgha.commands.lsn import SEGMENT_BYTES, parse_lsn, show_lsn
from pgha.node.postgres.disk import data
from pgha.node.undo import ddl
from pgha.node.undo.pg_class import PgClass, Relation
from pgha.node.undo.wal import RUNNING, Gap, Wal, began_later, subtransactions
from pgha.protocol.undo import TableChange, Transaction

FIRST_USER_OID, _PG_CLASS = 16384, 1259
MANAGERS = tuple(f"--rmgr={each}" for each in ("Heap", "Transaction", "Standby", "Database"))
_HEAD = r"tx: ++(\d++), lsn: [^,]++, prev [^,]++, desc: "
# Consecutive deletes or updates of one transaction in one file. `.{N}` skips, at no cost, the least
# that the LSNs, a record's fields, and the beginning of a line can have.
_RUN = (
    r"tx: (.{10}).{40}[^:]*+: (?:HOT_)?+([DU])[EP].{40}[^#]*+(#0: rel \d++/DATABASE/(\d++) )"
    r"(?:[^\n]*+.{49}tx: \1.{40}[^:]*+: (?:HOT_)?+\2[EP].{40}[^#]*+\3){0,1000}"
)
# Two lines or more: a row is often locked before it is updated.
_SAMPLE_CHARS = 600
_END = re.compile(rf"{_HEAD}(COMMIT|ABORT)(?:_PREPARED (\d+):)? (.{{26}}) UTC(.*)")
_DROP_DATABASE = re.compile(
    r"tx: +(\d+), lsn: (\S+), prev \S+ desc: (?:DROP dir \d+/(\d+)|INPLACE .* rel 1664/0/)"
)
# XLH_DELETE_IS_PARTITION_MOVE
_MOVE = re.compile(r"tx: +(\d+), lsn: [^:]+: DELETE [^#]*flags: 0x1")
_KINDS = {"v": "view", "m": "view", "i": "index", "I": "index", "S": "sequence"}
_KINDS |= dict.fromkeys("rpf", "table")
_ACTIONS = {"D": "deleted", "U": "updated"}
# By `D` or `U`, and the file's number.
Counts = dict[tuple[str, str], int]


class _Commit(NamedTuple):
    rows: int
    at: str
    xid: str
    counts: Counts
    ddl: tuple[TableChange, ...] = ()
    before: str = ""
    needs_dump: bool = False


def first_needed(wal: Wal, start: int) -> int:
    """Go back from a segment to the beginning of all transactions that were open then, and on to a
    checkpoint. A gap ends the search; the scan then reports it."""
    oldest, has_all = None, False
    with suppress(Gap):
        while start > wal.begin:
            start -= SEGMENT_BYTES
            for text in wal.text(start, "--rmgr=Standby", "--rmgr=XLOG"):
                if oldest is None and (running := RUNNING.search(text)):
                    oldest = int(running[2])
                _, checkpoint, after = text.partition("desc: CHECKPOINT_REDO")
                if checkpoint and oldest is not None and (has_all or began_later(oldest, after)):
                    return start
            if oldest is not None and not has_all:
                has_all = any(began_later(oldest, t) for t in wal.text(start, "--rmgr=Standby"))
    return start


class Scan:
    """catalog: the result of `protocol.undo.CATALOG`; empty if the database is gone. span: in
    seconds since 1970. limit: how many transactions without DDL are listed."""

    def __init__(self, catalog: Mapping[str, Any], span: tuple[float, float], limit: int) -> None:
        self._since, self._until = (
            datetime.fromtimestamp(each, UTC).strftime("%Y-%m-%d %H:%M:%S.%f") for each in span
        )
        self._limit, self._schemas = limit, catalog.get("schemas", {})
        self._live = {row[0]: Relation(*row) for row in catalog.get("relations", ())}
        self._files = {str(each.file): each for each in self._live.values()}
        self._hidden = {file for file, each in self._files.items() if not _has_rows(each)}
        self._class_file, database = catalog.get("pg_class", "none"), catalog.get("database", -1)
        self._classes = PgClass(self._class_file, data.newest_major(), _codec(catalog))
        self._run = re.compile(_RUN.replace("DATABASE", str(database)), re.DOTALL)
        self._lock = re.compile(rf"desc: LOCK xid (\d+) db {database} rel (\d+) \n")
        self._counts: defaultdict[str, Counts] = defaultdict(dict)
        self._locks: defaultdict[str, set[int]] = defaultdict(set)
        # By action and file, since a file's name may turn up only later.
        self._largest: defaultdict[tuple[str, str], list[_Commit]] = defaultdict(list)
        # How many transactions without DDL there were, by the keys of their counts.
        self._totals = Counter[tuple[tuple[str, str], ...]]()
        self._with_ddl: list[_Commit] = []
        # Open transactions that moved rows between partitions, or changed existing columns.
        self._inexact: set[str] = set()
        self._dropped: dict[str, tuple[str, str]] = {}
        self._invalidated, self._is_over = "", False
        self.gaps: set[int] = set()
        self.pg_class_moved = False

    def read(self, wal: Wal, first: int, progress: Callable[[int, int], None]) -> None:
        """Read the segments from `first` on. After the span, only names are looked for."""
        for start in range(first, wal.end, SEGMENT_BYTES):
            if self._is_over and all(self._relation(file) for _, file in self._largest):
                break
            try:
                self._segment(wal, start)
            except Gap as gap:
                self._classes.forget_pages()
                if not self._is_over:
                    self.gaps.add(gap.start)
            progress(start + SEGMENT_BYTES - first, wal.end - first)

    def _segment(self, wal: Wal, start: int) -> None:
        if self._live:
            self._classes.read(wal, start)
        for text in () if self._is_over else map(self._count, wal.text(start, *MANAGERS)):
            if "LOCK xid" in text:
                for xid, oid in self._lock.findall(text):
                    self._locks[xid].add(int(oid))
            if "rel 1664/0/" in text or "DROP dir" in text:
                self._note_dropped_databases(text)
            # Newest first: of equal ones the newest is kept, so the others are rejected quickly.
            for xid, kind, prepared, at, details in reversed(_END.findall(text)):
                self._end(prepared or xid, kind, at, details)

    def _count(self, text: str) -> str:
        """Count the deletes and updates, and return the text without them."""
        if "flags: 0x1" in text:
            self._inexact.update(_MOVE.findall(text))
        first = self._run.search(text, 0, _SAMPLE_CHARS)
        if first and (uniform := _uniform_counts(text, xid=first[1], block=first[3])):
            counts = self._counts[first[1].lstrip()]
            for kind, rows in uniform.items():
                counts[kind, first[4]] = counts.get((kind, first[4]), 0) + rows
            return ""
        others, at = [], 0
        for run in self._run.finditer(text):
            counts, key = self._counts[run[1].lstrip()], (run[2], run[4])
            counts[key] = counts.get(key, 0) + text.count("\n", *run.span()) + 1
            others.append(text[at : run.start()])
            at = run.end()
        return "".join(others) + text[at:]

    def _note_dropped_databases(self, text: str) -> None:
        """DROP DATABASE marks the database as invalid long before it commits."""
        for xid, lsn, database in _DROP_DATABASE.findall(text):
            if database:
                self._dropped[xid] = database, show_lsn(parse_lsn(self._invalidated or lsn) - 1)
            else:
                self._invalidated = lsn

    def _end(self, xid: str, kind: str, at: str, details: str) -> None:
        counts, changed = self._counts.pop(xid, {}), tuple[TableChange, ...]()
        others = subtransactions(details) if details else ()
        if details or xid in self._locks:
            for key, rows in (i for each in others for i in self._counts.pop(each, {}).items()):
                counts[key] = counts.get(key, 0) + rows
            changed = tuple(self._ddl((xid, *others), counts, details))
        needs_dump = bool(self._inexact) and not self._inexact.isdisjoint((xid, *others))
        if needs_dump:
            self._inexact.difference_update((xid, *others))
        if kind != "COMMIT" or not self._since <= at <= self._until:
            self._is_over = self._is_over or at > self._until
            return
        if xid in self._dropped:
            database, before = self._dropped.pop(xid)
            gone = TableChange("dropped", "", database, kind="database")
            self._with_ddl.append(_Commit(0, at, xid, {}, (gone,), before))
        elif changed:
            self._with_ddl.append(_Commit(0, at, xid, counts, changed, "", needs_dump))
        elif counts:
            self._rank(xid, at, counts, needs_dump)

    def _rank(self, xid: str, at: str, counts: Counts, needs_dump: bool) -> None:
        total = 0
        for (_, file), rows in counts.items():
            if file not in self._hidden:
                total += rows
        self._totals[tuple(counts)] += 1
        for key in counts:
            largest = self._largest[key]
            if len(largest) < self._limit:
                heapq.heappush(largest, _Commit(total, at, xid, counts, (), "", needs_dump))
            elif (total, at) > largest[0]:
                heapq.heapreplace(largest, _Commit(total, at, xid, counts, (), "", needs_dump))

    def _ddl(self, xids: tuple[str, ...], counts: Counts, details: str) -> Iterator[TableChange]:
        edits = [edit for xid in xids for edit in self._classes.edits.pop(xid, ())]
        locks = {oid for xid in xids for oid in self._locks.pop(xid, ())}
        self.pg_class_moved |= _PG_CLASS in locks and "; rels:" in details
        known = ((kind, self._relation(file)) for kind, file in counts)
        catalogs = {(kind, r.name) for kind, r in known if r and _is_catalog(r)}
        invalidated = set(map(int, re.findall(r"relcache (\d+)", details)))
        # ANALYZE and REINDEX invalidate a table too, and VACUUM may also lock it.
        is_ddl = any(name not in ("pg_class", "pg_index") for _, name in catalogs)
        touched = invalidated if is_ddl else invalidated & locks - _vacuumed(details, locks)
        changes_columns = ("U", "pg_attribute") in catalogs
        if changes_columns or any(name.startswith("pg_largeobject") for _, name in catalogs):
            self._inexact.add(xids[0])
        found = ddl.actions(edits, touched, changes_columns=changes_columns)
        named = ((a, self._classes.by_oid.get(oid) or self._live.get(oid)) for a, oid in found)
        changes = [self._change(action, r) for action, r in named if r and _is_listed(r)]
        # Indexes and sequences go with their table.
        whole = any(c.kind in ("table", "view") and c.action != "altered" for c in changes)
        for change in changes:
            is_part = change.kind in ("index", "sequence")
            if not (is_part and (whole or change.action == "rewrote")):
                yield change
        if not edits and not changes:
            for name in sorted({name for _, name in catalogs}):
                yield TableChange("altered", "pg_catalog", name, kind="catalog")

    def _relation(self, file: str) -> Relation | None:
        return self._files.get(file) or self._classes.by_file.get(int(file))

    def _change(self, action: str, relation: Relation, rows: int | None = None) -> TableChange:
        schema = self._schemas.get(str(relation.schema), "")
        return TableChange(action, schema, relation.name, rows, _KINDS[relation.kind])

    def transactions(self, table: str = "", action: str = "") -> tuple[Transaction, ...]:
        """Return the largest ones and all with DDL, oldest first. Of equal ones, deletes go first.

        table: that they changed. action: `deleted` or `updated`, which they did to it.
        """
        unique = {each.xid: each for largest in self._largest.values() for each in largest}
        with_rows = filter(None, (self._listed(each, table, action) for each in unique.values()))
        largest = heapq.nlargest(self._limit, with_rows, _rank)
        with_ddl = filter(None, (self._listed(each, table, action) for each in self._with_ddl))
        return tuple(sorted((*largest, *with_ddl), key=lambda each: each.committed))

    def omitted(self, table: str = "", action: str = "") -> tuple[int, int]:
        """Return how many `transactions` leaves out: those that deleted rows, and the others."""
        found = Counter[bool]()
        for keys, count in self._totals.items():
            if like := self._listed(
                _Commit(0, self._since, "0", dict.fromkeys(keys, 1)), table, action
            ):
                found[_deletes(like)] += count
        found.subtract(
            _deletes(each) for each in self.transactions(table, action) if each.only_rows
        )
        return max(0, found[True]), max(0, found[False])

    def _listed(self, commit: _Commit, table: str, action: str) -> Transaction | None:
        """Partitions count for their table, and `table` may name either."""
        changes, partitions, rows = [*commit.ddl], list[TableChange](), Counter[tuple[str, int]]()
        relations = dict[int, Relation]()
        for (kind, file), count in sorted(commit.counts.items(), key=lambda item: item[0][0]):
            if (found := self._relation(file)) is None:
                changes.append(TableChange(_ACTIONS[kind], "", file, count, "file"))
            elif _has_rows(found):
                found = self._live.get(found.oid, found)
                root = self._live.get(found.root, found)
                partitions.append(self._change(_ACTIONS[kind], found))
                relations[root.oid] = root
                rows[_ACTIONS[kind], root.oid] += count
        changes += (self._change(did, relations[oid], n) for (did, oid), n in rows.items())
        # The table may be the unnamed file, or in the dropped database.
        wanted = (c for c in (*changes, *partitions) if action in ("", c.action))
        if not any(not table or c.matches(table) or c.kind in ("file", "database") for c in wanted):
            return None
        at = datetime.fromisoformat(f"{commit.at}Z").timestamp()
        loses_table = any(c.kind == "table" and c.action != "altered" for c in commit.ddl)
        has_rows = any(c.rows is not None for c in changes)
        before = commit.before or f"before:{commit.xid}"
        undoable = has_rows and not (commit.needs_dump or loses_table)
        return Transaction(int(commit.xid), at, before, (*changes,), undoable)


def _deletes(transaction: Transaction) -> bool:
    return any(change.action == "deleted" for change in transaction.changes)


def _rank(transaction: Transaction) -> tuple[int, bool, float]:
    rows = sum(change.rows or 0 for change in transaction.changes)
    return rows, _deletes(transaction), transaction.committed


def _uniform_counts(text: str, xid: str, block: str) -> dict[str, int]:
    """Count by `D` and `U` if all lines have this transaction and file; else return nothing.

    Most text of a mass change is like that, and counting substrings is faster than matching lines.
    """
    if xid not in text[-_SAMPLE_CHARS:]:
        return {}
    lines = text.count("\n")
    if text.count(f"tx: {xid}, lsn") != lines or text.count(f"blkref {block}") != lines:
        return {}
    deleted = text.count("desc: DELETE xmax")
    # PostgreSQL 17, src/backend/access/rmgrdesc/heapdesc.c: all kinds of update have this field.
    updated = text.count(", old_infobits: [") if deleted < lines else 0
    return {kind: rows for kind, rows in (("D", deleted), ("U", updated)) if rows}


def _vacuumed(commit: str, locks: set[int]) -> set[int]:
    """VACUUM invalidates at most the two caches of pg_class; an ALTER invalidates another one."""
    return locks if len(set(re.findall(r"catcache (\d+)", commit))) in (0, 2) else set()


def _has_rows(relation: Relation) -> bool:
    return relation.oid >= FIRST_USER_OID and relation.kind == "r"


def _is_listed(relation: Relation) -> bool:
    is_toast = relation.name.startswith("pg_toast_")
    return relation.oid >= FIRST_USER_OID and relation.kind in _KINDS and not is_toast


def _is_catalog(relation: Relation) -> bool:
    is_bookkeeping = relation.name.startswith(("pg_statistic", "pg_depend", "pg_toast_"))
    return relation.oid < FIRST_USER_OID and not is_bookkeeping


def _codec(catalog: Mapping[str, Any]) -> str:
    try:
        return codecs.lookup(catalog.get("encoding", "").replace("WIN", "cp")).name
    except LookupError:
        return "utf-8"
