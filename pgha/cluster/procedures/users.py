"""`user.…` and `passwords`: the roles of applications, and the cluster's own."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from pgha.cluster.context import Context
from pgha.cluster.procedures.databases.catalog import ask, on_primary, read_catalog
from pgha.commands import scram
from pgha.commands.base import Secret, secret
from pgha.commands.postgres import quote_literal
from pgha.errors import Refused, Usage
from pgha.operations import users
from pgha.operations.databases.catalog import TEMPLATES, Right, check_name
from pgha.operations.databases.rights import user_with_rights
from pgha.operations.execute import Outcome
from pgha.operations.plan import Plan
from pgha.status.state import ClusterState

_OWN = ("POSTGRES_PASSWORD", "REPLICATION_PASSWORD", "PCP_PASSWORD")


def create_role(
    context: Context,
    name: str,
    password: Secret | str,
    reads: Sequence[str],
    writes: Sequence[str],
    *,
    dry_run: bool,
) -> Outcome:
    """Make a role that may log in, with its rights in these databases."""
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
        psql = on_primary(context, state)
        catalog = read_catalog(context, psql)
        query = f"SELECT rolpassword FROM pg_authid WHERE rolname = {quote_literal(name)}"
        # A dry run asks for no password.
        fits = name in catalog.roles and (
            dry_run or scram.fits(ask(context, psql, query), given.reveal())
        )
        return user_with_rights(name, given, rights, psql, catalog, state, has_password=fits)

    plan = with_rights if rights else plain
    return context.changing.change("user.create", plan, dry_run=dry_run, hold=False)


def set_password(context: Context, name: str, password: Secret | str, *, dry_run: bool) -> Outcome:
    """Give a role another password."""
    plan = users.user_password(context.settings, name, secret(password))
    return context.changing.change("user.password", plan, dry_run=dry_run, hold=False)


def set_passwords(
    context: Context, passwords: Mapping[str, Secret | str], *, dry_run: bool
) -> Outcome:
    """Give many roles their passwords."""
    plan = users.user_passwords(context.settings, {n: secret(p) for n, p in passwords.items()})
    return context.changing.change("user.passwords", plan, dry_run=dry_run, hold=False)


def delete_role(context: Context, name: str, *, dry_run: bool) -> Outcome:
    """Drop a role."""
    plan = users.user_delete(context.settings, name)
    return context.changing.change("user.delete", plan, dry_run=dry_run, hold=False)


def renew_own_passwords(context: Context, *, dry_run: bool) -> Outcome:
    """Replace default passwords in the env file, then give the nodes the file's."""
    source = context.source
    if source is None:
        raise Usage("Cannot save new passwords: no env file is in use.")
    if shell := " ".join(name for name in _OWN if name in source.overridden):
        raise Refused(
            f"Your shell exports {shell}, which overrides {source.shown}.",
            next=f"unset {shell}",
            unchanged=True,
        )
    settings, values = source.renewed(context.settings)

    def operation(state: ClusterState) -> Plan:
        plan = users.own_passwords(settings)(state)
        if not dry_run:
            # First: a password that the nodes alone knew would be lost where this is cut off.
            source.write(values)
        return replace(plan, notes=(*plan.notes, source.told(values, dry_run=dry_run)))

    return context.changing.change("passwords", operation, dry_run=dry_run)
