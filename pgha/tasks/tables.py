"""What `db.list` and `user.list` print."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from rich.table import Table
from rich.text import Text

from pgha.operations.databases.catalog import Database, User
from pgha.plain_text import visible
from pgha.shown import size_shown
from pgha.tasks.console import Printer
from pgha.tasks.terminal import rich_console


def print_databases(databases: Sequence[Database], printer: Printer) -> None:
    """Print one line for each database, or the document."""
    if printer.caller.as_json:
        printer.document({"ok": True, "databases": [each.as_dict() for each in databases]})
        return
    rows = (
        (
            d.name,
            d.owner,
            "" if d.size_bytes is None else size_shown(d.size_bytes),
            str(d.connections),
        )
        for d in databases
    )
    _print(("database", "owner", "size", "connections"), rows, printer)


def print_users(users: Sequence[User], printer: Printer) -> None:
    """Print one line for each role, or the document."""
    if printer.caller.as_json:
        printer.document({"ok": True, "users": [each.as_dict() for each in users]})
        return
    rows = ((u.name, _kind(u), *map(", ".join, (u.owns, u.reads, u.writes))) for u in users)
    _print(("role", "kind", "owns", "reads", "writes"), rows, printer)


def _kind(user: User) -> str:
    if user.superuser:
        return "superuser"
    return "login" if user.login else "no login"


def _print(heads: Sequence[str], rows: Iterable[Sequence[str]], printer: Printer) -> None:
    table = Table(box=None, pad_edge=False, header_style="bold")
    for head in heads:
        number = head in ("size", "connections")
        table.add_column(head, justify="right" if number else "left", overflow="fold")
    for row in rows:
        table.add_row(*(Text(visible(word)) for word in row))
    console = rich_console(printer.out)
    console.print(table, soft_wrap=not console.is_terminal)
