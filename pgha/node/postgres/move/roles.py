"""Brings the roles of a move in line with the source's. Logical replication omits them."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from pgha.commands import dump
from pgha.commands.postgres import quote_identifier, quote_literal
from pgha.commands.selection import Selection
from pgha.commands.source import Source
from pgha.messages.shown import format_list
from pgha.node.postgres.migrate import copy_record, source_server
from pgha.node.postgres.migrate.programs import LocalServer, source_roles
from pgha.node.state import Node
from pgha.protocol.move import Move

# Changes with any role. `{}` is pg_authid, or pg_roles for a user who cannot read passwords.
STAMP = """(SELECT md5(string_agg(entry, ' ' ORDER BY entry COLLATE "C")) FROM (
 SELECT r::text FROM {} r UNION ALL SELECT m::text FROM pg_auth_members m
 UNION ALL SELECT s::text FROM pg_db_role_setting s
 UNION ALL SELECT (datname, datdba, datacl, datconnlimit)::text FROM pg_database) e (entry))"""
# The roles that the cluster's other databases use.
_SHARED = """SELECT to_json(ARRAY(SELECT DISTINCT pg_get_userbyid(refobjid) FROM pg_shdepend
 JOIN pg_database d ON d.oid IN (dbid, objid) WHERE refclassid = 'pg_authid'::regclass
 AND datname NOT IN ('postgres', 'template1', {})));"""
# The statements that remove what pg_dumpall mentions only if it is there.
_RESET = """SELECT to_json(ARRAY(WITH r AS (SELECT *, oid::regrole AS role FROM pg_roles
   WHERE rolname = ANY (ARRAY[{}]::name[]))
 SELECT format('ALTER ROLE %s NOLOGIN CONNECTION LIMIT -1 {} %s; ALTER ROLE %1$s RESET ALL;'
   ' COMMENT ON ROLE %1$s IS NULL;', role,
   CASE WHEN rolvaliduntil IS NOT NULL THEN 'VALID UNTIL ''infinity''' END) FROM r
 UNION ALL SELECT format('REVOKE %s FROM %s GRANTED BY %s CASCADE;', roleid::regrole, role,
   grantor::regrole) FROM r JOIN pg_auth_members ON member = r.oid
 UNION ALL SELECT format('REVOKE ALL ON PARAMETER %I FROM %s CASCADE;', parname, role)
   FROM r, pg_parameter_acl, aclexplode(paracl) WHERE grantee = r.oid));"""


def _literals(names: Collection[str]) -> str:
    return ", ".join(map(quote_literal, names))


def update_roles(node: Node, source: Source, move: Move, *, passwords: bool) -> Move:
    """Create, change and drop the move's roles, and return it with notes on all other differences.

    passwords: the source lets this user read them. The caller must hold COPY_LOCK.
    """
    local, copied, names = LocalServer(node), copy_record.read(), [d.name for d in move.databases]
    found, _ = source_roles(source, Selection(tuple(names)), passwords=passwords)
    theirs, ours = map(dump.role_fingerprints, (found, local.roles(passwords=passwords)))
    own = {node.postgres_user, node.replication_user, dump.ALL_ROLES}
    # Versions differ in their statements, so a role is also compared with what was copied.
    differing = {n for n in theirs if theirs[n] not in (ours.get(n), copied.roles.get(n))}
    new = theirs.keys() - ours.keys() - own
    free = {*move.roles, *new} - own - {*local.query_json(_SHARED.format(_literals(names)))}
    exist = source_server.ask_json(source, "SELECT json_agg(rolname) FROM pg_roles;")
    gone = ({*move.roles} & ours.keys()) - own - {*exist}
    changed, errors = (differing & free) | new, list[str]()
    if changed or gone & free:
        # If this is interrupted, the next run finds the same differences.
        reset = _RESET.format(_literals(changed | (gone & free)), "PASSWORD NULL" * passwords)
        wanted = dump.statements_for_roles(found, new=changed, here=ours, own=own)
        # A cascade may have revoked what a changed role had granted to others.
        others = dump.statements_for_roles(found, new=free, here=theirs, own=own)
        grants = (each for each in others if each.startswith("GRANT "))
        drops = (f"DROP ROLE {quote_identifier(name)};" for name in gone & free)
        script = (*local.query_json(reset), *wanted, *grants, *drops)
        errors = local.execute_each(script, local.any_database())
    errors = [*dict.fromkeys((*copied.role_errors, *errors))]
    recorded = copied.roles | {name: theirs[name] for name in changed}
    copy_record.write(replace(copied, roles=recorded, role_errors=errors))
    notes = [f"Roles: {each}" for each in errors]
    if kept := sorted(name or "ALL" for name in (differing | gone) - free):
        notes.append(
            f"These roles differ from the source's, but stay because the cluster has other "
            f"uses for them: {format_list(kept, most=100)}."
        )
    return replace(move, roles=tuple(sorted({*move.roles, *new})), notes=tuple(notes))
