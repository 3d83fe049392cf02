"""Steers this node's PgBouncer, which has a container of its own: its clients stay connected while
the node restarts. Both see one directory, with its files and its socket.
"""

from __future__ import annotations

import contextlib
import os
import time
from dataclasses import dataclass
from pathlib import Path

from pgha.node import paths
from pgha.node.errors import Failed
from pgha.node.pooler import users
from pgha.node.state import Node, write_durably
from pgha.node.talk import NO_TRIGGERS, Server, ask

ASK_S, LOOK_S = 2.0, 0.5
DATABASES, USERS = paths.POOLER / "databases.ini", paths.POOLER / "users.txt"
# What takes the place of DATABASES when the agent is away. The agent touches it while it steers.
SEARCH = paths.POOLER / "search.ini"
# When its clients were last told to wait for a planned move, and which primary that leaves.
HELD = paths.POOLER / "clients-wait"
# PgBouncer lets its own user in at its own socket.
_OWN = "pgbouncer"


def console(port: int) -> Server:
    return Server(paths.POOLER / f".s.PGSQL.{port}", _OWN, _OWN)


def runs(node: Node) -> bool | None:
    """Whether it answers; None: it does not in time, as on a busy machine."""
    try:
        ask(console(node.pooler_port), "SHOW VERSION", LOOK_S)
    except Failed as error:
        return False if error.code == "absent" else None
    return True


# While the agent is away, the primary may move: a session that came to a standby ends before any
# client has it, and PgBouncer tries the next node.
_ON_PRIMARY = "SELECT pg_terminate_backend(pg_backend_pid()) WHERE pg_is_in_recovery()"


def _databases(node: Node, *hosts: str) -> str:
    """Every database is there; by the nodes' names on the applications' network."""
    where = f"host={','.join(hosts)} load_balance_hosts=disable port={node.pgport}"
    return f"[databases]\n* = {where} connect_query='{_ON_PRIMARY}'\n"


def lead_to(node: Node, primary: str) -> bool:
    """Name the primary in its file; whether that is new. Never a list: PgBouncer 1.24 keeps its
    place in one over a RELOAD, and would go to whoever stands there then."""
    return _write(DATABASES, _databases(node, primary))


def leave_search(node: Node, primary: str) -> None:
    """Where it is to look for the primary without us."""
    others = (m.name for m in node.nodes if m.kind == "data" and m.name != primary)
    _write(SEARCH, _databases(node, primary, *others))


def is_steered() -> None:
    """Tell the stand-in that the agent is here."""
    with contextlib.suppress(FileNotFoundError):
        os.utime(SEARCH)


def reload(port: int) -> None:
    """It reads its files again. One that does not run reads them when it starts."""
    try:
        ask(console(port), "RELOAD", ASK_S)
    except Failed as error:
        if error.code != "absent":
            raise


def hold(node: Node, wait_s: float, leaves: str = "") -> str:
    """Let clients wait before their next transaction; for those that run, at most `wait_s`.
    leaves: the primary that is to be one no more; "": it only restarts."""
    if not node.pooler_port:
        return "there is no pooler"
    _mark(leaves)
    try:
        ask(console(node.pooler_port), "PAUSE", wait_s)
    except Failed as error:
        # It goes on waiting by itself. One that does not run has no clients either.
        return f"the pooler's clients wait ({error.message})"
    finally:
        # The agent may have let them go before the pooler heard us: then nobody would again.
        _mark(leaves)
    return "the pooler's clients wait"


def _mark(leaves: str) -> None:
    """Whole at once, since the agent reads it at any time; no disk is waited for."""
    beside = HELD.with_suffix(".new")
    beside.write_text(leaves)
    beside.replace(HELD)


@dataclass(frozen=True)
class Pause:
    """for_s: since how many seconds clients wait. leaves: as for `hold`."""

    for_s: float
    leaves: str


def pause() -> Pause | None:
    """None: nobody waits."""
    try:
        return Pause(time.time() - HELD.stat().st_mtime, HELD.read_text())
    except FileNotFoundError:
        return None


def let_go(port: int) -> None:
    """Who waits goes on."""
    try:
        ask(console(port), "RESUME", ASK_S)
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
    roles = {name or "": verifier or "" for name, verifier in rows}
    known = (*_listed(), *_remembered(node.pooler_port), _OWN)
    return _write(USERS, users.render(users.with_barred(roles, known)))


def _listed() -> dict[str, str]:
    try:
        return users.parse(USERS.read_bytes().decode())
    except FileNotFoundError:
        return {}


def _remembered(port: int) -> list[str]:
    """Return the names that PgBouncer knows. An earlier version has dropped some from the file."""
    try:
        return [row[0] or "" for row in ask(console(port), "SHOW USERS", ASK_S)]
    except Failed:
        return []


def end_barred_sessions(port: int) -> None:
    """End the sessions of roles that may not log in any more, and close their connections."""
    allowed, at = users.admitted(_listed()), console(port)
    # Columns: database, user; type, user, database, …, id.
    pools = ((row[0] or "", row[1]) for row in ask(at, "SHOW POOLS", ASK_S) if _in_use(row))
    barred = {(db, user) for db, user in pools if db != _OWN and user not in allowed}
    if not barred:
        return
    for row in ask(at, "SHOW CLIENTS", ASK_S):
        if (row[2], row[1]) in barred:
            with contextlib.suppress(Failed):  # it has left; or the next look finds it again
                ask(at, f"KILL_CLIENT {row[20]}", ASK_S)
    for database in {db for db, _ in barred}:
        ask(at, f"RECONNECT {users.quoted(database)}", ASK_S)


def _in_use(pool: tuple[str | None, ...]) -> bool:
    """Whether a row of SHOW POOLS counts any client or connection."""
    return any(count != "0" for count in pool[2:13])


def learn_certificate(node: Node) -> bool:
    """The node's present one; whether that is new."""
    if node.tls == "off":
        return False
    return _write(paths.POOLER / paths.CERTIFICATE.name, paths.CERTIFICATE.read_text())


_USERS = """SELECT rolname, rolpassword FROM pg_catalog.pg_authid
WHERE rolcanlogin AND rolpassword LIKE 'SCRAM-SHA-256$%' AND (rolsuper OR NOT rolreplication)
 AND coalesce(rolvaliduntil, 'infinity') > now()
ORDER BY rolname"""


def _write(file: Path, text: str) -> bool:
    """Whether it was another text."""
    with contextlib.suppress(FileNotFoundError):
        if file.read_bytes() == text.encode():
            return False
    write_durably(file, text.encode())
    return True
