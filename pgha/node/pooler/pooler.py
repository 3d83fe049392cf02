"""Steers this node's PgBouncer, which has a container of its own: its clients stay connected while
the node restarts. Both see one directory, with its files and its socket.
"""

from __future__ import annotations

import contextlib
import time
from pathlib import Path

from pgha.node import paths
from pgha.node.errors import Failed
from pgha.node.state import Node, write_durably
from pgha.node.talk import NO_TRIGGERS, Server, ask

ASK_S, LOOK_S = 2.0, 0.5
DATABASES, USERS = paths.POOLER / "databases.ini", paths.POOLER / "users.txt"
# When its clients were last told to wait for a planned move.
HELD = paths.POOLER / "clients-wait"
# PgBouncer lets its own user in at its own socket.
_OWN = "pgbouncer"


def console(node: Node) -> Server:
    return Server(paths.POOLER / f".s.PGSQL.{node.pooler_port}", _OWN, _OWN)


def runs(node: Node) -> bool | None:
    """Whether it answers; None: it does not in time, as on a busy machine."""
    try:
        ask(console(node), "SHOW VERSION", LOOK_S)
    except Failed as error:
        return False if error.code == "absent" else None
    return True


# While the agent is away, the primary may move: a session that came to a standby ends before any
# client has it, and PgBouncer tries the next node.
_ON_PRIMARY = "SELECT pg_terminate_backend(pg_backend_pid()) WHERE pg_is_in_recovery()"


def databases(node: Node, primary: str) -> str:
    """Every database is where the primary is; by the nodes' names on the applications' network."""
    others = (m.name for m in node.nodes if m.kind == "data" and m.name != primary)
    where = f"host={','.join((primary, *others))} load_balance_hosts=disable port={node.pgport}"
    return f"[databases]\n* = {where} connect_query='{_ON_PRIMARY}'\n"


def lead_to(node: Node, primary: str) -> None:
    """Send every transaction that begins from now on there."""
    _write(DATABASES, databases(node, primary))
    reload(node)


def reload(node: Node) -> None:
    """It reads its files again. One that does not run reads them when it starts."""
    try:
        ask(console(node), "RELOAD", ASK_S)
    except Failed as error:
        if error.code != "absent":
            raise


def hold(node: Node, wait_s: float) -> str:
    """Let clients wait before their next transaction; for those that run, at most `wait_s`."""
    if not node.pooler_port:
        return "there is no pooler"
    HELD.write_text("")
    try:
        ask(console(node), "PAUSE", wait_s)
    except Failed as error:
        # It goes on waiting by itself. One that does not run has no clients either.
        return f"the pooler's clients wait ({error.message})"
    finally:
        # The agent may have let them go before the pooler heard us: then nobody would again.
        HELD.touch()
    return "the pooler's clients wait"


def held_for() -> float | None:
    """Since how many seconds; None: nobody waits."""
    try:
        return time.time() - HELD.stat().st_mtime
    except FileNotFoundError:
        return None


def let_go(node: Node) -> None:
    """Who waits goes on."""
    try:
        ask(console(node), "RESUME", ASK_S)
    except Failed as error:
        # One that has started anew holds nobody. One that is late still has to hear it.
        if error.code == "silent":
            raise
    HELD.unlink(missing_ok=True)


def learn_users(node: Node) -> bool:
    """Whom this node's PostgreSQL knows, with what it checks their passwords by; whether that is
    new. A standby knows what its primary does."""
    path = paths.SOCKETS / f".s.PGSQL.{node.pgport}"
    rows = ask(Server(path, node.postgres_user, "template1", NO_TRIGGERS), _USERS, ASK_S)
    lines = (f"{_quoted(name or '')} {_quoted(secret or '')}\n" for name, secret in rows)
    return _write(USERS, "".join(lines))


def learn_certificate(node: Node) -> bool:
    """The node's present one; whether that is new."""
    if node.tls == "off":
        return False
    return _write(paths.POOLER / paths.CERTIFICATE.name, paths.CERTIFICATE.read_text())


_USERS = """SELECT rolname, rolpassword FROM pg_catalog.pg_authid
WHERE rolcanlogin AND rolpassword LIKE 'SCRAM-SHA-256$%' AND (rolsuper OR NOT rolreplication)
 AND coalesce(rolvaliduntil, 'infinity') > now()
ORDER BY rolname"""


def _quoted(text: str) -> str:
    return '"' + text.replace('"', '""') + '"'


def _write(file: Path, text: str) -> bool:
    """Whether it was another text."""
    with contextlib.suppress(FileNotFoundError):
        if file.read_text() == text:
            return False
    write_durably(file, text.encode())
    return True
