"""Plans `db.create`: a database, and an owner with a random password.

Does no I/O.

The owner role is marked until its password has been shown to the user. A run that finds the mark
sets a new password, so an interrupted run never leaves a password that nobody knows.
"""

from __future__ import annotations

import shlex
from dataclasses import dataclass

from pgha.commands.base import Command, Secret
from pgha.commands.postgres import quote_identifier, quote_literal
from pgha.commands.session import NO_LOGGING_SQL
from pgha.messages.advice import AGAIN, Remedy, inv
from pgha.messages.errors import Refused, Usage
from pgha.operations import users
from pgha.operations.databases.catalog import (
    PASSWORD_NOT_SHOWN_MARK,
    UNFINISHED_MARK,
    Catalog,
    DatabaseEntry,
    Right,
    check_name,
    locale_options,
)
from pgha.operations.databases.logins import check_not_reserved, logins_of
from pgha.operations.databases.psql import Psql, do_block
from pgha.operations.databases.rotate import remove_second_login_stages
from pgha.operations.plan import Plan, Stage, Step, stages
from pgha.operations.poolers import wait_for_login_steps
from pgha.programs.load.job import sort_order
from pgha.protocol import paths
from pgha.settings.load import Settings
from pgha.status.logins import remove_expiry_command
from pgha.status.state import ClusterState


@dataclass(frozen=True)
class DatabaseRequest:
    """The database and owner that `db.create` was asked for.

    password: the owner's password, if one is set.
    verifier: the SCRAM verifier of that password.
    new_password: set the password even if the owner already has one.
    locale: the locale of new databases; "" for the cluster's.
    """

    name: str
    owner: str
    password: Secret
    verifier: Secret
    new_password: bool = False
    locale: str = ""

    def sets_password(self, catalog: Catalog) -> bool:
        """Tell whether this run sets the owner's password."""
        role = catalog.roles.get(self.owner)
        return role is None or role.never_shown or self.new_password


def check(settings: Settings, name: str, owner: str) -> None:
    """Raise Usage or Refused for an invalid or reserved database or owner name."""
    check_name(name)
    if name == paths.POOLER_ADMIN:
        raise Usage(f"PgBouncer reserves the name {paths.POOLER_ADMIN}.")
    if owner.startswith(tuple(right.prefix for right in Right)) or owner.startswith("pgha_owns_"):
        raise Usage(f"pgha reserves names like {owner} for its own roles.")
    check_not_reserved(owner)
    users.check(settings, owner, None)


def db_create(
    wanted: DatabaseRequest,
    psql: Psql,
    catalog: Catalog,
    state: ClusterState,
    others: tuple[str, ...] = (),
    extensions: tuple[Step, ...] = (),
) -> Plan:
    """Plan the steps that are still needed to create the database and its owner.

    others: further databases for the same owner.
    extensions: the steps that create the database's extensions.

    Raises Refused if a database exists and belongs to another role, or if the owner has expired.
    """
    name, owner = wanted.name, wanted.owner
    found = catalog.databases.get(name)
    steps = [
        *_database_steps(name, wanted, psql, catalog, extensions),
        *(step for each in others for step in _database_steps(each, wanted, psql, catalog)),
    ]
    sets = wanted.sets_password(catalog)
    if sets and owner in catalog.roles and catalog.roles[owner].expired:
        raise Refused(
            f"The VALID UNTIL of the role {owner} has passed, so no password would let it log in.",
            next=Remedy(remove_expiry_command(owner)).then(AGAIN),
            unchanged=True,
        )
    planned = stages(
        *(_password_steps(wanted, psql, catalog, state) if sets else ()),
        *steps,
        wait_for_login_steps(state, owner, wanted.verifier) if sets else None,
    )
    if sets and owner in catalog.roles:
        planned += remove_second_login_stages(logins_of(catalog, owner), psql, state)
    title = f"Create the database {name}"
    if others:
        title = f"Create the databases {', '.join((name, *others))}"
    if not steps:
        title = f"Give {owner} a new password" if sets else f"The database {name} already exists"
    elif steps == [*extensions]:
        title = f"Create extensions in {name}"
    notes = (
        *_notes_after_creation(wanted, found, catalog),
        *(users.unreachable_pgpool_notes(state) if sets else ()),
    )
    return Plan(title, planned, notes=notes)


def _database_steps(
    name: str,
    wanted: DatabaseRequest,
    psql: Psql,
    catalog: Catalog,
    extensions: tuple[Step, ...] = (),
) -> tuple[Step, ...]:
    found, owner, locale = catalog.databases.get(name), wanted.owner, wanted.locale
    if found and locale and sort_order(found.locale) != sort_order(locale_options(locale)):
        quoted = shlex.quote(name)
        raise Refused(
            f"The database {name} already exists with another locale. Only a dump and a load, "
            "with its clients stopped, can change that.",
            next=inv("db.dump", quoted, "FILE").then(inv("db.load", quoted, "FILE", locale=locale)),
            unchanged=True,
        )
    if found is not None and found.owner != owner:
        raise Refused(
            f"The database {name} already exists and is owned by {found.owner}, not {owner}.",
            next=inv("db.list"),
            unchanged=True,
        )
    if found is not None and not found.unfinished:
        return extensions
    return (
        *(() if found else (_create_step(name, owner, locale, psql),)),
        *((_admit_superusers_step(name, psql), *extensions) if extensions else ()),
        _allow_connections_step(name, owner, psql),
    )


def clear_password_mark_command(owner: str, psql: Psql) -> Command:
    """Return the command that removes the owner's mark once its password has been shown."""
    return psql.run(f"COMMENT ON ROLE {quote_identifier(owner)} IS NULL")


def _password_steps(
    wanted: DatabaseRequest, psql: Psql, catalog: Catalog, state: ClusterState
) -> tuple[Stage, Step]:
    """Return the steps that set the owner's password, and its mark in the same transaction."""
    owner, exists = wanted.owner, wanted.owner in catalog.roles
    verifier = quote_literal(wanted.verifier.reveal())
    mark = f"'{PASSWORD_NOT_SHOWN_MARK}' || encode(sha256(textsend({verifier})), 'hex')"
    text = (
        f"{NO_LOGGING_SQL}{'ALTER' if exists else 'CREATE'} ROLE {quote_identifier(owner)}"
        f" LOGIN PASSWORD {verifier};\n"
    ) + do_block(
        f"BEGIN EXECUTE format('COMMENT ON ROLE %I IS %L', {quote_literal(owner)}, {mark}); END"
    )
    title = f"Change the password of {owner}" if exists else f"Create the role {owner}"
    return (
        users.set_pgpool_password_steps(state, owner, wanted.password),
        psql.step(title, psql.script(Secret(text))),
    )


def _create_step(name: str, owner: str, locale: str, psql: Psql) -> Step:
    """Return the step that creates the database with connections disabled.

    By default, every role could connect to a new database.
    """
    statement = (
        f"CREATE DATABASE {quote_identifier(name)} OWNER {quote_identifier(owner)}"
        " ALLOW_CONNECTIONS false CONNECTION LIMIT 0"
    )
    if locale:
        statement += f" TEMPLATE template0 {locale_options(locale)}"
    return psql.step(f"Create the database {name}", psql.run(statement))


def _admit_superusers_step(name: str, psql: Psql) -> Step:
    """Return the step after which only the connection limit keeps other roles out."""
    quoted = quote_identifier(name)
    both = (
        f"COMMENT ON DATABASE {quoted} IS '{UNFINISHED_MARK}';"
        f" ALTER DATABASE {quoted} ALLOW_CONNECTIONS true"
    )
    return psql.step(f"Allow superusers to connect to {name}", psql.run(both))


def _allow_connections_step(name: str, owner: str, psql: Psql) -> Step:
    quoted = quote_identifier(name)
    both = (
        f"REVOKE ALL ON DATABASE {quoted} FROM PUBLIC; COMMENT ON DATABASE {quoted} IS NULL;"
        f" ALTER DATABASE {quoted} ALLOW_CONNECTIONS true CONNECTION LIMIT -1"
    )
    return psql.step(f"Allow only {owner} to connect", psql.run(both))


def _notes_after_creation(
    wanted: DatabaseRequest, found: DatabaseEntry | None, catalog: Catalog
) -> tuple[str, ...]:
    name, owner, notes = wanted.name, wanted.owner, list[str]()
    role = catalog.roles.get(owner)
    if role is not None and not wanted.sets_password(catalog):
        flag = "" if owner == name else f" --owner {shlex.quote(owner)}"
        notes.append(
            f"The role {owner} already exists and keeps its password, which cannot be shown. "
            f"For a new one and its URL: inv db.create {shlex.quote(name)}{flag} --new-password"
        )
    elif role is not None:
        why = " because an earlier run was interrupted" if role.never_shown else ""
        notes.append(f"The role {owner} has a new password{why}. Old passwords no longer work.")
    if found is not None and found.public and not found.unfinished:
        notes.append(
            f"The existing database {name} still lets all roles connect (granted to PUBLIC)."
        )
    return tuple(notes)
