"""The `undo` command, which writes SQL that restores accidentally deleted or updated data."""

from __future__ import annotations

import shlex
import sys

from invoke.context import Context

from pgha.messages.errors import Usage
from pgha.tasks.session import Session, Work
from pgha.tasks.task import Group, cluster_task


@cluster_task(
    "undo",
    group=Group.BACKUPS,
    trailing="xid",
    repeatable=("table",),
    examples={
        "undo shop 88412 --write undo.sql -e prod": "Prepare to undo transaction 88412.",
        "undo shop --since 20m --table customers --action deleted --write undo.sql -e prod": (
            "The same for every transaction that deleted customers in the last 20 minutes."
        ),
    },
    help={
        "name": "The database.",
        "xid": "The transaction ID, from `changes`; or a list with ranges, such as 812,820-840.",
        "since TIME": "Only transactions that committed since then. With --table, it replaces XID.",
        "until TIME": "The end of the time span. Default: now.",
        "table": "Only transactions that changed this table. Can be repeated.",
        "action KIND": "Only transactions that deleted rows (deleted), or updated them (updated).",
        "column": "Only transactions that changed this column of --table.",
        "where SQL": "Restore only the rows of --table that meet this condition.",
        "write FILE": "The SQL file. Default: standard output.",
        "triggers ON_OFF": "Whether table triggers fire when the SQL file restores the rows: on "
        "or off. Without this flag, you choose by editing the SQL file.",
        "force": "Replace the file if it exists.",
    },
)
def undo(
    c: Context,
    name: str,
    xid: str | None = None,
    write: str | None = None,
    triggers: str | None = None,
    force: bool = False,
    env: str | None = None,
    json: bool = False,
    since: str | None = None,
    until: str | None = None,
    table: list[str] | None = None,
    action: str | None = None,
    column: str | None = None,
    where: str | None = None,
    repo: str | None = None,
) -> Work:
    """Write SQL that undoes deletes, updates or a drop.

    The file restores what the selected transactions deleted or updated, and keeps other writes. For
    a single transaction, it also restores what that dropped or truncated. Nothing changes until you
    run it with psql. Needs backups. Refuses what it cannot undo exactly.
    """
    if triggers not in (None, "on", "off"):
        raise Usage("--triggers takes on or off.")
    if json and write in (None, "-"):
        raise Usage(
            "--json needs --write FILE, because the JSON and the SQL cannot share standard output."
        )

    def work(session: Session) -> object:
        from pgha.status.backups import format_iso_time

        if session.dry_run:
            raise Usage("undo only writes a file, and has no dry run. Nothing was run.")
        printer, file = session.printer, write if write and write != "-" else sys.stdout.buffer
        with session.cluster(slow=True) as cluster:
            fire = None if triggers is None else triggers == "on"
            made = cluster.undo(
                name,
                xid,
                file,
                triggers=fire,
                force=force,
                since=since,
                until=until,
                tables=table or (),
                action=action,
                column=column,
                where=where,
            )
        printer.stop_progress()
        run = f"{printer.caller.command('psql', shlex.quote(name))} < {shlex.quote(str(made.file))}"
        if json:
            files = {"file": str(made.file), "conflicts": made.conflicts and str(made.conflicts)}
            commits = [{"xid": each, "committed": format_iso_time(at)} for each, at in made.commits]
            printer.document({"ok": True, **vars(made), **files, "commits": commits, "next": run})
            return made
        for line in (*made.notes, *(f"! {each}" for each in made.warnings)):
            printer.say(line)
        if made.conflicts:
            printer.say(f"{made.conflicts} lists every conflict, with its values.")
        if made.file:
            printer.say(f"Wrote {made.file}. Nothing changes until you run it:")
            printer.suggest(run)
        return made

    return work
