"""A model of PostgreSQL's replication and pg_receivewal: durability, streaming and commits.

A primary counts followers by their flush position alone, whichever log that position belongs to
(PostgreSQL 17, "Synchronous Replication"). The model also lets a standby's receiver connect with
any log. That is pessimistic, since the manual does not promise that such a connection fails.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from pgha.node.election.types import DataState, ServerState
from tests.unit.node.election.model.rules import Entry

if TYPE_CHECKING:
    from tests.unit.node.election.model.node import Node

STREAM_S = (0.02, 0.1)
CLOSE_S = 0.5


@dataclass
class Connection:
    """A follower's replication connection.

    run: which run of the primary's server it belongs to.
    flush: the flush position that the follower has reported.
    """

    follower: str
    run: int
    flush: int
    alive: bool = True


@dataclass
class PendingCommit:
    """A commit that waits for the quorum.

    upto: the log position after its entry.
    began_at: when the client began the write.
    """

    upto: int
    began_at: float


def timeline_of(log: list[Entry]) -> int:
    return log[-1][0] if log else 0


def history_of(log: list[Entry]) -> tuple[tuple[int, int], ...]:
    """Return a log's (timeline, end position) pairs, oldest first, as in a history file."""
    found: list[tuple[int, int]] = []
    for index in range(1, len(log)):
        if log[index][0] != log[index - 1][0]:
            found.append((log[index - 1][0], index))
    return tuple(found)


def sync(node: Node) -> None:
    """Make the node's whole log durable."""
    if node.synced < len(node.log):
        node.cluster.rules.record_durable(node, node.synced, len(node.log))
        node.synced = len(node.log)


def lose_unsynced(node: Node) -> None:
    """Model a power failure: only a random prefix of the unsynced entries survives."""
    keep = node.cluster.world.random.randint(node.synced, len(node.log))
    del node.log[keep:]
    sync(node)


# --- a follower ----------------------------------------------------------------------------------


def stop_receiver(node: Node) -> None:
    """Stop the WAL receiver cleanly, syncing what it received.

    The primary notices a bit later.
    """
    connection, node.connection = node.connection, None
    sync(node)
    if connection is not None:
        cluster = node.cluster

        def notice() -> None:
            connection.alive = False

        cluster.world.after(cluster.world.random.uniform(0, CLOSE_S), notice)


def kill_receiver(node: Node) -> None:
    """Kill the WAL receiver immediately, without syncing."""
    if node.connection is not None:
        node.connection.alive = False
        node.connection = None


def follow_upstream(node: Node) -> None:
    """Run one step of the WAL receiver (connect, receive, flush, reply), and schedule the next."""
    random = node.cluster.world.random
    following = node.server in (ServerState.STANDBY, ServerState.RECEIVING)
    source = node.cluster.nodes.get(node.source or "") if following else None
    if source is not None:
        connection = node.connection
        if connection is not None and (not connection.alive or connection.run != source.pg_run):
            kill_receiver(node)
            if node.server is ServerState.RECEIVING:
                node.server = ServerState.NONE
        elif connection is None:
            _connect(node, source)
        else:
            _receive(node, source, connection)
    node.later(random.uniform(*STREAM_S), lambda: follow_upstream(node))


def _connect(node: Node, source: Node) -> None:
    network = node.cluster.network
    reached = network.joined(node.name, source.name) and source.is_running
    if reached and source.name not in network.blocked and source.server is ServerState.PRIMARY:
        count = len(node.log)
        # pg_receivewal requests a segment of its own timeline, and is refused if the primary has
        # left that timeline earlier.
        if node.data or node.log == source.log[:count]:
            node.connection = Connection(node.name, source.pg_run, node.synced)
            source.connections[node.name], node.stream_closed = node.connection, False
            if node.data:  # A standby asks for the WAL at which its replay has stopped.
                node.hole, node.hole_is_proven = None, False
            return
    if node.server is ServerState.RECEIVING:
        node.server = ServerState.NONE


def _receive(node: Node, source: Node, connection: Connection) -> None:
    cluster, random = node.cluster, node.cluster.world.random
    if source.name in cluster.network.blocked or source.name in cluster.network.sends_no_wal:
        return
    behind = 0 if node.receives_no_wal else source.synced - len(node.log)
    if behind > 0 and source.is_running and cluster.network.passes(source.name, node.name):
        first = len(node.log)
        node.log += source.log[first : first + random.randint(1, behind)]
    if node.synced < len(node.log) and random.random() < 0.7:
        sync(node)
    flush = node.synced
    if flush > connection.flush and cluster.network.passes(node.name, source.name):
        cluster.world.after(
            cluster.network.latency_s(), lambda: _deliver_flush_report(source, connection, flush)
        )


def _deliver_flush_report(source: Node, connection: Connection, flush: int) -> None:
    """Deliver a follower's flush report, which may arrive after its receiver has stopped."""
    if source.is_running and connection.run == source.pg_run:
        connection.flush = max(connection.flush, flush)
        acknowledge(source)


# --- a primary -----------------------------------------------------------------------------------


def quorum_position(node: Node) -> int:
    """Return the log position that `ANY (M-1)` of the voters have flushed."""
    names = node.assignment.voters or tuple(v.name for v in node.counts)
    needed = len(names) // 2 if node.waits else 0
    if needed == 0:
        return node.synced
    flushed = sorted(
        (c.flush for c in node.connections.values() if c.alive and c.follower in names),
        reverse=True,
    )
    return min(node.synced, flushed[needed - 1]) if len(flushed) >= needed else 0


def acknowledge(node: Node) -> None:
    """Acknowledge the waiting commits that the quorum has flushed."""
    if node.server is not ServerState.PRIMARY or not node.pending or node.frozen_since is not None:
        return
    position = quorum_position(node)
    while node.pending and node.pending[0].upto <= position:
        done = node.pending.pop(0)
        node.cluster.rules.acked(node, node.assignment.term, done.upto, done.began_at)


def write(node: Node) -> None:
    """Let a client write one entry, if this node accepts clients."""
    if (
        node.server is not ServerState.PRIMARY
        or not node.gate
        or not node.is_running
        or node.frozen_since
    ):
        return
    append(node)
    node.pending.append(PendingCommit(len(node.log), node.cluster.world.now))
    run = node.pg_run

    def flushed() -> None:
        if node.pg_run == run:
            sync(node)
            acknowledge(node)

    node.later(node.cluster.world.random.uniform(0, 0.03), flushed)


def append(node: Node, timeline: int | None = None) -> None:
    cluster = node.cluster
    cluster.writes += 1
    node.log.append((timeline_of(node.log) if timeline is None else timeline, cluster.writes))


def stop(node: Node) -> None:
    """Stop the server.

    Its waiting commits are never acknowledged.
    """
    kill_receiver(node)
    node.server = ServerState.NONE
    node.pg_run += 1
    node.pending.clear()
    for connection in node.connections.values():
        connection.alive = False
    node.connections = {}


def start(node: Node, as_primary: bool) -> None:
    """Start the server, which replays the log on disk and makes it durable."""
    sync(node)
    node.pg_run += 1
    node.server = ServerState.PRIMARY if as_primary else ServerState.STANDBY
    node.rest = DataState.PRIMARY if as_primary else DataState.STANDBY
