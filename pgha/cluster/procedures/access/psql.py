"""`psql` and `shell`: run a program in a node's container, attached to the operator's terminal."""

from __future__ import annotations

import os
import uuid

from pgha.cluster.context import Context
from pgha.cluster.node_selection import select_data_node, select_running_node
from pgha.cluster.procedures.access.sql import login_name
from pgha.commands import docker
from pgha.commands.base import Command
from pgha.hosts.ssh.attached import run_at_terminal, run_attached
from pgha.hosts.ssh.machines import machine_for_host
from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.programs.sending import program
from pgha.protocol import paths
from pgha.settings.topology import Node
from pgha.status.database import postgres_activity
from pgha.time_scale import scaled

# The environment variable by which the program is found in the container.
_MARKER = "PGHA_ATTACHED"
_INTERRUPT_S = scaled(15.0)


def psql(
    context: Context, database: str, command: str | None, node: str | None, user: str | None
) -> int:
    """Run psql as `user`, or else as the superuser, and return its exit code."""
    terminal = _is_interactive()
    words = ["psql", f"--username={login_name(context, user, node)}"]
    if command is not None:
        words.append(f"--command={command}")
    if not terminal:
        # Otherwise a script would continue after an error, and exit with status 0.
        words.append("--set=ON_ERROR_STOP=1")
    chosen, seen = select_data_node(context.access, node), context.access.last_seen
    activity = postgres_activity(seen.node(chosen.name)) if seen else None
    full = activity is not None and activity.clients >= activity.max_sessions
    if full and user in (None, context.settings.postgres_user):
        # A replication connection runs SQL too, and does not count against max_connections.
        words.append("--dbname=replication=database application_name=pgha")
    elif full:
        raise Refused(f"PostgreSQL on {chosen.name} has no free connection slots.", next=inv("top"))
    return _run_in_container(context, chosen, words, database, terminal)


def shell(context: Context, node: str, command: str | None) -> int:
    """Run bash in a node's container as the user postgres, and return its exit code."""
    words = ["bash"] if command is None else ["bash", "-c", "--", command]
    return _run_in_container(
        context, select_running_node(context.access, node), words, "postgres", _is_interactive()
    )


def _is_interactive() -> bool:
    return os.isatty(0) and os.isatty(1)


def _run_in_container(
    context: Context, node: Node, words: list[str], database: str, terminal: bool
) -> int:
    settings = context.settings
    # Pass the database in PGDATABASE: as an argument, a name containing `=` would be read as a
    # connection string.
    environment = {
        "PGHOST": str(paths.SOCKETS),
        "PGPORT": str(settings.pgport),
        "PGUSER": settings.postgres_user,
        "PGDATABASE": database,
    }
    if not all(word.isascii() for word in words):
        # Without a terminal, psql assumes the database's encoding. Arguments are sent as UTF-8.
        environment["PGCLIENTENCODING"] = "UTF8"
    environment[_MARKER] = uuid.uuid4().hex
    command = docker.exec_attached(node.container, words, environment, terminal=terminal)
    machine, reach = machine_for_host(settings, node.host), context.access.reach
    if terminal:
        return run_at_terminal(reach.host(node.name), machine, command, context.access.credentials)
    interrupt = Command((*program("interrupt.sh"), f"{_MARKER}={environment[_MARKER]}"))
    return run_attached(
        machine,
        command,
        context.access.credentials,
        lambda: reach.container(node.name).run(interrupt, timeout_s=_INTERRUPT_S),
    )
