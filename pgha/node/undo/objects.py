"""Writes the SQL that recreates the objects that one transaction dropped, and no others.

pg_dump describes the restored database, and pg_restore prints the entries whose catalog rows the
transaction deleted. So a table's views, and other tables' foreign keys to it, are restored too.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, BinaryIO

from pgha.commands import session
from pgha.commands.postgres import quote_literal
from pgha.messages.program_output import error_text
from pgha.node.errors import Failed
from pgha.node.undo import archive_list, columns
from pgha.node.undo.columns import Column, Values
from pgha.node.undo.commits import Inexact
from pgha.node.undo.reader import LOCK_TIMEOUT, client_environment
from pgha.node.undo.restored import RestoredDatabase
from pgha.node.undo.tables import Table

_PG_TYPE, _PG_CLASS, _PG_ATTRDEF, _PG_CONSTRAINT, _PG_NAMESPACE = 1247, 1259, 2604, 2606, 2615
_TABLES_PER_DUMP, _MOST_NAMED = 500, 10
_RELATIONS = """SELECT coalesce(json_agg(json_build_array(c.oid::int8, relkind, nspname, relname,
  format('%I.%I', nspname, relname), relkind = 'm' AND relispopulated,
  (SELECT oid::int8 FROM pg_constraint WHERE conindid = c.oid AND contype IN ('p', 'u', 'x')))
  ORDER BY c.oid), '[]')
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE c.oid = ANY (ARRAY{}::oid[])"""
_SCHEMAS = """SELECT coalesce(json_object_agg(oid, nspname), '{{}}') FROM pg_namespace
WHERE oid = ANY (ARRAY{}::oid[])"""
_OWNERS = """SELECT coalesce(json_agg(owner::int8), '[]') FROM (
  WITH lost (catalog, id) AS (VALUES {})
  SELECT refobjid AS owner FROM lost JOIN pg_shdepend ON (classid, objid) = (catalog::oid, id::oid)
  WHERE deptype = 'o' AND dbid = (SELECT oid FROM pg_database WHERE datname = current_database())
  UNION SELECT relowner FROM lost JOIN pg_class ON (tableoid, oid) = (catalog::oid, id::oid)) o"""
# A dump has defaults and CHECK constraints only inside the definitions of their tables and domains,
# which may still exist. So these two queries read them from the catalogs.
_DEFAULTS = """SELECT coalesce(json_agg(json_build_array(adrelid::int8, adnum,
  format('ALTER TABLE ONLY %s ALTER %I SET DEFAULT %s', adrelid::regclass, attname,
    pg_get_expr(adbin, adrelid)))), '[]')
FROM pg_attrdef d JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum)
WHERE attgenerated = '' AND d.oid = ANY (ARRAY{}::oid[])"""
_CHECKS = """SELECT coalesce(json_agg(json_build_array(conrelid::int8, contypid::int8,
  format('ALTER %s ADD CONSTRAINT %I %s', CASE conrelid WHEN 0 THEN 'DOMAIN ' || contypid::regtype
    ELSE 'TABLE ' || conrelid::regclass END, conname, pg_get_constraintdef(oid)))), '[]')
FROM pg_constraint WHERE contype = 'c' AND conislocal AND oid = ANY (ARRAY{}::oid[])"""
# The sequences that belong to the given tables, or to their partitioned tables.
_SEQUENCES = """SELECT coalesce(json_agg(json_build_array(seqrelid::int8, seqrelid::regclass::text,
  pg_relation_filenode(seqrelid)::int8, seqincrement, pg_sequence_last_value(seqrelid))), '[]')
FROM pg_sequence JOIN pg_depend ON classid = 'pg_class'::regclass AND objid = seqrelid
WHERE deptype IN ('a', 'i') AND refobjid IN (SELECT coalesce(relid, id)
  FROM unnest(ARRAY{}::oid[]) id LEFT JOIN pg_partition_ancestors(id) ON true)"""


@dataclass
class Objects:
    """The dropped objects and columns that the undo script recreates.

    file: the file with their SQL.
    recreated: how many objects that SQL creates.
    filled: the values of the dropped columns.
    owners: the OIDs of the roles that own the objects.
    summary: lines that describe what is restored.
    notes: sentences on the objects that are not restored.
    """

    file: Path
    recreated: int = 0
    filled: list[Values] = field(default_factory=list)
    owners: set[int] = field(default_factory=set)
    summary: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


def recreate_dropped(
    restored: RestoredDatabase,
    dropped: set[tuple[int, int]],
    lost: Sequence[Column],
    tables: list[Table],
) -> Objects:
    """Write the SQL that recreates dropped objects and columns, with their data.

    dropped: as `versions.Loaded.dropped`.
    lost: the dropped columns.
    tables: the tables of the dropped columns.

    Raises Inexact, Failed.
    """
    reader = restored.reader
    objects, archive = Objects(reader.place / "objects.sql"), _Archive(restored)
    relations = reader.query_json(_RELATIONS.format([o for c, o in dropped if c == _PG_CLASS]))
    dumped = {each.object for each in archive.entries()}
    inner, dropped = [*_defaults_and_checks_sql(restored, dropped, dumped)], dropped & dumped
    dropped -= _objects_with_reused_names(restored, dropped, relations, objects.notes)
    relations = [row for row in relations if (_PG_CLASS, row[0]) in dropped]
    numbers, last = archive_list.pick_entries(archive.entries(), dropped)
    with objects.file.open("wb") as out:
        waiting = list[int]()
        for entry in archive.entries("--section=pre-data"):
            waiting += [entry.number] * (entry.number in numbers)
            # Add a dropped column at its table's position in the dump: the column's type exists by
            # then, and the views that use the column come later.
            if added := [each for each in lost if entry.object == (_PG_CLASS, each.oid)]:
                archive.restore(waiting, out)
                waiting.clear()
                _write(out, *map(columns.add_column_sql, added))
        archive.restore(waiting, out)
        archive.dump_data([row[2:4] for row in relations if row[1] in "rS"], out)
        for table in tables:
            _write_column_values(
                restored, table, [each for each in lost if each.oid == table.oid], objects, out
            )
        _write(out, "SET LOCAL search_path = '';\n", *columns.constraints_sql(lost), *inner)
        after = (each.number for each in archive.entries("--section=post-data"))
        archive.restore([*filter(numbers.__contains__, after), *last], out)
        _write(out, *(f"REFRESH MATERIALIZED VIEW {row[4]};\n" for row in relations if row[5]))
    if dropped:
        objects.recreated = len(dropped)
        objects.owners.update(reader.query_json(_OWNERS.format(", ".join(map(str, dropped)))))
        objects.summary.append(
            _summarize_objects(len(dropped), [r[4] for r in relations if r[1] in "rpfvm"])
        )
    return objects


def _defaults_and_checks_sql(
    restored: RestoredDatabase, dropped: set[tuple[int, int]], dumped: set[tuple[int, int]]
) -> Iterator[str]:
    """Yield the SQL for dropped defaults and CHECK constraints that have no entry in the dump.

    A default or constraint that has been replaced since is left unchanged.
    """

    def rows(query: str, catalog: int) -> Any:
        return restored.reader.query_json(
            query.format([o for c, o in dropped - dumped if c == catalog])
        )

    defaults = rows(_DEFAULTS, _PG_ATTRDEF)
    tables = restored.descriptions(oid for oid, *_ in defaults)
    for oid, number, statement in defaults:
        if oid in tables and not tables[oid][1]["columns"].get(str(number), [False])[-1]:
            yield f"{statement};\n"
    for table, domain, statement in rows(_CHECKS, _PG_CONSTRAINT):
        if table in restored.names.live or (domain and (_PG_TYPE, domain) not in dropped):
            body = f"BEGIN {statement}; EXCEPTION WHEN duplicate_object THEN NULL; END"
            yield f"DO {quote_literal(body)};\n"


def _summarize_objects(count: int, names: Sequence[str]) -> str:
    shown = ", ".join(names[:_MOST_NAMED]) + ", ..." * (len(names) > _MOST_NAMED)
    objects = f"{count:,} dropped object{'s' * (count > 1)}"
    return f"{objects}, including {shown}" if names else objects


def _objects_with_reused_names(
    restored: RestoredDatabase,
    dropped: Collection[tuple[int, int]],
    relations: Iterable[Sequence[object]],
    notes: list[str],
) -> set[tuple[int, int]]:
    """Return the dropped objects whose names are in use again.

    Raises Inexact if such an object is a table or a sequence, since those held data.
    """
    names, found = restored.names, set[tuple[int, int]]()
    live = {(names.schemas.get(str(each.schema)), each.name) for each in names.live.values()}
    for oid, kind, schema, name, shown, _, constraint in relations:
        is_taken = (names.from_stored(str(schema)), names.from_stored(str(name))) in live
        if is_taken and kind in ("r", "p", "S"):
            raise Inexact(f"a table or sequence named {shown} exists again")
        if is_taken:
            found |= {(_PG_CLASS, int(str(oid))), (_PG_CONSTRAINT, int(str(constraint or 0)))}
            notes.append(f"The undo script keeps today's {shown}.")
    schemas = restored.reader.query_json(
        _SCHEMAS.format([o for c, o in dropped if c == _PG_NAMESPACE])
    )
    taken = (
        oid for oid, name in schemas.items() if names.from_stored(name) in names.schemas.values()
    )
    return found.union((_PG_NAMESPACE, int(oid)) for oid in taken)


def _write_column_values(
    restored: RestoredDatabase,
    table: Table,
    lost: Sequence[Column],
    objects: Objects,
    out: BinaryIO,
) -> None:
    names = ", ".join(each.name for each in lost)
    objects.summary.append(f"{table.name}: dropped column{'s' * (len(lost) > 1)} {names}")
    objects.owners.add(table.owner)
    if retyped := {*table.identity} & {*table.retyped}:
        raise Inexact(f"the type of {table.name}.{min(retyped)} has been altered since")
    if stored := [each for each in lost if not each.generated]:
        objects.filled.append(columns.export_values(restored, table, stored))
        _write(out, columns.store_values_sql(objects.filled[-1]))


def advance_sequences(restored: RestoredDatabase, truncated: Sequence[Table]) -> str:
    """Return the SQL that undoes RESTART IDENTITY, unless a sequence has advanced further since.

    ALTER SEQUENCE blocks other sessions until the commit, and lets setval be rolled back.
    """
    found, script = restored.reader.query_json(_SEQUENCES.format([t.oid for t in truncated])), ""
    for oid, name, file, step, value in found:
        live = restored.names.live.get(oid)
        if live and live.file != file and value is not None:
            behind = f"last_value {'<=' if step > 0 else '>='} {value}"
            script += f"ALTER SEQUENCE {name} INCREMENT BY {step};\n"
            script += f"SELECT pg_catalog.setval({oid}, {value}) FROM {name} WHERE {behind};\n"
    return script


def _write(out: BinaryIO, *texts: str) -> None:
    out.write("".join(texts).encode(errors="surrogateescape"))


class _Archive:
    """A schema-only pg_dump archive of the restored database."""

    def __init__(self, restored: RestoredDatabase) -> None:
        reader, server = restored.reader, restored.reader.server
        self._work_dir = reader.place
        self._env = client_environment(
            server, server.user, reader.database, session.options(dumps=True)
        )
        self._dump("--schema-only", "--format=custom", f"--exclude-schema={reader.schema}")
        (self._work_dir / "output").rename(self._work_dir / "schema")

    def entries(self, *options: str) -> list[archive_list.Entry]:
        # Use --verbose only without options: with --verbose, pg_restore ignores --section.
        self._run("pg_restore", "--list", *(options or ("--verbose",)), "schema")
        return archive_list.parse_entries((self._work_dir / "output").read_text("latin-1"))

    def restore(self, numbers: Sequence[int], out: BinaryIO) -> None:
        if numbers:
            (self._work_dir / "list").write_text("".join(f"{each}\n" for each in numbers))
            self._run("pg_restore", "--use-list=list", "schema")
            self._copy_output(out)

    def dump_data(self, tables: Sequence[Sequence[str]], out: BinaryIO) -> None:
        """Dump the data of tables or sequences to `out`.

        tables: the schema and the name of each.
        """
        patterns = [".".join('"' + n.replace('"', '""') + '"' for n in each) for each in tables]
        for at in range(0, len(patterns), _TABLES_PER_DUMP):
            self._dump("--data-only", *(f"--table={p}" for p in patterns[at:][:_TABLES_PER_DUMP]))
            self._copy_output(out)

    def _copy_output(self, out: BinaryIO) -> None:
        """Copy the last program's output to `out`, without its `SET lock_timeout = 0`.

        The undo script must keep its own lock timeout.
        """
        with (self._work_dir / "output").open("rb") as output:
            out.write(re.sub(rb"(?m)^SET lock_timeout = 0;\n", b"", output.read(1000), count=1))
            shutil.copyfileobj(output, out)

    def _dump(self, *options: str) -> None:
        self._run("pg_dump", f"--lock-wait-timeout={LOCK_TIMEOUT}", *options)

    def _run(self, program: str, *words: str) -> None:
        done = subprocess.run(
            (program, "--file=output", *words),
            capture_output=True,
            cwd=self._work_dir,
            env=self._env,
        )
        if done.returncode:
            why = error_text(done.stderr.decode(errors="replace"))
            raise Failed("dump", f"Could not read the restored database: {why}")
