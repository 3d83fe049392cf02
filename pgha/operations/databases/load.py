"""Plans `db.load`: load a dump into a staging database, then rename that.

Does no I/O.

A transaction could not make the load atomic: a script may commit, and a transaction can lock only a
limited number of tables.
"""

from __future__ import annotations

import hashlib
import json
import shlex
from dataclasses import asdict, dataclass, replace

from pgha.commands import session
from pgha.commands.base import Command
from pgha.commands.postgres import quote_identifier, quote_literal
from pgha.commands.synchronous_commit import NOT_WAITING_FOR_QUORUM
from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.operations.databases.catalog import DatabaseEntry
from pgha.operations.databases.psql import PSQL, Psql, do_block
from pgha.operations.databases.rights import grant_sql
from pgha.operations.plan import Plan, Step, stages
from pgha.programs.load.job import Job
from pgha.programs.load.roles import CUSTODIAN_PREFIX
from pgha.programs.sending import program
from pgha.protocol import paths
from pgha.protocol.report import Role
from pgha.status.state import ClusterState

# PostgreSQL 17, "System Catalog Initial Data": objects created by initdb have an OID below 16384.
HAS_OBJECTS = """SELECT EXISTS (SELECT FROM pg_class WHERE oid >= 16384 AND relpersistence <> 't')
 OR EXISTS (SELECT FROM pg_proc WHERE oid >= 16384)
 OR EXISTS (SELECT FROM pg_type WHERE oid >= 16384 AND typtype IN ('d', 'e', 'r'))
 OR EXISTS (SELECT FROM pg_namespace WHERE nspname !~ '^(pg_|public$|information_schema$)')
 OR EXISTS (SELECT FROM pg_largeobject_metadata)"""


@dataclass(frozen=True)
class Format:
    """The format of a dump file.

    kind: `sql`, `custom` or `tar`.
    gzipped: whether the file is compressed with gzip.
    utf16: iconv's name of the encoding if the file is UTF-16; else "".
    """

    kind: str
    gzipped: bool = False
    utf16: str = ""


def staging_name(name: str) -> str:
    """Return the name of the database that a dump for `name` is loaded into first."""
    return f"pgha_load_{hashlib.sha256(name.encode()).hexdigest()[:12]}"


def drop_staging(name: str, psql: Psql) -> Command:
    """Return the command that drops the staging database and its role, ending any running load."""
    staging = staging_name(name)
    drop_role = f"""BEGIN IF to_regrole('{staging}') IS NOT NULL THEN
DROP OWNED BY {staging}; DROP ROLE {staging}; END IF; END"""
    drops = f"DROP DATABASE IF EXISTS {staging} WITH (FORCE)", do_block(drop_role)
    words = (*PSQL, *(f"--command={each}" for each in drops))
    return psql.program(
        "postgres", "sh", "-c", '"$@" && rm -rf "$0"', _scratch_directory(name), *words
    )


def _scratch_directory(name: str) -> str:
    return str(paths.VOLUME / staging_name(name))


def prepare(found: DatabaseEntry, psql: Psql, *, has_objects: bool) -> Plan:
    """Plan the creation of the empty staging database.

    Raises Refused.
    """
    name = found.name
    if found.replicated:
        raise Refused(
            f"{name} has a logical replication slot or subscription, which db.load would lose. "
            "Drop it first.",
            next=inv("psql", shlex.quote(name)),
            unchanged=True,
        )
    make = psql.run(
        f"CREATE DATABASE {staging_name(name)} TEMPLATE template0 CONNECTION LIMIT 0"
        f" OWNER {quote_identifier(found.owner)} {found.locale}"
    )
    loses = (
        f"{name} is not empty. Loading the dump replaces all its objects and terminates its "
        "sessions. The current contents are kept under a different database name."
    )
    return Plan(
        f"Load a dump into {name}",
        stages(psql.step("Create a staging database", drop_staging(name, psql), make)),
        loses if has_objects else "",
    )


def preamble(
    found: DatabaseEntry, psql: Psql, format: Format, tail: str, *, accepts_no_footer: bool
) -> bytes:
    """Return the header that the command of `load_dump_step` reads before the dump."""
    job = Job(
        target=found.name,
        staging=staging_name(found.name),
        owner=found.owner,
        custodian=_custodian_role(found.owner),
        locale=found.locale,
        groups={
            group: grant_sql(right, group, found.owner) for right, group in found.groups.items()
        },
        host=psql.node.address,
        options=session.options(superuser=False, dumps=True, search_path=None),
        scratch=_scratch_directory(found.name),
        accepts_no_footer=accepts_no_footer,
        tail=tail,
        **asdict(format),
    )
    text = json.dumps(asdict(job)).encode()
    return len(text).to_bytes(4) + text


def _custodian_role(owner: str) -> str:
    """Return the name of the owner's custodian role, which is a member of the owner role."""
    fits = len((CUSTODIAN_PREFIX + owner).encode()) <= 63
    return CUSTODIAN_PREFIX + (owner if fits else hashlib.sha256(owner.encode()).hexdigest()[:24])


def load_dump_step(found: DatabaseEntry, psql: Psql) -> Step:
    """Return the step whose command reads the `preamble` and the dump from standard input."""
    staging, called = staging_name(found.name), "pgha db.load"
    command = psql.program(staging, *program("load"), stdin=b"", called=called, dumps=True)
    return psql.step(f"Load the dump as {found.owner}", command)


def plan_database_swap(found: DatabaseEntry, aside: str, psql: Psql, state: ClusterState) -> Plan:
    """Plan to rename the database `found` to `aside`, and give the staging database its name."""
    name = found.name
    sessions = f"pg_stat_activity WHERE datid = {found.oid} AND {NOT_WAITING_FOR_QUORUM}"
    end = f"SELECT pg_terminate_backend(pid) FROM {sessions}"
    words = ("PGCLIENTENCODING=UTF8", *program("switch_database.sh"), end, *PSQL)
    steps = stages(
        psql.step(
            f"Terminate sessions in {name} and swap in the new database",
            psql.program("postgres", *words, stdin=_swap_sql(found, aside)),
        ),
        tuple(
            _terminate_standby_sessions_step(
                Psql(psql.settings, state.topology.node(node.name)), found, end
            )
            for node in state.having(Role.STANDBY)
            if state.streams(node.name)
        ),
    )
    # The user sees this note only if a step fails.
    note = (
        f"Could not confirm that the load finished. Run inv db.list to check: if it shows {aside} "
        "(the old database, renamed), the load succeeded."
    )
    return Plan(f"Replace the database {name}", steps, notes=(note,))


def _swap_sql(found: DatabaseEntry, aside: str) -> str:
    """Return the SQL that swaps the databases in one transaction.

    The new database gets the old one's name, privileges, connection limit, comment and settings.
    """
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
        f"REVOKE ALL ON DATABASE {name} FROM PUBLIC;\n{do_block(inherit)}\n"
        f"REVOKE ALL ON DATABASE {old} FROM {others};\n"
    )


def _terminate_standby_sessions_step(psql: Psql, found: DatabaseEntry, end: str) -> Step:
    """Return the step that terminates a standby's sessions, which would keep reading old data."""
    renamed = f"""BEGIN WHILE EXISTS (SELECT FROM pg_database
  WHERE oid = {found.oid} AND datname = {quote_literal(found.name)})
LOOP PERFORM pg_sleep(0.05); END LOOP; END"""
    command = psql.script(
        f"SET TRANSACTION ISOLATION LEVEL READ COMMITTED;\n{do_block(renamed)}\n{end};\n"
    )
    step = psql.step(f"Terminate sessions on {psql.node.name}", command, primary=False)
    return replace(step, may_fail=True)
