"""The command `changes`, which finds accidental writes and prints the commands that undo them."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from itertools import groupby
from typing import TYPE_CHECKING, NamedTuple

from invoke.context import Context

from pgha.messages.errors import Failed
from pgha.tasks.session import Session, TaskResult, Work
from pgha.tasks.task import Group, cluster_task

if TYPE_CHECKING:
    from pgha.protocol.undo import Burst, Changes, RowChange, TableChange, Transaction

_VALUE_CHARS = 60


@cluster_task(
    "changes",
    group=Group.BACKUPS,
    examples={
        "changes shop --since 3h -e prod": "Look for an accidental DELETE in the last 3 hours.",
        "changes shop --table customers --where 'id = 4711' --since 2d -e prod": (
            "Show when this row was changed or deleted, and what it was before."
        ),
    },
    help={
        "name": "The database.",
        "since TIME": "Start time: an age (30m, 3h, 2d) or a timestamp with time zone. Default: "
        "1h.",
        "until TIME": "The end of the time span. Default: now.",
        "table": "Only transactions that changed this table.",
        "action KIND": "Only transactions that deleted rows (deleted), or updated them (updated).",
        "limit N": "How many of the largest deletes and updates to list. Default: 10.",
        "where SQL": "List the newest changes of the rows of --table that meet this condition, "
        "with their values. It takes a temporary restore of the database.",
        "each": "List transactions one by one, also those of a burst.",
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
    where: str | None = None,
    each: bool = False,
    repo: str | None = None,
) -> Work:
    """Find large deletes and updates, and DDL, in the WAL.

    Lists the largest deletes and updates, and every drop, truncate and alter, each with the command
    that gets the data back. A burst of similar transactions is one entry.
    Needs backups. Exit code 1 if some WAL is missing.
    """
    most = int(limit) if str(limit).isdecimal() else 0

    def work(session: Session) -> TaskResult:
        with session.cluster(slow=True) as cluster:
            found = cluster.changes(
                name, since=since, until=until, table=table, limit=most, action=action, where=where
            )
        session.printer.stop_progress()
        remedies = _Remedies(session, name, table or "", where or "")
        if json:
            session.printer.document(_json_document(found, remedies))
        else:
            _print_changes(session, found, remedies, grouped=bool(found.bursts) and not each)
        return TaskResult(found, Failed.exit_code if found.gaps else 0)

    return work


def _json_document(found: Changes, remedies: _Remedies) -> dict[str, object]:
    from pgha.status.backups import format_iso_time

    def transaction(each: Transaction) -> dict[str, object]:
        rows = [{"before": dict(row.before), "after": dict(row.after) or None} for row in each.rows]
        return {
            "xid": each.xid,
            "committed": format_iso_time(each.committed),
            "changes": [vars(change) for change in each.changes],
            "next": remedies.for_transaction(each),
            "obstacle": each.obstacle,
            **({"rows": rows} if rows else {}),
        }

    def burst(each: Burst) -> dict[str, object]:
        return {
            "since": format_iso_time(each.since),
            "until": format_iso_time(each.until),
            "count": each.count,
            "changes": [vars(change) for change in each.changes],
            "next": remedies.for_burst(each),
        }

    return {
        "ok": not found.gaps,
        **vars(found),
        "transactions": [*map(transaction, found.transactions)],
        "bursts": [*map(burst, found.bursts)],
        "ungrouped": [*map(transaction, found.ungrouped if found.bursts else found.transactions)],
    }


def _print_changes(session: Session, found: Changes, remedies: _Remedies, *, grouped: bool) -> None:
    printer = session.printer
    transactions, bursts = (found.ungrouped, found.bursts) if grouped else (found.transactions, ())
    entries = [
        (each.committed, _transaction_lines(each), remedies.for_transaction(each))
        for each in transactions
    ]
    entries += ((each.since, [_burst_line(each)], remedies.for_burst(each)) for each in bursts)
    for _, lines, remedy in sorted(entries, key=lambda entry: entry[0]):
        for line in (*lines, *[f"  → {remedy}"] * bool(remedy)):
            printer.text("", line)
    if not entries:
        what = "changes of such rows" if remedies.where else "deletes, updates or DDL"
        printer.say(f"No {what} were found. Use --since to look further back.")
    if any(each.rows for each in transactions):
        printer.say("Without --table and --where, undo restores all rows of a transaction.")
    if bursts:
        printer.say("A burst can include ordinary writes. --each lists its transactions.")
    each_omitted = found.omitted_deletes, found.omitted_updates
    deletes, updates = found.omitted_ungrouped if grouped else each_omitted
    if deletes + updates:
        printer.say(
            f"{deletes + updates:,} more not listed: {deletes:,} that deleted rows, and "
            f"{updates:,} that only updated rows. To see them, raise --limit, or add "
            "--action deleted, --table, --since or --until."
        )
    for note in found.notes:
        printer.say(note)
    if found.gaps:
        gaps = ", ".join(found.gaps[:5]) + ", …" * (len(found.gaps) > 5)
        printer.say(f"The list is incomplete. These WAL segments are missing or corrupt: {gaps}")
        printer.say("→ inv backups --verify")


def _transaction_lines(transaction: Transaction) -> list[str]:
    from pgha.status.backups import format_utc_time

    described = _summarize_changes(transaction.changes)
    title = f"{format_utc_time(transaction.committed)}  xid {transaction.xid}  {described}"
    lines = [title, *(f"    {_format_row(each)}" for each in transaction.rows)]
    if transaction.obstacle:
        lines.append(f"  It cannot be undone exactly: {transaction.obstacle}.")
    return lines


def _burst_line(burst: Burst) -> str:
    from pgha.status.backups import format_utc_time

    since, until = format_utc_time(burst.since), format_utc_time(burst.until)
    until = until.removeprefix(since[: since.index(" ") + 1])
    changes = sorted(burst.changes, key=lambda each: each.name != burst.common.name)
    return f"{since} to {until}  {burst.count:,} transactions  {_summarize_changes(changes)}"


def _format_row(row: RowChange) -> str:
    """Format a changed row, such as `id=7, state=paid → void`.

    For an update, only the first column and the changed columns are shown.
    """

    def text(value: str | None) -> str:
        if value is None:
            return "NULL"
        short = value[:_VALUE_CHARS] + "…" * (len(value) > _VALUE_CHARS)
        return short if re.fullmatch(r"[\w.@:+-]+", short) and short != "NULL" else repr(short)

    after = dict(row.after or row.before)
    return ", ".join(
        f"{name}={text(value)}" + f" → {text(after[name])}" * (value != after[name])
        for number, (name, value) in enumerate(row.before)
        if not (row.after and number) or value != after[name]
    )


def _summarize_changes(changes: Sequence[TableChange]) -> str:
    """Summarize changes, such as `deleted 41,203 rows in orders, 97,110 in order_items`."""

    def part(number: int, change: TableChange) -> str:
        kind = {"table": "", "column": "columns of "}.get(change.kind, f"{change.kind} ")
        unit = "" if number else " row" if change.rows == 1 else " rows"
        name = "a schema" if change.kind == "schema" else f"{kind}{change.table}"
        return name if change.rows is None else f"{change.rows:,}{unit} in {name}"

    ordered = sorted(changes, key=lambda each: (each.action == "altered", each.action))
    return "; ".join(
        f"{action} {', '.join(part(*each) for each in enumerate(group))}"
        for action, group in groupby(ordered, lambda each: each.action)
    )


class _Remedies(NamedTuple):
    """Builds the commands that get lost data back.

    table: the `--table` argument of `changes`, or "".
    where: the `--where` argument of `changes`, or "".
    """

    session: Session
    database: str
    table: str
    where: str

    def for_transaction(self, transaction: Transaction) -> str:
        """Return the command that recovers a transaction's data; "" if nothing was lost."""
        xid = transaction.xid
        if transaction.only_rows if transaction.undoable is None else transaction.undoable:
            only = ("--table", self.table, "--where", self.where) if transaction.rows else ()
            return self._command_line("undo", str(xid), *only, "--write", f"undo-{xid}.sql")
        if all(each.action == "rewrote" for each in transaction.changes):
            return ""
        return self._command_line("db.dump", f"before-{xid}.dump", "--at", transaction.before)

    def for_burst(self, burst: Burst) -> str:
        """Return the command that undoes a burst, or that lists it if it cannot be undone.

        The burst is selected by its times, which are exact and stay valid after a restore has
        reused the transaction IDs.
        """
        from pgha.status.backups import format_utc_time

        span = "--since", format_utc_time(burst.since), "--until", format_utc_time(burst.until)
        flags = (*span, "--table", burst.common.table, "--action", burst.common.action)
        if not burst.undoable:
            return self._command_line("changes", *flags, "--each")
        return self._command_line("undo", *flags, "--write", f"undo-{burst.first_xid}.sql")

    def _command_line(self, command: str, *arguments: str) -> str:
        quoted = map(shlex.quote, (self.database, *arguments))
        return self.session.printer.caller.command(command, *quoted)
