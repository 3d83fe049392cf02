"""Fills `undo.sql` in. Values appear only as COPY data, and names only quoted."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from pgha.commands.postgres import quote_literal
from pgha.node.undo.rows import Accident, Rows
from pgha.node.undo.tables import DEFINITION, Table
from pgha.protocol.undo import TABLE_CHANGED


def script(accident: Accident, triggers: str) -> Iterator[bytes]:
    """Yield the file. triggers: `on`, `off`, or "" to leave the choice to its reader."""
    rows = accident.rows
    deleted, updated = [r for r in rows if r.deleted], [r for r in rows if r.updated]
    back = (f"NOT EXISTS (TABLE deleted_{each.table.oid})" for each in deleted)
    values = {
        "xid": str(accident.xid),
        "summary": "\n".join(f"-- {line}" for line in summary(accident)),
        "triggers": _argument(triggers),
        "role": _argument(accident.role),
        "encoding": accident.encoding,
        "tables": ",\n".join(map(_expected, rows)),
        "changed": TABLE_CHANGED,
        "definition": DEFINITION,
        "lock": "".join(map(_lock, updated)),
        "compare_deleted": "\n".join(map(_compare_deleted, deleted)),
        "compare_updated": "\n".join(map(_compare_updated, updated)),
        "all_back": " AND ".join(back) or "false",
        "restore": "".join((_insert([each.table for each in deleted]), *map(_update, updated))),
        "verify": "".join((*map(_verify_deleted, deleted), *map(_verify_updated, updated))),
        "report": "\n".join(map(_report, rows)),
    }
    template = Path(__file__).with_name("undo.sql").read_text()
    head, tail = (re.sub(r"@(\w+)", lambda m: values[m[1]], t) for t in template.split("@rows"))
    yield _encoded(head)
    for each in deleted:
        with each.file("deleted").open("rb") as lines:
            yield from _data("deleted", each.table, each.table.columns, lines)
    for each in updated:
        yield from _updated_data(each)
    yield _encoded(tail)


def summary(accident: Accident) -> list[str]:
    """Say what the file restores. A name cannot end a line."""
    counts = (
        f"{r.table.name}: {r.deleted:,} deleted, {r.updated:,} updated" for r in accident.rows
    )
    return list(map(_printable, (*counts, *accident.notes)))


def _printable(text: str) -> str:
    return "".join(each if each.isprintable() else "?" for each in text)


def _encoded(text: str) -> bytes:
    return text.encode(errors="surrogateescape")


def _argument(text: str) -> str:
    """Quote an argument of a psql meta-command."""
    return "'" + re.sub(r"['\\\r\n]", lambda found: f"\\{ord(found[0]):03o}", text) + "'"


def _expected(rows: Rows) -> str:
    name, definition = quote_literal(rows.table.name), quote_literal(rows.table.definition)
    events = f"{rows.deleted > 0}, {rows.updated > 0}".lower()
    file = rows.table.file.rpartition("/")[2]
    return f"  ({name}, {rows.table.oid}, {file}, {events},\n   {definition})"


def _data(
    kind: str, table: Table, columns: Iterable[str], lines: Iterable[bytes]
) -> Iterator[bytes]:
    name = f"{kind}_{table.oid}"
    yield _encoded(
        f"\nCREATE TEMP TABLE {name} ON COMMIT DROP AS\n"
        f"SELECT {', '.join(columns)} FROM ONLY {table.name} WITH NO DATA;\n"
        f"COPY pg_temp.{name} FROM stdin;\n"
    )
    yield from lines
    yield _encoded(f"\\.\nANALYZE pg_temp.{name};\n")


def _updated_data(rows: Rows) -> Iterator[bytes]:
    table = rows.table
    keys, changed = ([*map(table.columns.index, names)] for names in (table.key, rows.columns))
    columns = (
        *(f"{name} AS key_{n}" for n, name in enumerate(table.key, 1)),
        *(f"{name} AS {old}, {name} AS {new}" for name, old, new in _changed(rows)),
        "xmin AS version, ''::text AS digest",
    )
    lines = (
        b"\t".join((*(old[i] for i in keys), *(v[i] for i in changed for v in (old, new)), stamp))
        + b"\n"
        for old, new, stamp in rows.pairs()
    )
    return _data("updated", table, columns, lines)


# In all statements, `t` is the table and `u` is the temporary table with its rows from this file.


def _changed(rows: Rows) -> list[tuple[str, str, str]]:
    """Return each updated column's name in `t`, and those of its two values in `u`."""
    return [(name, f"before_{n}", f"after_{n}") for n, name in enumerate(rows.columns, 1)]


def _text(*values: str) -> str:
    """Unlike a cast, this uses the types' output functions, and tells NULL from every value."""
    return f"ROW({', '.join(values)})::text"


def _same(one: str, other: str) -> str:
    return f"{_text(one)} = {_text(other)}"


def _differ(one: str, other: str) -> str:
    return f"{_text(one)} <> {_text(other)}"


def _keys(kind: str, table: Table) -> list[str]:
    return [f"u.{k}" if kind == "deleted" else f"u.key_{n}" for n, k in enumerate(table.key, 1)]


def _same_key(kind: str, table: Table) -> str:
    pairs = zip(table.key.items(), _keys(kind, table), strict=True)
    return " AND ".join(f"t.{name} {equals} {ours}" for (name, equals), ours in pairs)


def _same_row(table: Table) -> str:
    return "\n  = ".join(_text(*(f"{side}.{name}" for name in table.columns)) for side in "tu")


def _conflicts(kind: str, table: Table, problem: str, condition: str) -> str:
    key = _text(*_keys(kind, table))
    return (
        f"INSERT INTO undo_conflicts SELECT {table.oid}, '{problem}', {key}\n"
        f"FROM {kind}_{table.oid} u LEFT JOIN ONLY {table.name} t ON {_same_key(kind, table)}\n"
        f"WHERE {condition};\n"
    )


def _compare_deleted(rows: Rows) -> str:
    table = rows.table
    return (
        f"DELETE FROM deleted_{table.oid} u USING ONLY {table.name} t\n"
        f"WHERE {_same_key('deleted', table)} AND {_same_row(table)};\n"
    ) + _conflicts("deleted", table, "taken", "t.ctid IS NOT NULL")


def _lock(rows: Rows) -> str:
    table = rows.table
    return (
        f"SELECT count(*) AS locked FROM (SELECT FROM updated_{table.oid} u\n"
        f"JOIN ONLY {table.name} t ON {_same_key('updated', table)}\n"
        "FOR NO KEY UPDATE OF t) s \\gset\n"
    )


def _compare_updated(rows: Rows) -> str:
    """Values to keep are settled here, before a trigger can make one look like the accident's.

    A write that left the whole row as it was can only have meant the values that it has. If it
    changed other columns, nothing tells whether it meant these too.
    """
    table, later, due, kept = rows.table, [], [], []
    written = "t.xmin <> u.version"
    meant = f"{written} AND (:'is_repeated' OR :'keeps_same' AND {table.digest} = u.digest)"
    for name, old, new in _changed(rows):
        moved = f"({_differ(f't.{name}', f'u.{new}')} OR {meant})"
        later.append(f"{_is_unrestored(name, old, new)} AND {moved}")
        due.append(f"{_is_unrestored(name, old, new)} AND NOT {moved}")
        kept.append(f"\n  {old} = CASE WHEN {moved} THEN u.{new} ELSE u.{old} END")
    return (
        _conflicts("updated", table, "gone", "t.ctid IS NULL")
        + _conflicts("updated", table, "changed", f"t.ctid IS NOT NULL AND {_any(later)}")
        + _conflicts("updated", table, "written", f"{written} AND {_any(due)}")
        + f"UPDATE updated_{table.oid} u SET{','.join(kept)}\n"
        + f"FROM ONLY {table.name} t WHERE {_same_key('updated', table)};\n"
    )


def _is_unrestored(name: str, old: str, new: str) -> str:
    return f"{_differ(f'u.{old}', f'u.{new}')} AND {_differ(f't.{name}', f'u.{old}')}"


def _any(conditions: Iterable[str]) -> str:
    return "(\n  " + "\n  OR ".join(conditions) + ")"


def _insert(tables: Sequence[Table]) -> str:
    """One statement, so that foreign keys are checked after all of it: they may form a cycle."""
    inserts, counts = [], []
    for table in tables:
        columns = ", ".join(name for name in table.columns if name not in table.generated)
        inserts.append(
            f"into_{table.oid} AS (\n  INSERT INTO {table.name} ({columns}) OVERRIDING SYSTEM VALUE"
            f"\n  SELECT {columns} FROM pg_temp.deleted_{table.oid} RETURNING 1)"
        )
        counts.append(f"\n  (SELECT count(*) FROM into_{table.oid}) AS inserted_{table.oid}")
    return f"WITH {', '.join(inserts)}\nSELECT{','.join(counts)} \\gset\n" if tables else ""


def _update(rows: Rows) -> str:
    """PostgreSQL evaluates the conditions again for a row that another session has just written."""
    table, values, due = rows.table, [], []
    for name, old, new in _changed(rows):
        untouched = _same(f"t.{name}", f"u.{new}")
        values.append(f"\n  {name} = CASE WHEN {untouched} THEN u.{old} ELSE t.{name} END")
        due.append(f"{untouched} AND {_differ(f'u.{old}', f'u.{new}')}")
    return (
        f"UPDATE ONLY {table.name} t SET{','.join(values)}\nFROM pg_temp.updated_{table.oid} u "
        f"WHERE {_same_key('updated', table)} AND {_any(due)};\n"
        f"\\set reverted_{table.oid} :ROW_COUNT\n"
    )


def _verify_deleted(rows: Rows) -> str:
    return _conflicts("deleted", rows.table, "changed", f"NOT {_same_row(rows.table)}")


def _verify_updated(rows: Rows) -> str:
    wrong = _any(_is_unrestored(*column) for column in _changed(rows))
    return _conflicts("updated", rows.table, "changed", f"t.ctid IS NOT NULL AND {wrong}")


def _report(rows: Rows) -> str:
    oid, name = rows.table.oid, _argument(f"{_printable(rows.table.name)}:")
    counts = (
        *[f":inserted_{oid} of {rows.deleted} deleted"] * bool(rows.deleted),
        *[f":reverted_{oid} of {rows.updated} updated"] * bool(rows.updated),
    )
    return f"\\echo {name} restored {' and '.join(counts)} rows"
