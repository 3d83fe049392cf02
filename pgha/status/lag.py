"""Measures a follower's lag: in seconds if a rate is known, otherwise in bytes.

Pure.
"""

from __future__ import annotations

from dataclasses import dataclass

from pgha.messages.shown import format_size
from pgha.protocol.report import Follower, Postgres

MEGABYTE = 1024 * 1024
# Up to one WAL segment can be in transit at any time, so that much never counts as lag, whatever
# its estimated time.
NEGLIGIBLE_LAG_BYTES = 16 * MEGABYTE
# The lag threshold if no rate is known, as for nodes that run an older image.
LARGE_LAG_BYTES = 64 * MEGABYTE
# A standby reports its replay once a second, so a shorter delay is within the measurement's error.
STALE_READS_S = 2.0


@dataclass(frozen=True)
class Lag:
    """The WAL that a follower still has to receive or replay.

    left_bytes: the size of that WAL.
    takes_s: the time to catch up at the current rate; infinite if the follower is making no
        progress; None if unknown.
    """

    left_bytes: int
    takes_s: float | None = None

    def exceeds(self, limit_s: float) -> bool:
        """Tell whether catching up takes longer than `limit_s`.

        If the time is unknown, the size of the lag decides.
        """
        if self.left_bytes <= NEGLIGIBLE_LAG_BYTES:
            return False
        return self.left_bytes > LARGE_LAG_BYTES if self.takes_s is None else self.takes_s > limit_s

    @property
    def size_text(self) -> str:
        """The size of the lag as text, such as "48 MB"."""
        return f"{self.left_bytes // MEGABYTE} MB"

    @property
    def catch_up_text(self) -> str:
        """The time to catch up, as text to append to a message; "" if the time is unknown."""
        if self.takes_s is None:
            return ""
        if self.takes_s == float("inf"):
            return ", and is not making progress"
        minutes, seconds = divmod(max(1, round(self.takes_s)), 60)
        took = f"{minutes} min {seconds:02d} s" if minutes else f"{seconds} s"
        return f" (about {took} to catch up)"


def receive_lag(follower: Follower) -> Lag:
    """Return the lag between the primary's WAL and the WAL on a follower's disk."""
    return Lag(follower.lag_bytes, follower.lag_s)


def replay_lag(postgres: Postgres | None) -> Lag:
    """Return the lag between the WAL that a standby has on disk and the WAL it has replayed."""
    if postgres is None or postgres.lsn is None or postgres.replay_lsn is None:
        return Lag(0)
    left, rate = max(0, postgres.lsn - postgres.replay_lsn), postgres.replay_bytes_s
    return Lag(left, None if rate is None else left / rate if rate else float("inf"))


def format_lag(follower: Follower) -> str:
    """Return how far a follower is behind: "0 B", or the age of its reads, as in "23 s".

    A standby whose replay is blocked still receives WAL, so the bytes alone would hide that.
    """
    size, stale_s = format_size(follower.lag_bytes), follower.replay_lag_s or 0.0
    if stale_s < STALE_READS_S:
        return size
    return f"{size}, {stale_s:.0f} s" if follower.lag_bytes >= MEGABYTE else f"{stale_s:.0f} s"
