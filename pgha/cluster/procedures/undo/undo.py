"""The `undo` command: writes the SQL file, and runs the file's checks on the live database."""

from __future__ import annotations

import re
import shlex
import shutil
import tempfile
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from itertools import count
from pathlib import Path
from typing import BinaryIO

from pgha.cluster.context import Context
from pgha.cluster.procedures.databases.catalog import psql_on_primary, read_catalog
from pgha.cluster.procedures.databases.dump import atomic_output_file
from pgha.cluster.procedures.databases.transfer import open_step_stream
from pgha.cluster.procedures.undo import helper, selection
from pgha.cluster.verbs import VerbError
from pgha.commands import session
from pgha.hosts.host import Stream
from pgha.messages.advice import inv
from pgha.messages.errors import CommandFailed, Failed, Refused, Unreachable, Usage
from pgha.messages.program_output import error_lines
from pgha.operations.databases.catalog import check_name
from pgha.operations.databases.psql import PSQL
from pgha.operations.execute import StepDone
from pgha.operations.restore.recovery_target import parse_target
from pgha.protocol import verbs
from pgha.protocol.old_images import OldImage
from pgha.protocol.recovery import LATEST
from pgha.protocol.report import to_json
from pgha.protocol.results import UndoSummary
from pgha.protocol.undo import TABLE_CHANGED, Selection

_MESSAGE = re.compile(r"^(?:(WARNING|ERROR):  (\w{5}): |HINT:  )(.*)", re.MULTILINE)


@dataclass(frozen=True)
class UndoFile:
    """The SQL file that `Cluster.undo` wrote.

    database: the name of the database that the file is for.
    xid: the ID of the transaction that the file undoes; the first one's if there are several.
    file: the file's path; None if the SQL was written to a stream.
    notes: sentences on what the file restores, and what it does not.
    warnings: sentences on the conflicts and triggers that the live database has now.
    conflicts: the path of a CSV file that lists all conflicts; None if there are none, or if the
        SQL was written to a stream.
    count: how many transactions the file undoes.
    commits: each transaction's ID and commit time, in seconds since 1970. If there are more than
        ten, only the first and the last. Empty if the image does not report them.
    """

    database: str
    xid: int
    file: Path | None
    notes: tuple[str, ...]
    warnings: tuple[str, ...]
    conflicts: Path | None = None
    count: int = 1
    commits: tuple[tuple[int, float], ...] = ()

    def __str__(self) -> str:
        return (
            f"SQL that undoes transaction {self.xid} in {self.database}: {self.file or 'no file'}."
        )


@dataclass(frozen=True)
class Request:
    """The arguments of `Cluster.undo` that select the transactions and rows to undo.

    xids: transaction IDs and ranges, such as `7,12-15`; "" if only a time span selects.
    """

    database: str
    xids: str
    since: str | datetime | None
    until: str | datetime | None
    tables: Sequence[str]
    action: str
    column: str
    where: str

    @classmethod
    def from_arguments(
        cls,
        database: str,
        xid: int | str | Iterable[int] | None,
        since: str | datetime | None,
        until: str | datetime | None,
        tables: str | Sequence[str],
        *texts: str | None,
    ) -> Request:
        """Build a request from the arguments of `Cluster.undo`.

        texts: `action`, `column` and `where`, in this order.
        """
        xids = ",".join(map(str, [xid] if isinstance(xid, int | str) else xid or ()))
        named = (tables,) if isinstance(tables, str) else tables
        return cls(database, xids, since, until, named, *(each or "" for each in texts))

    def to_selection(self) -> Selection:
        """Validate the request, and return its `Selection` with `tables` still empty.

        Raises Usage.
        """
        selection.check_action(self.action)
        if not self.xids and not (self.since and self.tables):
            raise Usage(
                "Give transaction IDs, or a time span with --since and --table.",
                next=inv("changes", shlex.quote(self.database)),
            )
        if (self.where or self.column) and len(self.tables) != 1:
            raise Usage("--where and --column need exactly one --table.")
        if self.column and self.action == "deleted":
            raise Usage("--column selects updates, so it cannot go with --action deleted.")
        if self.until and not self.since:
            raise Usage("--until needs --since.")
        return Selection(
            selection.parse_xid_ranges(self.xids, self.database) if self.xids else (),
            *(selection.parse_time_span(self.since, self.until) if self.since else (0.0, 0.0)),
            action=self.action,
            column=self.column,
            where=self.where,
        )


def undo(
    context: Context,
    request: Request,
    file: Path | str | BinaryIO,
    *,
    triggers: bool | None,
    force: bool,
) -> UndoFile:
    """Write the SQL file that undoes the requested transactions.

    This takes no lock, because it does not change the cluster. Raises Usage, Refused, Failed.
    """
    check_name(request.database, but=("template0",))
    request.to_selection()
    helper.require_repository(context)
    with tempfile.TemporaryFile() as conflicts:
        if not isinstance(file, Path | str):
            return _write_checked_script(context, request, file, conflicts, triggers)
        with atomic_output_file(Path(file), force=force) as out:
            made = _write_checked_script(context, request, out, conflicts, triggers)
        return replace(
            made, file=Path(file), conflicts=_save_conflicts(conflicts, Path(file), force=force)
        )


def _save_conflicts(conflicts: BinaryIO, script: Path, *, force: bool) -> Path | None:
    """Save the conflicts as a CSV file next to the script, and return its path; None if none.

    An earlier CSV file may contain the user's notes, so it is replaced only with `force`.
    """
    conflicts.seek(0)
    if not (script.is_file() and conflicts.readline() and conflicts.read(1)):
        return None
    names = (script.with_suffix(f".conflicts{f'-{n}' * (n > 1)}.csv") for n in count(1))
    path = next(each for each in names if force or not each.exists())
    conflicts.seek(0)
    with atomic_output_file(path, force=force) as out:
        shutil.copyfileobj(conflicts, out)
    return path


def _write_checked_script(
    context: Context, request: Request, out: BinaryIO, conflicts: BinaryIO, triggers: bool | None
) -> UndoFile:
    """Generate the script, check it on the live database, and copy it to `out`.

    If the undo is refused, nothing is written to `out`.
    """
    choice = {True: "on", False: "off", None: ""}[triggers]
    with tempfile.TemporaryFile() as script:
        try:
            answer = _generate_script(context, request, choice, script.write)
        except VerbError as error:
            if error.code == "inexact":
                raise _inexact_refusal(request, error.sentence) from error
            raise
        except OSError as error:
            raise Failed(
                f"Could not write to {tempfile.gettempdir()}: {error.strerror}."
            ) from error
        warnings = _check_script(context, request, script, conflicts)
        script.seek(0)
        shutil.copyfileobj(script, out)
    out.flush()
    commits = tuple((xid, at) for xid, at in answer.get("commits", ()))
    xid = int(request.xids) if request.xids.isdecimal() else commits[0][0]
    notes, number = tuple(answer["notes"]), answer.get("count", 1)
    return UndoFile(request.database, xid, None, notes, warnings, None, number, commits)


def _generate_script(
    context: Context, request: Request, triggers: str, write: helper.Write
) -> UndoSummary:
    """Have the helper container generate the script, and pass the script to `write`."""
    database = request.database
    read_catalog(context, psql_on_primary(context)).database(database)
    catalog = selection.read_live_catalog(context, database)
    wanted = selection.resolve_tables(
        context, database, catalog, request.to_selection(), request.tables
    )
    # Gaps in the WAL are tolerated here, because the scan reports them.
    origin = helper.locate_target(context, LATEST, tolerates_gaps=True)
    call = verbs.UndoChanges(
        helper.build_backups_argument(context, origin), catalog, to_json(wanted), triggers
    )
    title = f"Prepare to undo {request.xids if request.xids.isdecimal() else 'the transactions'}"
    try:
        return helper.run(context, title, origin, call, write)
    except OldImage:
        if not request.xids.isdecimal() or wanted != Selection(wanted.ranges):
            raise
    origin = helper.locate_target(context, parse_target(f"xid:{request.xids}"))
    backups, xid = helper.build_backups_argument(context, origin), wanted.ranges[0][0]
    older = verbs.Undo(backups, catalog["database"], xid, origin.stop or 0, triggers)
    return helper.run(context, title, origin, older, write)


def _check_script(
    context: Context, request: Request, script: BinaryIO, conflicts: BinaryIO
) -> tuple[str, ...]:
    """Run the script's checks on the primary, and return their warnings.

    The checks write only to temporary tables. Raises Refused.
    """
    psql, options = psql_on_primary(context), session.options(superuser=False, search_path=None)
    variables = ("check_only=on", "list_conflicts=on", "VERBOSITY=verbose")
    words = (f"PGOPTIONS={options}", *PSQL, *(f"--set={each}" for each in variables))
    step = psql.step("Check for conflicts", psql.program(request.database, *words, stdin=""))
    context.listener.started(step)
    script.seek(0)
    with ThreadPoolExecutor(1) as pool, open_step_stream(context, step) as stream:
        feeding = pool.submit(_send_script, stream, script)
        while piece := stream.read():
            conflicts.write(piece)
        feeding.result()
        result = stream.end()
    messages = _MESSAGE.findall(result.stderr)
    for _, code, text in messages:
        if code == TABLE_CHANGED:
            raise _inexact_refusal(request, text)
    context.listener.finished(StepDone(step, result.seconds))
    warnings = tuple(text for level, _, text in messages if level == "WARNING")
    why = [text for level, _, text in messages if level != "WARNING"] or error_lines(result.stderr)
    failure = f"The file could not be checked against the live database: {' '.join(why)}"
    return (*warnings, failure) if result.status else warnings


def _send_script(stream: Stream, script: BinaryIO) -> None:
    # If psql stops reading, ignore the write error: psql's exit status and messages give the cause.
    with suppress(CommandFailed, Unreachable):
        try:
            while piece := script.read(1 << 16):
                stream.write(piece)
        finally:
            stream.eof()


def _inexact_refusal(request: Request, why: str) -> Refused:
    database, xid = shlex.quote(request.database), request.xids
    if not xid.isdecimal():
        return Refused(
            f"These transactions cannot be undone exactly: {why}. No file was written.",
            details=("List them one by one, and choose fewer.",),
            next=inv("changes", database, each=True, since="1d", limit="100"),
        )
    return Refused(
        f"Transaction {xid} cannot be undone exactly: {why}. No file was written.",
        details=("To recover the rows by hand, dump the earlier state from the backups.",),
        next=inv("db.dump", database, f"before-{xid}.dump", at=f"before:{xid}"),
    )
