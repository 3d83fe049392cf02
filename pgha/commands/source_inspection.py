"""Inspects the source server of `init --from`, through any connection.

The queries work on PostgreSQL 9.4 and later, and those about logical replication on 11 and later.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Sequence
from typing import Any, cast

from pgha.commands import providers
from pgha.commands.owner_code import OWNER_CODE
from pgha.commands.postgres import quote_literal
from pgha.commands.providers import Provider
from pgha.commands.selection import MOVE, Selection
from pgha.commands.source_facts import DatabaseFacts
from pgha.programs import contents
from pgha.programs.contents import Document, Sql

APPLICATION = "pgha copy"
# TRUNCATE is replicated from this version on.
OLDEST_PUBLISHER = 11
NEXT_XID = "txid_snapshot_xmax(txid_current_snapshot())"
IS_PGHA = """EXISTS (SELECT FROM pg_settings
   WHERE name = 'config_file' AND setting = '/etc/pgpool2/pgha/postgresql.conf')"""
_SERVER = f"""SELECT json_build_object(
 'next_xid', {NEXT_XID},
 'version', current_setting('server_version_num')::int / 10000,
 'superuser', (SELECT rolsuper FROM pg_roles WHERE rolname = current_user),
 'standby', pg_is_in_recovery(),
 'user', session_user,
 'pgha', {IS_PGHA},
 'limited_roles', ARRAY(SELECT rolname FROM pg_roles WHERE NOT rolsuper AND rolname !~ '^pg_'),
 'roles', (SELECT count(*) FROM pg_roles WHERE rolname !~ '^pg_'));
"""
_MD5 = """SELECT to_json(ARRAY(SELECT rolname FROM pg_authid
 WHERE rolcanlogin AND rolpassword ~ '^md5' ORDER BY 1));
"""
# A connection limit of -2 marks a database left by an interrupted DROP DATABASE.
_DATABASES = """SELECT to_json(ARRAY(SELECT json_build_object('name', datname, 'open', open,
 'bytes', CASE WHEN open THEN pg_database_size(id) END, 'locales', ARRAY[datcollate, datctype],
 'limit', datconnlimit, 'why', CASE WHEN NOT datallowconn THEN 'it allows no connections' END)
FROM (SELECT *, oid AS id, has_database_privilege(oid, 'CONNECT') AND datallowconn AS open
      FROM pg_database WHERE datname <> 'template0' AND datconnlimit <> -2) d ORDER BY datname));
"""
USER_RELATIONS = """FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE nspname !~ '^pg_' AND nspname <> 'information_schema' AND NOT EXISTS (SELECT FROM pg_depend
  WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e')"""
# Objects created by initdb have OIDs below 16384 (src/include/access/transam.h,
# FirstNormalObjectId). Schemas for temporary tables outlive their sessions, so they do not count.
HAS_USER_OBJECTS = """EXISTS (SELECT FROM pg_class WHERE oid >= 16384 AND relpersistence <> 't')
  OR EXISTS (SELECT FROM pg_proc WHERE oid >= 16384)
  OR EXISTS (SELECT FROM pg_type WHERE oid >= 16384 AND typrelid = 0 AND typelem = 0)
  OR EXISTS (SELECT FROM pg_extension WHERE oid >= 16384)
  OR EXISTS (SELECT FROM pg_ts_config WHERE oid >= 16384)
  OR EXISTS (SELECT FROM pg_collation WHERE oid >= 16384 AND collnamespace <> 11)
  OR EXISTS (SELECT FROM pg_largeobject_metadata)
  OR EXISTS (SELECT FROM pg_namespace WHERE oid >= 16384 AND nspname !~ '^pg_')"""
# The server's own values in the categories that affect results, if they are not pgha's defaults.
SETTINGS = """ARRAY(SELECT name || '=' || reset_val FROM pg_settings
 WHERE context IN ('user', 'superuser') AND category IN (SELECT category FROM pg_settings
   WHERE name IN ('xmloption', 'TimeZone', 'array_nulls', 'transform_null_equals'))
 AND name !~ '^(client_|vacuum_|gin_|lc_mess|session_rep|transaction_[^t])|tablespace|read_only'
 AND reset_val <> CASE name WHEN 'default_text_search_config' THEN 'pg_catalog.english'
   ELSE coalesce(boot_val, 'Default') END AND reset_val !~ '^((Etc/)?(UTC|GMT)|C[.].*|POSIX)$'
 AND name NOT IN (SELECT split_part(unnest(setconfig), '=', 1) FROM pg_db_role_setting
   WHERE setrole IN (0, (SELECT oid FROM pg_roles WHERE rolname = session_user))
   AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))))"""
_DATABASE_FACTS = f"""SELECT json_build_object('used', {HAS_USER_OBJECTS},
 'superuser', (SELECT rolsuper FROM pg_roles WHERE rolname = session_user),
 'owner_code', {OWNER_CODE},
 'settings', {SETTINGS},
 'owners', ARRAY(SELECT DISTINCT pg_get_userbyid(relowner) {USER_RELATIONS} {{in_scope}}),
 'broken_triggers', ARRAY(SELECT DISTINCT format('%I on %s', tgname, tgrelid::regclass)
   FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid, pg_namespace skipped
   WHERE NOT (true {{in_scope}}) AND tgenabled <> 'D' AND NOT tgisinternal
   AND tgrelid IN (SELECT c.oid {USER_RELATIONS} {{in_scope}}) AND (pronamespace = skipped.oid
     OR nspname IN (SELECT m[1] FROM regexp_matches(prosrc, '([[:alnum:]_]+)"?[.]', 'g') m))),
 'encoding', getdatabaseencoding(),
 'money', CASE WHEN current_setting('lc_monetary') !~ '^(C|POSIX|en_US)([.]|$)' AND (
     EXISTS (SELECT FROM pg_attribute WHERE atttypid IN ('money'::regtype, 'money[]'::regtype))
     OR EXISTS (SELECT FROM pg_type WHERE typbasetype = 'money'::regtype))
   THEN current_setting('lc_monetary') END,
 'oids', ARRAY(SELECT c.oid::regclass::text {USER_RELATIONS}
   AND row_to_json(c) ->> 'relhasoids' = 'true' {{in_scope}} ORDER BY 1),
 'unreadable', ARRAY(SELECT c.oid::regclass::text {USER_RELATIONS} AND relkind IN ('r', 'p', 'S')
   AND NOT (has_table_privilege(c.oid, 'SELECT') AND has_schema_privilege(n.oid, 'USAGE'))
   {{in_scope}} ORDER BY 1),
 'row_security', ARRAY(SELECT c.oid::regclass::text {USER_RELATIONS} {{in_scope}}
   AND row_to_json(c) ->> 'relrowsecurity' = 'true'
   AND (row_to_json(c) ->> 'relforcerowsecurity' = 'true' OR NOT pg_has_role(relowner, 'USAGE'))
   AND NOT EXISTS (SELECT FROM pg_roles r WHERE rolname = current_user
     AND (rolsuper OR row_to_json(r) ->> 'rolbypassrls' = 'true')) ORDER BY 1),
 'mappings', ARRAY(SELECT DISTINCT srvname FROM pg_user_mappings WHERE umoptions IS NULL
   AND NOT (SELECT rolsuper FROM pg_roles WHERE rolname = current_user)));
"""
_NAMES = """SELECT to_json(ARRAY(SELECT rolname FROM pg_roles UNION SELECT datname FROM pg_database
 UNION SELECT nspname FROM pg_namespace));
"""
_OBJECTS = """SELECT json_build_object(
 'schemas', ARRAY(SELECT nspname FROM pg_namespace n
   WHERE nspname !~ '^pg_' AND nspname <> 'information_schema' AND NOT EXISTS (SELECT FROM pg_depend
     WHERE classid = n.tableoid AND objid = n.oid AND deptype = 'e') ORDER BY 1),
 'extensions', ARRAY(SELECT ARRAY[extname, nspname]
   FROM pg_extension JOIN pg_namespace n ON n.oid = extnamespace),
 'event_triggers', ARRAY(SELECT ARRAY[evtname, nspname, pg_get_userbyid(evtowner)]
   FROM pg_event_trigger
   JOIN pg_proc p ON p.oid = evtfoid JOIN pg_namespace n ON n.oid = pronamespace));
"""
_REPLICATION = f"""SELECT json_build_object('wal_level', current_setting('wal_level'),
 'allowed', EXISTS (SELECT FROM pg_roles
   WHERE rolname = session_user AND (rolsuper OR rolreplication)
   OR rolname = 'rds_replication' AND pg_has_role(session_user, oid, 'MEMBER')),
 'free_slots', current_setting('max_replication_slots')::int
   - (SELECT count(*) FROM pg_replication_slots WHERE slot_name !~ '^{MOVE}_'),
 'free_senders', current_setting('max_wal_senders')::int
   - (SELECT count(*) FROM pg_stat_replication WHERE application_name <> '{MOVE}'));
"""
# The subscriber finds a row without a key by comparing every column, which needs an equality
# operator. json and point have none. Nested domains and composite types count as having none.
_COMPARABLE = """NOT EXISTS (SELECT FROM pg_attribute
   JOIN pg_type declared ON declared.oid = atttypid
   JOIN pg_type t ON t.oid = CASE WHEN declared.typtype = 'd' THEN declared.typbasetype
     WHEN declared.typcategory = 'A' THEN declared.typelem ELSE declared.oid END
   WHERE attrelid = c.oid AND attnum > 0 AND t.typtype NOT IN ('e', 'r', 'm')
   AND t.oid NOT IN ('varchar'::regtype, 'cidr'::regtype) AND NOT EXISTS (SELECT FROM pg_opclass
     JOIN pg_am m ON m.oid = opcmethod
     WHERE opcintype = t.oid AND opcdefault AND amname = 'btree'))"""
_GENERATED = """SELECT FROM pg_attribute a
   WHERE attrelid = c.oid AND to_json(a) ->> 'attgenerated' <> '' """
_KEY = f"""SELECT FROM pg_index WHERE indrelid = c.oid AND indisvalid AND indimmediate
   AND NOT EXISTS ({_GENERATED} AND attnum = ANY (indkey))"""
# Why a table cannot be published; "" if it can. Without a usable replica identity,
# UPDATE and DELETE fail on the source (PostgreSQL 17, "Logical Replication", "Publication").
_WHY_UNPUBLISHED = f"""CASE WHEN relpersistence = 'u' THEN 'unlogged'
  WHEN NOT pg_has_role(relowner, 'USAGE') THEN 'not-owned'
  WHEN EXISTS ({_KEY}
    AND (relreplident = 'd' AND indisprimary OR relreplident = 'i' AND indisreplident)) THEN ''
  WHEN EXISTS ({_GENERATED}) OR NOT ({_COMPARABLE} OR EXISTS ({_KEY} AND indisprimary))
    THEN 'incomparable'
  WHEN relreplident = 'f' THEN '' ELSE 'no-key' END"""
# The functions of users, with their text in lower case, and without comments or quotes.
_CODE = r"""SELECT p.oid, lower(proname) AS proname, regexp_replace(
    lower(coalesce(nullif(prosrc, ''), pg_get_functiondef(p.oid))), '--[^\n]*|"', '', 'g') AS body
  FROM pg_proc p JOIN pg_language l ON l.oid = prolang JOIN pg_namespace n ON n.oid = pronamespace
  WHERE p.oid >= 16384 AND lanname IN ('sql', 'plpgsql') AND NOT EXISTS (SELECT FROM pg_depend
    WHERE classid = p.tableoid AND objid = p.oid AND deptype = 'e')"""
# Rows are restored and replicated with an empty search path. This finds the functions that
# constraints, indexes and generated columns reach, and that name a user's object without a schema.
_UNQUALIFIED = rf"""ARRAY(WITH RECURSIVE code AS ({_CODE} {{in_scope}}
  AND coalesce(proconfig::text, '') !~ 'search_path=' AND prosrc <> ''),
 called AS (SELECT code.* FROM code JOIN pg_depend ON refobjid = code.oid
  WHERE refclassid = 'pg_proc'::regclass AND (classid::regclass::text IN ('pg_constraint',
    'pg_class') OR classid = 'pg_attrdef'::regclass AND objid IN (SELECT d.oid FROM pg_attrdef d
    JOIN pg_attribute a ON (attrelid, attnum) = (adrelid, adnum)
    WHERE to_json(a) ->> 'attgenerated' <> ''))
  UNION SELECT code.* FROM code, called WHERE strpos(called.body, '.' || code.proname || '(') > 0)
SELECT DISTINCT oid::regprocedure::text
FROM called, regexp_matches(body, '(?<![.\w])(\w+)\s*\(|(?:from\s|join\s|::)\s*(\w+)\M(?![.(])',
  'g') m
WHERE to_regtype(quote_ident(m[2])) IS NULL AND m[2] IN (SELECT lower(typname) FROM pg_type)
 OR m[1] IN (SELECT lower(proname) FROM pg_proc GROUP BY 1 HAVING every(pronamespace <> 11)))"""
# The objects that call a function which reads a table, directly or through other functions.
_READERS = rf"""WITH RECURSIVE code (oid, name, body) AS ({_CODE}),
 calls AS (SELECT oid, name, m[1] AS callee FROM code, regexp_matches(body, '(\w+)\s*\(', 'g') m),
 readers AS (SELECT oid, name
  FROM code, regexp_matches(body, '\m(?:from|join)[\s(]+(?:\w+[.])?(\w+)\M(?![.(])', 'g') m
  WHERE m[1] IN (SELECT lower(relname) {USER_RELATIONS} AND relkind IN ('r', 'p', 'v', 'm', 'f'))
  UNION SELECT calls.oid, calls.name FROM calls JOIN readers ON callee = readers.name)
SELECT classid, objid FROM pg_depend JOIN readers ON refobjid = readers.oid
WHERE refclassid = 'pg_proc'::regclass"""
# What a restore copies, but could reject or change a row that arrives later: each object with the
# kind of its obstacle, and the statement that removes it. A domain checks even unchanged columns.
_UNREPLICABLE = f"""ARRAY(WITH reading AS ({_READERS}),
 own AS (SELECT c.oid, relkind, {_WHY_UNPUBLISHED} AS why {USER_RELATIONS} {{in_scope}}),
 checks AS (SELECT k.*, k.oid AS id, (k.tableoid, k.oid) IN (TABLE reading) AS reads,
   CASE contypid WHEN 0 THEN 'TABLE ' || conrelid::regclass ELSE 'DOMAIN ' || contypid::regtype END
     AS owner FROM pg_constraint k JOIN pg_namespace n ON n.oid = connamespace {{in_scope}}
   WHERE contype IN ('c', 'n'))
SELECT ARRAY['reads', 'The constraint ' || conname, format('ALTER %s DROP CONSTRAINT %I', owner,
  conname)] FROM checks WHERE reads AND coninhcount = 0
UNION ALL SELECT ARRAY['not-valid', 'The constraint ' || conname,
  format('ALTER %s VALIDATE CONSTRAINT %I', owner, conname)] FROM checks WHERE NOT convalidated
  AND (contypid <> 0 OR contype = 'n' AND conrelid IN (SELECT oid FROM own WHERE why <> ''))
UNION ALL SELECT ARRAY['reads', 'The index ' || oid::regclass, 'DROP INDEX ' || oid::regclass]
  FROM own JOIN pg_index ON indexrelid = oid
  WHERE ('pg_class'::regclass::oid, oid) IN (TABLE reading) AND indisvalid
  AND oid NOT IN (SELECT inhrelid FROM pg_inherits)
  AND indrelid NOT IN (SELECT oid FROM own WHERE relkind = 'm')
UNION ALL SELECT ARRAY['enum-hash', 'The table ' || partrelid::regclass, '']
  FROM pg_partitioned_table WHERE partrelid IN (SELECT oid FROM own) AND partstrat = 'h'
  AND partclass::oid[] && ARRAY(SELECT oid FROM pg_opclass WHERE opcname = 'enum_ops'))"""
_PUBLISHER = f"""SELECT json_build_object(
 'tables', ARRAY(SELECT json_build_array(c.oid::regclass::text, {_WHY_UNPUBLISHED},
   pg_table_size(c.oid)) {USER_RELATIONS} AND relkind = 'r' {{in_scope}} ORDER BY c.oid),
 'published', ARRAY(SELECT c.oid::int8 {USER_RELATIONS} AND relkind = 'r' {{in_scope}}
   AND coalesce({_WHY_UNPUBLISHED}, '') = ''),
 'referencing', ARRAY(SELECT c.oid::int8 {USER_RELATIONS} AND relkind = 'r' {{in_scope}}
   AND {_WHY_UNPUBLISHED} IN ('no-key', 'incomparable')
   AND c.oid IN (SELECT conrelid FROM pg_constraint WHERE contype = 'f')),
 'unique_keys', ARRAY(SELECT DISTINCT ON (indrelid)
     ARRAY[indrelid::regclass::text, quote_ident(i.relname)]
   FROM pg_index JOIN pg_class i ON i.oid = indexrelid
   WHERE indisunique AND indisvalid AND indimmediate AND indpred IS NULL AND indexprs IS NULL
   AND indrelid IN (SELECT c.oid {USER_RELATIONS} AND relkind = 'r' {{in_scope}}
     AND {_WHY_UNPUBLISHED} IN ('no-key', 'incomparable'))
   AND NOT EXISTS (SELECT FROM pg_attribute a WHERE attrelid = indrelid AND attnum = ANY (indkey)
     AND (NOT attnotnull OR to_json(a) ->> 'attgenerated' <> '')) ORDER BY indrelid, indnatts),
 'unqualified', {_UNQUALIFIED}, 'unreplicable', {_UNREPLICABLE},
 'clients', ARRAY(SELECT DISTINCT jsonb_build_array(usename, host(client_addr), ssl IS FALSE)
   FROM pg_stat_activity LEFT JOIN pg_stat_ssl USING (pid)
   WHERE datname = current_database() AND usename IS NOT NULL AND pid <> pg_backend_pid()
   AND coalesce(backend_type, 'client backend') = 'client backend' AND application_name !~ '^pgha'),
 'may_publish', has_database_privilege(current_database(), 'CREATE'),
 'owns', (SELECT pg_has_role(datdba, 'USAGE') FROM pg_database WHERE datname = current_database()),
 'replica_triggers', ARRAY(SELECT format('%I on %s', tgname, tgrelid::regclass) FROM pg_trigger
   WHERE tgenabled IN ('A', 'R') AND tgrelid IN (SELECT c.oid {USER_RELATIONS} {{in_scope}})));
"""


class DatabaseClosed(Exception):
    """The source server refuses connections to one of its databases."""


def slot_name(cluster: str, database: str) -> str:
    """Return the name of a database's publication and replication slot on the source server."""
    digest = hashlib.sha256(f"{cluster}\0{database}".encode(errors="surrogateescape"))
    return f"{MOVE}_{digest.hexdigest()[:16]}"


def in_scope(excluded_schemas: Sequence[str]) -> str:
    """Return a condition to append to USER_RELATIONS."""
    return f"AND nspname <> ALL (ARRAY[{', '.join(map(quote_literal, excluded_schemas))}]::name[])"


def _value(ask: Sql, text: str, database: str = "") -> Any:
    return json.loads("\n".join(ask(text, database)))


def provider_of(ask: Sql) -> Provider:
    return providers.detect(_value(ask, _NAMES))


def inspect_database(
    ask: Sql, name: str, provider: Provider, selection: Selection, *, publisher: bool = False
) -> DatabaseFacts:
    """Return the facts that decide whether, and how, this user can copy a database.

    publisher: add the facts about logical replication.
    """
    found = _value(ask, _OBJECTS, name)
    extensions = dict(found["extensions"])
    schemas, skipped = providers.excluded_objects(
        provider, found["schemas"], extensions, selection.schemas
    )
    texts = (_DATABASE_FACTS, *[_PUBLISHER] * publisher)
    facts = (_value(ask, text.replace("{in_scope}", in_scope(schemas)), name) for text in texts)
    merged = cast(DatabaseFacts, {key: value for each in facts for key, value in each.items()})
    return {
        **merged,
        "schemas": found["schemas"],
        "extensions": [each for each in extensions if each not in skipped],
        "excluded_schemas": schemas,
        "excluded_extensions": skipped,
        "excluded_triggers": [
            each
            for each, home, owner in found["event_triggers"]
            if home in schemas or provider.owns_role(owner)
        ],
    }


def inspect_server(ask: Sql, selection: Selection, *, follows: bool) -> Document:
    """Describe the server and the selected databases.

    ask: raises DatabaseClosed if the server refuses a connection.
    follows: add the facts about logical replication.
    """
    server, provider = _value(ask, _SERVER), provider_of(ask)
    server["md5"] = _value(ask, _MD5) if server["superuser"] else []
    if publisher := follows and server["version"] >= OLDEST_PUBLISHER:
        server["replication"] = _value(ask, _REPLICATION)

    def describe(row: Document) -> Document:
        try:
            name = row["name"]
            return {**row, **inspect_database(ask, name, provider, selection, publisher=publisher)}
        except DatabaseClosed as error:
            # Managed services close their internal database to users by pg_hba.conf.
            return row | {"open": False, "why": str(error)}

    rows, own = _value(ask, _DATABASES), provider.databases.split()
    chosen = selection.databases or [row["name"] for row in rows if row["name"] not in own]
    found = [describe(row) if row["open"] else row for row in rows if row["name"] in chosen]
    if provider.name and not selection.databases:
        # A shared server also has the databases of the provider's other customers.
        found = [each for each in found if each["open"]]
    return {
        **server,
        "provider": provider.name,
        "databases": found,
        "other_databases": sorted({row["name"] for row in rows} - {d["name"] for d in found}),
        "contents": _read_inventory(ask, found),
    }


def _read_inventory(ask: Sql, databases: Sequence[Document]) -> Document:
    """Return the inventory, limited to these databases and to the extensions that are copied."""
    document, by_name = contents.read_server(ask, ""), {each["name"]: each for each in databases}
    opened = (d for d in document["databases"] if by_name.get(d["name"], {}).get("open"))
    document["databases"] = [contents.read_database(ask, each) for each in opened]
    for each in document["databases"]:
        facts = by_name[each["name"]]
        each["extensions"] = [e for e in each["extensions"] if e["name"] in facts["extensions"]]
        each["unlogged"] = [
            table for table in each["unlogged"] if table["schema"] not in facts["excluded_schemas"]
        ]
    for key in {"slots", "subscriptions", "prepared"} & document.keys():
        inside = (each for each in document[key] if each["database"] in ("", *by_name))
        document[key] = [each for each in inside if not each.get("name", "").startswith(MOVE)]
    return document
