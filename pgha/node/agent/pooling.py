"""Keeps this node's pooler at the primary, and lets its clients go on after a move."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable

from pgha.node import process
from pgha.node.errors import VerbError
from pgha.node.pooler import pooler
from pgha.node.state import Node

SOON_S, LOOK_S, USERS_S = 0.02, 0.1, 0.5
# A move that was cut off before it began lets them go on after this.
MOST_S = 10.0


class Pooling:
    """primary: who leads and lets clients in, as the agent's loop tells it; None: nobody."""

    def __init__(self, node: Node, say: Callable[[str], None]) -> None:
        self._node, self._say = node, say
        self.primary: str | None = None
        self._leads_to: str | None = None
        self._said = ""

    def start(self) -> None:
        if self._node.pooler_port:
            threading.Thread(target=self._run, name="pooling", daemon=True).start()
            threading.Thread(target=self._learn, name="pooler's users", daemon=True).start()

    def _run(self) -> None:
        process.be_calm()
        while True:
            try:
                self._turn(self.primary)
                self._said = ""
            except (VerbError, OSError) as error:
                self._complain(str(error))
            # While nobody leads, clients wait.
            waits = self.primary is None or pooler.pause() is not None
            time.sleep(SOON_S if waits else LOOK_S)

    def _turn(self, primary: str | None) -> None:
        port, pause = self._node.pooler_port, pooler.pause()
        if primary is None:
            self._leads_to = None
            if pause:
                pooler.is_steered()
            return
        came = primary != self._leads_to
        # The file is another one where the stand-in has been at work.
        if pooler.lead_to(self._node, primary) or came:
            self._leads_to = None  # what fails is done again
            pooler.reload(port)
        # A primary that is about to leave may be heard again after a gap: that is no move.
        if pause and ((came and primary != pause.leaves) or pause.for_s > MOST_S):
            pooler.let_go(port)
        self._leads_to = primary
        pooler.leave_search(self._node, primary)
        pooler.is_steered()  # last: on a full disk the stand-in does better

    def _learn(self) -> None:
        """New roles, new passwords, and the node's present certificate."""
        process.be_calm()
        told = False
        while True:
            time.sleep(USERS_S)
            try:
                new = pooler.learn_users(self._node), pooler.learn_certificate(self._node)
                told &= not any(new)
                if not told:
                    pooler.reload(self._node.pooler_port)
                    told = True
                pooler.end_barred_sessions(self._node.pooler_port)
            except (VerbError, OSError):
                continue  # PostgreSQL does not run, or the pooler is busy: next time

    def _complain(self, why: str) -> None:
        if why != self._said:
            self._say(f"the pooler: {why}")
            self._said = why
