"""Fills in the template `undo.sql`.

Row values appear in the script only as COPY data, and names only in quoted form.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from pgha.commands.postgres import quote_literal
from pgha.node.undo import statements
from pgha.node.undo.accident import Accident
from pgha.node.undo.columns import Values, report_conflicts_sql
from pgha.node.undo.rows import Rows
from pgha.node.undo.tables import Table
from pgha.protocol.table_catalog import table_definition_sql
from pgha.protocol.undo import TABLE_CHANGED
from pgha.status.backups import format_utc_time

_COPIES = ("''::text AS digest", "0::int8 AS kept")
_CONFLICT = tuple(f"''::text AS {name}" for name in ("problem", "field", "before", "after", "now"))


def render_script(accident: Accident, triggers: str) -> Iterator[bytes]:
    """Yield the undo script in pieces.

    triggers: `on`, `off`, or "" to let the user choose by editing the script.
    """
    texts = _placeholder_texts(accident, triggers)
    template = Path(__file__).with_name("undo.sql").read_text()
    parts = re.split("@rows|@objects", template)
    head, middle, tail = (re.sub(r"@(\w+)", lambda m: texts[m[1]], each) for each in parts)
    yield _encode_text(head)
    for each in accident.rows:
        table = each.table
        if each.deleted:
            yield from _copy_into_temp_table(
                "deleted", table, table.columns, _read_lines(each.file("deleted"))
            )
        if each.deleted and not table.key:
            yield from _copy_into_temp_table(
                "copies", table, _COPIES, _read_lines(each.file("copies"))
            )
        if each.updated:
            yield from _copy_updated_rows(each)
        if each.conflicts:
            columns = (*_key_select_items(table), *_CONFLICT)
            yield from _copy_into_temp_table(
                "between", table, columns, _read_lines(each.file("conflicts"))
            )
    for values in accident.objects.filled if accident.objects else ():
        fields = (*_key_select_items(values.table), *values.fields)
        yield from _copy_into_temp_table("column", values.table, fields, _read_lines(values.file))
    yield _encode_text(middle)
    if accident.objects:
        yield from _read_lines(accident.objects.file)
    yield _encode_text(tail)


def _placeholder_texts(accident: Accident, triggers: str) -> dict[str, str]:
    rows, objects = accident.rows, accident.objects
    deleted, updated = [r for r in rows if r.deleted], [r for r in rows if r.updated]
    back = (f"NOT EXISTS (TABLE deleted_{each.table.oid})" for each in deleted)
    filled = objects.filled if objects else ()
    events = {each.table.oid: (each.table, each.deleted > 0, each.updated > 0) for each in rows}
    for table in (each.table for each in filled):
        events[table.oid] = table, table.oid in events and events[table.oid][1], True
    created = objects.summary[-1:] if objects and objects.recreated else ()
    reports = (
        *(_report_rows_sql(each) for each in rows if each.deleted or each.updated),
        *map(_report_columns_sql, filled),
        *(
            f"\\echo Recreated {_quote_psql_argument(_replace_unprintable(line))}"
            for line in created
        ),
    )
    return {
        "summary": "\n".join(f"-- {line}" for line in summarize(accident)),
        "triggers": _quote_psql_argument(triggers),
        "role": _quote_psql_argument(accident.role),
        "encoding": accident.encoding,
        "tables": "".join(_expected_table_sql(*each) for each in events.values()),
        "changed": TABLE_CHANGED,
        "definition": table_definition_sql("t.checked"),
        "lock": "".join(map(statements.lock_updated, updated)),
        "between": "".join(map(statements.report_intervening_conflicts, rows))
        if accident.count > 1
        else "",
        "compare_columns": "".join(
            report_conflicts_sql(each, has_deleted=events[each.table.oid][1]) for each in filled
        ),
        "locate": "".join(map(statements.locate_updated, updated)),
        "compare_deleted": "\n".join(map(statements.compare_deleted, deleted)),
        "compare_updated": "\n".join(map(statements.compare_updated, updated)),
        "all_back": " AND ".join(back) or "false",
        "movable": "".join(map(statements.list_movable_columns, updated)),
        "restore": statements.insert_deleted(deleted)
        + "".join(map(statements.revert_updated, updated)),
        "verify": "".join(map(statements.verify_restored, rows)),
        "sequences": accident.sequences,
        "report": "\n".join(reports),
    }


def summarize(accident: Accident) -> list[str]:
    """Return the lines that describe what the script restores.

    Unprintable characters are replaced, so that a line break in a name cannot end an SQL comment.
    """
    commits = [f"{xid} at {format_utc_time(at)}" for xid, at in accident.commits]
    if accident.count > len(commits):
        title = f"Undoes {accident.count:,} transactions, committed from {' to '.join(commits)}."
    else:
        title = f"Undoes the commit{'s' * (accident.count > 1)} of {', '.join(commits)}."
    objects = accident.objects.summary if accident.objects else ()
    counts = (_format_counts(each) for each in accident.rows if each.deleted or each.updated)
    return list(map(_replace_unprintable, (title, *counts, *objects, *accident.notes)))


def _format_counts(rows: Rows) -> str:
    columns = ", ".join(f"{name} {rows.changes[name]:,}" for name in rows.columns)
    counts = f"{rows.table.name}: {rows.deleted:,} deleted, {rows.updated:,} updated"
    return f"{counts} ({columns})" if columns else counts


def _read_lines(file: Path) -> Iterator[bytes]:
    with file.open("rb") as lines:
        yield from lines


def _key_select_items(table: Table) -> list[str]:
    return [f"{name} AS key_{n}" for n, name in enumerate(table.identity, 1)]


def _replace_unprintable(text: str) -> str:
    return "".join(each if each.isprintable() else "?" for each in text)


def _encode_text(text: str) -> bytes:
    return text.encode(errors="surrogateescape")


def _quote_psql_argument(text: str) -> str:
    """Quote an argument of a psql meta-command."""
    return "'" + re.sub(r"['\\\r\n]", lambda found: f"\\{ord(found[0]):03o}", text) + "'"


def _expected_table_sql(table: Table, inserts: bool, updates: bool) -> str:
    """Return the SQL that records a table's expected definition, for the script's checks."""
    flags = f"{inserts}, {updates}, {bool(table.dropped or table.retyped)}".lower()
    numbers = f"{table.oid}, {table.file}, {table.width}, {table.checked}"
    name, described = quote_literal(table.name), quote_literal(table.definition)
    return f"INSERT INTO undo_tables VALUES ({name}, {numbers}, {flags},\n  {described});\n"


def _copy_into_temp_table(
    kind: str, table: Table, columns: Iterable[str], lines: Iterable[bytes]
) -> Iterator[bytes]:
    """Yield the SQL and the COPY data that load `lines` into a temporary table."""
    name = f"{kind}_{table.oid}"
    yield _encode_text(
        f"\nCREATE TEMP TABLE {name} ON COMMIT DROP AS\n"
        f"SELECT {', '.join(columns)} FROM ONLY {table.name} WITH NO DATA;\n"
        f"COPY pg_temp.{name} FROM stdin;\n"
    )
    yield from lines
    yield _encode_text(f"\\.\nANALYZE pg_temp.{name};\n")


def _copy_updated_rows(rows: Rows) -> Iterator[bytes]:
    table = rows.table
    keys, changed = ([*map(table.columns.index, names)] for names in (table.identity, rows.columns))
    columns = (
        *_key_select_items(table),
        *(
            f"{name} AS {old}, {name} AS {new}"
            for name, old, new in statements.updated_columns(rows)
        ),
        "xmin AS version, ctid AS origin, ''::text AS digest",
    )
    lines = (
        b"\t".join((*(old[i] for i in keys), *(v[i] for i in changed for v in (old, new)), stamp))
        + b"\n"
        for old, new, stamp in rows.pairs()
    )
    yield from _copy_into_temp_table("updated", table, columns, lines)
    yield f"ALTER TABLE pg_temp.updated_{table.oid} ADD place tid, ADD is_moved bool;\n".encode()


def _report_rows_sql(rows: Rows) -> str:
    oid, name = rows.table.oid, _quote_psql_argument(f"{_replace_unprintable(rows.table.name)}:")
    counts = (
        *[f":inserted_{oid} of {rows.deleted} deleted"] * bool(rows.deleted),
        *[f":reverted_{oid} of {rows.updated} updated"] * bool(rows.updated),
    )
    note = "The other deleted rows are there already, unless a warning names them."
    if not rows.table.key:
        note += " Without a key, an identical row that was inserted since counts as one of them."
    others = (
        f"\nSELECT :inserted_{oid} < {rows.deleted} AS has_others \\gset\n\\if :has_others\n"
        f"\\echo '  {note}'\n\\endif"
    )
    return f"\\echo {name} restored {' and '.join(counts)} rows{others * bool(rows.deleted)}"


def _report_columns_sql(values: Values) -> str:
    table = values.table
    name = _quote_psql_argument(_replace_unprintable(f"{table.name}: restored {values.names}"))
    return f"\\echo {name} in :filled_{table.oid} of :rows_{table.oid} rows"
