"""Makes logical slots survive a failover.

Standbys synchronize the slots, and the primary makes subscribers wait for the standbys.
"""

from __future__ import annotations

import re
import signal

from pgha.commands import logical
from pgha.node import process
from pgha.node.postgres import sql
from pgha.node.postgres.disk import data
from pgha.node.state import Node
from pgha.protocol import paths
from pgha.protocol.durability import remove_durably
from pgha.time_scale import scaled

# The title of the process that synchronizes slots on a standby.
_WORKER = re.compile(r"postgres: (\S+: )?slotsync worker\b")
_WALSENDER = re.compile(r"postgres: (\S+: )?walsender\b")
_SENDERS = "SELECT active_pid FROM pg_replication_slots WHERE slot_type = 'logical' AND active;\n"
ASK_S = scaled(2.0)


def logical_slots_enabled() -> bool:
    """Tell whether `wal_level = logical` is set, without which no logical slot is synchronized.

    Before PostgreSQL 19, no logical slot can exist without it either.
    """
    try:
        return logical.has_logical_wal_level(paths.SETTINGS_CONF.read_text())
    except OSError:
        return False


def role_conf_settings(node: Node, connection: str) -> tuple[str, tuple[str, ...]]:
    """Return role.conf's connection string and extra lines for slot synchronization.

    connection: the connection string to the upstream; "" if there is none.

    PostgreSQL synchronizes slots over a session in a named database, which must also exist locally.
    Only slot synchronization needs that database; WAL streams without it.
    """
    if not logical_slots_enabled():
        return connection, ()
    if connection:
        # This file dates from when this node was the primary.
        remove_durably(paths.AWAITED_CONF)
        return f"{connection} dbname='{sql.HOME_DATABASE}'", logical.STANDBY_SLOT_SETTINGS
    return "", logical.primary_slot_settings(member.slot for member in node.others)


def terminate_sync_worker(titles: dict[int, str]) -> None:
    """Terminate the slot synchronization worker.

    A promotion waits for the worker, which may be waiting for an unreachable primary. With the
    current role.conf, no new worker starts.

    titles: the titles of PostgreSQL's processes, by PID.
    """
    for pid, title in titles.items():
        if _WORKER.match(title):
            process.send(pid, signal.SIGTERM)


def logical_senders(node: Node) -> frozenset[int]:
    """Return the PIDs that are reading a logical slot; none if PostgreSQL does not respond.

    This needs a query: their titles look like that of a physical walsender that has sent nothing
    yet.
    """
    may_exist = logical_slots_enabled() or data.newest_major() >= 19
    if not may_exist or not data.accepts_connections():
        return frozenset()
    try:
        return frozenset(map(int, sql.sql(node, _SENDERS, timeout_s=ASK_S)))
    except sql.SqlFailed:
        return frozenset()


def terminate_senders(senders: frozenset[int], titles: dict[int, str]) -> None:
    """Terminate the `senders` that are still walsenders, as pg_terminate_backend does."""
    for pid in senders:
        if _WALSENDER.match(titles.get(pid, "")):
            process.send(pid, signal.SIGTERM)
