"""Puts new keys into effect while the agent runs: the agents' own, and that of Pgpool-II."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from functools import partial

from pgha.node import hold
from pgha.node.pgpool import key_change, passwords, pgpool
from pgha.node.supervision import schedule
from pgha.node.verbs import verbs
from pgha.protocol import paths
from pgha.protocol.key_ring import KeyRing

FILES = frozenset({paths.AGENT_KEY, paths.ACCEPTED_KEYS, paths.NEXT_PGPOOL_KEY})
KeyUser = Callable[[Sequence[bytes]], None]


def read_key_ring() -> KeyRing:
    """Read this node's keys. Raises OSError, ValueError."""
    try:
        accepted = paths.ACCEPTED_KEYS.read_text()
    except FileNotFoundError:
        accepted = ""
    return KeyRing.parse(paths.AGENT_KEY.read_text(), accepted)


class Keys:
    """The agent's checks of its key files.

    users: are given the agents' keys, beginning with the one to sign with.
    ids, pgpool_id: the IDs of the keys that are in effect, for the agent's report.
    """

    def __init__(self, hooks: pgpool.AgentHooks, *users: KeyUser) -> None:
        self._hooks, self._users = hooks, users
        self._ring_due, self._pgpool_due = threading.Event(), threading.Event()
        self.ids: tuple[str, ...] = ()
        self.pgpool_id = ""

    def start(self, scheduler: schedule.Scheduler) -> None:
        scheduler.add(schedule.KEYS, self._load_ring, self._ring_due)
        scheduler.add(schedule.KEYS, self._change_pgpool_key, self._pgpool_due)

    def note_change(self) -> None:
        """Make the checks run, since one of FILES has changed."""
        self._ring_due.set()
        self._pgpool_due.set()

    def _load_ring(self) -> None:
        ring = read_key_ring()
        for use in self._users:
            use([key.encode() for key in ring.keys])
        self.ids = ring.ids

    def _change_pgpool_key(self) -> float | None:
        if paths.NEXT_PGPOOL_KEY.exists():
            if hold.is_held():  # The agent would not start Pgpool-II again.
                return schedule.KEYS.retry_s
            values = {"by": "agent", "why": "a new key"}
            if verbs.run("close", values, report=False, instead=self._close)[0]:
                return schedule.KEYS.retry_s
        key_change.finish()
        self.pgpool_id = passwords.current_key_id()
        return None

    def _close(self, _: object) -> str:
        key_change.change(partial(pgpool.close, self._hooks))
        return "Pgpool-II is stopped, and will start with a new key"
