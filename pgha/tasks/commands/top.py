"""The commands `top` and `cancel`, which show and cancel queries and lock waits."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import asdict
from typing import TYPE_CHECKING

from invoke.context import Context

from pgha.messages.advice import inv
from pgha.messages.errors import Usage
from pgha.tasks.session import Session, Work
from pgha.tasks.task import Group, cluster_task
from pgha.tasks.terminal import rich_console

if TYPE_CHECKING:
    from pgha.status import sessions

MANY_IDLE = 10
NODE_HELP = "Show sessions on this standby instead of the primary."


@cluster_task(
    "top",
    group=Group.INSPECT,
    examples={
        "top -e prod": "Show active sessions and lock waits.",
        "top --statements -e prod": "Find the statements that take the most time.",
    },
    help={"statements": "Show the slowest statements instead.", "node NODE": NODE_HELP},
)
def top(
    c: Context,
    statements: bool = False,
    node: str | None = None,
    env: str | None = None,
    json: bool = False,
) -> Work:
    """Show running queries and lock waits.

    A blocked session is listed below its blocker. Idle sessions are only counted; --json lists all
    sessions, with the full query text.
    """
    if statements and node:
        raise Usage("--statements applies to the primary and cannot be used with --node.")

    def work(session: Session) -> object:
        with session.cluster() as cluster:
            if statements:
                return _print_statements(session, cluster.top_statements())
            return _print_sessions(session, cluster.top(node))

    return work


@cluster_task(
    "cancel",
    group=Group.INSPECT,
    examples={
        "cancel 4711 -e prod": "Cancel that session's statement.",
        "cancel 4711 --terminate -e prod": "Terminate the session and roll back its transaction.",
    },
    help={
        "pid": "The session's process ID, as shown by `top`.",
        "terminate": "Terminate the session. This also releases an idle session's locks.",
        "node NODE": "Look for the session on this standby instead of the primary.",
    },
)
def cancel(
    c: Context,
    pid: str,
    terminate: bool = False,
    node: str | None = None,
    env: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
) -> Work:
    """Cancel a session's query, or terminate the session."""
    if not (str(pid).isascii() and str(pid).isdecimal()):
        raise Usage("PID must be a number.", next=inv("top"))

    def work(session: Session) -> object:
        with session.cluster() as cluster:
            was = cluster.cancel(int(pid), terminate=terminate, node=node, dry_run=session.dry_run)
        what = f"Session {was.pid}" if terminate else f"The query in session {was.pid}"
        done = f"{'would be' if session.dry_run else 'was'} {'ended' if terminate else 'cancelled'}"
        title = f"{what} (user {was.user}, database {was.database}) {done}."
        if json:
            document = {"ok": True, "dry_run": session.dry_run, "title": title}
            session.printer.document({**document, "session": asdict(was)})
        else:
            session.printer.say(title)
        return was

    return work


def _print_sessions(session: Session, found: Sequence[sessions.Session]) -> object:
    from pgha.status.sessions import walk_lock_tree

    if session.printer.caller.as_json:
        session.printer.document({"sessions": [asdict(each) for each in found]})
        return found
    blockers = {pid for each in found for pid in each.blocked_by}
    shown = [each for each in found if each.state != "idle" or each.pid in blockers]
    rows = [
        (
            f"{'  ' * (depth - 1)}{'└ ' if depth else ''}{each.pid}",
            f"{each.user}@{each.database}",
            "blocked" if each.blocked_by else each.state.replace("transaction", "xact"),
            _format_duration(each.transaction_s or each.state_s or 0.0),
            each.query,
        )
        for depth, each in walk_lock_tree(shown)
    ]
    _print_query_table(session, ("pid", "user@db", "state", "time", "query"), rows)
    blocked = sum(bool(each.blocked_by) for each in found)
    session.printer.say(f"{len(shown)} active, {blocked} blocked, {len(found) - len(shown)} idle.")
    _print_idle_clients(session, [each for each in found if each not in shown])
    return found


def _print_idle_clients(session: Session, idle: Sequence[sessions.Session]) -> None:
    """Print the clients that have many idle sessions, to help find a connection leak."""
    groups = dict[str, list[int]]()
    for each in sorted(idle, key=lambda each: -(each.state_s or 0.0)):
        client = f"{each.client or 'the local socket'} (user {each.user}, database {each.database})"
        groups.setdefault(client, []).append(each.pid)
    for client, pids in groups.items():
        if len(pids) >= MANY_IDLE:
            session.printer.say(
                f"{len(pids)} idle sessions from {client}. PID {pids[0]} has been idle the longest."
            )


def _print_statements(session: Session, found: Sequence[sessions.Statement]) -> object:
    if session.printer.caller.as_json:
        session.printer.document({"statements": [asdict(each) for each in found]})
        return found
    rows = [
        (
            _format_duration(each.total_s),
            f"{each.calls:,}",
            _format_duration(each.mean_s),
            each.database,
            each.query,
        )
        for each in found
    ]
    _print_query_table(session, ("total", "calls", "mean", "database", "statement"), rows)
    return found


def _print_query_table(
    session: Session, headers: Sequence[str], rows: Iterable[Sequence[str]]
) -> None:
    """Print a table with one line per row; on a terminal, the last column is cut to fit."""
    from rich.table import Table

    console = rich_console(session.printer.out)
    table = Table(box=None, pad_edge=False, header_style="bold", expand=console.is_terminal)
    for head in headers:
        table.add_column(head, no_wrap=True, ratio=1 if head == headers[-1] else None)
    for *cells, query in rows:
        table.add_row(*cells, " ".join(query.split()))
    if table.row_count:
        console.print(table)


def _format_duration(seconds: float) -> str:
    if seconds < 1:
        return f"{seconds * 1000:.{1 if seconds < 0.01 else 0}f} ms"
    if seconds < 120:
        return f"{seconds:.1f} s"
    return f"{seconds / 60:.0f} min" if seconds < 7200 else f"{seconds / 3600:.1f} h"
