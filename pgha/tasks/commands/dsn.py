"""The command `dsn`, which prints connection strings for applications."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from invoke.context import Context

from pgha.messages.plain_text import visible
from pgha.tasks.session import Session, Work
from pgha.tasks.task import Group, cluster_task

if TYPE_CHECKING:
    from pgha.tasks.console import Printer

# Help for the flags that `dsn` shares with `db.create`.
URL_HELP = {
    "for FORMAT": "The output format: uri (default; for most drivers), libpq, node (Node.js), "
    "prisma, go, asyncpg, sqlalchemy-asyncpg, jdbc, sqlalchemy, django, rails, rails8 (four "
    "databases), service (pg_service.conf) or env.",
    "proxy HOST": "Connect through HAProxy at HOST or HOST:PORT (see the `proxy` command).",
    "ca-path PATH": "The path of the CA file for the application. Default in a container: "
    "/etc/ssl/pgha-db.crt.",
    "fail-fast": "Make the client give up on an unresponsive host after 1 s (libpq and pgjdbc "
    "only). A brief network stall can then drop a session.",
}


@cluster_task(
    "dsn",
    group=Group.CONNECT,
    trailing="database",
    examples={
        "dsn shop --user shop -e prod": "Print a generic URL that most drivers accept.",
        "dsn shop --user reports --read -e prod": "Print a URL for reads on a standby.",
        "dsn --for django --pooler -e prod": "Print Django's settings for PgBouncer.",
    },
    help={
        **URL_HELP,
        "user ROLE": "The role. Default: POSTGRES_USER.",
        "database NAME": "The database. Default: postgres.",
        "direct": "Connect directly to the primary, bypassing Pgpool-II.",
        "pooler": "Connect through PgBouncer, at POOLER_PORT.",
        "inside": "Print a URL with the internal Docker network address, even if ports are "
        "published on the hosts (PUBLISH).",
        "read": "Connect to a standby, or to the primary if there is none.",
    },
)
def dsn(
    c: Context,
    for_: str = "uri",
    user: str | None = None,
    database: str = "postgres",
    direct: bool = False,
    pooler: bool = False,
    inside: bool = False,
    env: str | None = None,
    json: bool = False,
    read: bool = False,
    proxy: str | None = None,
    ca_path: str | None = None,
    fail_fast: bool = False,
) -> Work:
    """Print a connection string for applications.

    The password is not included. --for adds a driver's timeouts and certificate verification.
    --json prints every format. The lines for a Compose file are printed on standard error.
    """

    def work(session: Session) -> str:
        from pgha.cluster.procedures.access.dsn import select_form
        from pgha.settings.dsn_notes import HostWarning

        printer, notes = session.printer, list[str]()
        with session.cluster() as cluster:
            ask: Callable[..., Mapping[str, str] | str]
            ask = cluster.dsn_forms if json else partial(cluster.dsn, for_)
            found = ask(
                user=user,
                database=database,
                direct=direct,
                pooler=pooler,
                inside=inside,
                read=read,
                proxy=proxy,
                ca_path=ca_path,
                fail_fast=fail_fast,
                tell=notes.append,
            )
        if isinstance(found, str):
            printer.text(for_, chosen := found)
            if user is None and database != "postgres":
                printer.say(
                    "This connection string logs in as the superuser. Use --user for the "
                    "application's role."
                )
        else:
            chosen = select_form(found, for_)
            printer.document({**found, "notes": list(map(printer.caller.typed, notes))})
            notes = [note for note in notes if isinstance(note, HostWarning)]
        print_notes(printer, notes)
        return chosen

    return work


def print_notes(printer: Printer, notes: Iterable[str]) -> None:
    """Print notes on stderr. Those that are to be pasted keep their lines and indentation."""
    from pgha.settings.dsn_compose import Verbatim

    for note in notes:
        if isinstance(note, Verbatim):
            with suppress(OSError):  # The terminal has hung up, as in `Printer.say`.
                print(visible(note), file=printer.err, flush=True)
        else:
            printer.say(printer.caller.typed(note))
