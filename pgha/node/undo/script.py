"""Fills `undo.sql` in. Values appear only as COPY data, and names only quoted."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from pgha.commands.postgres import quote_literal
from pgha.node.undo import statements
from pgha.node.undo.rows import Accident, Rows
from pgha.node.undo.tables import Table, definition
from pgha.protocol.undo import TABLE_CHANGED

_COPIES = ("''::text AS digest", "0::int8 AS kept")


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
        "definition": definition("t.width"),
        "lock": "".join(map(statements.lock, updated)),
        "locate": "".join(map(statements.locate, updated)),
        "compare_deleted": "\n".join(map(statements.compare_deleted, deleted)),
        "compare_updated": "\n".join(map(statements.compare_updated, updated)),
        "all_back": " AND ".join(back) or "false",
        "movable": "".join(map(statements.movable, updated)),
        "restore": statements.insert(deleted) + "".join(map(statements.update, updated)),
        "verify": "".join(map(statements.verify, rows)),
        "report": "\n".join(map(_report, rows)),
    }
    template = Path(__file__).with_name("undo.sql").read_text()
    head, tail = (re.sub(r"@(\w+)", lambda m: values[m[1]], t) for t in template.split("@rows"))
    yield _encoded(head)
    for each in deleted:
        with each.file("deleted").open("rb") as lines:
            yield from _data("deleted", each.table, each.table.columns, lines)
        if not each.table.key:
            with each.file("copies").open("rb") as lines:
                yield from _data("copies", each.table, _COPIES, lines)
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
    table, events = rows.table, f"{rows.deleted > 0}, {rows.updated > 0}".lower()
    numbers = f"{table.oid}, {table.file.rpartition('/')[2]}, {table.width}"
    name, described = quote_literal(table.name), quote_literal(table.definition)
    return f"  ({name}, {numbers}, {events},\n   {described})"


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
    keys, changed = ([*map(table.columns.index, names)] for names in (table.identity, rows.columns))
    columns = (
        *(f"{name} AS key_{n}" for n, name in enumerate(table.identity, 1)),
        *(f"{name} AS {old}, {name} AS {new}" for name, old, new in statements.changed(rows)),
        "xmin AS version, ''::text AS digest",
    )
    lines = (
        b"\t".join((*(old[i] for i in keys), *(v[i] for i in changed for v in (old, new)), stamp))
        + b"\n"
        for old, new, stamp in rows.pairs()
    )
    yield from _data("updated", table, columns, lines)
    yield f"ALTER TABLE pg_temp.updated_{table.oid} ADD place tid, ADD is_moved bool;\n".encode()


def _report(rows: Rows) -> str:
    oid, name = rows.table.oid, _argument(f"{_printable(rows.table.name)}:")
    counts = (
        *[f":inserted_{oid} of {rows.deleted} deleted"] * bool(rows.deleted),
        *[f":reverted_{oid} of {rows.updated} updated"] * bool(rows.updated),
    )
    return f"\\echo {name} restored {' and '.join(counts)} rows"
