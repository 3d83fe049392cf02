"""Disables subscriptions and jobs in a restored copy, and reports what was not restored.

Both run after the promotion, on a server that admits no clients and starts no background worker. A
copy that kept its subscriptions would consume rows from the publisher that the original then never
receives.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from pgha.messages.shown import format_list
from pgha.node.backup.databases import (
    Database,
    Sql,
    allowing_connections,
    list_databases,
    quote_identifier,
    quote_literal,
    read_inventory,
)
from pgha.node.contents.libraries import unloadable_libraries
from pgha.protocol.contents import DatabaseContents, Inventory

__all__ = ["Sql", "disable_background_activity", "restore_warnings"]

INSTALL_HINT = "Add its package to EXTRA_PACKAGES, then run inv build and inv apply."

_CHANGED_COLLATIONS = """FROM (
  SELECT format('DATABASE %I REFRESH COLLATION', datname), datcollversion,
    pg_database_collation_actual_version(oid) FROM pg_database WHERE datname = current_database()
  UNION ALL SELECT format('COLLATION %s.%I REFRESH', collnamespace::regnamespace, collname),
    collversion, pg_collation_actual_version(oid) FROM pg_collation
  WHERE oid IN (SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass)
  OFFSET 0) found (what, old, new) WHERE old <> new"""


@dataclass(frozen=True)
class Scheduler:
    """A job scheduler that keeps one table row for each job.

    product: the extension that owns the table, or else the table's schema.
    table: the table's name.
    key: the column that identifies a job.
    label: the column that names a job.
    switch: the column that enables a job.
    on: the SQL value of `switch` for an enabled job.
    off: the SQL value of `switch` for a disabled job.
    jobs: an SQL condition that selects the rows to disable.
    title: the scheduler's name in messages, if it differs from `product`.
    """

    product: str
    table: str
    key: str
    label: str
    switch: str
    on: str = "true"
    off: str = "false"
    jobs: str = "true"
    title: str = ""


SCHEDULERS = (
    Scheduler("pg_cron", "job", "jobid", "jobname", "active"),
    Scheduler("pgagent", "pga_job", "jobid", "jobname", "jobenabled", title="pgAgent"),
    Scheduler("timetable", "chain", "chain_id", "chain_name", "live", title="pg_timetable"),
    # Jobs with an ID below 1000 are TimescaleDB's own housekeeping.
    Scheduler(
        *("timescaledb", "bgw_job", "id", "application_name", "scheduled"),
        jobs="id >= 1000",
        title="TimescaleDB",
    ),
    Scheduler(
        *("pg_partman", "part_config", "parent_table", "parent_table", "automatic_maintenance"),
        on="'on'",
        off="'off'",
    ),
)
# Libraries whose background workers cannot be disabled by changing a table.
WORKERS = ("pg_squeeze", "pglogical_ticker", "pg_net", "powa")


def disable_background_activity(sql: Sql) -> tuple[str, ...]:
    """Disable subscriptions and scheduled jobs in every database.

    Return messages for the operator: what was disabled, with the SQL that enables it again, and
    what is still enabled.

    Raises Failed.
    """
    home, found = list_databases(sql)
    said = list[str]()
    for database in (each for each in found if each.valid):
        with allowing_connections(database, home):
            sentences = (*_detach_subscriptions(database), *_disable_schedulers(database))
        said += (f"Database {database}: {sentence}" for sentence in sentences)
    return (*said, *_background_worker_warnings(home))


_IN_CURRENT_DATABASE = "subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())"
# A table that is still being synchronized may have its own slot at the publisher. The slot's name
# consists of numbers that the copy shares with the original, and DROP SUBSCRIPTION drops that slot
# even with `slot_name = NONE`. So the table is removed from the copy's subscription, as is the
# replication origin that would keep a later REFRESH from copying it.
_UNSYNCED = "srsubstate NOT IN ('r', 's')"
_DETACH = f"""DO $$ DECLARE name name; BEGIN
 FOR name IN SELECT subname FROM pg_subscription WHERE {_IN_CURRENT_DATABASE} LOOP
  EXECUTE format('ALTER SUBSCRIPTION %I DISABLE', name);
  EXECUTE format('ALTER SUBSCRIPTION %I SET (slot_name = NONE)', name);
 END LOOP;
 PERFORM pg_replication_origin_drop(roname) FROM pg_replication_origin WHERE roname IN
  (SELECT format('pg_%s_%s', srsubid, srrelid) FROM pg_subscription_rel WHERE {_UNSYNCED});
 DELETE FROM pg_subscription_rel WHERE {_UNSYNCED};
END $$;"""


def _detach_subscriptions(database: Database) -> Iterator[str]:
    """Disable the subscriptions, detach them from their slots, and yield a message for each.

    Otherwise DROP SUBSCRIPTION in the copy would drop the original's slot.
    """
    columns = ("oid", "subname", "subenabled", "subslotname")
    found = database.select(
        columns, f"FROM pg_subscription WHERE {_IN_CURRENT_DATABASE} ORDER BY subname"
    )
    if not found:
        return
    unsynced = database.select(
        ("srsubid", "nspname", "relname"),
        "FROM pg_subscription_rel JOIN pg_class c ON c.oid = srrelid"
        f" JOIN pg_namespace n ON n.oid = relnamespace WHERE {_UNSYNCED}"
        " AND relkind <> 'S' ORDER BY nspname, relname",  # PostgreSQL 19 also lists sequences.
    )
    database.run(_DETACH)
    for oid, name, enabled, slot in found:
        what, alter = (
            f"subscription {quote_identifier(name)}",
            f"ALTER SUBSCRIPTION {quote_identifier(name)}",
        )
        if slot:
            back = f"{alter} SET (slot_name = {quote_literal(slot)});"
            back += f" {alter} ENABLE;" if enabled == "true" else ""
            yield _detached_message(what, enabled == "true", back)
        if tables := [
            _qualified_name(schema, table) for of, schema, table in unsynced if of == oid
        ]:
            yield (
                f"{what} had not finished copying {format_list(tables)}. After enabling "
                f"it, truncate those tables and run: {alter} REFRESH PUBLICATION;"
            )


def _detached_message(subject: str, was_on: bool, undo_sql: str) -> str:
    state = "is disabled and detached" if was_on else "was already disabled and is now detached"
    return (
        f"{subject} {state} from its slot. A slot serves one subscriber, so undo this only if the "
        f"original is gone: {undo_sql}"
    )


_TABLES = """FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
 JOIN pg_roles r ON r.oid = relowner
 LEFT JOIN pg_depend d ON (classid, objid, deptype) = ('pg_class'::regclass, c.oid, 'e')
 LEFT JOIN pg_extension e ON e.oid = refobjid
 WHERE relkind = 'r' AND (coalesce(extname, nspname), relname, true) IN ({}) ORDER BY nspname"""
_HAS_COLUMN = "EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attname = '{}')"


def _disable_schedulers(database: Database) -> Iterator[str]:
    """Disable the jobs of all known schedulers, in whichever schema, and yield messages."""
    known = {(s.product, s.table): s for s in SCHEDULERS}
    wanted = [(s.product, s.table, s.switch) for s in SCHEDULERS]
    wanted.append(("pglogical", "subscription", "sub_enabled"))
    rows = ", ".join(f"('{p}', '{t}', {_HAS_COLUMN.format(c)})" for p, t, c in wanted)
    columns = ("coalesce(extname, nspname)", "nspname", "relname", "rolsuper")
    for product, schema, name, trusted in database.select(columns, _TABLES.format(rows)):
        table, scheduler = _qualified_name(schema, name), known.get((product, name))
        if scheduler is None:
            yield from _detach_pglogical(database, table) if trusted == "true" else ()
        elif trusted == "true":
            yield from _disable_jobs(database, scheduler, table)
        else:
            # An UPDATE would run the table owner's constraints and triggers as the superuser.
            yield (
                f"the jobs of {scheduler.title or product} are still enabled, because no superuser "
                f"owns their table. As its owner, run: UPDATE {table} SET {scheduler.switch} = "
                f"{scheduler.off};"
            )


def _disable_jobs(database: Database, scheduler: Scheduler, table: str) -> Iterator[str]:
    """Disable a scheduler's enabled jobs, and yield the SQL that enables exactly those again."""
    key, switch = scheduler.key, scheduler.switch
    running = f"WHERE {switch} = {scheduler.on} AND {scheduler.jobs}"
    jobs = database.select((key, scheduler.label), f"FROM {table} {running} ORDER BY {key}")
    if not jobs:
        return
    database.run(f"UPDATE {table} SET {switch} = {scheduler.off} {running};")
    names = [quote_identifier(label) if label else f"number {number}" for number, label in jobs]
    keys = ", ".join(quote_literal(number) for number, _ in jobs)
    yield (
        f"{_count_with_verb(len(jobs), f'{scheduler.title or scheduler.product} job')} disabled: "
        f"{format_list(names)}. To undo this, run: UPDATE {table} SET {switch} = "
        f"{scheduler.on} WHERE {key} IN ({keys});"
    )


def _detach_pglogical(database: Database, table: str) -> Iterator[str]:
    """Disable and detach pglogical's subscriptions, and yield a message for each.

    They must have a slot name, so they get the name of a slot that does not exist.
    """
    attached = "WHERE sub_slot_name <> 'detached'"
    columns = ("sub_id", "sub_name", "sub_enabled", "sub_slot_name")
    found = database.select(columns, f"FROM {table} {attached} ORDER BY sub_name")
    database.run(f"UPDATE {table} SET sub_enabled = false, sub_slot_name = 'detached' {attached};")
    for number, name, enabled, slot in found:
        back = f"UPDATE {table} SET sub_slot_name = {quote_literal(slot)} WHERE sub_id = {number};"
        if enabled == "true":
            back += f" SELECT pglogical.alter_subscription_enable({quote_literal(name)});"
        yield _detached_message(
            f"pglogical's subscription {quote_identifier(name)}", enabled == "true", back
        )


def _background_worker_warnings(home: Database) -> Iterator[str]:
    ((loaded,),) = home.select(("current_setting('shared_preload_libraries')",), "")
    names = {name.strip(' "').rpartition("/")[2].removesuffix(".so") for name in loaded.split(",")}
    for name in (name for name in WORKERS if name in names):
        yield (
            f"{name} is still enabled and may run background jobs. To stop it, remove it from the "
            "restored cluster's shared_preload_libraries."
        )


def restore_warnings(sql: Sql) -> tuple[str, ...]:
    """Return messages on what the restore did not bring back or left unusable.

    Raises Failed.
    """
    found, said = read_inventory(sql), list[str]()
    for database in found.databases:
        name = quote_identifier(database.name)
        if not database.valid:
            said.append(
                f"Database {name} is invalid, because DROP DATABASE had started. Restore to an "
                "earlier point in time to recover it."
            )
        sentences = (
            *_unlogged_warnings(database),
            *_prepared_transaction_warnings(found, database.name),
        )
        said += (f"Database {name}: {sentence}" for sentence in sentences)
    said += _collation_warnings(sql)
    return (*said, *(f"{each.message} {INSTALL_HINT}" for each in unloadable_libraries(found)))


def _collation_warnings(sql: Sql) -> Iterator[str]:
    """Yield a message for each database whose collations have other versions in this image."""
    home, found = list_databases(sql)
    for database in (each for each in found if each.valid):
        with allowing_connections(database, home):
            changed = database.select(("what", "old", "new"), _CHANGED_COLLATIONS)
        if changed:
            versions = format_list(sorted({f"{old} to {new}" for _, old, new in changed}))
            refresh = " ".join(f"ALTER {what} VERSION;" for what, _, _ in changed)
            yield (
                f"Database {database}: the collation version has changed from {versions}, so text "
                f"indexes may miss rows. In that database, run: REINDEX DATABASE; {refresh}"
            )


def _unlogged_warnings(database: DatabaseContents) -> Iterator[str]:
    for is_sequence, noun, fate in (
        (False, "table", "empty after the restore"),
        (True, "sequence", "reset"),
    ):
        found = (each for each in database.unlogged if each.is_sequence == is_sequence)
        if names := [_qualified_name(each.schema, each.name) for each in found]:
            yield (
                f"{_count_with_verb(len(names), f'unlogged {noun}')} {fate}, because backups "
                "do not include "
                f"unlogged data: {format_list(names)}."
            )


def _prepared_transaction_warnings(found: Inventory, database: str) -> Iterator[str]:
    if names := [quote_literal(each.gid) for each in found.prepared if each.database == database]:
        yield (
            f"{_count_with_verb(len(names), 'prepared transaction')} left open: "
            f"{format_list(names)}. Each keeps its locks and holds back VACUUM until "
            "COMMIT PREPARED or ROLLBACK PREPARED."
        )


def _qualified_name(schema: str, name: str) -> str:
    return f"{quote_identifier(schema)}.{quote_identifier(name)}"


def _count_with_verb(number: int, noun: str) -> str:
    """Return `1 job is` or `2 jobs are`."""
    return f"1 {noun} is" if number == 1 else f"{number} {noun}s are"
