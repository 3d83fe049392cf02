"""Routes PgBouncer to the primary, ends its pauses, and keeps its logins and limits current."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable, Sequence
from dataclasses import replace

from pgha.node.errors import Failed
from pgha.node.pooler import databases, login_service, logins, pooler
from pgha.node.pooler.rationing import Rationing
from pgha.node.supervision import schedule

# The interval of the turns while clients are served or paused.
BUSY_S = 0.1
# Resume paused clients after this long if the switchover was interrupted before it began.
MAX_PAUSE_S = 10.0
# If there is no primary, paused clients get an error after this long. An upgrade keeps them
# paused, also while it replaces the nodes' containers.
NO_PRIMARY_TIMEOUT_S, UPGRADE_SILENCE_S = 90.0, 30.0


class Controller:
    """Controls one PgBouncer.

    resolve: returns a node's address. It raises OSError.
    primary: the node to which PgBouncer is routed; None while no primary admits clients.
    """

    def __init__(self, port: int, resolve: Callable[[str], str]) -> None:
        self._port, self._resolve = port, resolve
        self._rationing, self._logins = Rationing(port), logins.LoginSync(port)
        self._client, self._upgrade_at = login_service.Client(), -math.inf
        self.primary: str | None = None
        self._loaded: tuple[str, ...] = ()
        self._pools = list[pooler.Pool]()

    def turn(self, now: float, primary: str | None, *, upgrading: bool = False) -> float | None:
        """Route to the primary; return the pause if it is unusual. Raises Failed, OSError."""
        pause, self._upgrade_at = pooler.current_pause(), now if upgrading else self._upgrade_at
        if primary is None:
            self._pools = []
            self.primary, is_overdue = None, pause and pause.for_s > NO_PRIMARY_TIMEOUT_S
            if is_overdue and now - self._upgrade_at > UPGRADE_SILENCE_S:
                pooler.resume_clients(self._port)
        else:
            is_new = primary != self.primary
            self._loaded = () if is_new else self._loaded
            self.set_hosts((primary,))
            # The old primary of a switchover may reappear after a gap in its reports. That does
            # not complete the switchover.
            if pause and ((is_new and primary != pause.leaves) or pause.for_s > MAX_PAUSE_S):
                pooler.resume_clients(self._port)
            self.primary = primary
        return BUSY_S if primary and (pause or self._ration(now)) else self._pause_s()

    def _pause_s(self) -> float | None:
        is_used = any(each.database != databases.HEALTH_CHECK for each in self._pools)
        return None if is_used or self.primary is None else schedule.UNUSED_POOLER.period_s

    def _ration(self, now: float) -> bool:
        try:
            self._pools = pooler.pools(self._port)
            return self._rationing.turn(now, self._pools)
        except (ValueError, IndexError) as error:
            raise Failed("pooler", f"unexpected output from PgBouncer: {error}") from error
        except Failed as error:
            if error.code != "absent":
                raise
            return False

    def set_hosts(self, hosts: tuple[str, ...]) -> None:
        """Make PgBouncer connect to these nodes.

        A list is the last resort: PgBouncer 1.24 keeps its index in it across a RELOAD, and would
        connect to whichever node is then at that index.
        """
        current = pooler.read_databases(pooler.DATABASES)
        wanted = replace(current, hosts=hosts, port=pooler.known_nodes().port)
        if (wanted != current and pooler.write_databases(wanted)) or hosts != self._loaded:
            self._loaded = ()  # If the reload fails, it is repeated.
            pooler.reload(self._port)
            self._loaded = hosts

    def sync_logins(self) -> float | None:
        """Synchronize the logins once; return the pause like `turn`. Raises Failed, OSError."""
        if pooler.KEY.exists():
            with contextlib.suppress(BlockingIOError):  # Another process is writing the file.
                self._logins.turn(self._pools, self._fetch_access)
        return self._pause_s()

    def _fetch_access(self, pairs: Sequence[logins.Pair]) -> logins.Access:
        """Fetch the logins from the primary's agent.

        The other agents are asked next, because a standby answers for a primary of an older image.
        """
        port, key = pooler.KEY.read_text().split()
        for host in sorted(pooler.known_nodes().hosts, key=(self.primary or "").__ne__):
            with contextlib.suppress(Failed, OSError):
                return self._client.fetch((self._resolve(host), int(port)), key, pairs)
        raise Failed("silent", "could not fetch login roles from a primary; keeping old passwords")
