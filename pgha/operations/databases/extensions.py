"""Plans CREATE EXTENSION for `db.create`, and lists the extensions for `extensions`.

Does no I/O.

An extension's script runs as a superuser. In a schema that another role controls, it may call that
role's function or operator instead of the intended one. So an extension that is not trusted is
created before the owner can connect, or else only if there is no such code.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from pgha.commands.postgres import quote_identifier
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Refused, Usage
from pgha.messages.shown import format_list
from pgha.operations.databases.psql import Psql
from pgha.operations.owner_code import FLAG
from pgha.operations.plan import Step
from pgha.protocol.contents import Inventory
from pgha.settings.extensions import KNOWN, extensions_line, similar_names
from pgha.settings.variables import Settings
from pgha.status.contents import psql_command_line
from pgha.status.extensions import pending_extension_updates

# For each available extension, whether an owner may create it; and the database of pg_cron.
OFFERED_QUERY = """SELECT json_build_array(json_object_agg(e.name, trusted OR NOT superuser),
 current_setting('cron.database_name', true))
FROM pg_available_extensions e JOIN pg_available_extension_versions v
ON (v.name, v.version) = (e.name, e.default_version)"""
# A database's extensions, and other roles' code in the schemas where scripts run: `public`, and
# those of extensions. A script cannot call a trigger function. Languages 12 and 13 are internal
# and C, which only a superuser can write.
INSTALLED_QUERY = """SELECT json_build_array(ARRAY(SELECT extname FROM pg_extension),
 ARRAY(SELECT pg_describe_object(class, id, 0) FROM (
   SELECT tableoid, oid, pronamespace, proowner FROM pg_proc WHERE prolang NOT IN (12, 13)
     AND prorettype NOT IN ('trigger'::regtype, 'event_trigger'::regtype)
   UNION ALL SELECT tableoid, oid, oprnamespace, oprowner FROM pg_operator
  ) code (class, id, namespace, owner)
  JOIN pg_roles r ON r.oid = owner JOIN pg_namespace n ON n.oid = namespace
  WHERE NOT rolsuper AND (nspname = 'public' OR n.oid IN (SELECT extnamespace FROM pg_extension)
    OR nspname IN (SELECT schema FROM pg_available_extension_versions)) ORDER BY 1))"""


@dataclass(frozen=True)
class Offered:
    """The extensions that the primary offers.

    trusted: for each available extension, whether a database's owner may create it.
    cron_database: the only database that can have pg_cron; None if pg_cron is not loaded.
    """

    trusted: Mapping[str, bool]
    cron_database: str | None = None


@dataclass(frozen=True)
class Installed:
    """The state of a database that its owner can already connect to.

    extensions: the names of its extensions.
    owner_code: the functions and operators of other roles that a script could call.
    """

    extensions: Sequence[str]
    owner_code: Sequence[str]


def extension_steps(
    database: str,
    owner: str,
    asked: Sequence[str],
    psql: Psql,
    offered: Offered,
    installed: Installed | None,
    *,
    trust_owners: bool = False,
) -> tuple[Step, ...]:
    """Return the steps that create the extensions that a database is missing.

    asked: the extensions from `--extension`.
    installed: None for a new database, which also gets those of EXTENSIONS that its owner could not
        create.

    Raises Usage for an unknown extension, and Refused.
    """
    for name in asked:
        _require_available(name, database, offered, psql.settings)
    names = [*asked, *(() if installed else _created_in_advance(database, offered, psql.settings))]
    names = [n for n in dict.fromkeys(names) if not installed or n not in installed.extensions]
    unsafe = [n for n in names if not (offered.trusted[n] or (n in KNOWN and KNOWN[n].trusted))]
    if unsafe and installed and installed.owner_code and not trust_owners:
        error = Refused(
            f"The script of {format_list(unsafe)} runs as a superuser, and could call other users' "
            f"code in {database}.",
            details=(
                f"That code: {format_list(installed.owner_code, 20)}.",
                f"If you trust it, add {FLAG}.",
            ),
            unchanged=True,
        )
        error.again = (FLAG,)
        raise error
    return tuple(_create_step(name, database, owner, psql, offered) for name in names)


def _created_in_advance(database: str, offered: Offered, settings: Settings) -> Iterator[str]:
    for name in (each for each in settings.extensions if not KNOWN[each].is_library):
        if name not in offered.trusted:
            raise _not_in_image(name, settings)
        if not offered.trusted[name] and (name != "pg_cron" or offered.cron_database == database):
            yield name


def _require_available(name: str, database: str, offered: Offered, settings: Settings) -> None:
    known = KNOWN.get(name)
    if known is None and name not in offered.trusted:
        similar = similar_names(name, offered.trusted)
        hint = f" Did you mean {similar}?" if similar else ""
        raise Usage(f"There is no extension {name}.{hint}", next=inv("extensions"))
    if known and known.is_library:
        raise Usage(f"{name} is a library. It needs only EXTENSIONS, not --extension.")
    if name not in offered.trusted or (name == "pg_cron" and offered.cron_database is None):
        raise _not_in_image(name, settings)
    if name == "pg_cron" and offered.cron_database != database:
        raise Refused(
            f"pg_cron works in one database, which is {offered.cron_database}.",
            next=Remedy(
                f"add cron.database_name = '{database}' to the PostgreSQL settings file"
            ).then(inv("apply")),
            unchanged=True,
        )


def _not_in_image(name: str, settings: Settings) -> Refused:
    edit = f"set {extensions_line(settings.extensions, (name,))} in the env file, then "
    return Refused(
        f"The nodes do not have the extension {name} yet.",
        next=Remedy(f"{('' if name in settings.extensions else edit)}", inv("build")).then(
            inv("apply")
        ),
        unchanged=True,
    )


def _create_step(name: str, database: str, owner: str, psql: Psql, offered: Offered) -> Step:
    # Only the owner of an extension can update it or comment on it, which migrations do.
    role = quote_identifier(owner) if offered.trusted[name] else "NONE"
    text = (
        f"SET search_path = public; SET ROLE {role}; "
        f"CREATE EXTENSION IF NOT EXISTS {quote_identifier(name)} CASCADE"
    )
    if name == "pg_cron":
        text += f"; GRANT USAGE ON SCHEMA cron TO {quote_identifier(owner)}"
    title = f"Create the extension {name} in {database}"
    return psql.step(title, psql.run(text, database=database))


@dataclass(frozen=True)
class ExtensionStatus:
    """One extension in the result of `Cluster.extensions`.

    name: the extension's name.
    version: its version in the image; None if the image does not have it.
    listed: whether EXTENSIONS names it.
    installed: its version in each database that has it.
    """

    name: str
    version: str | None
    listed: bool
    installed: Mapping[str, str]

    @property
    def outdated(self) -> tuple[str, ...]:
        """The databases whose version differs from the image's."""
        return tuple(d for d, v in self.installed.items() if self.version not in (None, v))

    def as_dict(self) -> dict[str, object]:
        """Return the fields and `outdated` as a JSON-compatible dict."""
        return {**vars(self), "outdated": list(self.outdated)}


@dataclass(frozen=True)
class Extensions:
    """The result of `Cluster.extensions`.

    extensions: those that are installed, in the image, or known to EXTENSIONS, sorted by name.
    updates: for each database with outdated extensions, the command that updates them.
    """

    extensions: tuple[ExtensionStatus, ...]
    updates: tuple[str, ...]

    def __str__(self) -> str:
        names = ", ".join(each.name for each in self.extensions if each.installed)
        return f"Installed extensions: {names or 'none'}."


def list_extensions(inventory: Inventory, listed: Sequence[str]) -> Extensions:
    """Combine the primary's inventory with the extensions that pgha can add."""
    versions = {each.name: each.version for each in inventory.available}
    installed = dict[str, dict[str, str]]()
    for database in inventory.databases:
        for each in database.extensions:
            installed.setdefault(each.name, {})[database.name] = each.version
    # Debian's PostGIS also has control files such as postgis-3, which are copies.
    real = {name for name in versions if not name.endswith("-3")}
    known = {name for name, each in KNOWN.items() if not each.is_library}
    updates = pending_extension_updates(inventory, inventory.available)
    return Extensions(
        tuple(
            ExtensionStatus(name, versions.get(name), name in listed, installed.get(name, {}))
            for name in sorted({*real, *installed, *known} - {"plpgsql"})
        ),
        tuple(psql_command_line(database, text) for database, text in updates),
    )
