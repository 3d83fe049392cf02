"""Reports what is missing from a copy made by `init --from`.

Does no I/O.

`document` is the output of the verb `look_at`, and `facts` the output of the verb `compare`. Each
finding is one sentence, and any finding makes the command exit with code 1.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from pgha.commands.dump import is_harmless
from pgha.commands.source_facts import DatabaseFacts, SourceServer
from pgha.messages.shown import format_list
from pgha.operations.effects import Impact, effects
from pgha.protocol.contents import (
    DatabaseContents,
    Inventory,
    PreparedTransaction,
    ReplicationSlot,
    Subscription,
    UnloggedRelation,
)
from pgha.protocol.report import from_json

# Every server has these databases, and they are usually empty.
BUILT_IN = ("postgres", "template1")
# A message names at most this many items, and only counts the rest.
MAX_NAMED = 20
format_names = partial(format_list, most=MAX_NAMED)
# The codes of the effects that make a copy incomplete. Other effects are only announced.
_SLOTS = ("logical-slots", "failover-slots")
_INCOMPLETE = {
    Impact.COPY: ("unlogged-tables-on-standby", "subscriptions", "prepared-transactions", *_SLOTS),
    Impact.FOLLOW: ("unlogged-tables", *_SLOTS),
}


def why_not_dumped(database: DatabaseFacts) -> str:
    """Return why pg_dump cannot read all of a database; "" if it can."""
    if not database["open"]:
        return str(database["why"] or "the user may not connect")
    found = []
    if tables := database.get("unreadable"):
        found.append(f"the --from user cannot read {format_names(tables)}, and needs SELECT")
    if tables := database.get("row_security"):
        found.append(
            f"row-level security hides rows of {format_names(tables)} from the --from user, which "
            "needs BYPASSRLS"
        )
    return "; ".join(found)


def can_be_dumped(database: DatabaseFacts) -> bool:
    return not why_not_dumped(database)


def omitted_by_dump(document: SourceServer) -> Iterator[str]:
    """Yield a sentence for each thing that pg_dump will not copy."""
    for each in document["databases"]:
        if why := why_not_dumped(each):
            yield f"Database {each['name']} is skipped{' because' if each['open'] else ':'} {why}."
        else:
            yield from _omitted_from_database(each)
    yield from _incomplete_effect_messages(document, Impact.COPY)


def _omitted_from_database(database: DatabaseFacts) -> Iterator[str]:
    name = database["name"]
    if tables := database.get("oids"):
        yield f"{name}: the OIDs of tables WITH OIDS are not copied: {format_names(tables)}."
    if servers := database["mappings"]:
        yield (
            f"{name}: permission denied to read the user mapping options for "
            f"{format_names(servers)}."
        )
    if name == "postgres" and database["limit"] != -1:
        yield "The connection limit of database postgres is not copied: it could lock pgha out."


def omitted_by_following(document: SourceServer) -> Iterator[str]:
    """Yield a sentence for each thing that a standby of the source does not get."""
    return _incomplete_effect_messages(document, Impact.FOLLOW)


def _incomplete_effect_messages(document: SourceServer, impact: Impact) -> Iterator[str]:
    found = effects(inventory_of(document), impact)
    return (each.message for each in found if each.code in _INCOMPLETE[impact])


def inventory_of(document: SourceServer) -> Inventory:
    """Return the source's contents, without the slots that `--follow` has created there."""
    if "contents" not in document:
        return _from_older_image(document)
    found: Inventory = from_json(document["contents"], Inventory)
    slots = (each for each in found.slots if each.database or not each.name.startswith("pgha_"))
    return replace(found, slots=tuple(slots))


def _from_older_image(document: Mapping[str, Any]) -> Inventory:
    """Build the inventory from the `look_at` output of an image older than 0.4.

    Those images report the contents under separate keys, without naming their databases.
    """

    def database(entry: Mapping[str, Any]) -> DatabaseContents:
        tables = (UnloggedRelation(*name.partition(".")[::2]) for name in entry.get("unlogged", ()))
        return DatabaseContents(entry["name"], unlogged=tuple(tables))

    where = "the source"
    return Inventory(
        standby=document.get("standby", False),
        databases=tuple(map(database, document["databases"])),
        slots=tuple(ReplicationSlot(name, where) for name in document.get("slots", ())),
        subscriptions=tuple(
            Subscription(name, where) for name in document.get("subscriptions", ())
        ),
        prepared=tuple(PreparedTransaction(gid, where) for gid in document.get("prepared", ())),
        tablespaces=tuple(document.get("tablespaces", ())),
    )


def not_restored(facts: Mapping[str, Any], replication_user: str) -> Iterator[str]:
    """Yield a sentence for each thing that failed to restore, or was left out of the restore."""
    roles = facts["roles"]
    yield from (f"Roles: {error}" for error in _truncate_errors(roles["errors"]))
    if roles["taken"]:
        yield (
            f"The role '{replication_user}' cannot be copied, because this cluster uses that name "
            "for its own replication user. Choose a different REPLICATION_USER."
        )
    if names := roles["bare"]:
        yield (
            "Only a superuser can read passwords, so these roles have none: "
            f"{format_names(names)}. To "
            "set them: inv user.passwords"
        )
    for name, database in facts["databases"].items():
        yield from (f"{name}: {error}" for error in _truncate_errors(database["errors"]))


def harmless_errors(facts: Mapping[str, Any]) -> Iterator[str]:
    for each in (facts["roles"], *facts["databases"].values()):
        yield from filter(is_harmless, each["errors"])


def changed_settings(document: SourceServer) -> str:
    """Return the source's settings that change results, as in a configuration file."""
    entries = dict.fromkeys(e for each in document["databases"] for e in each.get("settings", ()))
    return "; ".join("{} = '{}'".format(*each.split("=", 1)) for each in entries)


def _truncate_errors(errors: Sequence[str]) -> Iterator[str]:
    errors = [each for each in errors if not is_harmless(each)]
    yield from errors[:MAX_NAMED]
    if len(errors) > MAX_NAMED:
        yield f"{len(errors) - MAX_NAMED:,} more errors."


def differences(facts: Mapping[str, Any]) -> Iterator[str]:
    """Yield a sentence for each difference between the copy and the source's current state."""
    for name, database in facts["databases"].items():
        found = [*_database_row_differences(name, database)]
        if not database["same_schema"]:
            found.append(f"{name} differs from the source in schema, privileges or settings.")
        if found:
            at = database["at"]
            origin = f"{name} was copied at {at}." if at else f"{name} existed before this run."
            yield " ".join((*found, origin))
    if names := facts["gone"]:
        yield f"The source server no longer has these databases: {format_names(names)}."
    if names := [name or "the settings of all roles" for name in facts["roles"]["changed"]]:
        yield f"These roles now differ from the source server: {format_names(names)}."


def row_differences(facts: Mapping[str, Any]) -> Iterator[str]:
    """Yield a sentence for each database whose rows differ from the source's."""
    for name, database in facts["databases"].items():
        yield from _database_row_differences(name, database)


def _database_row_differences(name: str, database: Mapping[str, Any]) -> Iterator[str]:
    here, there = database["rows"]
    if names := database["differing"]:
        yield (
            f"{name} has {here:,} rows (source: {there:,}). Differences in: {format_names(names)}."
        )


def remarks(document: SourceServer) -> Iterator[str]:
    """Yield notes on objects that are copied completely but behave differently here.

    These notes do not make the command fail.
    """
    if settings := changed_settings(document):
        yield (
            f"These settings of the source change results: {settings}. A move by logical "
            "replication gives them to its databases, unless the cluster's postgresql.conf sets "
            "them. For any other copy, add them to that file."
        )
    if names := document.get("md5"):
        yield (
            "These roles have MD5 passwords, which pgha does not accept: "
            f"{format_names(names)}. Set "
            "them again: inv user.passwords"
        )
    if names := document.get("tablespaces"):
        yield (
            "Objects from these tablespaces are now in the default tablespace: "
            f"{format_names(names)}."
        )
    if provider := document.get("provider"):
        yield f"The roles of {provider} are created without login or attributes."
    if names := [n for n in document.get("other_databases", ()) if n not in BUILT_IN]:
        yield f"These databases are not copied: {format_names(names)}."
    for each in document["databases"]:
        for kind, skipped in (
            ("schemas", each.get("excluded_schemas")),
            ("extensions", each.get("excluded_extensions")),
            ("event triggers", each.get("excluded_triggers")),
        ):
            if skipped:
                yield f"These {kind} of {each['name']} are not copied: {format_names(skipped)}."
        if locale := each.get("money"):
            yield (
                f"{each['name']} has columns of the type money, which show the right amounts only "
                f"with lc_monetary = '{locale}'."
            )
