"""`undo`: write the SQL file, and let it check itself against the live database."""

from __future__ import annotations

import re
import shlex
import shutil
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import BinaryIO

from pgha.cluster.context import Context
from pgha.cluster.procedures.databases.catalog import ask, on_primary, read_catalog
from pgha.cluster.procedures.databases.dump import whole_file
from pgha.cluster.procedures.databases.transfer import streaming
from pgha.cluster.procedures.undo import helper
from pgha.cluster.verbs import VerbError
from pgha.commands import session
from pgha.errors import CommandFailed, Failed, Refused, Unreachable, Usage
from pgha.hosts.host import Stream, last_lines
from pgha.operations.databases.catalog import check_name
from pgha.operations.databases.psql import PSQL
from pgha.operations.execute import StepDone
from pgha.operations.restore.recovery_target import moment_of
from pgha.protocol import verbs
from pgha.protocol.undo import TABLE_CHANGED

_OID = "SELECT oid FROM pg_database WHERE datname = current_database()"
_MESSAGE = re.compile(r"^(?:(WARNING|ERROR):  (\w{5}): |HINT:  )(.*)", re.MULTILINE)


@dataclass(frozen=True)
class UndoFile:
    """file: None if it went into a stream. notes: what it restores. warnings: the conflicts and
    triggers that the live database has now. conflicts: a CSV file with all of them, if any."""

    database: str
    xid: int
    file: Path | None
    notes: tuple[str, ...]
    warnings: tuple[str, ...]
    conflicts: Path | None = None


def undo(
    context: Context,
    database: str,
    xid: int | str,
    file: Path | str | BinaryIO,
    *,
    triggers: bool | None,
    force: bool,
) -> UndoFile:
    """Raises Usage, Refused, Failed. No lock is needed, since nothing is changed."""
    check_name(database, but=("template0",))
    if not re.fullmatch(r"[0-9]{1,20}", str(xid)):
        raise Usage(f"Invalid transaction ID {xid!r}.", next=f"inv changes {shlex.quote(database)}")
    helper.require_repository(context)
    with tempfile.TemporaryFile() as conflicts:
        if not isinstance(file, Path | str):
            said = _write(context, database, xid, file, conflicts, triggers)
            return UndoFile(database, int(xid), None, *said)
        with whole_file(Path(file), force=force) as out:
            said = _write(context, database, xid, out, conflicts, triggers)
        listed = _keep(conflicts, Path(file), force=force)
        return UndoFile(database, int(xid), Path(file), *said, listed)


def _keep(conflicts: BinaryIO, script: Path, *, force: bool) -> Path | None:
    """Write the conflicts next to the script. An earlier list may have someone's notes in it."""
    conflicts.seek(0)
    if not (script.is_file() and conflicts.readline() and conflicts.read(1)):
        return None
    names = (script.with_suffix(f".conflicts{f'-{n}' * (n > 1)}.csv") for n in count(1))
    path = next(each for each in names if force or not each.exists())
    conflicts.seek(0)
    with whole_file(path, force=force) as out:
        shutil.copyfileobj(conflicts, out)
    return path


def _write(
    context: Context,
    database: str,
    xid: int | str,
    out: BinaryIO,
    conflicts: BinaryIO,
    triggers: bool | None,
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the notes and the warnings. `out` gets nothing if the undo is refused."""
    psql, target = on_primary(context), moment_of(f"xid:{xid}")
    read_catalog(context, psql).database(database)
    oid, origin = int(ask(context, psql, _OID, database)), helper.locate(context, target)
    backups, choice = helper.backups_of(context, origin), {True: "on", False: "off", None: ""}
    call = verbs.Undo(backups, oid, int(target.value), origin.stop or 0, choice[triggers])
    with tempfile.TemporaryFile() as script:
        try:
            answer = helper.run(context, f"Prepare to undo {xid}", origin, call, script.write)
        except VerbError as error:
            if error.code == "inexact":
                raise _inexact(database, xid, error.sentence) from error
            raise
        except OSError as error:
            raise Failed(
                f"Could not write to {tempfile.gettempdir()}: {error.strerror}."
            ) from error
        warnings = _check(context, database, xid, script, conflicts)
        script.seek(0)
        shutil.copyfileobj(script, out)
    out.flush()
    return tuple(answer["notes"]), warnings


def _check(
    context: Context, database: str, xid: int | str, script: BinaryIO, conflicts: BinaryIO
) -> tuple[str, ...]:
    """Run the file's checks, which write only to temporary tables. Raises Refused."""
    psql, options = on_primary(context), session.options(superuser=False, search_path=None)
    variables = ("check_only=on", "list_conflicts=on", "VERBOSITY=verbose")
    words = (f"PGOPTIONS={options}", *PSQL, *(f"--set={each}" for each in variables))
    step = psql.step("Check for conflicts", psql.program(database, *words, stdin=""))
    context.listener.started(step)
    script.seek(0)
    with ThreadPoolExecutor(1) as pool, streaming(context, step) as stream:
        feeding = pool.submit(_feed, stream, script)
        while piece := stream.read():
            conflicts.write(piece)
        feeding.result()
        result = stream.end()
    messages = _MESSAGE.findall(result.stderr)
    for _, code, text in messages:
        if code == TABLE_CHANGED:
            raise _inexact(database, xid, text)
    context.listener.finished(StepDone(step, result.seconds))
    warnings = tuple(text for level, _, text in messages if level == "WARNING")
    why = [text for level, _, text in messages if level != "WARNING"] or last_lines(result.stderr)
    failure = f"The file could not be checked against the live database: {' '.join(why)}"
    return (*warnings, failure) if result.status else warnings


def _feed(stream: Stream, script: BinaryIO) -> None:
    # If psql stops reading, its exit status and its messages say why.
    with suppress(CommandFailed, Unreachable):
        try:
            while piece := script.read(1 << 16):
                stream.write(piece)
        finally:
            stream.eof()


def _inexact(database: str, xid: int | str, why: str) -> Refused:
    return Refused(
        f"Transaction {xid} cannot be undone exactly: {why}. No file was written.",
        details=("To recover the rows by hand, dump the earlier state from the backups.",),
        next=f"inv db.dump {shlex.quote(database)} before-{xid}.dump --at before:{xid}",
    )
