"""Copies what logical replication omits: some tables, sequences, large objects and views.

PostgreSQL 17, "Logical Replication", "Restrictions". Only a pair's open sessions are used, so this
also works while the source refuses connections.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import NamedTuple

from pgha.commands.postgres import quote_literal
from pgha.commands.source_inspection import USER_RELATIONS
from pgha.node.postgres.migrate.programs import SILENT_S
from pgha.node.postgres.migrate.psql import explained
from pgha.node.postgres.move.database_pair import QUALIFIED_NAME, DatabasePair

BATCH = 200
CRON_JOBS = '"cron"."job"'
# The history of pg_cron's runs grows without a limit, and nothing depends on it.
_SKIPPED = ('"cron"."job_run_details"', '"cron"."runid_seq"')
# The tables and sequences of users, and those that extensions have marked for dumps: each with its
# name, its stored columns, the extension's condition for its rows, and whether it is a sequence.
_RELATIONS = f"""ARRAY(SELECT json_build_array({QUALIFIED_NAME}, (SELECT
   coalesce(string_agg('"' || replace(attname, '"', '""') || '"', ','), '') FROM pg_attribute
   WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attgenerated = ''),
   condition, relkind = 'S')
 FROM (SELECT c.oid, NULL {USER_RELATIONS}
   UNION ALL SELECT id, condition
   FROM pg_extension, unnest(extconfig, extcondition) u (id, condition)
  ) dumped (id, condition)
 JOIN pg_class c ON c.oid = id JOIN pg_namespace n ON n.oid = relnamespace
 WHERE relkind IN ('r', 'S'))"""
# A large object is hashed in pieces, because a value is limited to 1 GB.
_PIECE_BYTES = 16 * 1024 * 1024
_LARGE_OBJECTS = f"""SELECT json_build_array(oid::int8, (WITH RECURSIVE pieces (at, hash, more) AS (
   SELECT 0::int8, '', true UNION ALL
   SELECT at + {_PIECE_BYTES}, md5(hash || md5(piece)), length(piece) = {_PIECE_BYTES}
   FROM pieces, lo_get(m.oid, at, {_PIECE_BYTES}) piece WHERE more)
  SELECT hash FROM pieces WHERE NOT more),
 lomowner::regrole::text, quote_nullable(obj_description(oid, 'pg_largeobject')),
 ARRAY(SELECT format('GRANT %s ON LARGE OBJECT %s TO %s %s;', privilege_type, m.oid,
   CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
   CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END) FROM aclexplode(lomacl)
   WHERE grantee <> lomowner ORDER BY grantee::regrole::text COLLATE "C", privilege_type))
FROM pg_largeobject_metadata m;"""
# A restore creates the views in the order of their dependencies.
_VIEWS = f"ARRAY(SELECT {QUALIFIED_NAME} {USER_RELATIONS} AND relkind = 'm' {{}} ORDER BY c.oid)"
# The views that are not populated, and all that read them.
_UNREADABLE = """(WITH RECURSIVE found (id) AS (SELECT oid FROM pg_class WHERE NOT relispopulated
 UNION SELECT ev_class FROM found JOIN pg_depend ON refobjid = id JOIN pg_rewrite r ON r.oid = objid
 WHERE classid = r.tableoid AND refclassid = 'pg_class'::regclass) TABLE found)"""


class Remainder:
    """Everything of one database that is not replicated, except materialized views.

    Each `copy` takes only what has changed since the last. Methods raise Failed.
    """

    def __init__(self, pair: DatabasePair, scratch: Path) -> None:
        self._pair, self._scratch = pair, scratch
        done = {*pair.replicated_tables(), *_SKIPPED}
        found = [_Relation(*each) for each in pair.here.value(_RELATIONS) if each[0] not in done]
        self._of_extensions = [r for r in found if r.condition is not None and not r.is_sequence]
        rest = [each for each in found if each not in self._of_extensions]
        self._batches = [rest[at : at + BATCH] for at in range(0, len(rest), BATCH)]
        self._copied = dict[str, tuple[str, str]]()
        # The rows were checked on the source, so no trigger or foreign key may fire here. The
        # commit that admits the clients waits for a majority, and so for all earlier ones.
        pair.here.run("SET session_replication_role = replica; SET synchronous_commit = off;")
        for number, batch in enumerate(self._batches):
            versions = ", ".join(f"({each.version_sql})" for each in batch)
            pair.there.run(f"PREPARE versions_{number} AS SELECT unnest(ARRAY[{versions}]);")
            files = ", ".join(each.file_sql for each in batch)
            pair.here.run(f"PREPARE files_{number} AS SELECT unnest(ARRAY[{files}]);")

    def copy(self, *, final: bool) -> None:
        """Copy the changes. The jobs of pg_cron are committed only by the `final` copy."""
        pair = self._pair
        for number, batch in enumerate(self._batches):
            # A replicated TRUNCATE may empty a table after it was copied. That changes its file.
            files = pair.here.run(f"EXECUTE files_{number};")
            begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; SET LOCAL row_security = off;"
            versions = pair.there.run(f"{begin} EXECUTE versions_{number};", SILENT_S)
            for each, version, file in zip(batch, versions, files, strict=True):
                if self._copied.get(each.name) != (version, file):
                    self._copy(each, version)
                    self._copied[each.name] = version, file
            pair.there.run("COMMIT;")
        for each in self._of_extensions:
            self._copy(each, "", "COMMIT" if final or each.name != CRON_JOBS else "ROLLBACK")
        with explained("Could not copy the large objects."):
            _copy_large_objects(pair, self._scratch / "object")

    def _copy(self, relation: _Relation, version: str, end: str = "COMMIT") -> None:
        with explained(f"Could not copy {relation.name}."):
            if relation.is_sequence:
                self._pair.here.run(f"SELECT setval({quote_literal(relation.name)}, {version});")
            else:
                _copy_table(self._pair, relation, self._scratch / "rows", end)


class _Relation(NamedTuple):
    """A row of _RELATIONS. `condition` is None unless it belongs to an extension."""

    name: str
    columns: str
    condition: str | None
    is_sequence: bool

    @property
    def file_sql(self) -> str:
        return f"pg_relation_filenode({quote_literal(self.name)})"

    @property
    def version_sql(self) -> str:
        """A query whose result changes with the contents: each write gives a row a new xmin."""
        if self.is_sequence:
            return f"SELECT last_value || ',' || is_called FROM {self.name}"
        rows = "sum(hashtextextended(xmin::text || ctid::text, 0))"
        return f"SELECT concat({self.file_sql}, ' ', {rows}) FROM ONLY {self.name}"


def _copy_table(pair: DatabasePair, table: _Relation, file: Path, end: str) -> None:
    """Replace a table's rows in a transaction, which ends with the statement `end`."""
    name, columns, condition, _ = table
    rows = f"FROM ONLY {name} {condition or ''}"
    # An extension may use row security to show each role only its own rows.
    security = f"SET row_security = {'off' if condition is None else 'on'};"
    pair.there.run(f"{security} COPY (SELECT {columns} {rows}) TO STDOUT \\g {file}", SILENT_S)
    listed = f"({columns})" if columns else ""
    # pg_restore loads rows before NOT VALID checks, rules and triggers exist. No DDL can suspend an
    # inherited check, so this transaction hides them in the catalog. No other one sees that.
    flags = "relchecks, relhasrules, relhastriggers, relreplident"
    row = f"WHERE oid = {quote_literal(name)}::regclass"
    # A table in one of the user's publications needs a replica identity for a DELETE.
    identity = "CASE WHEN pg_get_replica_identity_index(oid) IS NULL THEN 'f' ELSE relreplident END"
    script = f"""BEGIN; SELECT {flags} FROM pg_class {row} \\gset
UPDATE pg_class SET ({flags}) = (0, false, false, {identity}) {row};
DELETE {rows}; COPY {name} {listed} FROM '{file}'; UPDATE pg_class
SET ({flags}) = (:relchecks, :'relhasrules', :'relhastriggers', :'relreplident') {row}; {end};"""
    pair.here.run(script, SILENT_S)


def _copy_large_objects(pair: DatabasePair, file: Path) -> None:
    """Read all large objects on both sides, and copy those that differ."""
    theirs, ours = (set(side.run(_LARGE_OBJECTS, SILENT_S)) for side in (pair.there, pair.here))
    for line in ours - theirs:
        pair.here.run(f"SELECT lo_unlink({json.loads(line)[0]});")
    for oid, _, owner, comment, grants in map(json.loads, theirs - ours):
        pair.there.run(f"\\lo_export {oid} {file}", SILENT_S)
        properties = f"ALTER LARGE OBJECT {oid} OWNER TO {owner}; {' '.join(grants)}"
        properties += f" COMMENT ON LARGE OBJECT {oid} IS {comment};"
        pair.here.run(f"SELECT lo_import('{file}', {oid}); {properties}", SILENT_S)


def refresh_views(pair: DatabasePair) -> list[str]:
    """Refresh the materialized views as a restore does, and return notes. Raises Failed."""
    populated = pair.there.value(_VIEWS.format("AND relispopulated"))
    unreadable = pair.there.value(_VIEWS.format(f"AND c.oid IN {_UNREADABLE}"))
    for name in pair.here.value(_VIEWS.format("")):
        zone = quote_literal(pair.there.value("current_setting('TimeZone')"))
        data = "" if name in populated and name not in unreadable else "WITH NO DATA"
        # The query runs as the view's owner, to whom row security may apply.
        refresh = f"SET LOCAL TimeZone = {zone}; REFRESH MATERIALIZED VIEW {name} {data};"
        remedy = f"To move it without rows, run on the source: REFRESH MATERIALIZED VIEW {name}"
        with explained(f"Could not refresh {name}.", f"{remedy} WITH NO DATA;"):
            pair.here.run(f"BEGIN; SET LOCAL row_security = on; {refresh} COMMIT;", SILENT_S)
    note = "{} in {} is not populated here, because it reads a view that is not."
    return [note.format(name, pair.name) for name in unreadable if name in populated]
