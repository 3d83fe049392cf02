"""A primary's decisions: when to open its gate, step down, or resume its own term.

Pure.
"""

from __future__ import annotations

from pgha.node.election.outage import Outage
from pgha.node.election.peer_tracker import PeerTracker
from pgha.node.election.problem import CurrentProblem
from pgha.node.election.retry_delays import RetryDelays
from pgha.node.election.types import (
    FENCE_GRACE_S,
    KILL_AFTER_S,
    NEVER,
    PATIENCE,
    RESUME_GRACE,
    RETRY_S,
    Action,
    DataState,
    ElectionConfig,
    FreezePrimary,
    LocalState,
    LogEvent,
    RunVerb,
    ServerState,
    VerbResult,
)
from pgha.protocol import verbs
from pgha.protocol.report import Role

PROMOTED_OUTSIDE_PGHA = "its PostgreSQL was promoted outside pgha"
NO_MAJORITY = "it cannot reach a majority"


class Leadership:
    """Tracks this node's current or most recent time as the primary.

    A term is spent if its promotion was interrupted inside PostgreSQL: the timeline's number is
    used up, and no node can lead in that term any more.

    doubted_term: the term in which this primary was running, but stalled or was cut off; else 0.
    """

    def __init__(
        self,
        config: ElectionConfig,
        now: float,
        tracker: PeerTracker,
        retries: RetryDelays,
        outage: Outage,
        problem: CurrentProblem,
    ) -> None:
        self.config, self._tracker, self._retries = config, tracker, retries
        self._outage, self._problem = outage, problem
        self._leading_since: float | None = None
        self._served_at = self._down_since = now
        self._has_led = False  # whether this node has led since the agent started
        self._unfenced_since: float | None = None
        self._spent_term = 0
        self._reverted_term = 0  # the term in which other nodes have more WAL than this one
        self._resumed_at, self._frozen, self.doubted_term = NEVER, False, 0
        self._frozen_grace = RESUME_GRACE  # in election timeouts: how long it may stay frozen
        self._term = 0  # in which it leads, or led last

    def note_leading(self, now: float, local: LocalState) -> None:
        """Record that this node is currently the primary."""
        if self._leading_since is None:
            self._leading_since, self.doubted_term = now, 0
        self._has_led, self._term = True, local.term
        if local.serving:
            self._served_at = now
            self._outage.record_serving(now, self.config.own_name)

    def note_not_leading(self, now: float) -> bool:
        """Record that this node is not the primary, and tell whether it was until now."""
        if self._leading_since is None:
            return False
        self._leading_since, self._down_since = None, now
        return True

    def downtime_s(self, now: float, local: LocalState) -> float:
        """Return how long this primary has not been serving; 0 if it is serving."""
        return 0.0 if local.serving else round(now - self._served_at, 1)

    # --- while the primary runs -------------------------------------------------------------------

    def next_verb(
        self, now: float, local: LocalState, out: list[Action], gives_way: str = ""
    ) -> RunVerb | None:
        """Return the verb that fences this primary or opens its gate, if one is due.

        gives_way: why it must step down although it has a majority.
        """
        # Confirm even before the node is initialised: the operator's `init` waits for the gate to
        # open, and should finish as early as possible.
        why = "" if local.inactive else self._reason_to_fence(now, local) or gives_way
        if why == NO_MAJORITY and self._tracker.patience.is_patient and not self._frozen:
            # Patient nodes have not voted yet. Frozen, it is as silent as if it were fenced.
            self.note_suspension(now, 0.0)
            # One timeout has passed, and the others wait for no more than PATIENCE in all.
            self._frozen_grace = PATIENCE - 1.0
            out.append(FreezePrimary())
            return None
        if why and self._retries.is_ready("fence", now):
            fields = {"term": local.term, "why": why}
            out.append(
                LogEvent("stepped-down", f"{self.config.own_name} is stepping down: {why}", fields)
            )
            return fence_verb(why)
        if why or local.role is not Role.PRIMARY or local.stopped:
            return None
        if local.serving and not local.gate_open and self._retries.is_ready("confirm", now):
            return RunVerb(verbs.Confirm(local.term), "a majority must replicate its first commit")
        return None

    def _reason_to_fence(self, now: float, local: LocalState) -> str:
        """Return the reason why this primary must be fenced; empty if there is none."""
        if local.role is not Role.PRIMARY or local.stopped:
            if local.held_by_command:
                self._unfenced_since = None
                return ""
            self._unfenced_since = self._unfenced_since or now
            overdue = now - self._unfenced_since > FENCE_GRACE_S
            why = PROMOTED_OUTSIDE_PGHA if local.role is Role.STANDBY else "fencing was interrupted"
            return why if overdue else ""
        self._unfenced_since = None
        peers, others = self._tracker.peers, self._tracker.other_voters(local)
        if not local.held_by_command:
            # A later term counts even if a non-voter reports it: an operator may have forced a
            # promotion without this node.
            for name, peer in peers.items():
                if peer.last_beat is not None and peer.last_beat.term > local.term:
                    self.doubted_term = local.term
                    return f"{name} has seen a newer election (number {peer.last_beat.term})"
        # A primary that is frozen after a suspension answers no client, so it may wait longer.
        extra_s = (self._frozen_grace - 1.0) * self.config.election_timeout_s * self._frozen
        woke_at = self._resumed_at + extra_s
        since = max(now if self._leading_since is None else self._leading_since, woke_at)
        limit_s = self.config.election_timeout_s
        silent = [name for name in others if now - max(peers[name].acked_at, since) > limit_s]
        # The unreachable nodes can elect another primary only if they form a majority themselves.
        if len(silent) >= self._tracker.majority(local):
            self.doubted_term = local.term
            return NO_MAJORITY
        return ""

    def note_suspension(self, now: float, suspended_s: float) -> None:
        """Record a suspension of this node, which makes its view of the other nodes stale."""
        self._resumed_at, self._frozen, self._frozen_grace = now, True, RESUME_GRACE
        self.doubted_term = self.doubted_term if self._leading_since is None else self._term
        self._served_at = min(now, self._served_at + suspended_s)

    def may_serve_after_suspension(self, now: float, local: LocalState) -> bool:
        """Tell whether a primary that was suspended may serve clients again.

        It may once a majority has reported, since the suspension, that it knows of no later term.
        (Raft's leaders check the same before they answer a read: Ongaro's dissertation, section
        6.4.) After one election timeout, unresponsive nodes are ignored if they are too few to
        elect a primary.
        """
        self._frozen = self._frozen and not self._leadership_is_confirmed(now, local)
        self.doubted_term *= self._frozen
        return not self._frozen

    def _leadership_is_confirmed(self, now: float, local: LocalState) -> bool:
        if local.inactive:
            return True  # it has not admitted any client yet
        peers, others = self._tracker.peers, self._tracker.other_voters(local)
        if any(p.last_beat is not None and p.last_beat.term > local.term for p in peers.values()):
            return False
        silent = sum(peers[name].beat_acked_at < self._resumed_at for name in others)
        majority = self._tracker.majority(local)
        if len(others) - silent + 1 >= majority:
            return True
        return silent < majority and now - self._resumed_at > self.config.election_timeout_s

    def reset_fence_timer(self) -> None:
        """Reset the fencing timer, because no primary runs on this node."""
        self._unfenced_since, self._frozen = None, False

    def on_confirm_finished(
        self, now: float, local: LocalState, result: VerbResult, out: list[Action]
    ) -> None:
        if not result.ok:
            self._retries.later("confirm", now, RETRY_S, RETRY_S)
            return
        details = self._outage.finish(now)
        fields = {"term": local.term, "to": self.config.own_name, "asked_by": "vote", **details}
        out.append(
            LogEvent(
                "opened", f"{self.config.own_name} accepts writes in term {local.term}", fields
            )
        )

    # --- resuming its own term --------------------------------------------------------------------

    def can_resume_term(self, local: LocalState) -> bool:
        """Tell whether this node can be the primary of its own term again.

        Its WAL must belong to that term, and no node may be known to be in a later one.
        """
        if not self.config.has_data or self._tracker.latest_term > local.term or local.term == 0:
            return False
        if local.excluded_by:
            return False
        if (
            local.role is Role.PRIMARY
            and local.term > self._spent_term
            and (
                local.server is ServerState.STANDBY
                or (local.server is ServerState.NONE and local.data_state is DataState.STANDBY)
            )
        ):
            return True  # a promotion was recorded, but interrupted before it took effect
        return (
            local.server is ServerState.NONE
            and local.role in (Role.PRIMARY, Role.FENCED)
            and local.data_state is DataState.PRIMARY
            and local.last_led_term == local.timeline == local.term > self._reverted_term
        )

    def resume_verb(self, now: float, local: LocalState) -> RunVerb | None:
        """Return the verb that resumes this node's term, once a majority is in no later term.

        No new election is needed. The gate admits no client before a majority has the first commit,
        so a vote for another node in the meantime does no harm.
        """
        if not self.can_resume_term(local) or self._tracker.leader_is_alive(now, local):
            return None
        if local.gave_way or not self._retries.is_ready("resume", now):
            return None
        if not local.disk_usable:
            self._problem.reason = "its disk is full or not writable"
            return None
        peers, timeout_s = self._tracker.peers, self.config.election_timeout_s
        # Count only recent replies from after this primary went down: older ones may predate events
        # that this node missed.
        since = max(self._down_since, self._tracker.boot, now - timeout_s)
        others = self._tracker.other_voters(local)
        responding = [n for n in others if peers[n].acked_at >= since]
        if len(responding) + 1 < self._tracker.majority(local):
            return None
        # If the primary went down while this agent ran, give running standbys time to take over,
        # which is faster. They count even if they have not acknowledged a message.
        live = [n for n in self._tracker.live_peers(now) if n in others]
        rivals = [n for n in live if (beat := peers[n].last_beat) is not None and beat.able]
        grace = timeout_s if self._has_led and rivals and self.config.auto_failover else 0.0
        if now - self._down_since < grace:
            return None
        self._outage.begin()
        self._outage.record_cause("it was down, and resumed as the primary without a failover")
        if local.data_state is DataState.PRIMARY and local.server is ServerState.NONE:
            why = f"{' and '.join(responding)} reported no newer election"
            return RunVerb(verbs.Serve(local.term), why if responding else "it is the only voter")
        return RunVerb(verbs.Promote(local.term), "its promotion was interrupted")

    def on_resume_finished(self, now: float, finished: RunVerb, result: VerbResult) -> None:
        """Handle the result of `serve`, of `promote` in the same term, or of a stale step."""
        if isinstance(finished.operation, verbs.Promote) and result.code in (
            "timeline-taken",
            "not-standby",
        ):
            # The promotion was interrupted inside PostgreSQL, so the timeline's number and the term
            # are used up.
            self._spent_term = max(self._spent_term, finished.operation.term)
        if isinstance(finished.operation, verbs.Serve) and result.code == "set-back":
            # Hold an election instead: votes compare WAL positions, so no WAL is lost.
            self._reverted_term = finished.operation.term
            self._problem.reason = result.message
        self._retries.later("resume", now)


def fence_verb(why: str) -> RunVerb:
    return RunVerb(verbs.Fence(reason=why, checkpoint_s=0, kill_after_s=KILL_AFTER_S), why)
