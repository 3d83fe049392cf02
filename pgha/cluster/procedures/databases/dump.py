"""`db.dump`: pg_dump on the primary, streamed into a file or a pipe."""

from __future__ import annotations

import os
import secrets
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

from pgha.advice import AGAIN
from pgha.cluster.context import Context
from pgha.cluster.procedures.databases.catalog import on_primary, read_catalog
from pgha.cluster.procedures.databases.transfer import Meter, cleaned_up, streaming
from pgha.errors import Failed, Refused, Usage
from pgha.hosts.host import last_lines
from pgha.operations.databases.catalog import check_name
from pgha.operations.execute import StepDone
from pgha.operations.plan import Plan, stages


@dataclass(frozen=True)
class Dumped:
    """file: None if the dump went into a stream."""

    database: str
    file: Path | None
    size_bytes: int
    seconds: float


def dump(context: Context, name: str, file: Path | str | BinaryIO, *, force: bool) -> Dumped:
    """Write the dump. It takes no lock, since it changes nothing."""
    check_name(name, but=("template0",))
    if not isinstance(file, Path | str):
        return Dumped(name, None, *_write(context, name, file))
    with whole_file(Path(file), force=force) as opened:
        return Dumped(name, Path(file), *_write(context, name, opened))


def _write(context: Context, name: str, file: BinaryIO) -> tuple[int, float]:
    """Return the bytes and the seconds."""
    if file.isatty():
        raise Usage("Cannot write a binary dump to a terminal. Specify a file or use a pipe.")
    psql, listener = on_primary(context), context.listener
    read_catalog(context, psql).database(name)
    called, node = f"pgha db.dump {secrets.token_hex(4)}", psql.node.name
    command = psql.program(name, "pg_dump", "--format=custom", called=called, dumps=True)
    step = psql.step(f"Run pg_dump on {node}", command)
    # Docker does not end a program with its client, and this one holds locks.
    end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = "
    remains = f"pg_dump may still be running on {node} (application_name '{called}')."
    listener.planned(Plan(f"Dump the database {name}", stages(step)))
    listener.started(step)
    meter = Meter(listener, name, None)
    with (
        cleaned_up(context, node, psql.run(f"{end}'{called}'"), remains),
        streaming(context, step) as stream,
    ):
        while piece := stream.read():
            _put(file, piece)
            meter.add(piece)
        if (result := stream.end()).status:
            details = last_lines(result.stderr)
            raise Failed(
                f"pg_dump failed on {node}: no dump was created.", next=AGAIN, details=details
            )
    meter.end()
    listener.finished(StepDone(step, meter.seconds))
    return meter.size_bytes, meter.seconds


def _put(file: BinaryIO, piece: bytes) -> None:
    try:
        file.write(piece)
        file.flush()
    except BrokenPipeError:
        raise
    except OSError as error:
        raise Failed(f"The dump cannot be written: {error.strerror}.") from None


@contextmanager
def whole_file(path: Path, *, force: bool) -> Iterator[BinaryIO]:
    """Yield a file of mode 0600 that gets this name only if the block ends well. A device or a
    named pipe is written to as it is. Raises Refused."""
    target, partial = Path(os.path.realpath(path)), None
    try:
        if path.exists() and not path.is_file():
            file = path.open("wb")
        else:
            _require_free(path, force=force)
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
                _require_free(path, force=force)
                partial.replace(target)
    except BrokenPipeError:
        raise
    except OSError as error:
        raise Failed(f"{path} cannot be written: {error.strerror}.") from None
    finally:
        if partial is not None:
            partial.unlink(missing_ok=True)


def _require_free(path: Path, *, force: bool) -> None:
    if path.exists() and not force:
        error = Refused(f"{path} already exists and was not overwritten.")
        error.again = ("--force",)
        raise error
