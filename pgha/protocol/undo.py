"""What the helper container of `db.dump --at`, `changes` and `undo` is asked, and what it answers.

Its output is JSON lines: `{"say": …}` and `{"done": …, "total": …}` for progress, `{"bytes": N}`
followed by N bytes of a file, and last the result, which has the key `ok`.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

# The SQLSTATE with which an undo file stops if a table has changed since the transaction.
TABLE_CHANGED = "UN001"
XID_MODULUS = 1 << 32
# The live catalog, for `changes`. Temporary relations write no WAL.
CATALOG = """SELECT json_build_object(
 'database', d.oid::int8, 'encoding', getdatabaseencoding(),
 'pg_class', format('%s/%s/%s', d.dattablespace, d.oid, pg_relation_filenode('pg_class')),
 'schemas', (SELECT json_object_agg(oid, nspname) FROM pg_namespace),
 'relations', (SELECT json_agg(json_build_array(oid::int8, relname, relnamespace::int8,
   coalesce(pg_relation_filenode(oid)::int8, 0), relkind,
   coalesce(pg_partition_root(oid)::oid::int8, 0))) FROM pg_class WHERE relpersistence <> 't'))
FROM pg_database d WHERE datname = current_database()"""


@dataclass(frozen=True)
class Backups:
    """How to read a cluster's past. timeline, end: where the WAL of `stanza` ends; 0: unknown.
    config, login: pgBackRest's configuration and SFTP key. settings: the user's postgresql.conf.
    archive: the directory for temporary files."""

    stanza: str
    timeline: int
    end: int
    superuser: str
    archive: str
    config: str
    login: str
    settings: str


@dataclass(frozen=True)
class TableChange:
    """action: `deleted`, `updated`, `dropped`, `truncated`, `altered` or `rewrote`. schema: "" if
    it is unknown. rows: for the first two actions; a row that was updated twice counts twice.
    kind: `table`, `view`, `index`, `sequence`, `catalog`, `database`, or `file` if the name is
    unknown."""

    action: str
    schema: str
    name: str
    rows: int | None = None
    kind: str = "table"

    @property
    def table(self) -> str:
        """The name as SQL takes it."""
        schema = () if self.schema in ("", "public") else (self.schema,)
        return ".".join(map(_quoted, (*schema, self.name)))

    @property
    def pattern(self) -> str:
        """The name as `--table` takes it."""
        return self.table if self.schema else f"*.{self.table}"

    def matches(self, table: str) -> bool:
        full = f"{self.schema}.{self.name}", f"{self.schema}.{self.table}"
        return bool({table, table.lower()} & {self.name, self.table, *full})


def _quoted(name: str) -> str:
    return name if re.fullmatch(r"[a-z0-9_]+", name) else '"' + name.replace('"', '""') + '"'


@dataclass(frozen=True)
class Transaction:
    """committed: seconds since 1970. before: the recovery target just before it. undoable: the WAL
    shows no reason against `undo`; None from an older image."""

    xid: int
    committed: float
    before: str
    changes: tuple[TableChange, ...]
    undoable: bool | None = None

    @property
    def only_rows(self) -> bool:
        """Whether it did nothing but delete and update rows."""
        return all(change.rows is not None for change in self.changes)


@dataclass(frozen=True)
class Changes:
    """transactions: oldest first. gaps: WAL segments that are missing or corrupt, so that the list
    is incomplete. omitted_deletes, omitted_updates: how many smaller transactions are not listed
    that deleted rows, or that only updated them."""

    transactions: tuple[Transaction, ...]
    gaps: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    omitted_deletes: int = 0
    omitted_updates: int = 0
