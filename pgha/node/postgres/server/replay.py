"""Waits until PostgreSQL has replayed its local WAL, for as long as replay makes progress.

A server that accepts connections reports its position. For one that accepts none yet, the title of
its startup process names the segment being replayed (PostgreSQL 17, "update_process_title").
"""

from __future__ import annotations

import time
from collections.abc import Callable

from pgha.commands.lsn import format_lsn, parse_lsn
from pgha.node.activity import ProgressTimeout
from pgha.node.errors import Failed
from pgha.node.postgres import sql
from pgha.node.postgres.disk import data, wal
from pgha.node.postgres.disk.wal import SEGMENT_BYTES
from pgha.node.postgres.disk.wal_holes import Claim
from pgha.node.postgres.server import readers
from pgha.node.postgres.server import server as postgres
from pgha.node.state import Node
from pgha.time_scale import scaled

# How long replay may make no progress: one record can drop a large table.
NO_PROGRESS_S = scaled(60.0)
# A shorter limit applies before a switchover, which can simply be retried.
BEFORE_SWITCHOVER_S = scaled(10.0)
POLL_S = 1.0
PAUSE_S = 0.02
# How long the replay rate is sampled; a probe cannot spend more time on it.
RATE_S = 0.15


class _Stall:
    """Detects that replay stays at one position, and reports each such position once."""

    def __init__(self, after_s: float) -> None:
        self._after_s, self._since = after_s, 0.0
        self._position: int | None = None
        self._reported: int | None = None

    def begins_at(self, position: int) -> bool:
        if position != self._position:
            self._position, self._since = position, time.monotonic()
            return False
        if position == self._reported or time.monotonic() - self._since < self._after_s:
            return False
        self._reported = position
        return True


def catch_up(node: Node) -> str:
    """Replay all WAL that this standby has received, before a switchover.

    Raises Failed("replay").
    """
    lsn = parse_lsn(sql.sql(node, "SELECT coalesce(pg_last_wal_receive_lsn(), '0/0');")[0])
    wait_for_lsn(node, lsn, silent_s=BEFORE_SWITCHOVER_S)
    return f"replayed WAL up to {format_lsn(lsn)}"


def wait_for_lsn(
    node: Node,
    lsn: int,
    passed: Callable[[int], None] = lambda lsn: None,
    silent_s: float = NO_PROGRESS_S,
    claim: Claim | None = None,
) -> int:
    """Wait until a server that accepts connections has replayed up to `lsn`.

    Paused replay is resumed, and sessions that block it are terminated.

    passed: called periodically with the replayed LSN.
    silent_s: how long replay may make no progress.
    claim: the WAL to examine for a hole if replay stalls.

    Return the replayed LSN. It is below `lsn` only at a hole that hides nothing which is needed.
    Raises Failed("replay"), Failed("wal-hole").
    """
    patience, stall = ProgressTimeout(silent_s, postgres.disk_workers), _Stall(0.0)
    while True:
        replayed = _poll_replayed_lsn(node, lsn)
        passed(replayed)
        if replayed >= lsn or (claim and stall.begins_at(replayed) and claim.ends_at(replayed)):
            return replayed
        if patience.has_expired(replayed):
            raise Failed(
                "replay",
                f"WAL replay has been stuck at {format_lsn(replayed)} for {silent_s:g} s, and must "
                f"reach {format_lsn(lsn)}. See the container's log.",
            )


def _poll_replayed_lsn(node: Node, lsn: int) -> int:
    """Wait briefly for replay to reach `lsn`, and return the replayed LSN.

    The polling runs inside the server, every 5 ms, because each query from outside starts a
    process.
    """
    until_there = f"EXIT WHEN pg_last_wal_replay_lsn() >= '{format_lsn(lsn)}';"
    text = (
        "SELECT pg_wal_replay_resume() WHERE pg_is_wal_replay_paused();\n"
        f"DO $$ BEGIN {readers.polling_loop_sql(until_there, POLL_S, 0.005)} END $$;\n"
        "SELECT pg_last_wal_replay_lsn();\n"
    )
    return parse_lsn(sql.sql(node, text)[-1])


def measure_rate(node: Node) -> float:
    """Measure the current replay rate, in bytes per second.

    The server must accept connections. Raises SqlFailed.
    """
    look = (
        "SELECT (pg_last_wal_replay_lsn() - '0/0')::bigint, extract(epoch FROM clock_timestamp())"
    )
    text = f"{look};\n{look} FROM pg_sleep({RATE_S});\n"
    first, last = (line.split("|") for line in sql.sql(node, text, timeout_s=scaled(1.0)))
    return (int(last[0]) - int(first[0])) / max(RATE_S, float(last[1]) - float(first[1]))


def wait_for_last_segment(claim: Claim) -> None:
    """Wait until replay reaches the last segment of the WAL, or the server accepts connections.

    The wait also ends at a hole that hides nothing which is needed.

    Raises Failed("replay"), Failed("start"), Failed("wal-hole").
    """
    last = max(0, claim.end.lsn - 1) // SEGMENT_BYTES * SEGMENT_BYTES
    patience, stall = ProgressTimeout(NO_PROGRESS_S, postgres.disk_workers), _Stall(POLL_S)
    reads: int | None = None
    while not data.accepts_connections():
        if (named := postgres.replaying_segment()) is not None:
            # At a hole, the title alternates between the segments of the record that it cuts.
            reads = max(named, reads or 0)
            if reads >= last or (stall.begins_at(reads) and claim.ends_in_segment(reads)):
                return
        if data.postmaster_pid() is None:
            raise postgres.exit_error()
        if patience.has_expired(reads):
            raise Failed(
                "replay",
                f"WAL replay has been stuck for {NO_PROGRESS_S:g} s. See the container's log.",
            )
        time.sleep(PAUSE_S)


def require_readable(claim: Claim) -> None:
    """Wait as `wait_for_last_segment` does, and check the segment that is still to replay."""
    wait_for_last_segment(claim)
    if (
        claim.needed_lsn is not None
        and (readable := wal.readable_up_to(claim.end)) < claim.needed_lsn
    ):
        raise claim.proven_hole(readable)


def wait_for_end_of_recovery() -> None:
    """Wait until a server that was asked to promote accepts connections as a primary.

    Raises Failed("promote"), Failed("start").
    """
    patience = ProgressTimeout(NO_PROGRESS_S, postgres.disk_workers)
    while data.has_standby_signal() or not data.accepts_connections():
        if data.postmaster_pid() is None:
            raise postgres.exit_error()
        if patience.has_expired((postgres.replaying_segment(), data.has_standby_signal())):
            raise Failed(
                "promote",
                f"Promotion has been stuck for {NO_PROGRESS_S:g} s. See the container's log.",
            )
        time.sleep(PAUSE_S)
