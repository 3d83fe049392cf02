"""The command `proxy`, which writes an HAProxy configuration for applications outside Docker."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

from invoke.context import Context

from pgha.messages.errors import Usage
from pgha.tasks.commands.dsn import URL_HELP
from pgha.tasks.session import Session, Work
from pgha.tasks.task import Group, cluster_task

if TYPE_CHECKING:
    from pgha.cluster.procedures.access.proxy import ProxyFiles


@cluster_task(
    "proxy",
    group=Group.CONNECT,
    trailing="database",
    examples={
        "proxy --write proxy -e prod": "Write the HAProxy files into proxy/, and print the URL.",
        "proxy shop --user shop --address db -e prod": "Print the database URL for an app that "
        "reaches the proxy as the Compose service 'db'.",
    },
    help={
        "write DIRECTORY": "The output directory. Default: proxy/.",
        "address HOST": "Where applications reach the proxy, with an optional :PORT. "
        "Default: 127.0.0.1:7432.",
        "user ROLE": "The role in the URL. Default: POSTGRES_USER.",
        "database NAME": "The database in the URL. Default: postgres.",
        "ca-path PATH": URL_HELP["ca-path PATH"],
    },
)
def proxy(
    c: Context,
    write: str | None = None,
    address: str = "127.0.0.1",
    user: str | None = None,
    database: str = "postgres",
    ca_path: str | None = None,
    env: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
) -> Work:
    """Write an HAProxy config that routes to the primary.

    Run HAProxy on each application machine. It routes to the primary and closes sessions to a
    failed primary, so drivers need neither a host list nor timeouts. The next two ports route to
    the standbys and to the poolers.
    """
    if write is not None and (not write or write.startswith("-")):
        raise Usage("--write takes a directory, such as proxy.")

    def work(session: Session) -> ProxyFiles:
        with session.cluster() as cluster:
            made = cluster.proxy(
                write or session.root / "proxy",
                address=address,
                user=user,
                database=database,
                ca_path=ca_path,
                dry_run=session.dry_run,
            )
        _print_proxy_files(made, address, session)
        return made

    return work


def _print_proxy_files(made: ProxyFiles, address: str, session: Session) -> None:
    printer, files = session.printer, [str(file) for file in made.files]
    title = f"{'Would write' if session.dry_run else 'Wrote'} {', '.join(files)}."
    notes = [printer.caller.typed(note) for note in made.notes]
    if printer.caller.as_json:
        own = {"files": files, "url": made.urls["primary"], "urls": made.urls, "notes": notes}
        printer.document({"ok": True, "dry_run": session.dry_run, "title": title, **own})
        return
    for line in (title, *notes):
        printer.say(line)
    printer.text("url", made.urls["primary"])
    printer.say(
        f"To get a URL for an application's role, run `db.create` or `dsn` with --proxy {address}."
    )
    if not session.dry_run:
        printer.say("Copy the directory to the application's machine, and start HAProxy there:")
        compose = made.files[0].with_name("compose.yaml")
        printer.say(f"→ docker compose -f {shlex.quote(str(compose))} up -d")
