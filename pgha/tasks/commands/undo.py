"""`changes`, `undo`: find an accident, and put its rows back."""

from __future__ import annotations

import shlex
import sys
from itertools import groupby
from typing import TYPE_CHECKING

from invoke.context import Context

from pgha.errors import Failed, Usage
from pgha.tasks.session import Ended, Session, Work
from pgha.tasks.task import Group, cluster_task

if TYPE_CHECKING:
    from pgha.protocol.undo import Changes, TableChange, Transaction


@cluster_task(
    "changes",
    group=Group.BACKUPS,
    examples={
        "changes shop --since 3h -e prod": "Look for an accidental DELETE in the last 3 hours."
    },
    help={
        "name": "The database.",
        "since TIME": "Start time: an age (30m, 3h, 2d) or a timestamp with time zone. Default: "
        "1h.",
        "until TIME": "The end of the time span. Default: now.",
        "table": "Only transactions that changed this table.",
        "action KIND": "Only transactions that deleted rows (deleted), or updated them (updated).",
        "limit N": "How many of the largest deletes and updates to list. Default: 10.",
    },
)
def changes(
    c: Context,
    name: str,
    since: str = "1h",
    until: str | None = None,
    table: str | None = None,
    limit: str = "10",
    env: str | None = None,
    json: bool = False,
    action: str | None = None,
) -> Work:
    """Find large deletes and updates, and DDL, in the WAL.

    Lists the largest deletes and updates, and every drop, truncate and alter, each with the command
    that gets the data back. Needs backups. Exit code 1 if some WAL is missing.
    """
    most = int(limit) if str(limit).isdecimal() else 0

    def work(session: Session) -> Ended:
        with session.cluster() as cluster:
            found = cluster.changes(
                name, since=since, until=until, table=table, limit=most, action=action
            )
        session.printer.quieten()
        (_document if json else _show)(session, name, found)
        return Ended(found, Failed.exit_code if found.gaps else 0)

    return work


def _document(session: Session, database: str, found: Changes) -> None:
    from pgha.status.backups import iso

    transactions = [
        {
            "xid": each.xid,
            "committed": iso(each.committed),
            "changes": [vars(change) for change in each.changes],
            "next": _remedy(session, database, each),
        }
        for each in found.transactions
    ]
    session.printer.document({"ok": not found.gaps, **vars(found), "transactions": transactions})


def _show(session: Session, database: str, found: Changes) -> None:
    from pgha.status.backups import shown

    printer = session.printer
    for each in found.transactions:
        printer.text("", f"{shown(each.committed)}  xid {each.xid}  {_described(each)}")
        if remedy := _remedy(session, database, each):
            printer.text("", f"  → {remedy}")
    if not found.transactions:
        printer.say("No deletes, updates or DDL were found. Use --since to look further back.")
    if omitted := found.omitted_deletes + found.omitted_updates:
        printer.say(
            f"{omitted:,} more not listed: {found.omitted_deletes:,} that deleted rows, and "
            f"{found.omitted_updates:,} that only updated rows. To see them, raise --limit, or add "
            "--action deleted, --table, --since or --until."
        )
    for note in found.notes:
        printer.say(note)
    if found.gaps:
        gaps = ", ".join(found.gaps[:5]) + ", …" * (len(found.gaps) > 5)
        printer.say(f"The list is incomplete. These WAL segments are missing or corrupt: {gaps}")
        printer.say(printer.caller.typed("→ inv backups --verify"))


def _described(transaction: Transaction) -> str:
    """`deleted 41,203 rows in orders, 97,110 in order_items`"""

    def part(number: int, change: TableChange) -> str:
        name = change.table if change.kind == "table" else f"{change.kind} {change.table}"
        unit = "" if number else " row" if change.rows == 1 else " rows"
        return name if change.rows is None else f"{change.rows:,}{unit} in {name}"

    changes = sorted(transaction.changes, key=lambda each: (each.action == "altered", each.action))
    return "; ".join(
        f"{action} {', '.join(part(*each) for each in enumerate(group))}"
        for action, group in groupby(changes, lambda each: each.action)
    )


def _remedy(session: Session, database: str, transaction: Transaction) -> str:
    """Return the command that gets the data back; "" if none was lost."""
    xid, lost = transaction.xid, [c for c in transaction.changes if c.action != "rewrote"]
    if transaction.only_rows if transaction.undoable is None else transaction.undoable:
        return _typed(session, "undo", database, str(xid), "--write", f"undo-{xid}.sql")
    # DROP also alters the tables at the other end of its foreign keys.
    tables = [each for each in lost if each.kind not in ("index", "sequence")] or lost
    tables = [each for each in tables if each.action != "altered"] or tables
    # Only a dropped table's dump can run in the live database, and only if its schema is there.
    fit = (c.action == "dropped" and c.kind in ("table", "view") and c.schema for c in tables)
    named = len(tables) <= 20 and all(fit)
    patterns = dict.fromkeys(each.pattern for each in tables if named)
    flags = (word for pattern in patterns for word in ("--table", pattern))
    file = (f"before-{xid}.sql", "--plain") if named else (f"before-{xid}.dump",)
    words = (database, *file, "--at", transaction.before, *flags)
    return _typed(session, "db.dump", *words) if lost else ""


def _typed(session: Session, command: str, *words: str) -> str:
    return session.printer.caller.command(command, *map(shlex.quote, words))


@cluster_task(
    "undo",
    group=Group.BACKUPS,
    examples={"undo shop 88412 --write undo.sql -e prod": "Prepare to undo transaction 88412."},
    help={
        "name": "The database.",
        "xid": "The transaction ID, from `changes`.",
        "write FILE": "The SQL file. Default: standard output.",
        "triggers ON_OFF": "Whether table triggers fire when the SQL file restores the rows: on "
        "or off. Without this flag, you choose by editing the SQL file.",
        "force": "Replace the file if it exists.",
    },
)
def undo(
    c: Context,
    name: str,
    xid: str,
    write: str | None = None,
    triggers: str | None = None,
    force: bool = False,
    env: str | None = None,
    json: bool = False,
) -> Work:
    """Write SQL that undoes a delete or update.

    The file restores the rows that one transaction deleted or updated, and keeps later writes.
    Nothing changes until you run it with psql. Needs backups. Refuses what it cannot undo exactly.
    """
    if triggers not in (None, "on", "off"):
        raise Usage("--triggers takes on or off.")
    if json and write in (None, "-"):
        raise Usage(
            "--json needs --write FILE, because the JSON and the SQL cannot share standard output."
        )

    def work(session: Session) -> object:
        if session.dry_run:
            raise Usage("undo only writes a file, and has no dry run. Nothing was run.")
        printer, file = session.printer, write if write and write != "-" else sys.stdout.buffer
        with session.cluster() as cluster:
            fire = None if triggers is None else triggers == "on"
            made = cluster.undo(name, xid, file, triggers=fire, force=force)
        printer.quieten()
        run = f"{_typed(session, 'psql', name)} < {shlex.quote(str(made.file))}"
        if json:
            files = {"file": str(made.file), "conflicts": made.conflicts and str(made.conflicts)}
            printer.document({"ok": True, **vars(made), **files, "next": run})
            return made
        for line in (*made.notes, *(f"! {each}" for each in made.warnings)):
            printer.say(line)
        if made.conflicts:
            printer.say(f"{made.conflicts} lists every conflict, with its values.")
        if made.file:
            printer.say(f"Wrote {made.file}. Nothing changes until you run it:")
            printer.say(f"→ {run}")
        return made

    return work
