"""`user.*` and `passwords`: manage the applications' roles and the cluster's own passwords."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import replace

from pgha.cluster.context import Context
from pgha.cluster.procedures.databases.catalog import psql_on_primary, query_value, read_catalog
from pgha.commands import scram
from pgha.commands.base import Secret, secret
from pgha.commands.postgres import quote_literal
from pgha.operations import policies, users
from pgha.operations.databases import rotate
from pgha.operations.databases.catalog import TEMPLATES, Right, check_name
from pgha.operations.databases.logins import check_not_reserved
from pgha.operations.databases.psql import Psql
from pgha.operations.databases.rights import user_with_rights
from pgha.operations.execute import Outcome
from pgha.operations.plan import Plan
from pgha.status.logins import remove_expiry_command
from pgha.status.state import ClusterState


def create_role(
    context: Context,
    name: str,
    password: Secret | str,
    reads: Sequence[str],
    writes: Sequence[str],
    *,
    dry_run: bool,
) -> Outcome:
    """Create a login role, and grant it read or write access to the given databases."""
    given = secret(password)
    check_not_reserved(name)
    plain = users.user_create(context.settings, name, given)
    rights = {
        database: right
        for right, names in ((Right.READS, reads), (Right.WRITES, writes))
        for database in ((names,) if isinstance(names, str) else names)
    }
    for database in rights:
        check_name(database, but=TEMPLATES)

    def with_rights(state: ClusterState) -> Plan:
        psql = psql_on_primary(context, state)
        catalog = read_catalog(context, psql)
        logins = (name, second.name) if (second := catalog.second_login(name)) else (name,)
        # A dry run does not prompt for a password, so there is none to check.
        fitting = logins if dry_run else _unchanged(context, psql, dict.fromkeys(logins, given))
        login = next(iter(fitting), None) if name in catalog.roles else None
        return user_with_rights(name, given, rights, psql, catalog, state, login=login)

    plan = with_rights if rights else plain
    return context.changing.change(policies.USER_CREATE, plan, dry_run=dry_run, hold=False)


def set_password(context: Context, name: str, password: Secret | str, *, dry_run: bool) -> Outcome:
    """Change a role's password."""
    plain = users.user_password(context.settings, name, secret(password))
    plan = _replacing_passwords(context, plain, {name: secret(password)})
    return context.changing.change(policies.USER_PASSWORD, plan, dry_run=dry_run, hold=False)


def set_passwords(
    context: Context, passwords: Mapping[str, Secret | str], *, dry_run: bool
) -> Outcome:
    """Change the passwords of several roles at once."""
    given = {name: secret(password) for name, password in passwords.items()}
    plan = _replacing_passwords(context, users.user_passwords(context.settings, given), given)
    return context.changing.change(policies.USER_PASSWORDS, plan, dry_run=dry_run, hold=False)


def _replacing_passwords(
    context: Context, plain: users.Operation, passwords: Mapping[str, Secret]
) -> users.Operation:
    """Extend a change of passwords to the roles' second logins, and note each expired role.

    An expiry stays, since it may be meant as a lockout.
    """

    def operation(state: ClusterState) -> Plan:
        plan, psql = plain(state), psql_on_primary(context, state)
        catalog = read_catalog(context, psql)
        notes = (
            f"The role {name} still cannot log in, because its VALID UNTIL has passed. "
            f"To remove that limit: {remove_expiry_command(name)}"
            for name in passwords
            if name in catalog.roles and catalog.roles[name].expired
        )
        plan = replace(plan, notes=(*plan.notes, *notes))
        unchanged = _unchanged(context, psql, passwords)
        return rotate.with_replacement(plan, passwords.keys(), unchanged, catalog, psql, state)

    return operation


def _unchanged(context: Context, psql: Psql, passwords: Mapping[str, Secret]) -> list[str]:
    """Return the roles that already have these passwords."""
    names = ", ".join(map(quote_literal, passwords))
    # A role chooses its own verifier, and could make the comparison take hours.
    query = f"""SELECT json_object_agg(rolname, rolpassword) FROM pg_authid
WHERE rolname = ANY (ARRAY[{names}]::text[]) AND rolpassword ~ '^SCRAM-SHA-256[$][0-9]{{1,6}}:'"""
    stored = json.loads(query_value(context, psql, query) or "{}")
    return [
        n for n, p in passwords.items() if scram.matches_verifier(stored.get(n, ""), p.reveal())
    ]


def delete_role(context: Context, name: str, *, dry_run: bool) -> Outcome:
    """Drop a role, and its second login."""
    plain = users.user_delete(context.settings, name)

    def plan(state: ClusterState) -> Plan:
        planned, psql = plain(state), psql_on_primary(context, state)
        return rotate.with_deletion(planned, name, read_catalog(context, psql), psql, state)

    return context.changing.change(policies.USER_DELETE, plan, dry_run=dry_run, hold=False)
