"""Tracks the other nodes' heartbeats, the current primary and the latest term.

Pure.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import Enum

from pgha.node.election.messages import Beat
from pgha.node.election.patience import Patience
from pgha.node.election.types import (
    CLOSED_STREAM_S,
    NEVER,
    PARTITION_TIMEOUT,
    PATIENCE,
    RECOVERY_GRACE,
    ElectionConfig,
    LocalState,
    LogEvent,
)


@dataclass
class Peer:
    """What this node has received from one other node.

    last_beat: the peer's latest heartbeat.
    received_at: when the peer's latest message arrived.
    acked_at: when this node sent the latest message that the peer has acknowledged.
    beat_acked_at: the value of `acked_at` when the peer's latest heartbeat arrived.
    step_began_at: when the peer, as an election's winner, last began a promotion step.
    is_excused: a suspension of this node has been discounted since the peer's latest message.
    """

    last_beat: Beat | None = None
    received_at: float = NEVER
    acked_at: float = NEVER
    beat_acked_at: float = NEVER
    step_began_at: float = NEVER
    is_excused: bool = False


@dataclass(frozen=True)
class Leader:
    """The primary from which this node last received a heartbeat.

    alive_at: when that heartbeat arrived; NEVER once the primary is lost.
    last_beat: that heartbeat.
    """

    name: str
    term: int
    alive_at: float
    last_beat: Beat


class LeaderNews(Enum):
    """What a heartbeat reveals about the primary.

    NONE: nothing.
    SAME_LEADER: the known primary still leads.
    NEW_LEADER: the primary or its term has changed.
    RECOVERING_TOO_LONG: the primary has not served for too long, and counts as lost.
    UNAVAILABLE: the primary reports that it no longer leads, and counts as lost.
    """

    NONE = "none"
    SAME_LEADER = "leads"
    NEW_LEADER = "new"
    RECOVERING_TOO_LONG = "recovering too long"
    UNAVAILABLE = "dead"


class PeerTracker:
    """What this node has learned from the other nodes' messages.

    boot: when this agent began to receive messages.
    latest_term: the highest term that any node has reported.
    stopped_by_operator: an operator stopped the last primary.
    """

    def __init__(self, config: ElectionConfig, now: float) -> None:
        self.config = config
        self.boot = self._resumed_at = now
        self.peers = {name: Peer() for name in config.others}
        self.leader: Leader | None = None
        self.latest_term = 0
        self.stopped_by_operator = False
        self.patience = Patience(len(config.names) // 2)
        self._stream_was_closed, self._stream_closed_at = False, NEVER

    @property
    def timeout_s(self) -> float:
        """How long this node waits for a silent primary."""
        return self.config.election_timeout_s * (PATIENCE if self.patience.is_patient else 1.0)

    # --- inputs -----------------------------------------------------------------------------------

    def record_message(self, now: float, sender: str, acked_sent_at: float | None) -> bool:
        """Record that a message arrived, and tell whether its sender is a known peer."""
        peer = self.peers.get(sender)
        if peer is None:
            return False
        peer.received_at, peer.is_excused = now, False
        if acked_sent_at is not None:
            peer.acked_at = max(peer.acked_at, acked_sent_at)
        return True

    def note_suspension(self, now: float, suspended_s: float) -> None:
        """Discount this node's own suspension from the time without messages from its peers.

        Only the first suspension after a peer's message is discounted. Otherwise a node that keeps
        stalling would hardly ever notice a lost primary. The times of acknowledgements remain
        unchanged.
        """
        self._resumed_at = now
        for name, peer in self.peers.items():
            if suspended_s and not peer.is_excused:
                peer.received_at, peer.is_excused = min(now, peer.received_at + suspended_s), True
                if self.leader is not None and self.leader.name == name:
                    alive_at = min(now, self.leader.alive_at + suspended_s)
                    self.leader = replace(self.leader, alive_at=alive_at)

    def record_stream(self, now: float, is_closed: bool) -> None:
        """Record whether the WAL stream has closed. After a silence, it has merely timed out."""
        # Only heartbeats undo this: a new receiver may just be trying to connect.
        if is_closed and self.leader is not None and not self._stream_was_closed:
            is_sudden = now - self.leader.alive_at <= self.config.heartbeat_s + CLOSED_STREAM_S
            self._stream_closed_at = now if is_sudden else self._stream_closed_at
        self._stream_was_closed = is_closed

    def record_term(self, term: int) -> None:
        self.latest_term = max(self.latest_term, term)

    def record_heartbeat(
        self, now: float, local: LocalState, sender: str, beat: Beat
    ) -> LeaderNews:
        """Record a heartbeat, and return what it reveals about the primary.

        If the primary is lost, the caller must still call `mark_leader_lost`.
        """
        peer = self.peers[sender]
        if beat.steps_left and (
            peer.last_beat is None or beat.steps_left != peer.last_beat.steps_left
        ):
            peer.step_began_at = now
        peer.last_beat, peer.beat_acked_at = beat, peer.acked_at
        self.record_term(beat.term)
        leader = self.leader
        from_leader = leader is not None and leader.name == sender
        if beat.leads and not local.leads and beat.term >= (leader.term if leader else 0):
            if not beat.serving and beat.out_s > self._recovery_limit_s(beat):
                return LeaderNews.RECOVERING_TOO_LONG if from_leader else LeaderNews.NONE
            same = leader is not None and (leader.name, leader.term) == (sender, beat.term)
            self.leader = Leader(sender, beat.term, now, beat)
            self.stopped_by_operator = False
            return LeaderNews.SAME_LEADER if same else LeaderNews.NEW_LEADER
        if from_leader and not beat.leads:
            # An operator's `stop` that is still in progress must not cause a failover.
            self.stopped_by_operator = beat.stopped
            return LeaderNews.UNAVAILABLE
        return LeaderNews.NONE

    def _recovery_limit_s(self, beat: Beat) -> float:
        """Return how long a primary whose agent responds may be out of service.

        Patience applies only if the overload may be the cause.
        """
        is_starved = self.patience.is_overloaded and beat.starved
        return RECOVERY_GRACE * (self.timeout_s if is_starved else self.config.election_timeout_s)

    def mark_leader_lost(self, now: float, why: str) -> LogEvent | None:
        """Mark the primary as lost, and return the event to log; None if it was lost already."""
        leader = self.leader
        if leader is None or leader.alive_at == NEVER:
            return None
        text = {
            "silent": f"no heartbeat from {leader.name} for {now - leader.alive_at:.1f} s",
            "dead": f"{leader.name} reports that its PostgreSQL is unavailable",
        }.get(why, f"{leader.name} has been in recovery for too long")
        text += "; the nodes were patient" * (why == "silent" and self.patience.is_patient)
        self.leader = replace(leader, alive_at=NEVER)
        return LogEvent("lost", text, {"leader": leader.name, "term": leader.term, "why": why})

    # --- the primary ------------------------------------------------------------------------------

    def leader_is_alive(self, now: float, local: LocalState) -> bool:
        """Tell whether a primary of this node's term or a later one is sending heartbeats."""
        leader = self.leader
        return leader is not None and leader.term >= local.term and now <= self._deadline(leader)

    def leader_timed_out(self, now: float, local: LocalState) -> bool:
        """Tell whether the primary's heartbeats have timed out and it is not yet marked lost."""
        leader = self.leader
        if leader is None or leader.alive_at == NEVER:
            return False
        return now > self._deadline(leader) and leader.term >= local.term

    def leader_unresponsive_s(self, now: float) -> float:
        """Return how long the primary has not acknowledged this node's messages.

        The primary's own heartbeats may still be arriving.
        """
        if self.leader is None:
            return 0.0
        return now - max(self.peers[self.leader.name].acked_at, self._resumed_at)

    def is_partitioned_from_leader(self, now: float) -> bool:
        """Tell whether another node still reaches a primary that does not answer this node.

        In that case only this node's link is broken, no election will happen, and a client that
        waits on this node should try another one.
        """
        leader = self.leader
        if leader is None:
            return False
        others = (
            self.peers[name].last_beat for name in self.live_peers(now) if name != leader.name
        )
        return self.leader_unresponsive_s(now) > PARTITION_TIMEOUT * self.timeout_s and any(
            beat is not None and leader.name in beat.hears for beat in others
        )

    def _deadline(self, leader: Leader) -> float:
        """Return the time at which the primary is lost without another heartbeat."""
        if not self._may_be_dead(leader):
            return leader.alive_at + self.timeout_s
        # A starved primary's stream can time out at any moment, and its next heartbeat be late.
        share = 1.0 if self.patience.is_overloaded else 0.0 if leader.last_beat.hurries else 0.3
        wait_s = max(CLOSED_STREAM_S, share * self.config.election_timeout_s)
        return max(leader.alive_at, self._stream_closed_at) + wait_s

    def _may_be_dead(self, leader: Leader) -> bool:
        """Tell whether the WAL stream has closed, and the primary's agent has not outlived that."""
        return NEVER < leader.alive_at < self._stream_closed_at + CLOSED_STREAM_S

    def is_starting_up(self, now: float) -> bool:
        """Tell whether the agent started too recently to have heard from all running nodes."""
        return now - self.boot < self.config.election_timeout_s

    def awaits_first_heartbeat(self, now: float) -> bool:
        """Tell whether the agent started too recently to know whether a primary is running."""
        return self.leader is None and self.is_starting_up(now)

    # --- the other nodes --------------------------------------------------------------------------

    def live_peers(self, now: float) -> tuple[str, ...]:
        """Return the nodes from which a message arrived within the election timeout."""
        limit_s = self.config.election_timeout_s
        return tuple(n for n, p in self.peers.items() if now - p.received_at <= limit_s)

    def connected_peers(self, now: float) -> frozenset[str]:
        """Return the live nodes that also receive this node's messages."""
        beats = ((name, self.peers[name].last_beat) for name in self.live_peers(now))
        return frozenset(
            name for name, beat in beats if beat and self.config.own_name in beat.hears
        )

    def is_late(self, now: float, name: str) -> bool:
        """Tell whether a node's next heartbeat should have arrived by now."""
        return now - self.peers[name].received_at > 1.5 * self.config.heartbeat_s

    def doubted_peers(self, now: float) -> tuple[str, ...]:
        """Return the nodes whose heartbeat or acknowledgement is late, or that may have died."""
        interval_s, leader = self.config.heartbeat_s, self.leader
        dying = leader.name if leader and self._may_be_dead(leader) else ""
        return tuple(
            name
            for name, peer in self.peers.items()
            if name == dying or self.is_late(now, name) or now - peer.acked_at > 3 * interval_s
        )

    def voters(self, local: LocalState) -> tuple[str, ...]:
        """Return the voters: all nodes, or only some if this node was promoted by force."""
        return local.voters or self.config.names

    def other_voters(self, local: LocalState) -> list[str]:
        """Return the voters other than this node."""
        return [name for name in self.voters(local) if name != self.config.own_name]

    def majority(self, local: LocalState) -> int:
        return len(self.voters(local)) // 2 + 1
