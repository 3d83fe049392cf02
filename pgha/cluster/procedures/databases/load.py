"""`db.load`: stream a dump from a file or a pipe into a database on the primary."""

from __future__ import annotations

import json
import shlex
import time
from contextlib import nullcontext
from dataclasses import dataclass, replace
from pathlib import Path
from typing import BinaryIO

from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context
from pgha.cluster.procedures.databases.catalog import psql_on_primary, query_value, read_catalog
from pgha.cluster.procedures.databases.dump_file import Dump, open_dump
from pgha.cluster.procedures.databases.transfer import (
    ProgressMeter,
    cleanup_on_error,
    open_step_stream,
)
from pgha.commands.postgres import quote_identifier
from pgha.hosts.host import raise_for_status
from pgha.limits import DATABASE_S
from pgha.messages.errors import CommandFailed, Failed
from pgha.messages.program_output import error_lines
from pgha.operations import policies
from pgha.operations.databases import load as plans
from pgha.operations.databases.catalog import DatabaseEntry, check_name, locale_options, unused_name
from pgha.operations.databases.psql import Psql
from pgha.operations.execute import Outcome, StepDone, after_steps
from pgha.operations.plan import Plan, Step, stages
from pgha.programs.load.job import ACCEPT_FLAG, NEXT
from pgha.settings.locales import database_locale
from pgha.status.state import ClusterState


@dataclass(frozen=True)
class _Target:
    """The database that a load replaces.

    psql: builds commands for the primary.
    found: the database's catalog entry.
    aside: the name under which the current database will be kept.
    """

    psql: Psql
    found: DatabaseEntry
    aside: str


def load(
    context: Context,
    name: str,
    file: Path | str | BinaryIO,
    *,
    accept_no_footer: bool,
    locale: str | None,
    dry_run: bool,
    confirm: Confirm | None,
) -> Outcome:
    """Replace a database's contents with a dump, either completely or not at all."""
    check_name(name)
    if locale is not None:
        locale = database_locale(locale, context.settings.locales)
    lock = nullcontext() if dry_run else context.changing.locked_for_all("db.load")
    with open_dump(file) as dump, lock:
        return _load(context, name, dump, accept_no_footer, locale, dry_run, confirm)


def _load(
    context: Context,
    name: str,
    dump: Dump,
    accept_no_footer: bool,
    locale: str | None,
    dry_run: bool,
    confirm: Confirm | None,
) -> Outcome:
    changing, begun, seen = context.changing, time.monotonic(), list[_Target]()

    def target(state: ClusterState) -> _Target:
        psql = psql_on_primary(context, state)
        catalog = read_catalog(context, psql)
        suffix = time.strftime("_before_%Y%m%d_%H%M%S", time.gmtime())
        aside = unused_name(name, suffix, catalog.databases)
        found = catalog.database(name)
        found = replace(found, locale=locale_options(locale)) if locale else found
        seen.append(_Target(psql, found, aside))
        return seen[-1]

    def prepare(state: ClusterState) -> Plan:
        it = target(state)
        return plans.prepare(it.found, it.psql, has_objects=_has_objects(context, it.psql, name))

    def switch(state: ClusterState) -> Plan:
        it = target(state)
        return plans.plan_database_swap(it.found, it.aside, it.psql, state)

    first = changing.change(policies.DB_LOAD, prepare, dry_run=dry_run, confirm=confirm, hold=False)
    psql, feed = seen[-1].psql, plans.load_dump_step(seen[-1].found, seen[-1].psql)
    job = plans.preamble(
        seen[-1].found, psql, dump.format, dump.tail, accepts_no_footer=accept_no_footer
    )
    remains = f"The temporary database {plans.staging_name(name)} remains until the next db.load."
    fed: tuple[StepDone, ...] = ()
    if dry_run:
        last = replace(first, plan=switch(first.state))
    else:
        with cleanup_on_error(context, psql.node.name, plans.drop_staging(name, psql), remains):
            done, notes = _stream_dump(context, feed, job, dump, name)
            fed = (done,)
            with after_steps((*first.done, *fed)):
                last = changing.change(policies.DB_LOAD, switch, dry_run=False, hold=False)
    plan = replace(
        first.plan,
        stages=(*first.plan.stages, *stages(feed), *last.plan.stages),
        notes=() if dry_run else (*notes, *_drop_old_database_if_empty(context, seen[-1])),
    )
    return Outcome(plan, (*first.done, *fed, *last.done), last.state, time.monotonic() - begun)


def _stream_dump(
    context: Context, step: Step, job: bytes, dump: Dump, name: str
) -> tuple[StepDone, list[str]]:
    """Stream the dump to the primary.

    Returns the finished step, and notes on anything that the load omitted or changed.
    """
    listener = context.changing.guarded()
    listener.started(step)
    meter = ProgressMeter(listener, name, dump.size_bytes)
    try:
        with open_step_stream(context, step) as stream:
            stream.write(job)
            for piece in dump.pieces:
                stream.write(piece)
                meter.add(piece)
            meter.end()
            stream.eof()
            notes = b"".join(iter(stream.read, b""))
            raise_for_status(step.node, step.commands()[0], stream.end())
    except CommandFailed as error:
        why, _, suggested = error.stderr.partition(f"\n{NEXT}")
        message = f"The dump could not be loaded, and {name} is unchanged."
        failure = Failed(message, details=error_lines(why), next=suggested.strip())
        failure.again = (ACCEPT_FLAG,) if ACCEPT_FLAG in why else None
        raise failure from None
    done = StepDone(step, meter.seconds)
    listener.finished(done)
    return done, json.loads(notes)


def _has_objects(context: Context, psql: Psql, database: str) -> bool:
    return query_value(context, psql, plans.HAS_OBJECTS, database) != "f"


def _drop_old_database_if_empty(context: Context, target: _Target) -> tuple[str, ...]:
    """Drop the previous database if it is still empty; otherwise return a note that names it."""
    psql, aside = target.psql, target.aside
    if _has_objects(context, psql, aside):
        return (
            f"The previous contents of {target.found.name} are now in the database {aside}. "
            f"To delete it: inv db.delete {shlex.quote(aside)}",
        )
    drop = psql.run(f"DROP DATABASE {quote_identifier(aside)} WITH (FORCE)")
    context.access.reach.host(psql.node.name).run(drop, timeout_s=DATABASE_S)
    return ()
