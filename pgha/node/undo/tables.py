"""The tables that a transaction changed, as a restored catalog describes them. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from pgha.commands.postgres import quote_literal
from pgha.node.undo.changes import FIRST_USER_OID
from pgha.node.undo.versions import Inexact, Versions

# For the row `c` of pg_class: the index that identifies a row, the primary key first.
_KEY = """(SELECT i.indexrelid FROM pg_index i
      WHERE indrelid = c.oid AND indisunique AND indisvalid AND indpred IS NULL AND indexprs IS NULL
        AND NOT indisexclusion AND NOT EXISTS (SELECT FROM pg_attribute
          WHERE attrelid = c.oid AND attnum = ANY (indkey[:indnkeyatts - 1]) AND NOT attnotnull)
      ORDER BY indisprimary DESC, indkey::text LIMIT 1)"""


def definition(width: str) -> str:
    """Return the SQL for what must not have changed when the rows are put back.

    width: the SQL for the number of the last column that counts. Later ones were added since.
    """
    return f"""format('owner %s; columns %s; key %s; parent %s', c.relowner::regrole,
    (SELECT string_agg(concat_ws(' ', attnum, quote_ident(attname),
        format_type(atttypid, atttypmod), nullif(attgenerated, '')), ', ' ORDER BY attnum)
      FROM pg_attribute
      WHERE attrelid = c.oid AND attnum BETWEEN 1 AND {width} AND NOT attisdropped),
    (SELECT indkey FROM pg_index WHERE indexrelid = {_KEY}),
    coalesce(pg_partition_root(c.oid)::text, 'none'))"""


@dataclass(frozen=True)
class Table:
    """Names are quoted for SQL. columns: those that can be written, and the key's. generated: key
    columns that cannot. key: the equality operator of each of its columns; empty without a key.
    width: the number of its last column."""

    file: str
    oid: int
    name: str
    owner: int
    definition: str
    columns: list[str]
    generated: list[str]
    key: dict[str, str]
    width: int

    @property
    def identity(self) -> list[str]:
        """The columns that name a row in a report."""
        return [*self.key] or self.columns

    def digest(self, alias: str = "t") -> str:
        """Return the SQL for a digest of a row. It depends on the session's output formats."""
        return f"md5(ROW({', '.join(f'{alias}.{name}' for name in self.columns)})::text)"


def query(files: Iterable[str]) -> str:
    """Return the query for `changed`: an object for each file that the catalog knows."""
    return f"""SELECT coalesce(json_object_agg(file, json_build_object(
  'kind', c.relkind, 'oid', c.oid::int8, 'name', c.oid::regclass::text, 'owner', c.relowner::int8,
  'definition', {definition("c.relnatts")}, 'width', c.relnatts,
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


def is_unchanged(table: Table) -> str:
    """Return a query for `t` or `f`: whether the table still has this name and definition."""
    return f"""SELECT EXISTS (SELECT FROM pg_class c WHERE c.oid = {table.oid}
  AND c.oid::regclass::text = {quote_literal(table.name)}
  AND {definition(str(table.width))} = {quote_literal(table.definition)});\n"""


def changed(versions: Versions, found: Mapping[str, Any]) -> list[Table]:
    """Return the tables with deleted or updated rows. Raises Inexact.

    A file that the catalog does not know was created by the transaction. It belongs to a new table,
    unless an existing table has lost its file.
    """
    for name in (found[file]["name"] for file in versions.changed if file in found):
        if name.startswith("pg_largeobject"):
            raise Inexact("it changed large objects")
    tables = [_table(file, found[file]) for file in versions.changed if is_of_users(found, file)]
    if lost := lost_tables(versions, found):
        is_unclear = any(file not in found for file in versions.changed)
        if is_unclear or not tables or any(each.name in lost for each in tables):
            raise Inexact(f"it dropped, truncated or rewrote {', '.join(lost)}")
    if not tables and ran_ddl(versions, found):
        raise Inexact("it ran DDL")
    return tables


def lost_tables(versions: Versions, found: Mapping[str, Any]) -> list[str]:
    """Return the names of the tables whose files the commit removed."""
    return [found[file]["name"] for file in versions.removed if is_of_users(found, file)]


def ran_ddl(versions: Versions, found: Mapping[str, Any]) -> bool:
    """ANALYZE does not count."""
    rows = (found[file] for file in (*versions.changed, *versions.inserted) if file in found)
    catalogs = (row["name"] for row in rows if row["oid"] < FIRST_USER_OID and row["kind"] == "r")
    return any(not name.startswith("pg_statistic") for name in catalogs)


def is_of_users(found: Mapping[str, Any], file: str) -> bool:
    return file in found and found[file]["oid"] >= FIRST_USER_OID and found[file]["kind"] == "r"


def _table(file: str, row: Mapping[str, Any]) -> Table:
    key, all_columns = row["key"] or {}, row["columns"] or {}
    columns = [name for name, generated in all_columns.items() if name in key or not generated]
    if not columns:
        raise Inexact(f"{row['name']} has no columns")
    generated = [name for name in columns if all_columns[name]]
    described = row["oid"], row["name"], row["owner"], row["definition"]
    return Table(file, *described, columns, generated, key, row["width"])
