"""The verbs of `rotate`."""

import contextlib

from pgha.commands.postgres import quote_literal
from pgha.commands.synchronous_commit import NOT_WAITING_FOR_QUORUM
from pgha.node import process
from pgha.node.errors import Failed
from pgha.node.pooler import pooler
from pgha.node.postgres import sql
from pgha.node.socket_client import query_once
from pgha.node.state import Node, read_node
from pgha.node.verbs import old_secrets
from pgha.node.verbs.handlers import on
from pgha.protocol import verbs
from pgha.time_scale import scaled

END_S, PAUSE_S = scaled(30.0), 0.05


def _end_sessions(c: verbs.EndSessions) -> str:
    node = read_node()
    if node.kind == "witness":
        return "a witness has no sessions"
    if node.pooler_port:
        _end_pooler_sessions(node, c.role)
    spared = ", ".join(map(quote_literal, c.spared))
    (now,) = sql.sql(node, "SELECT extract(epoch FROM now());")
    # A session at the socket has no address, and needed no password. One that waits for the quorum
    # must not be signalled, or its commit would look successful.
    terminate = f"""SELECT count(CASE WHEN {NOT_WAITING_FOR_QUORUM} THEN pg_terminate_backend(pid)
ELSE false END) FROM pg_stat_activity WHERE usename = {quote_literal(c.role)}
AND client_addr IS NOT NULL AND host(client_addr) <> ALL (ARRAY[{spared}]::text[])
AND backend_start < to_timestamp({float(now)});"""
    if not process.holds_within(lambda: sql.sql(node, terminate) == ["0"], END_S, PAUSE_S):
        raise Failed("not-done", f"Timed out after {END_S:.0f} s ending the sessions of {c.role}.")
    return f"ended the sessions of {c.role}"


def _end_pooler_sessions(node: Node, role: str) -> None:
    """Disconnect the pooler's clients, which would otherwise get new server connections."""
    console = pooler.console(node.pooler_port)
    # Columns: type, user, database, …, id (20).
    for row in query_once(console, "SHOW CLIENTS", pooler.ASK_S):
        if row[1] == role:
            with contextlib.suppress(Failed):  # The client has left.
                query_once(console, f"KILL_CLIENT {row[20]}", pooler.ASK_S)


on(verbs.EndSessions, _end_sessions, lock=None)
on(verbs.TryOldSecrets, lambda c: old_secrets.try_all(read_node(), c.primary))
on(verbs.TryRoots, lambda c: old_secrets.try_roots(read_node(), c.old, c.new))
