"""Queries another node's PostgreSQL for its WAL position and history, before following it."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.commands.lsn import format_lsn, is_prefix_of_history, parse_lsn, segment_start
from pgha.node import process
from pgha.node.errors import Failed, Refused
from pgha.node.postgres import sql
from pgha.node.postgres.disk import data, tablespaces
from pgha.node.postgres.disk.wal import SEGMENT_BYTES, WalEnd
from pgha.node.postgres.sql import SqlFailed
from pgha.node.state import Node
from pgha.node.supervision import schedule
from pgha.time_scale import scaled

# The application_name under which a node connects to its source during a copy.
COPY_APPLICATION_NAME = "pgha copy"
# Timeout for measuring a server's size, which may stat a hundred thousand files.
COUNT_S = scaled(120.0)


@dataclass(frozen=True)
class Upstream:
    """The state of a primary's WAL.

    history: the ancestors of its timeline, each with the LSN at which it was left.
    oldest: the start LSN of the oldest segment that it still has.
    """

    name: str
    system_identifier: str
    timeline: int
    lsn: int
    history: commands.History
    oldest: int = 0


_WAL_STATE = """IDENTIFY_SYSTEM;
SELECT pg_is_in_recovery(),
 (SELECT min(substr(name, 9)) FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$');
"""


def database_connection(node: Node, name: str, *, moves_data: bool = False) -> str:
    """Return the connection string for another node's `postgres`, as the replication user."""
    return sql.connection_to(node, name, moves_data=moves_data) + " dbname='postgres'"


def query_primary(node: Node, name: str, expected: int = 1, *, wait_s: float = 0.0) -> Upstream:
    """Query node `name`'s WAL position and history.

    Raises Failed("upstream") if it is no primary.

    expected: the timeline that it should be on. If it is, one connection is enough.
    wait_s: how long to wait for a busy server. After a failover all clients connect at once, and
        this node waits in the same queue; giving up early would put it at the end again.
        `tcp_user_timeout` detects an unreachable host sooner.
    """
    connection = database_connection(node, name) + " replication='database'"
    try:
        lines = _query_state_and_history(connection, expected, wait_s)
        identifier, timeline, lsn = lines[0].split("|")[:3]
        recovery, oldest = lines[1].split("|")
        if recovery != "f":
            raise Failed("upstream", f"{name} is in recovery, so it is not a primary.")
        history: commands.History = ()
        if int(timeline) > 1:
            asked = int(timeline) == expected and len(lines) > 2
            rest = (
                lines[2:]
                if asked
                else _query_busy_server(
                    connection, _timeline_history_command(int(timeline)), wait_s
                )
            )
            history = commands.parse_history("\n".join(rest))
    except SqlFailed as error:
        raise Failed("upstream", f"{name} is unavailable as a primary. {error.message}") from error
    begin = segment_start("00000001" + oldest, SEGMENT_BYTES)[1] if oldest else 0
    return Upstream(name, identifier, int(timeline), parse_lsn(lsn), history, begin)


@contextlib.contextmanager
def retain_wal_during_copy(node: Node, name: str) -> Iterator[None]:
    """Keep an idle session on node `name` for as long as this node is being copied from it.

    While the session exists, including the copy's last local steps, `name` retains the WAL that
    this node will need, regardless of WAL_KEEP_MAX_MB (wal_retention.py). The session runs nothing,
    so it holds back nothing else.
    """
    connection = sql.connection_to(node, name, me=COPY_APPLICATION_NAME, moves_data=True)
    words = commands.psql(data.bindir(), f"{connection} dbname='postgres'")
    with process.spawn_attached(words) as session:
        try:
            if node.wal_wanted_bytes:
                _await_lifted_limit(node, name)
            yield
        finally:
            session.kill()


def _await_lifted_limit(node: Node, name: str) -> None:
    """Wait until node `name` has lifted WAL_KEEP_MAX_MB, and renew this node's slot if it is lost.

    A new slot begins at the last checkpoint, which may lie further back than the limit. The next
    checkpoint, at the latest that of pg_basebackup, would then invalidate it.
    """
    connection = database_connection(node, name, moves_data=True)
    limit = "pg_size_bytes(current_setting('max_slot_wal_keep_size'))"
    lifted = f"SELECT {limit} <> {node.wal_wanted_bytes};"
    # A timeout is no error: the limit stays if the primary's disk holds exactly that much.
    process.holds_within(
        lambda: sql.ask(connection, lifted, timeout_s=COUNT_S) == ["t"],
        2 * schedule.WAL_RETENTION.period_s,
        pause_s=0.5,
    )
    sql.ask(connection, commands.create_slots_sql([node.me.slot]), timeout_s=COUNT_S)


def data_size(node: Node, name: str) -> int | None:
    """Return the size in bytes of a copy of node `name`, or None if the query fails.

    An unknown size need not prevent the copy.
    """
    try:
        connection = database_connection(node, name, moves_data=True)
        text = "SELECT sum(pg_tablespace_size(oid)) FROM pg_tablespace;\n"
        return int(sql.ask(connection, text, timeout_s=COUNT_S)[0])
    except (SqlFailed, ValueError, IndexError):
        return None


def tablespaces_of(node: Node, name: str) -> dict[str, Path]:
    """Return the tablespace directories of node `name`, by OID.

    Raises SqlFailed.
    """
    return tablespaces.parse_locations(
        sql.ask(database_connection(node, name), tablespaces.LOCATIONS_SQL)
    )


def write_record(node: Node, name: str) -> None:
    """Make node `name` write a WAL record, if it can be reached. The commit waits for no node."""
    with contextlib.suppress(SqlFailed):  # Its next write has the same effect.
        sql.ask(database_connection(node, name), "SELECT pg_current_xact_id();")


def _timeline_history_command(timeline: int) -> str:
    return f"TIMELINE_HISTORY {timeline};\n"


def _query_state_and_history(connection: str, expected: int, wait_s: float) -> list[str]:
    """Return the output of _WAL_STATE, followed by the expected timeline's history if it exists.

    One connection does both, because clients are waiting for this follower, and each connection
    costs a start of psql and a SCRAM exchange.
    """
    if expected > 1:
        with contextlib.suppress(SqlFailed):
            return sql.ask(connection, _WAL_STATE + _timeline_history_command(expected))
    return _query_busy_server(connection, _WAL_STATE, wait_s)


def _query_busy_server(connection: str, text: str, wait_s: float) -> list[str]:
    """Run SQL on a server that may take `wait_s` to accept the connection; 0: the usual timeout."""
    if not wait_s:
        return sql.ask(connection, text)
    # If a keyword is given twice, libpq uses the last value.
    patient = f"{connection} connect_timeout='{wait_s:.0f}'"
    return sql.ask(patient, text, timeout_s=wait_s + 3.0)


def require_prefix(end: WalEnd, upstream: Upstream) -> None:
    """Raise Refused("diverged") unless this node's WAL is a prefix of the upstream's."""
    if not is_prefix_of_history(end.timeline, end.lsn, upstream.history, upstream.timeline):
        raise Refused(
            "diverged",
            f"This node's WAL has diverged from {upstream.name}'s. This node is at "
            f"{format_lsn(end.lsn)} on timeline {end.timeline}; {upstream.name} is on timeline "
            f"{upstream.timeline}.",
        )


def require_wal_available(end: WalEnd, upstream: Upstream) -> None:
    """Raise Refused("wal-gone") if the upstream has removed WAL that this node still needs."""
    if end.lsn // SEGMENT_BYTES * SEGMENT_BYTES < upstream.oldest:
        raise Refused(
            "wal-gone",
            f"This node's WAL ends at {format_lsn(end.lsn)}, but {upstream.name} has already "
            "removed"
            f" the WAL before {format_lsn(upstream.oldest)}.",
        )


def cannot_stream(end: WalEnd, upstream: Upstream) -> bool:
    """Tell whether the upstream cannot stream the WAL that this node needs, although it has it.

    This happens if two timeline switches fall into one segment. For the segment in which a timeline
    ended, the walsender opens the next timeline's file. If that timeline ended in the same segment,
    its file has another name (PostgreSQL 17, src/backend/replication/walsender.c,
    WalSndSegmentOpen; xlog.c, CleanupAfterArchiveRecovery).
    """
    left = [at // SEGMENT_BYTES for _, at in upstream.history if at > end.lsn]
    return any(one == other for one, other in pairwise(left))


def divergence_lsn(end: WalEnd, upstream: Upstream) -> int | None:
    """Return the LSN up to which this node's and the upstream's WAL agree; None if nowhere."""
    mine = [*end.history, (end.timeline, end.lsn)]
    theirs = [*upstream.history, (upstream.timeline, upstream.lsn)]
    common: int | None = None
    for (my_timeline, my_end), (their_timeline, their_end) in zip(mine, theirs, strict=False):
        if my_timeline != their_timeline:
            break
        common = min(my_end, their_end)
        if my_end != their_end:
            break
    return common
