"""Prints the tables of `db.list`, `user.list` and `extensions`."""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from pgha.messages.advice import inv
from pgha.messages.shown import format_size
from pgha.operations.databases.catalog import Database, User
from pgha.operations.databases.extensions import Extensions
from pgha.tasks.console import Printer
from pgha.tasks.terminal import print_table, rich_console


def print_databases(databases: Sequence[Database], printer: Printer) -> None:
    """Print one line for each database, or a JSON document with --json."""
    if printer.caller.as_json:
        printer.document({"ok": True, "databases": [each.as_dict() for each in databases]})
        return
    sizes = {d.name: format_size(d.size_bytes) for d in databases if d.size_bytes is not None}
    rows = ((d.name, d.owner, sizes.get(d.name, ""), str(d.connections)) for d in databases)
    print_table(("database", "owner", "size", "connections"), rows, rich_console(printer.out))


def print_users(users: Sequence[User], printer: Printer) -> None:
    """Print one line for each role, or a JSON document with --json."""
    if printer.caller.as_json:
        printer.document({"ok": True, "users": [each.as_dict() for each in users]})
        return
    rows = ((u.name, _role_kind(u), *map(", ".join, (u.owns, u.reads, u.writes))) for u in users)
    print_table(("role", "kind", "owns", "reads", "writes"), rows, rich_console(printer.out))
    for user in users:
        finish = inv("user.rotate", shlex.quote(user.name), finish=True)
        if len(user.logins) > 1:
            printer.say(f"{user.name} has two URLs. To disable the old one: {finish}")
        elif user.login_differs:
            printer.say(f"A change to {user.name} does not apply to its URL yet. Run {finish}")
        elif user.logins not in ((), (user.name,)):
            printer.say(f"Applications of {user.name} log in as {user.logins[0]}.")


def print_extensions(found: Extensions, printer: Printer) -> None:
    """Print the installed extensions and then the available ones, or a JSON document."""
    updates = [printer.caller.typed(each) for each in found.updates]
    if printer.caller.as_json:
        listed = [each.as_dict() for each in found.extensions]
        printer.document({"ok": True, "extensions": listed, "updates": updates})
        return
    console, rest = rich_console(printer.out), [e for e in found.extensions if not e.installed]
    rows = [
        (e.name, name, version, e.version or "missing", "outdated" * (name in e.outdated))
        for e in found.extensions
        for name, version in e.installed.items()
    ]
    if rows:
        print_table(("extension", "database", "installed", "image", ""), rows, console)
    else:
        console.print("No database has an extension.")
    for command in updates:
        console.print(f"To update: {command}", soft_wrap=True)
    console.print(f"\nIn the image: {', '.join(e.name for e in rest if e.version)}.")
    console.print(f"\nWith EXTENSIONS: {', '.join(e.name for e in rest if not e.version)}.")


def _role_kind(user: User) -> str:
    if user.superuser:
        return "superuser"
    return "login" if user.login else "no login"
