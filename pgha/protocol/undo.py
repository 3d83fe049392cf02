"""The arguments and results of the helper container for `db.dump --at`, `changes` and `undo`.

The container prints JSON lines: `{"say": …}` and `{"done": …, "total": …}` for progress, `{"bytes":
N}` followed by N bytes of a file, and finally the result, which has the key `ok`.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

# The SQLSTATE with which an undo script stops if a table has changed since the transaction.
TABLE_CHANGED = "UN001"
XID_MODULUS = 1 << 32
FIRST_USER_OID = 16384
# Reads the live catalog, to name the relations in the WAL. Temporary relations are omitted, since
# they write no WAL.
CATALOG = """SELECT json_build_object(
 'database', d.oid::int8, 'encoding', getdatabaseencoding(),
 'pg_class', format('%s/%s/%s', d.dattablespace, d.oid, pg_relation_filenode('pg_class')),
 'schemas', (SELECT json_object_agg(oid, nspname) FROM pg_namespace),
 'relations', (SELECT json_agg(json_build_array(oid::int8, relname, relnamespace::int8,
   coalesce(pg_relation_filenode(oid)::int8, 0), relkind,
   coalesce(pg_partition_root(oid)::oid::int8, 0))) FROM pg_class WHERE relpersistence <> 't'),
 'dropped_columns', (SELECT json_agg(json_build_array(attrelid::int8, attnum, xmin::text))
   FROM pg_attribute WHERE attisdropped),
 'references', (SELECT json_agg(json_build_array(conrelid::int8, confrelid::int8))
   FROM pg_constraint WHERE contype = 'f'))
FROM pg_database d WHERE datname = current_database()"""


@dataclass(frozen=True)
class Backups:
    """Everything that the helper container needs to read a cluster's backups.

    stanza: the pgBackRest stanza.
    timeline, end: the timeline and the LSN at which the stanza's WAL ends; 0 if unknown.
    superuser: the name of PostgreSQL's superuser.
    archive: the directory for temporary files.
    config: pgBackRest's configuration.
    login: the private key for an SFTP repository, or "".
    settings: the user's postgresql.conf.
    """

    stanza: str
    timeline: int
    end: int
    superuser: str
    archive: str
    config: str
    login: str
    settings: str


@dataclass(frozen=True)
class Selection:
    """The transactions to undo, and which of their rows.

    All conditions that are set must hold.

    ranges: the first and last transaction ID of each range.
    since, until: the bounds of the commit time, in seconds since 1970.
    tables: OIDs. The transaction must have changed rows in one of these tables.
    action: `deleted` or `updated`. The transaction must have done this to those rows.
    column: a column of the table that the transaction must have changed, quoted for SQL.
    where: an SQL condition. Only the rows of `tables` that meet it are restored.
    alias: the table's name in the condition.
    """

    ranges: tuple[tuple[int, int], ...] = ()
    since: float = 0.0
    until: float = 0.0
    tables: tuple[int, ...] = ()
    action: str = ""
    column: str = ""
    where: str = ""
    alias: str = ""


@dataclass(frozen=True)
class TableChange:
    """What a transaction did to one table or other object.

    action: `deleted`, `updated`, `dropped`, `truncated`, `altered` or `rewrote`.
    schema: the name of the object's schema; "" if it is unknown.
    name: the object's name. For a database it is the OID, for a file the file number, and for a
        schema "".
    rows: how many rows were deleted or updated; None for other actions. A row that was updated
        twice counts twice.
    kind: `table`, `view`, `index`, `sequence`, `catalog`, `schema` or `database`; `column` for
        columns of the named table; `file` if the relation's name is unknown.
    """

    action: str
    schema: str
    name: str
    rows: int | None = None
    kind: str = "table"

    @property
    def table(self) -> str:
        """The object's name for use in SQL, with its schema unless that is `public` or unknown."""
        schema = () if self.schema in ("", "public") else (self.schema,)
        return ".".join(map(_quote_if_needed, (*schema, self.name)))

    @property
    def pattern(self) -> str:
        """The object's name as a pattern for `--table`; `*` stands for an unknown schema."""
        return self.table if self.schema else f"*.{self.table}"

    def matches(self, table: str) -> bool:
        """Tell whether a table name that the user typed refers to this object.

        table: the name, with or without a schema and quotes.
        """
        full = f"{self.schema}.{self.name}", f"{self.schema}.{self.table}"
        return bool({table, table.lower()} & {self.name, self.table, *full})


def _quote_if_needed(name: str) -> str:
    return name if re.fullmatch(r"[a-z0-9_]+", name) else '"' + name.replace('"', '""') + '"'


@dataclass(frozen=True)
class RowChange:
    """A row that was deleted or updated.

    before: each column's name and its earlier value as text, or None for NULL. Long values are
        shortened.
    after: the names and the new values after an update; empty after a delete.
    """

    before: tuple[tuple[str, str | None], ...]
    after: tuple[tuple[str, str | None], ...] = ()


@dataclass(frozen=True)
class Transaction:
    """A committed transaction that deleted or updated rows, or ran DDL.

    xid: the transaction ID.
    committed: the commit time, in seconds since 1970.
    before: the recovery target just before the transaction, such as `before:812`.
    changes: what the transaction did to each table.
    undoable: True if the WAL shows something to undo and no obstacle; None if the image does not
        report this.
    rows: the first rows that meet the condition `where`, if one was given. `changes` then counts
        only such rows.
    obstacle: why `undo` would refuse the transaction; "" if the WAL shows no reason.
    """

    xid: int
    committed: float
    before: str
    changes: tuple[TableChange, ...]
    undoable: bool | None = None
    rows: tuple[RowChange, ...] = ()
    obstacle: str = ""

    @property
    def only_rows(self) -> bool:
        """True if the transaction only deleted or updated rows, and ran no DDL."""
        return all(change.rows is not None for change in self.changes)


@dataclass(frozen=True)
class Burst:
    """Transactions in quick succession that all deleted, or all updated, rows of one table.

    since: the start of the second in which the first one committed, in seconds since 1970.
    until: the end of the second in which the last one committed, in seconds since 1970.
    count: the number of transactions.
    first_xid: the first transaction's ID.
    common: the action and the table that all the transactions share.
    changes: the total rows that they deleted and updated, for each table.
    undoable: True if the WAL shows no obstacle to `undo`.
    """

    since: float
    until: float
    count: int
    first_xid: int
    common: TableChange
    changes: tuple[TableChange, ...]
    undoable: bool


@dataclass(frozen=True)
class Changes:
    """The result of `Cluster.changes`.

    All lists are oldest first.

    transactions: the transactions that changed the most rows, and all those with DDL.
    gaps: the names of the WAL segments that are missing or corrupt. If there are any, the lists are
        incomplete.
    notes: sentences on other limitations of the lists.
    omitted_deletes: how many smaller transactions that deleted rows are not in `transactions`.
    omitted_updates: how many smaller transactions that only updated rows are not in `transactions`.
    bursts: the largest groups of similar transactions.
    ungrouped: the transactions to show next to `bursts`: those in no burst, those that are far
        larger than the rest of their burst, and all those with DDL.
    omitted_ungrouped: how many transactions are in neither `bursts` nor `ungrouped`: first those
        that deleted rows, then those that only updated rows.
    """

    transactions: tuple[Transaction, ...]
    gaps: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    omitted_deletes: int = 0
    omitted_updates: int = 0
    bursts: tuple[Burst, ...] = ()
    ungrouped: tuple[Transaction, ...] = ()
    omitted_ungrouped: tuple[int, int] = (0, 0)

    def __str__(self) -> str:
        return f"Transactions: {len(self.transactions)}; bursts: {len(self.bursts)}."
