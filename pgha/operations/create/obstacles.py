"""Finds everything that prevents a copy of the source server, each with its remedy.

Does no I/O. `document` is the output of the verb `look_at`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from pgha.commands import providers
from pgha.commands.postgres import quote_identifier
from pgha.commands.selection import Selection
from pgha.commands.source_facts import DatabaseFacts, SourceServer
from pgha.commands.source_inspection import OLDEST_PUBLISHER
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Refused
from pgha.operations.create.omissions import format_names, why_not_dumped
from pgha.operations.owner_code import require_no_owner_code
from pgha.protocol import old_images
from pgha.provision.container import Provision
from pgha.settings.extensions import KNOWN, extensions_line

# PostgreSQL's default for max_logical_replication_workers. Each database needs one.
_WORKERS = 4
_DUMP_INSTEAD = "Copy it with setup --from instead; --trial measures the downtime."
_UNREPLICABLE = {
    "reads": "calls a function that reads a table, whose rows may arrive later. Create it again "
    "after the move, and run on the source now: {}",
    "not-valid": "is NOT VALID, and would reject old rows. Drop it until the move is finished, or "
    "correct those rows and run on the source: {}",
    "enum-hash": "is partitioned by the hash of an enum, which differs between servers. "
    + _DUMP_INSTEAD,
}


def needs_logical_replication(document: SourceServer, version: int, selection: Selection) -> bool:
    """Tell whether the nodes cannot follow the source as physical standbys."""
    return document["version"] != version or not document["superuser"] or selection != Selection()


def require_no_obstacles(
    document: SourceServer,
    provision: Provision,
    selection: Selection,
    *,
    logical: bool,
    trust_owners: bool,
    others: Iterable[str] = (),
) -> None:
    """Raise Refused listing every obstacle.

    logical: the source will be followed by logical replication.
    """
    lacking = tuple(_missing_from_image(document, provision))
    found = (
        *_version_obstacles(document, provision.settings.postgres_version),
        *lacking,
        *others,
        *_selection_obstacles(document, selection, strict=logical or bool(selection.databases)),
        *_cron_obstacles(document, provision),
        *(_replication_obstacles(document, provision) if logical else ()),
    )
    again = None
    try:
        if not trust_owners:
            # `owner_code` is absent for a database that allows no connections, and for all
            # databases if the image is from an earlier pgha version.
            databases = document["databases"]
            require_no_owner_code({d["name"]: d.get("owner_code", ()) for d in databases})
    except Refused as error:
        if not found:
            raise
        found, again = (*found, error.message, *error.details), error.again
    if found:
        rebuild = Remedy(inv("build"), ", and ", inv("apply"), " if the cluster exists")
        refusal = Refused(
            "The source server cannot be copied yet.",
            next=Remedy("edit the env file").then(rebuild) if lacking else "",
            details=found,
            unchanged=True,
        )
        refusal.again = None if lacking else again
        raise refusal


def _version_obstacles(document: SourceServer, version: int) -> Iterator[str]:
    # Debian 13 has only PostgreSQL 17, and no cluster is older, so a newer source needs PGDG.
    if (theirs := document["version"]) > version:
        untested = f" pgha is untested with PostgreSQL {theirs}." if theirs >= 19 else ""
        yield (
            f"The source server runs PostgreSQL {theirs}, but this cluster uses {version}. "
            f"Downgrading is not supported. Set POSTGRES_VERSION={theirs} and PGDG=on.{untested}"
        )


def _missing_from_image(document: SourceServer, provision: Provision) -> Iterator[str]:
    missing, settings = document["extensions"], provision.settings
    if known := [name for name in missing if name in KNOWN]:
        line = extensions_line(settings.extensions, known)
        yield f"The image lacks the extensions {format_names(known)}. Set {line}"
    for name in (each for each in missing if each not in KNOWN):
        yield f"Missing extension: {name}. Add its package to EXTRA_PACKAGES, or drop it there."
    if locales := document["locales"]:
        names = " ".join((*(each.name for each in settings.locales), *locales))
        yield f"The image lacks the locales {format_names(locales)}. Set LOCALES='{names}'"


def _selection_obstacles(
    document: SourceServer, selection: Selection, *, strict: bool
) -> Iterator[str]:
    """Yield what is wrong with the chosen databases and schemas.

    strict: a database that cannot be read is an obstacle instead of an omission.
    """
    found = {each["name"]: each for each in document["databases"]}
    for name in (each for each in selection.databases if each not in found):
        others = format_names([*found, *document["other_databases"]])
        yield f"The source has no database {name}. It has {others}."
    schemas = sorted({name for each in found.values() for name in each.get("schemas", ())})
    for name in (each for each in selection.schemas if schemas and each not in schemas):
        yield f"The source has no schema {name}. It has {format_names(schemas)}."
    for name, each in found.items():
        if strict and (why := why_not_dumped(each)):
            yield f"Cannot copy the database {name}: {why}."
        if triggers := each.get("broken_triggers"):
            yield (
                f"These triggers in {name} use a schema that is not copied, so writes would fail: "
                f"{format_names(triggers)}. Drop them on the source, or choose it with --schema."
            )


def _cron_obstacles(document: SourceServer, provision: Provision) -> Iterator[str]:
    values = provision.server.values
    for each in (d for d in document["databases"] if "pg_cron" in d.get("extensions", ())):
        loaded = "pg_cron" in values.get("shared_preload_libraries", "")
        if not loaded and "pg_cron" not in document["extensions"]:
            line = extensions_line(provision.settings.extensions, ("pg_cron",))
            yield f"{each['name']} uses pg_cron, which must be preloaded. Set {line}"
        if values.get("cron.database_name", "postgres") != each["name"]:
            file = f"env/{provision.env or 'NAME'}.postgresql.conf"
            name = each["name"]
            yield f"{name} uses pg_cron. Add cron.database_name = '{name}' to {file}."


def _replication_obstacles(document: SourceServer, provision: Provision) -> Iterator[str]:
    if document["version"] < OLDEST_PUBLISHER:
        yield f"A move needs PostgreSQL {OLDEST_PUBLISHER} or later there. {_DUMP_INSTEAD}"
        return
    if old_images.predates_moves(document):
        yield f"{old_images.describe('The image', 'for logical replication')} Run inv build."
        return
    provider, facts = providers.named(document["provider"]), document["replication"]
    if not provider.enable:
        yield f"{provider.name} does not offer logical replication. {_DUMP_INSTEAD}"
        return
    user, databases = quote_identifier(document["user"]), followed_databases(document)
    if not databases:
        yield "The source has no database with contents. Name one with --database."
    if document["standby"]:
        yield "The source is a standby. Specify its primary."
    if facts["wal_level"] != "logical":
        yield f"The source's wal_level is {facts['wal_level']}. {provider.enable}."
    if not facts["allowed"]:
        yield f"The role {user} may not replicate. On the source: {provider.grant.format(user)}"
    for setting, free in (
        ("max_replication_slots", facts["free_slots"]),
        ("max_wal_senders", facts["free_senders"]),
    ):
        if free < len(databases):
            yield f"Raise {setting} on the source by {len(databases) - free}."
    if len(databases) > provision.server.number("max_logical_replication_workers", _WORKERS):
        yield (
            f"Each of the {len(databases)} databases needs a worker. Move fewer at a time with "
            "--database, or raise max_logical_replication_workers and max_worker_processes here."
        )
    for each in databases:
        yield from _database_obstacles(each, user)


def followed_databases(document: SourceServer) -> list[DatabaseFacts]:
    """Return the databases that logical replication follows: those that have contents."""
    return [each for each in document["databases"] if each.get("used")]


def _database_obstacles(database: DatabaseFacts, user: str) -> Iterator[str]:
    name = database["name"]
    if not database["may_publish"]:
        grant = f"GRANT CREATE ON DATABASE {quote_identifier(name)} TO {user}"
        yield f"The role {user} may not create a publication in {name}. On the source: {grant}"
    if "timescaledb" in database["extensions"]:
        yield f"{name} uses TimescaleDB, whose chunks cannot be replicated. {_DUMP_INSTEAD}"
    for function in database.get("unqualified", ()):
        yield (
            f"{function} names an object without its schema, which fails for replicated rows. In "
            f"{name} on the source: ALTER FUNCTION {function} SET search_path FROM CURRENT"
        )
    for kind, what, statement in database.get("unreplicable", ()):
        yield f"{what} in {name} {_UNREPLICABLE[kind].format(statement)}"
    for trigger, _, table in (each.partition(" on ") for each in database["replica_triggers"]):
        yield (
            f"{trigger} on {table} in {name} would fire again for replicated rows. Disable it, or "
            f"run on the source: ALTER TABLE {table} ENABLE TRIGGER {trigger}"
        )
