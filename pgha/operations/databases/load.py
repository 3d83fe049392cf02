"""`db.load`: a dump goes into a new database, which takes the name once it is whole. Pure.

No transaction could make a load all or nothing: a script may commit, psql commits when its input
is cut off, and a transaction has room for only so many tables.
"""

from __future__ import annotations

import hashlib
import shlex
from dataclasses import dataclass, replace

from pgha.commands import session
from pgha.commands.base import Command
from pgha.commands.postgres import quote_identifier, quote_literal
from pgha.errors import Refused
from pgha.node.postgres.server.users import SILENT
from pgha.node.report import Role
from pgha.operations.databases.catalog import DatabaseEntry
from pgha.operations.databases.psql import PSQL, Psql, block
from pgha.operations.databases.rights import grants
from pgha.operations.plan import Plan, Step, stages
from pgha.status.state import ClusterState

# PostgreSQL 17, "System Catalog Initial Data": what initdb makes has an OID below 16384.
HAS_OBJECTS = """SELECT EXISTS (SELECT FROM pg_class WHERE oid >= 16384 AND relpersistence <> 't')
 OR EXISTS (SELECT FROM pg_proc WHERE oid >= 16384)
 OR EXISTS (SELECT FROM pg_type WHERE oid >= 16384 AND typtype IN ('d', 'e', 'r'))
 OR EXISTS (SELECT FROM pg_namespace WHERE nspname !~ '^(pg_|public$|information_schema$)')
 OR EXISTS (SELECT FROM pg_largeobject_metadata)"""

# The rename keeps new sessions out, and waits five seconds for those that are there to end.
_SWITCH = f"""{shlex.join(PSQL)} --single-transaction --file=- <&0 &
while kill -0 $! 2>/dev/null; do {shlex.join(PSQL)} --command="$1" >/dev/null; sleep 0.1; done
wait $!"""

# SET ROLE in a superuser's session is no boundary: the dump's code could reset it. So the load logs
# in as a temporary member of the owner, named like the database. That needs neither the owner's
# password nor an owner who can log in. Signed statements come from `load_filter`. An encoding that
# only clients can have (above KOI8U, src/include/mb/pg_wchar.h) could swallow their backslashes.
# The signature is HMAC-SHA-256 (RFC 2104). pgcrypto is not used: the dump may install it elsewhere.
_CREATE_LOADER = rf"""{SILENT}SET password_encryption = 'scram-sha-256';
\getenv password PGPASSWORD
\getenv key LOAD_KEY
CREATE ROLE :DBNAME LOGIN BYPASSRLS PASSWORD :'password' IN ROLE :owner;
ALTER ROLE :DBNAME SET event_triggers = off;
REVOKE ALL ON DATABASE :DBNAME FROM PUBLIC;
GRANT CONNECT ON DATABASE :DBNAME TO :DBNAME;
ALTER DATABASE :DBNAME CONNECTION LIMIT -1;
CREATE SCHEMA pgha_load;
GRANT USAGE ON SCHEMA pgha_load TO PUBLIC;
CREATE TABLE pgha_load.secret AS SELECT
  substr(varbit_send(key # ('x' || repeat('36', 64))::bit(512)), 5) AS inner_key,
  substr(varbit_send(key # ('x' || repeat('5c', 64))::bit(512)), 5) AS outer_key
  FROM CAST('x' || encode(:'key', 'hex') AS bit(512)) key;
CREATE FUNCTION pgha_load.verified(hex text, signature text) RETURNS text RETURN (
  SELECT convert_from(bytes, pg_client_encoding()) FROM pgha_load.secret, decode(hex, 'hex') bytes
  WHERE sha256(sha256(outer_key || sha256(inner_key || bytes))) = sha256(decode(signature, 'hex'))
  AND session_user = current_database() AND (hex ~ '^([0-7].)*$'
    OR pg_char_to_encoding(pg_client_encoding()) <= pg_char_to_encoding('KOI8U')));
CREATE FUNCTION pgha_load.as_superuser(text, text) RETURNS void LANGUAGE plpgsql SECURITY DEFINER
SET standard_conforming_strings = on AS 'BEGIN EXECUTE pgha_load.verified($1, $2); END';"""
_DROP_LOADER = """ALTER DATABASE :DBNAME CONNECTION LIMIT 0;
SELECT pg_terminate_backend(pid) FROM pg_stat_activity
WHERE datname = current_database() AND pid <> pg_backend_pid();
DROP SCHEMA pgha_load CASCADE;
REASSIGN OWNED BY :DBNAME TO :owner; DROP OWNED BY :DBNAME; DROP ROLE :DBNAME;"""


@dataclass(frozen=True)
class Format:
    """How a dump is packed. custom: pg_dump's custom format, else SQL."""

    custom: bool
    gzipped: bool


def staging_name(name: str) -> str:
    """Return the name of the database that a dump for `name` is loaded into first."""
    return f"pgha_load_{hashlib.sha256(name.encode()).hexdigest()[:12]}"


def drop_staging(name: str, psql: Psql) -> Command:
    """Return the command that drops it and its role, and ends a load that is still running."""
    staging = staging_name(name)
    return psql.run(
        f"DROP DATABASE IF EXISTS {staging} WITH (FORCE)", f"DROP ROLE IF EXISTS {staging}"
    )


def prepare(found: DatabaseEntry, psql: Psql, *, has_objects: bool) -> Plan:
    """Plan the empty database for the dump. Raises Refused."""
    name = found.name
    if found.replicated:
        raise Refused(
            f"{name} has a logical replication slot or a subscription, which a load would leave "
            "behind. Drop it first. Nothing was changed.",
            next=f"inv psql {shlex.quote(name)}",
        )
    make = psql.run(
        f"CREATE DATABASE {staging_name(name)} TEMPLATE template0 CONNECTION LIMIT 0"
        f" OWNER {quote_identifier(found.owner)} {found.locale}"
    )
    loses = (
        f"{name} has tables or other objects. The dump replaces them all and ends the sessions; "
        "what is there now is kept in a database of another name."
    )
    return Plan(
        f"Load a dump into {name}",
        stages(psql.step("Make a new database for the dump", drop_staging(name, psql), make)),
        loses if has_objects else "",
    )


def preamble(filter_source: str) -> bytes:
    """Return what the command of `feed` reads before the dump."""
    return f"{_CREATE_LOADER}\0{_DROP_LOADER}\0{filter_source}\0".encode()


def feed(found: DatabaseEntry, psql: Psql, format: Format) -> Step:
    """Return the step whose command reads the `preamble` and the dump."""
    # pg_restore may stop before the end, where gzip has its checksum.
    restore = "{ pg_restore --no-owner --file=- && cat >/dev/null; }"
    # At the socket, the login rules of earlier versions admit only the superuser.
    login = (f"--host={psql.node.address}", f"--username={staging_name(found.name)}")
    options = f"PGOPTIONS={session.options(superuser=False, dumps=True)}"
    pipeline = (
        *(("gzip -dc",) if format.gzipped else ()),
        *((restore,) if format.custom else ()),
        'python3 -Ic "$filter" "$1"',
        shlex.join(("env", options, *PSQL, *login, "--file=-")),
    )
    privileged = f'{shlex.join(PSQL)} --set=owner="$1" --single-transaction --file=-'
    # Nobody reads errors while the dump is sent: many notices would stop it.
    script = (
        "set -eo pipefail; read -rd '' create; read -rd '' drop; read -rd '' filter; "
        "random() { head -c 33 /dev/urandom | base64; }; "
        "PGPASSWORD=$(random); LOAD_KEY=$(random); export PGPASSWORD LOAD_KEY; "
        f'{{ {privileged} <<<"$create" && {" | ".join(pipeline)} && {privileged} <<<"$drop"; }}'
        " 2>&1 >/dev/null | cut -c-400 | tail -n 8 >&2"
    )
    # In ASCII, since the dump chooses the session's encoding.
    owner = "".join(c if c.isascii() and c.isalnum() else f"\\+{ord(c):06x}" for c in found.owner)
    words = ("bash", "-c", script, "load", f'U&"{owner}"')
    command = psql.program(staging_name(found.name), *words, stdin=b"", called="pgha db.load")
    return psql.step(f"Load the dump as {found.owner}", command)


def switch(found: DatabaseEntry, aside: str, psql: Psql, state: ClusterState) -> Plan:
    """Plan that the loaded database takes the place of `found`, which is called `aside` then."""
    name, staging = found.name, staging_name(found.name)
    rights = "".join(grants(right, group, found.owner) for right, group in found.groups.items())
    end = f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datid = {found.oid}"
    words = ("PGCLIENTENCODING=UTF8", "bash", "-c", _SWITCH, "switch", end)
    steps = stages(
        psql.step("Let readers and writers in", psql.script(rights, database=staging))
        if rights
        else None,
        psql.step(
            f"End the sessions in {name}, and put the new database in its place",
            psql.program("postgres", *words, stdin=_renames(found, aside)),
        ),
        tuple(
            _on_standby(Psql(psql.settings, state.topology.node(node.name)), found, end)
            for node in state.having(Role.STANDBY)
            if state.streams(node.name)
        ),
    )
    # People see it only if a step fails.
    note = f"If inv db.list shows {aside}, the dump is loaded, and that has what {name} had."
    return Plan(f"Make it the database {name}", steps, notes=(note,))


def _renames(found: DatabaseEntry, aside: str) -> str:
    """Return the transaction in which the new database gets the name, the privileges, the limit,
    the comment and the settings of the old one."""
    name, old = quote_identifier(found.name), quote_identifier(aside)
    inherit = f"""DECLARE name text := {quote_literal(found.name)}; it record; BEGIN
SELECT * INTO STRICT it FROM pg_database WHERE oid = {found.oid};
EXECUTE format('ALTER DATABASE %I CONNECTION LIMIT %s', name, it.datconnlimit);
EXECUTE format('COMMENT ON DATABASE %I IS %L', name, shobj_description(it.oid, 'pg_database'));
INSERT INTO pg_db_role_setting SELECT d.oid, setrole, setconfig
  FROM pg_db_role_setting, pg_database d WHERE setdatabase = it.oid AND datname = name;
FOR it IN SELECT * FROM aclexplode(coalesce(it.datacl, acldefault('d', it.datdba))) LOOP
  EXECUTE format('GRANT %s ON DATABASE %I TO %s %s', it.privilege_type, name,
    CASE it.grantee WHEN 0 THEN 'PUBLIC' ELSE it.grantee::regrole::text END,
    CASE WHEN it.is_grantable THEN 'WITH GRANT OPTION' END);
END LOOP; END"""
    others = ", ".join(("PUBLIC", *map(quote_identifier, found.groups.values())))
    return (
        f"ALTER DATABASE {name} RENAME TO {old};\n"
        f"ALTER DATABASE {staging_name(found.name)} RENAME TO {name};\n"
        f"REVOKE ALL ON DATABASE {name} FROM PUBLIC;\n{block(inherit)}\n"
        f"REVOKE ALL ON DATABASE {old} FROM {others};\n"
    )


def _on_standby(psql: Psql, found: DatabaseEntry, end: str) -> Step:
    """Return the step that ends sessions which would go on reading the old data."""
    renamed = f"""BEGIN WHILE EXISTS (SELECT FROM pg_database
  WHERE oid = {found.oid} AND datname = {quote_literal(found.name)})
LOOP PERFORM pg_sleep(0.05); END LOOP; END"""
    command = psql.script(
        f"SET TRANSACTION ISOLATION LEVEL READ COMMITTED;\n{block(renamed)}\n{end};\n"
    )
    step = psql.step(f"End its sessions on {psql.node.name}", command, primary=False)
    return replace(step, may_fail=True)
