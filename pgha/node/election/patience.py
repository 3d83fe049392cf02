"""Decides when the nodes wait longer for a silent primary, because an election would not help.

Pure. An election adds to an overload, and a primary that was replaced although it was running
would probably have been back soon.
"""

from __future__ import annotations

from collections.abc import Collection

from pgha.node.election.messages import Beat
from pgha.node.election.types import NEVER

# A node reports for this long that it was starved, or replaced.
STARVED_S, REPLACED_S = 60.0, 180.0
# The nodes stay patient for this long after such reports have ended.
PATIENT_S = 120.0


class Patience:
    """Times this node's reasons for patience, and combines them with the other nodes'.

    least_peers: how many other nodes must report starvation. One node alone cannot tell that all
        are starved.
    is_overloaded: all nodes were starved recently.
    is_patient: that, or a running primary was replaced recently.
    """

    def __init__(self, least_peers: int) -> None:
        self._least_peers = least_peers
        self.starved_at = self.replaced_at = NEVER
        self._late_at = self._overloaded_at = self._reason_at = NEVER
        self.is_overloaded = self.is_patient = False

    def note_late(self, now: float) -> None:
        """Record that the agent ran late. Once is a stall; twice is starvation."""
        self.starved_at = now if now - self._late_at < STARVED_S else self.starved_at
        self._late_at = now

    def is_starved(self, now: float) -> bool:
        return now - self.starved_at < STARVED_S

    def was_replaced(self, now: float) -> bool:
        return now - self.replaced_at < REPLACED_S

    def observe(self, now: float, beats: Collection[Beat]) -> None:
        """Update the state from the live nodes' heartbeats."""
        starved = self.is_starved(now) and len(beats) >= self._least_peers
        replaced = self.was_replaced(now)
        for each in beats:
            starved, replaced = starved and each.starved, replaced or each.replaced
        self._overloaded_at = now if starved else self._overloaded_at
        self._reason_at = now if starved or replaced else self._reason_at
        self.is_overloaded = now - self._overloaded_at < PATIENT_S
        self.is_patient = now - self._reason_at < PATIENT_S
