"""The tables that a transaction changed, as a restored catalog describes them. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from pgha.node.undo.changes import FIRST_USER_OID
from pgha.node.undo.versions import Inexact, Versions

# For the row `c` of pg_class: the index that identifies a row, the primary key first.
_KEY = """(SELECT i.indexrelid FROM pg_index i
      WHERE indrelid = c.oid AND indisunique AND indisvalid AND indpred IS NULL AND indexprs IS NULL
        AND NOT indisexclusion AND NOT EXISTS (SELECT FROM pg_attribute
          WHERE attrelid = c.oid AND attnum = ANY (indkey[:indnkeyatts - 1]) AND NOT attnotnull)
      ORDER BY indisprimary DESC, indkey::text LIMIT 1)"""
# What must not have changed when the rows are put back.
DEFINITION = f"""format('owner %s; columns %s; key %s; parent %s', c.relowner::regrole,
    (SELECT string_agg(concat_ws(' ', attnum, quote_ident(attname),
        format_type(atttypid, atttypmod), nullif(attgenerated, '')), ', ' ORDER BY attnum)
      FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped),
    (SELECT indkey FROM pg_index WHERE indexrelid = {_KEY}),
    coalesce(pg_partition_root(c.oid)::text, 'none'))"""


@dataclass(frozen=True)
class Table:
    """Names are quoted for SQL. columns: those that can be written, and the key's. generated: key
    columns that cannot. key: the equality operator of each of its columns."""

    file: str
    oid: int
    name: str
    owner: int
    definition: str
    columns: list[str]
    generated: list[str]
    key: dict[str, str]

    @property
    def digest(self) -> str:
        """The SQL for a digest of the row `t`. It depends on the session's output formats."""
        return f"md5(ROW({', '.join(f't.{name}' for name in self.columns)})::text)"


def query(files: Iterable[str]) -> str:
    """Return the query for `changed`: an object for each file that the catalog knows."""
    return f"""SELECT coalesce(json_object_agg(file, json_build_object(
  'kind', c.relkind, 'oid', c.oid::int8, 'name', c.oid::regclass::text, 'owner', c.relowner::int8,
  'definition', {DEFINITION},
  'columns', (SELECT json_object_agg(quote_ident(attname), attgenerated <> '' ORDER BY attnum)
    FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped),
  'key', (SELECT json_object_agg(quote_ident(attname),
      format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname) ORDER BY n)
    FROM pg_index, generate_series(0, indnkeyatts - 1) n, pg_attribute, pg_opclass k, pg_amop,
      pg_operator o
    WHERE indexrelid = {_KEY} AND attrelid = c.oid AND attnum = indkey[n] AND k.oid = indclass[n]
      AND amopfamily = opcfamily AND amoplefttype = opcintype AND amoprighttype = opcintype
      AND amopstrategy = 3 AND o.oid = amopopr))), '{{}}')
FROM unnest('{{{",".join(files)}}}'::text[]) file JOIN pg_class c
  ON c.oid = pg_filenode_relation(split_part(file, '/', 1)::oid, split_part(file, '/', 3)::oid);"""


def changed(versions: Versions, found: Mapping[str, Any]) -> list[Table]:
    """Return the tables with deleted or updated rows. Raises Inexact."""
    for file in (*versions.changed, *versions.inserted):
        if file not in found:
            raise Inexact("it created, truncated or rewrote a table")
        row = found[file]
        # ANALYZE in the same transaction does no harm.
        is_harmless = row["kind"] == "t" or row["name"] in ("pg_statistic", "pg_statistic_ext_data")
        if row["oid"] < FIRST_USER_OID and not is_harmless:
            raise Inexact(f"it ran DDL or changed large objects (system catalog {row['name']})")
    return [_table(file, found[file]) for file in versions.changed if is_of_users(found[file])]


def is_of_users(row: Mapping[str, Any]) -> bool:
    return bool(row["oid"] >= FIRST_USER_OID and row["kind"] != "t")


def _table(file: str, row: Mapping[str, Any]) -> Table:
    if row["kind"] != "r" or not (key := row["key"]):
        raise Inexact(f"{row['name']} has no primary key")
    columns = [name for name, generated in row["columns"].items() if name in key or not generated]
    generated = [name for name in columns if row["columns"][name]]
    return Table(
        file, row["oid"], row["name"], row["owner"], row["definition"], columns, generated, key
    )
