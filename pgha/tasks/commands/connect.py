"""The commands `psql`, `shell` and `tunnel`, which open interactive connections to a node."""

from __future__ import annotations

import threading
from urllib.parse import quote

from invoke.context import Context

from pgha.messages.errors import Usage
from pgha.tasks.interrupts import Interrupted
from pgha.tasks.session import Session, TaskResult, Work
from pgha.tasks.task import Group, cluster_task

NODE_HELP = "Connect to this node instead of the primary."


@cluster_task(
    "psql",
    group=Group.CONNECT,
    trailing="database",
    examples={
        "psql shop -e prod": "Open psql in the database shop.",
        "psql shop --user shop -e prod": "Log in as the role shop, so it owns what you create.",
        "psql -c 'SELECT now()' --node db2 -e prod": "Run one statement on a standby.",
    },
    help={
        "database NAME": "The database. Default: postgres.",
        "command SQL": "Run this SQL and exit, like psql -c.",
        "user ROLE": "Log in as this role instead of the superuser. No password is needed.",
        "node NODE": NODE_HELP,
    },
)
def psql(
    c: Context,
    database: str | None = None,
    command: str | None = None,
    node: str | None = None,
    env: str | None = None,
    user: str | None = None,
) -> Work:
    """Open psql on the primary, as the superuser or another role.

    Without a terminal it reads SQL from standard input, and stops at the first error. Once psql has
    started, its exit code is passed through.
    """

    def work(session: Session) -> TaskResult:
        _refuse_dry_run(session)
        with session.cluster() as cluster:
            code = cluster.psql(database or "postgres", command=command, node=node, user=user)
        return TaskResult(code, code)

    return work


@cluster_task(
    "shell",
    group=Group.CONNECT,
    examples={"shell db1 -e prod": "Open a shell in db1's container."},
    help={"node": "The node.", "command LINE": "Run this command and exit, like bash -c."},
)
def shell(c: Context, node: str, command: str | None = None, env: str | None = None) -> Work:
    """Open bash in a node's container, as the user postgres.

    Once bash has started, its exit code is passed through.
    """

    def work(session: Session) -> TaskResult:
        _refuse_dry_run(session)
        with session.cluster() as cluster:
            code = cluster.shell(node, command=command)
        return TaskResult(code, code)

    return work


@cluster_task(
    "tunnel",
    group=Group.CONNECT,
    examples={"tunnel --port 15432 -e prod": "Forward local port 15432 to the primary."},
    help={"port PORT": "The port on 127.0.0.1. Default: any free port.", "node NODE": NODE_HELP},
)
def tunnel(
    c: Context, port: str = "0", node: str | None = None, env: str | None = None, json: bool = False
) -> Work:
    """Forward a local port to PostgreSQL over SSH, until Ctrl-C.

    No port has to be published. Clients log in with their passwords. Each new connection goes to
    the current primary.
    """
    if not (str(port).isascii() and str(port).isdecimal()):
        raise Usage("--port takes a number, such as 15432.")

    def work(session: Session) -> object:
        with session.cluster() as cluster, cluster.tunnel(int(port), node=node) as opened:
            user = quote(cluster.settings.postgres_user, safe="")
            url = f"postgresql://{user}@{opened.host}:{opened.port}/postgres"
            try:
                if json:
                    session.printer.document({"ok": True, "url": url, **vars(opened)})
                else:
                    session.printer.text("url", url)
                    session.printer.say(f"Forwarding to {opened.node}. Press Ctrl-C to stop.")
                threading.Event().wait()
            except Interrupted:
                session.printer.stop_progress()
        return opened

    return work


def _refuse_dry_run(session: Session) -> None:
    if session.dry_run:
        raise Usage("This command does not support dry runs. Nothing was run.")
