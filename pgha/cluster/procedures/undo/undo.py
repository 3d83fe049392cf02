"""`undo`: write the SQL file, and let it check itself against the live database."""

from __future__ import annotations

import re
import shlex
import shutil
import tempfile
from dataclasses import dataclass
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
from pgha.hosts.host import last_lines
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
    triggers that the live database has now."""

    database: str
    xid: int
    file: Path | None
    notes: tuple[str, ...]
    warnings: tuple[str, ...]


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
    if not isinstance(file, Path | str):
        return UndoFile(database, int(xid), None, *_write(context, database, xid, file, triggers))
    with whole_file(Path(file), force=force) as out:
        return UndoFile(
            database, int(xid), Path(file), *_write(context, database, xid, out, triggers)
        )


def _write(
    context: Context, database: str, xid: int | str, out: BinaryIO, triggers: bool | None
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
        warnings = _check(context, database, xid, script)
        script.seek(0)
        shutil.copyfileobj(script, out)
    out.flush()
    return tuple(answer["notes"]), warnings


def _check(context: Context, database: str, xid: int | str, script: BinaryIO) -> tuple[str, ...]:
    """Run the file's checks, which write only to temporary tables. Raises Refused."""
    psql, options = on_primary(context), session.options(superuser=False, search_path=None)
    words = (f"PGOPTIONS={options}", *PSQL, "--set=check_only=on", "--set=VERBOSITY=verbose")
    step = psql.step("Check for conflicts", psql.program(database, *words, stdin=""))
    context.listener.started(step)
    script.seek(0)
    with streaming(context, step) as stream:
        try:
            while piece := script.read(1 << 16):
                stream.write(piece)
        except (CommandFailed, Unreachable):
            pass  # psql has stopped reading. Its exit status and its messages say why.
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


def _inexact(database: str, xid: int | str, why: str) -> Refused:
    return Refused(
        f"Transaction {xid} cannot be undone exactly: {why}. No file was written.",
        details=("To recover the rows by hand, dump the earlier state from the backups.",),
        next=f"inv db.dump {shlex.quote(database)} before-{xid}.dump --at before:{xid}",
    )
