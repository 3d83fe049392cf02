"""`db.dump`: pg_dump on the primary or a temporary server, streamed into a file or a pipe."""

from __future__ import annotations

import os
import secrets
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path
from typing import BinaryIO

from pgha.cluster.context import Context
from pgha.cluster.plan_effects import announce_effects, read_effects
from pgha.cluster.procedures.backup.restore import parse_recovery_target
from pgha.cluster.procedures.databases.catalog import psql_on_primary, read_catalog
from pgha.cluster.procedures.databases.transfer import (
    ProgressMeter,
    cleanup_on_error,
    open_step_stream,
)
from pgha.cluster.procedures.undo import helper
from pgha.commands.dump import dump_options
from pgha.messages.advice import AGAIN
from pgha.messages.errors import Failed, Refused, Usage
from pgha.messages.program_output import error_lines
from pgha.messages.shown import format_size
from pgha.operations.databases.catalog import check_name
from pgha.operations.effects import Effect, Impact
from pgha.operations.execute import Listener, StepDone
from pgha.operations.plan import Plan, stages
from pgha.operations.restore.recovery_target import target_as_text
from pgha.protocol import verbs
from pgha.protocol.durability import sync_directory_if_supported
from pgha.protocol.recovery import missing_wal_message

_ONLY_TABLES = (
    "The dump omits views and incoming foreign keys of the selected tables. To load it into an "
    "empty database, also select the tables that they reference, or dump the whole database."
)


@dataclass(frozen=True)
class Dumped:
    """The result of `Cluster.db_dump`.

    database: the name of the database that was dumped.
    file: the dump's path; None if the dump was written to a stream.
    size_bytes: the dump's size.
    seconds: how long the dump took.
    notes: remarks for the user, such as the time that the data is from.
    effects: warnings about database contents that the dump does not preserve.
    """

    database: str
    file: Path | None
    size_bytes: int
    seconds: float
    notes: tuple[str, ...] = ()
    effects: tuple[Effect, ...] = ()

    def __str__(self) -> str:
        return (
            f"Dump of {self.database}: {format_size(self.size_bytes)} in {self.file or 'a stream'}."
        )


@dataclass(frozen=True)
class DumpSelection:
    """Selects the data and format of a dump.

    `Cluster.db_dump` documents the fields.
    """

    at: str | datetime | None = None
    tables: Sequence[str] = ()
    plain: bool = False
    life: str | None = None
    accept_loss: bool = False


def dump(
    context: Context,
    name: str,
    file: Path | str | BinaryIO,
    selection: DumpSelection,
    *,
    force: bool,
) -> Dumped:
    """Dump a database to a file or stream.

    No lock is taken, since nothing is changed.
    """
    check_name(name, but=("template0",))
    if isinstance(selection.tables, str):
        raise TypeError("tables must be a list of names, not a string.")
    if selection.at is None and (selection.life or selection.accept_loss):
        raise Usage("--life and --accept-loss require --at.")
    if isinstance(file, Path | str):
        with atomic_output_file(Path(file), force=force) as opened:
            return replace(dump(context, name, opened, selection, force=force), file=Path(file))
    if file.isatty() and not selection.plain:
        raise Usage("Cannot write a binary dump to a terminal. Specify a file or use a pipe.")
    made = (_dump_from_primary if selection.at is None else _dump_from_backup)(
        context, name, file, selection
    )
    return replace(made, notes=(*made.notes, _ONLY_TABLES)) if selection.tables else made


def _dump_from_backup(
    context: Context, name: str, file: BinaryIO, selection: DumpSelection
) -> Dumped:
    cluster, said, meter = (
        context.access.topology.cluster,
        context.listener.said,
        ProgressMeter(Listener(), name, None),
    )
    target = parse_recovery_target(
        cluster, target_as_text(selection.at or ""), selection.life, selection.accept_loss, said
    )
    origin = helper.locate_target(context, target)
    backups = helper.build_backups_argument(context, origin)
    call = verbs.DumpAt(backups, name, origin.stop or 0, list(selection.tables), selection.plain)

    def write(piece: bytes) -> None:
        _write_chunk(file, piece)
        meter.add(piece)

    answer = helper.run(context, f"Dump {name} as of {target}", origin, call, write)
    moment = (
        missing_wal_message(origin.lost, origin.moment)
        if origin.lost
        else f"The data is from {origin.moment}."
    )
    notes = (moment, *origin.notes, *answer["notes"])
    return Dumped(name, None, meter.size_bytes, meter.seconds, notes)


def _dump_from_primary(
    context: Context, name: str, file: BinaryIO, selection: DumpSelection
) -> Dumped:
    context.access.ensure_docker_access()
    state, listener = context.access.whole(patient=True), context.listener
    psql = psql_on_primary(context, state)
    read_catalog(context, psql).database(name)
    called, node = f"pgha db.dump {secrets.token_hex(4)}", psql.node.name
    options = dump_options(selection.tables, plain=selection.plain)
    command = psql.program(name, "pg_dump", *options, called=called, dumps=True)
    step = psql.step(f"Run pg_dump on {node}", command)
    # Docker does not kill a program when its client exits, and a leftover pg_dump would hold locks.
    end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = "
    remains = f"pg_dump may still be running on {node} (application_name '{called}')."
    effects = () if selection.tables else read_effects(context.access, state, Impact.DUMP, name)
    plan = Plan(f"Dump the database {name}", stages(step), effects=effects)
    announce_effects(listener, plan)
    listener.planned(plan)
    listener.started(step)
    meter = ProgressMeter(listener, name, None)
    with (
        cleanup_on_error(context, node, psql.run(f"{end}'{called}'"), remains),
        open_step_stream(context, step) as stream,
    ):
        while piece := stream.read():
            _write_chunk(file, piece)
            meter.add(piece)
        if (result := stream.end()).status:
            raise Failed(
                f"pg_dump of {name} failed on {node}: no dump was created.",
                next=AGAIN,
                details=error_lines(result.stderr),
            )
    meter.end()
    listener.finished(StepDone(step, meter.seconds))
    return Dumped(name, None, meter.size_bytes, meter.seconds, effects=effects)


def _write_chunk(file: BinaryIO, piece: bytes) -> None:
    try:
        file.write(piece)
        file.flush()
    except BrokenPipeError:
        raise
    except OSError as error:
        raise Failed(f"The dump cannot be written: {error.strerror}.") from None


@contextmanager
def atomic_output_file(path: Path, *, force: bool) -> Iterator[BinaryIO]:
    """Yield a temporary file (mode 0600), and rename it to `path` if the block succeeds.

    A device or a named pipe is written to directly.
    Raises Refused if the file exists without `force` or cannot be created, and Failed if writing
    fails.
    """
    target, partial = Path(os.path.realpath(path)), None
    try:
        if path.exists() and not path.is_file():
            file = path.open("wb")
        else:
            _refuse_to_overwrite(path, force=force)
            handle, name = tempfile.mkstemp(".partial", ".pgha-", target.parent)
            file, partial = os.fdopen(handle, "wb"), Path(name)
    except OSError as error:
        raise Refused(f"{path} cannot be written: {error.strerror}.") from None
    try:
        with file:
            yield file
            if partial is not None:
                file.flush()
                os.fsync(file.fileno())
                _refuse_to_overwrite(path, force=force)
                partial.replace(target)
                sync_directory_if_supported(target.parent)
    except BrokenPipeError:
        raise
    except OSError as error:
        raise Failed(f"{path} cannot be written: {error.strerror}.") from None
    finally:
        if partial is not None:
            partial.unlink(missing_ok=True)


def _refuse_to_overwrite(path: Path, *, force: bool) -> None:
    if path.exists() and not force:
        error = Refused(f"{path} already exists and was not overwritten.")
        error.again = ("--force",)
        raise error
