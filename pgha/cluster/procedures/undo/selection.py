"""Parses the user's choice of transactions and rows, and checks it against the live database."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from difflib import get_close_matches
from typing import Any

from pgha.cluster.context import Context
from pgha.cluster.procedures.databases.catalog import psql_on_primary, query_value
from pgha.cluster.procedures.diagnostics.logs import parse_since
from pgha.commands.postgres import quote_identifier, quote_literal
from pgha.messages.advice import inv
from pgha.messages.errors import Failed, Refused, Usage
from pgha.operations.databases.psql import do_block
from pgha.protocol.table_catalog import describe_tables_sql
from pgha.protocol.undo import CATALOG, FIRST_USER_OID, XID_MODULUS, Selection, TableChange

Catalog = Mapping[str, Any]
_RANGE = re.compile(r"([0-9]{1,20})(?:-([0-9]{1,20}))?")
_PARTITIONS = """SELECT json_agg(relid::oid::int8)
FROM unnest(ARRAY{}::oid[]) id, pg_partition_tree(id) WHERE isleaf"""


def parse_xid_ranges(text: str, database: str) -> tuple[tuple[int, int], ...]:
    """Parse a list of transaction IDs: `7,12-15` gives ((7, 7), (12, 15)).

    Raises Usage.
    """
    found = []
    for word in re.split(r"[,\s]+", text.strip(", \n")):
        if not (match := _RANGE.fullmatch(word)) or int(match[1]) > int(match[2] or match[1]):
            raise Usage(
                f"Invalid transaction ID {word!r}. Examples: 812, 812,815 and 812-840.",
                next=inv("changes", shlex.quote(database)),
            )
        found.append((int(match[1]), int(match[2] or match[1])))
    merged = list[tuple[int, int]]()
    for first, last in sorted(found):
        if merged and first <= merged[-1][1]:
            first, last = merged[-1][0], max(last, merged.pop()[1])
        merged.append((first, last))
    if merged[-1][1] - merged[0][0] >= XID_MODULUS // 4:
        raise Usage("These transaction IDs are too far apart.")
    # IDs from pg_current_xact_id() include an epoch, but the IDs in the WAL do not.
    return tuple((first % XID_MODULUS, last % XID_MODULUS) for first, last in merged)


def parse_time_span(since: str | datetime, until: str | datetime | None) -> tuple[float, float]:
    """Return `since` and `until` as seconds since 1970.

    Raises Usage.
    """
    now = datetime.now(UTC)
    # `until` defaults to tomorrow, because the hosts' clocks may be ahead of the local clock.
    first, last = (
        parse_since(each, now).timestamp() for each in (since, until or now + timedelta(1))
    )
    if first >= min(last, now.timestamp()):
        raise Usage("--since must be in the past, and earlier than --until.")
    return first, last


def check_action(action: str) -> None:
    if action not in ("", "deleted", "updated"):
        raise Usage("--action takes deleted or updated.")


def read_live_catalog(context: Context, database: str) -> Catalog:
    """Read the live catalog, as the `catalog` argument of the verbs that restore the database.

    Raises Failed.
    """
    query = f"SELECT json_build_array(({CATALOG}), ({describe_tables_sql()}))"
    names, tables = json.loads(query_value(context, psql_on_primary(context), query, database))
    return {**names, "tables": tables}


def resolve_tables(
    context: Context, database: str, catalog: Catalog, selection: Selection, tables: Sequence[str]
) -> Selection:
    """Return the selection with the OIDs of `tables`, and validate its column and condition.

    Raises Usage, Refused, Failed.
    """
    if not tables:
        return selection
    found, psql = (
        dict(_find_table(catalog, database, each) for each in tables),
        psql_on_primary(context),
    )
    leaves = json.loads(query_value(context, psql, _PARTITIONS.format([*found]), database) or "[]")
    oid, table = next(iter(found.items()))
    described, alias = json.loads(catalog["tables"][str(oid)]), quote_identifier(table.name)
    if selection.where:
        query = f"SELECT FROM {described['name']} {alias} WHERE (\n{selection.where}\n)"
        settings = "SET TRANSACTION READ ONLY; SET search_path = pg_catalog, public, pg_temp;"
        prepare = do_block(f"BEGIN EXECUTE {quote_literal(f'PREPARE p AS {query}')}; END")
        try:
            query_value(context, psql, f"{settings} {prepare}", database)
        except Failed as error:
            if not (said := re.search(r"ERROR: +(.*)", "\n".join(error.details))):
                raise
            raise Usage(f"--where is not a valid condition on {table.table}: {said[1]}.") from error
    column = selection.column and _find_column(described, selection.column)
    return replace(
        selection, tables=(*dict.fromkeys((*found, *leaves)),), column=column, alias=alias
    )


def _user_tables_by_oid(catalog: Catalog) -> dict[int, TableChange]:
    return {
        oid: TableChange("", catalog["schemas"].get(str(schema), ""), relation)
        for oid, relation, schema, _, kind, _ in catalog["relations"]
        if kind in "rp" and oid >= FIRST_USER_OID
    }


def explain_unknown_table(catalog: Catalog, database: str, name: str) -> tuple[str, ...]:
    """Return the messages that report an unknown table; none if the table exists."""
    tables = _user_tables_by_oid(catalog).values()
    if any(each.matches(name) for each in tables):
        return ()
    alike = get_close_matches(name, [each.table for each in tables], n=1)
    return f"The database {database} has no table {name}.", *(f"Did you mean {n}?" for n in alike)


def _find_table(catalog: Catalog, database: str, name: str) -> tuple[int, TableChange]:
    """Find a table by its name, preferring the schema `public` if the name has no schema."""
    if sentences := explain_unknown_table(catalog, database, name):
        dropped = inv("changes", shlex.quote(database), since="1d", table=shlex.quote(name))
        raise Refused(sentences[0], details=sentences[1:], next=dropped)
    tables = _user_tables_by_oid(catalog)
    found = [each for each in tables.items() if each[1].matches(name)]
    found = [each for each in found if name in (each[1].name, each[1].table)] or found
    found = [each for each in found if each[1].schema == "public"] or found
    if len(found) > 1:
        names = ", ".join(sorted(table.table for _, table in found)[:5])
        raise Usage(f"Several tables are named {name}. Add the schema: {names}.")
    return found[0]


def _find_column(table: Mapping[str, Any], name: str) -> str:
    columns = [column for column, *_ in (table["columns"] or {}).values()]
    for each in (quote_identifier(name), name, name.lower()):
        if each in columns:
            return each
    raise Usage(f"{table['name']} has no column {name}. It has {', '.join(columns)}.")
