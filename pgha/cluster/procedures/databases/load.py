"""`db.load`: a dump from a file or a pipe, streamed to the primary."""

from __future__ import annotations

import inspect
import os
import shlex
import time
import zlib
from contextlib import nullcontext
from dataclasses import dataclass, replace
from pathlib import Path
from typing import BinaryIO

from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context
from pgha.cluster.procedures.databases.catalog import ask, on_primary, read_catalog
from pgha.cluster.procedures.databases.transfer import Meter, cleaned_up, streaming
from pgha.commands import load_filter
from pgha.commands.postgres import quote_identifier
from pgha.errors import CommandFailed, Failed, Usage
from pgha.hosts.host import judge, last_lines
from pgha.limits import DATABASE_S
from pgha.operations.databases import load as plans
from pgha.operations.databases.catalog import DatabaseEntry, check_name, unused_name
from pgha.operations.databases.psql import Psql
from pgha.operations.execute import Outcome, StepDone, after
from pgha.operations.plan import Plan, Step, stages
from pgha.status.state import ClusterState

_PIECE_BYTES = 256 * 1024
_TAKES = "db.load takes pg_dump's custom format or SQL, gzipped or not."


@dataclass(frozen=True)
class _Dump:
    """head: what was read of the file already."""

    file: BinaryIO
    head: bytes
    format: plans.Format
    size_bytes: int | None


@dataclass(frozen=True)
class _Target:
    """aside: what the present database will be called."""

    psql: Psql
    found: DatabaseEntry
    aside: str


def load(
    context: Context,
    name: str,
    file: Path | str | BinaryIO,
    *,
    dry_run: bool,
    confirm: Confirm | None,
) -> Outcome:
    """Load the dump, whole or not at all."""
    check_name(name)
    try:
        opened = open(file, "rb") if isinstance(file, Path | str) else nullcontext(file)  # noqa: SIM115
    except OSError as error:
        raise Usage(f"{file} cannot be read: {error.strerror}.") from None
    with opened as source:
        if source.isatty():
            raise Usage("A dump is not read from a terminal: name a file, or use a pipe.")
        head = _read(source)
        is_file = isinstance(file, Path | str) and os.path.isfile(file)
        size_bytes = os.fstat(source.fileno()).st_size if is_file else None
        dump = _Dump(source, head, format_of(head), size_bytes)
        with nullcontext() if dry_run else context.changing.locked_for_all("db.load"):
            return _load(context, name, dump, dry_run, confirm)


def format_of(head: bytes) -> plans.Format:
    """Tell a dump's format by its first bytes. Raises Usage for what is none that we take."""
    gzipped = head.startswith(b"\x1f\x8b")
    try:
        start = zlib.decompressobj(wbits=31).decompress(head, 4096) if gzipped else head[:4096]
    except zlib.error:
        raise Usage("The dump's gzip data are damaged. Nothing was changed.") from None
    if not start:
        raise Usage("The dump is empty. Nothing was changed.")
    custom = start.startswith(b"PGDMP")
    if not custom and b"\0" in start:
        raise Usage(f"This is no dump that can be loaded. {_TAKES}")
    return plans.Format(custom, gzipped)


def _load(
    context: Context, name: str, dump: _Dump, dry_run: bool, confirm: Confirm | None
) -> Outcome:
    changing, begun, seen = context.changing, time.monotonic(), list[_Target]()

    def target(state: ClusterState) -> _Target:
        psql = on_primary(context, state)
        catalog = read_catalog(context, psql)
        suffix = time.strftime("_before_%Y%m%d_%H%M%S", time.gmtime())
        aside = unused_name(name, suffix, catalog.databases)
        seen.append(_Target(psql, catalog.database(name), aside))
        return seen[-1]

    def prepare(state: ClusterState) -> Plan:
        it = target(state)
        return plans.prepare(it.found, it.psql, has_objects=_has_objects(context, it.psql, name))

    def switch(state: ClusterState) -> Plan:
        it = target(state)
        return plans.switch(it.found, it.aside, it.psql, state)

    first = changing.change("db.load", prepare, dry_run=dry_run, confirm=confirm, hold=False)
    psql, feed = seen[-1].psql, plans.feed(seen[-1].found, seen[-1].psql, dump.format)
    remains = f"The database {plans.staging_name(name)} is left over; the next load drops it."
    fed: tuple[StepDone, ...] = ()
    if dry_run:
        last = replace(first, plan=switch(first.state))
    else:
        with cleaned_up(context, psql.node.name, plans.drop_staging(name, psql), remains):
            fed = (_feed(context, feed, dump, name),)
            with after((*first.done, *fed)):
                last = changing.change("db.load", switch, dry_run=False, hold=False)
    plan = replace(
        first.plan,
        stages=(*first.plan.stages, *stages(feed), *last.plan.stages),
        notes=() if dry_run else _keep_or_drop(context, seen[-1]),
    )
    return Outcome(plan, (*first.done, *fed, *last.done), last.state, time.monotonic() - begun)


def _feed(context: Context, step: Step, dump: _Dump, name: str) -> StepDone:
    listener = context.changing.guarded()
    listener.started(step)
    meter, piece = Meter(listener, name, dump.size_bytes), dump.head
    try:
        with streaming(context, step) as stream:
            stream.write(plans.preamble(inspect.getsource(load_filter)))
            while piece:
                stream.write(piece)
                meter.add(piece)
                piece = _read(dump.file)
            meter.end()
            judge(step.node, step.commands()[0], stream.end())
    except CommandFailed as error:
        raise Failed(
            f"The dump could not be loaded, and {name} is as it was.",
            details=last_lines(error.stderr.replace("psql:<stdin>:", "line ")),
        ) from None
    done = StepDone(step, meter.seconds)
    listener.finished(done)
    return done


def _read(file: BinaryIO) -> bytes:
    try:
        return file.read(_PIECE_BYTES)
    except OSError as error:
        raise Failed(f"The dump cannot be read: {error.strerror}. Nothing was loaded.") from None


def _has_objects(context: Context, psql: Psql, database: str) -> bool:
    return ask(context, psql, plans.HAS_OBJECTS, database) != "f"


def _keep_or_drop(context: Context, target: _Target) -> tuple[str, ...]:
    """Drop the old database if it is empty even now; else return the note that names it."""
    psql, aside = target.psql, target.aside
    if _has_objects(context, psql, aside):
        return (
            f"What {target.found.name} had is now the database {aside}. "
            f"To delete it: inv db.delete {shlex.quote(aside)}",
        )
    drop = psql.run(f"DROP DATABASE {quote_identifier(aside)} WITH (FORCE)")
    context.access.reach.host(psql.node.name).run(drop, timeout_s=DATABASE_S)
    return ()
