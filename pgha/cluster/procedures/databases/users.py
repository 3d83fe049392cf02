"""`user.*` and `passwords`: manage the applications' roles and the cluster's own passwords."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from pgha.cluster.context import Context
from pgha.cluster.procedures.databases.catalog import psql_on_primary, query_value, read_catalog
from pgha.commands import scram
from pgha.commands.base import Secret, secret
from pgha.commands.postgres import quote_literal
from pgha.messages.errors import Refused, Usage
from pgha.operations import policies, users
from pgha.operations.databases.catalog import TEMPLATES, Right, check_name
from pgha.operations.databases.rights import user_with_rights
from pgha.operations.execute import Outcome
from pgha.operations.plan import Plan
from pgha.status.logins import remove_expiry_command
from pgha.status.state import ClusterState

_CLUSTER_PASSWORD_VARIABLES = ("POSTGRES_PASSWORD", "REPLICATION_PASSWORD", "PCP_PASSWORD")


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
        query = f"SELECT rolpassword FROM pg_authid WHERE rolname = {quote_literal(name)}"
        # A dry run does not prompt for a password, so there is none to check.
        fits = name in catalog.roles and (
            dry_run or scram.matches_verifier(query_value(context, psql, query), given.reveal())
        )
        return user_with_rights(name, given, rights, psql, catalog, state, has_password=fits)

    plan = with_rights if rights else plain
    return context.changing.change(policies.USER_CREATE, plan, dry_run=dry_run, hold=False)


def set_password(context: Context, name: str, password: Secret | str, *, dry_run: bool) -> Outcome:
    """Change a role's password."""
    plain = users.user_password(context.settings, name, secret(password))
    plan = _noting_expiry(context, plain, (name,))
    return context.changing.change(policies.USER_PASSWORD, plan, dry_run=dry_run, hold=False)


def set_passwords(
    context: Context, passwords: Mapping[str, Secret | str], *, dry_run: bool
) -> Outcome:
    """Change the passwords of several roles at once."""
    plain = users.user_passwords(context.settings, {n: secret(p) for n, p in passwords.items()})
    plan = _noting_expiry(context, plain, tuple(passwords))
    return context.changing.change(policies.USER_PASSWORDS, plan, dry_run=dry_run, hold=False)


def _noting_expiry(
    context: Context, plain: users.Operation, names: Sequence[str]
) -> users.Operation:
    """Add a note for each expired role. Its expiry stays, since it may be meant as a lockout."""

    def operation(state: ClusterState) -> Plan:
        plan, roles = plain(state), read_catalog(context, psql_on_primary(context, state)).roles
        notes = (
            f"The role {name} still cannot log in, because its VALID UNTIL has passed. "
            f"To remove that limit: {remove_expiry_command(name)}"
            for name in names
            if name in roles and roles[name].expired
        )
        return replace(plan, notes=(*plan.notes, *notes))

    return operation


def delete_role(context: Context, name: str, *, dry_run: bool) -> Outcome:
    """Drop a role."""
    plan = users.user_delete(context.settings, name)
    return context.changing.change(policies.USER_DELETE, plan, dry_run=dry_run, hold=False)


def renew_cluster_passwords(context: Context, *, dry_run: bool) -> Outcome:
    """Replace default passwords in the env file, then apply the file's passwords to the nodes."""
    source = context.source
    if source is None:
        raise Usage("Cannot save new passwords: no env file is in use.")
    if shell := " ".join(name for name in _CLUSTER_PASSWORD_VARIABLES if name in source.overridden):
        raise Refused(
            f"Your shell exports {shell}, which overrides {source.shown}.",
            next=f"unset {shell}",
            unchanged=True,
        )
    settings, values = source.renewed(context.settings)

    def operation(state: ClusterState) -> Plan:
        plan = users.cluster_passwords(settings)(state)
        if not dry_run:
            # Write the file first: if the command were interrupted, a password known only to the
            # nodes would be lost.
            source.write(values)
        return replace(plan, notes=(*plan.notes, source.told(values, dry_run=dry_run)))

    return context.changing.change(policies.PASSWORDS, operation, dry_run=dry_run)
