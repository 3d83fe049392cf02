"""Runs beside PgBouncer, in its container, and acts only while the node's agent is away.

The agent names one host to PgBouncer. Without the agent, a pooler that has lost that host gets the
list of all nodes with data, and looks for the primary itself.
"""

from __future__ import annotations

import sys
import time

from pgha.node.errors import Failed
from pgha.node.pooler import pooler
from pgha.node.talk import ask

LOOK_S = 0.25
# The agent shows itself ten times a second.
AWAY_S = 1.0
# Clients that wait for a planned move are the agent's to let go. One that is only slow has so long.
GONE_S = 30.0
# In a row of SHOW SERVERS, and what it is of a connection that is still being opened.
_STATE, _OPENING = 4, "new"


class StandIn:
    """port: PgBouncer's. now: by a clock that nobody sets."""

    def __init__(self, port: int, now: float) -> None:
        self._port, self._seen_at = port, now
        self._touched: int | None = None
        self._to_reload = False

    def turn(self, now: float) -> None:
        """Raises Failed and OSError; the next turn does again what has failed."""
        touched = pooler.SEARCH.stat().st_mtime_ns if pooler.SEARCH.exists() else None
        if touched not in (None, self._touched):
            self._touched, self._seen_at = touched, now
        away_s, waiting = now - self._seen_at, pooler.pause() is not None
        if touched is None and not self._to_reload:
            return  # it searches already, or no primary was known yet
        if away_s < (GONE_S if waiting else AWAY_S):
            return
        if touched is not None:
            if not waiting and self._is_connected():
                return
            pooler.SEARCH.replace(pooler.DATABASES)
            self._to_reload = True
            print("pgha: the node's agent is away; looking for the primary", file=sys.stderr)
        pooler.reload(self._port)
        if waiting:
            pooler.let_go(self._port)
        self._to_reload = False

    def _is_connected(self) -> bool:
        """A primary that stops or becomes a standby ends all its sessions."""
        rows = ask(pooler.console(self._port), "SHOW SERVERS", pooler.ASK_S)
        return any(row[_STATE] != _OPENING for row in rows)


def run(port: int) -> None:
    """Until the container ends."""
    stand_in, said = StandIn(port, time.monotonic()), ""
    while True:
        time.sleep(LOOK_S)
        try:
            stand_in.turn(time.monotonic())
            said = ""
        except (Failed, OSError) as error:
            if str(error) != said:
                said = str(error)
                print(f"pgha: {said}", file=sys.stderr)
