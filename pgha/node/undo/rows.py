"""Reads a transaction's rows from restored servers: before its commit, and if it updated, after.

Rows stay lines in COPY's text format and the database's encoding, and go through files. They are
never parsed as values here, and never all in memory.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from pgha.node.errors import Refused
from pgha.node.postgres.private_server import PrivateServer
from pgha.node.undo import tables
from pgha.node.undo.reader import Reader
from pgha.node.undo.tables import Table
from pgha.node.undo.versions import Inexact, Versions, read_versions
from pgha.node.undo.wal import Wal

# Starts a server with the commits up to an LSN.
Restore = Callable[[int], AbstractContextManager[PrivateServer]]

# A row may be updated many times, and then deleted. `chains` has its first and its last ctid.
# LIMIT keeps each step an index lookup; a hash join would read all versions again for each.
_CHAINS = """CREATE TEMP TABLE versions (file text COLLATE "C", old tid, new tid);
\\copy versions FROM 'versions'
CREATE UNIQUE INDEX ON versions (file, old);
ANALYZE versions;
CREATE TEMP TABLE chains AS WITH RECURSIVE steps (file, first, last, is_end) AS (
  SELECT file, old, new, new IS NULL FROM versions v
  WHERE NOT EXISTS (SELECT FROM versions w WHERE w.file = v.file AND w.new = v.old)
  UNION ALL
  SELECT s.file, first, CASE WHEN v.old IS NULL THEN last ELSE v.new END, v.new IS NULL
  FROM steps s LEFT JOIN LATERAL
    (SELECT old, new FROM versions WHERE file = s.file AND old = s.last LIMIT 1) v ON true
  WHERE NOT is_end)
SELECT file, first, last FROM steps WHERE is_end;
ANALYZE chains;
"""
# A superuser only if all owners are: the tables' triggers and defaults run as this role.
_FACTS = """SELECT json_build_array(getdatabaseencoding(), coalesce((
  SELECT min(rolname::text) FROM pg_roles r WHERE oid = ANY (owners) AND rolcanlogin AND (
    SELECT bool_and(pg_has_role(r.oid, o.oid, 'USAGE') AND o.rolsuper = r.rolsuper)
    FROM pg_roles o WHERE o.oid = ANY (owners))), ''),
  (SELECT string_agg(oid::regclass::text, ', ') FROM pg_class
   WHERE relpersistence = 'u' AND relkind = 'r'))
FROM (SELECT ARRAY{}::oid[]) o (owners);"""


@dataclass
class Rows:
    """One table's rows, in files below `place`. columns: those that some update changed."""

    table: Table
    place: Path
    deleted: int = 0
    updated: int = 0
    columns: list[str] = field(default_factory=list)

    def file(self, kind: str) -> Path:
        """kind: `deleted`; `copies`; or `old`, `new` and `stamps`, whose lines correspond."""
        return self.place / f"{self.table.oid}.{kind}"

    def count(self, kind: str) -> int:
        with self.file(kind).open("rb") as lines:
            return sum(1 for _ in lines)

    def pairs(self) -> Iterator[tuple[list[bytes], list[bytes], bytes]]:
        """Yield the old and new values of each row that an update really changed, and the new
        version's xmin and digest."""
        with ExitStack() as stack:
            files = (stack.enter_context(self.file(k).open("rb")) for k in ("old", "new", "stamps"))
            for old, new, stamp in zip(*files, strict=True):
                if old != new:
                    yield old[:-1].split(b"\t"), new[:-1].split(b"\t"), stamp[:-1]


@dataclass(frozen=True)
class Accident:
    """role: the owner to run the file as; "" if no single role fits."""

    xid: int
    encoding: str
    role: str
    rows: Sequence[Rows]
    notes: Sequence[str]


def read_accident(wal: Wal, restore: Restore, database: int, xid: int, commit: int) -> Accident:
    """database: its OID. commit: the LSN of the commit record. Raises Refused, Failed."""
    with (wal.place / "versions").open("w") as out:
        versions = read_versions(wal, xid, commit, out)
    if not any(file.split("/")[1] == str(database) for file in versions.changed):
        raise Refused(
            "nothing", f"Transaction {xid} did not delete or update any rows in this database."
        )
    with restore(commit - 1) as server:
        reader = Reader(server, database, wal.place)
        files = {*versions.changed, *versions.inserted, *versions.removed}
        found = json.loads(reader.run(tables.query(files)))
        rows = [Rows(table, wal.place) for table in tables.changed(versions, found)]
        _read_old(reader, rows, versions)
        owners = sorted({each.table.owner for each in rows})
        encoding, role, unlogged = json.loads(reader.run(_FACTS.format(owners)))
    if updated := [each for each in rows if each.count("old")]:
        with restore(commit) as server:
            _read_new(Reader(server, database, wal.place), updated)
    for each in updated:
        _compare(each)
    if not (rows := [each for each in rows if each.deleted or each.updated]):
        raise Refused("nothing", f"Nothing to undo: transaction {xid} changed no existing rows.")
    notes = [
        f"The undo script does not delete inserted rows ({count:,} in {found[file]['name']})."
        for file, count in versions.inserted.items()
        if count and tables.is_of_users(found, file)
    ]
    if lost := ", ".join(tables.lost_tables(versions, found)):
        notes.append(f"The undo script does not undo the DROP, TRUNCATE or rewrite of {lost}.")
    elif tables.ran_ddl(versions, found):
        notes.append("The undo script does not undo the transaction's DDL.")
    if unlogged:
        notes.append(
            f"Changes to unlogged tables are not in the WAL and cannot be undone: {unlogged}."
        )
    return Accident(xid, encoding, role, rows, notes)


def _read_old(reader: Reader, rows: Sequence[Rows], versions: Versions) -> None:
    """Every chain must begin with a row that is visible here, or that the transaction inserted."""
    chains = reader.run(_CHAINS + "".join(map(_old_rows, rows))).split()
    for each, expected in zip(rows, map(int, chains), strict=True):
        each.deleted = each.count("deleted")
        if expected - each.deleted - each.count("old") > versions.inserted[each.table.file]:
            raise Inexact(f"some rows of {each.table.name} are missing from the restored backup")


def _read_new(reader: Reader, rows: Sequence[Rows]) -> None:
    answers = reader.run("".join(tables.is_unchanged(each.table) for each in rows)).split()
    for each, answer in zip(rows, answers, strict=True):
        if answer != "t":
            raise Inexact(f"it changed the name, columns, key or owner of {each.table.name}")
    reader.run("".join(map(_new_rows, rows)))


def _old_rows(rows: Rows) -> str:
    table = rows.table
    source = (
        f"FROM chains c JOIN ONLY {table.name} t ON t.ctid = c.first AND c.file = '{table.file}'"
    )
    updated = f"{source} WHERE c.last IS NOT NULL ORDER BY c.last"
    return (
        _export(rows, "deleted", f"{source} WHERE c.last IS NULL ORDER BY c.first")
        + ("" if table.key else _copies(rows))
        + _export(rows, "old", updated)
        + f"COPY (SELECT c.last {updated}) TO STDOUT \\g {rows.file('ctids').name}\n"
        + f"SELECT count(*) FROM chains WHERE file = '{table.file}';\n"
    )


def _copies(rows: Rows) -> str:
    """Without a key, a deleted row may have had identical copies that were not deleted."""
    table = rows.table
    return f"""COPY (SELECT {table.digest()}, count(*) - count(c.first) FROM ONLY {table.name} t
  LEFT JOIN chains c ON t.ctid = c.first AND c.file = '{table.file}'
  GROUP BY 1 HAVING bool_or(c.first IS NOT NULL AND c.last IS NULL) AND count(*) > count(c.first)
) TO STDOUT \\g {rows.file("copies").name}
"""


def _new_rows(rows: Rows) -> str:
    source = f"FROM ctids c JOIN ONLY {rows.table.name} t ON t.ctid = c.last ORDER BY c.last"
    return (
        f"CREATE TEMP TABLE ctids (last tid);\n\\copy ctids FROM '{rows.file('ctids').name}'\n"
        f"ANALYZE ctids;\n{_export(rows, 'new', source)}"
        f"COPY (SELECT t.xmin, {rows.table.digest()} {source}) TO STDOUT"
        f" \\g {rows.file('stamps').name}\nDROP TABLE ctids;\n"
    )


def _export(rows: Rows, kind: str, source: str) -> str:
    columns = ", ".join(f"t.{name}" for name in rows.table.columns)
    return f"COPY (SELECT {columns} {source}) TO STDOUT \\g {rows.file(kind).name}\n"


def _compare(rows: Rows) -> None:
    """Count the updated rows, and find their changed columns. Raises Inexact."""
    table, changed = rows.table, set[str]()
    if rows.count("old") != rows.count("new"):
        raise Inexact(f"some rows of {table.name} are missing from the restored backup")
    for old, new, _ in rows.pairs():
        rows.updated += 1
        changed.update(name for name, a, b in zip(table.columns, old, new, strict=True) if a != b)
    if not changed.isdisjoint(table.key):
        raise Inexact(f"it changed the primary key of rows in {table.name}")
    rows.columns = [name for name in table.columns if name in changed]
