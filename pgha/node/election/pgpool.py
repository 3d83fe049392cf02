"""Decides to which primary this node's Pgpool-II routes clients.

Pure.
"""

from __future__ import annotations

from pgha.node.election.peer_tracker import PeerTracker
from pgha.node.election.retry_delays import RetryDelays
from pgha.node.election.types import (
    KEEP_ROUTE,
    ElectionConfig,
    LocalState,
    Route,
    RunVerb,
    VerbResult,
)
from pgha.protocol import verbs


class PgpoolRouter:
    """Tracks Pgpool-II's current route, and chooses the verb that corrects it."""

    def __init__(self, config: ElectionConfig, tracker: PeerTracker, retries: RetryDelays) -> None:
        self.config, self._tracker, self._retries = config, tracker, retries
        self._running_verb: RunVerb | None = None
        self._route: Route | None = None

    def forget_route(self) -> None:
        """Forget the current route, so that Pgpool-II is configured again."""
        self._route = None

    def desired_route(self, now: float, local: LocalState) -> Route | None:
        """Return the route that Pgpool-II should have.

        None means that it should be stopped, so that a client's libpq tries the next address.
        KEEP_ROUTE means no change. Pgpool-II may start before the primary's gate is open, because
        PostgreSQL itself rejects clients until then.
        """
        if local.inactive or local.held_by_command or local.stopped or not local.pgpool_enabled:
            return KEEP_ROUTE
        leader = self._tracker.leader
        if local.leads:
            tracker = self._tracker
            unresponsive = [
                n for n in tracker.other_voters(local) if tracker.peers[n].acked_at < tracker.boot
            ]
            # Change nothing if the primary is in crash recovery (sessions wait for it), or if the
            # agent has just started and the other nodes may have elected another primary.
            if not local.serving or len(unresponsive) >= tracker.majority(local):
                return KEEP_ROUTE
            return Route(self.config.own_name, self.up(local))
        if self._tracker.leader_is_alive(now, local):
            assert leader is not None
            # An acknowledgement may be two intervals old when the primary begins to stall.
            limit_s = self._tracker.timeout_s + 2 * self.config.heartbeat_s
            if self._tracker.leader_unresponsive_s(now) > limit_s:
                return None  # the primary cannot hear this node: sessions would hang
            if not leader.last_beat.serving:
                return KEEP_ROUTE
            return Route(leader.name, leader.last_beat.up or (leader.name,))
        return KEEP_ROUTE if self._tracker.awaits_first_heartbeat(now) else None

    def can_admit_clients(self, now: float, local: LocalState) -> bool:
        """Tell whether Pgpool-II is running and routes to a primary whose gate is open."""
        if not local.pgpool_running or self._running_verb is not None or self._route is None:
            return False
        return self.writable_primary(now, local) is not None

    def writable_primary(self, now: float, local: LocalState) -> str | None:
        """Return the name of the primary if its gate is open, or None if none is known."""
        if local.leads:
            return self.config.own_name if local.serving and local.gate_open else None
        leader = self._tracker.leader if self._tracker.leader_is_alive(now, local) else None
        opened = leader is not None and leader.last_beat.serving and leader.last_beat.opened
        return leader.name if leader is not None and opened else None

    def next_verb(self, now: float, local: LocalState) -> RunVerb | None:
        """Return the next verb for Pgpool-II; None if none is needed or one is still running."""
        if self._running_verb is not None:
            return None
        self._running_verb = self._choose_verb(now, local)
        return self._running_verb

    def _choose_verb(self, now: float, local: LocalState) -> RunVerb | None:
        if not self._retries.is_ready("pgpool", now):
            return None
        desired = self.desired_route(now, local)
        if desired is None:
            if not local.pgpool_running:
                return None
            return RunVerb(verbs.Close(), "the primary is unreachable or not responding")
        if desired is KEEP_ROUTE or (local.pgpool_running and self._route == desired):
            return None
        return RunVerb(
            verbs.Steer(desired.primary, desired.attached), f"{desired.primary} is the primary"
        )

    def up(self, local: LocalState) -> tuple[str, ...]:
        """Return the nodes to attach to each Pgpool-II while this node leads, itself first.

        A session logs in to every attached node, so one that rejects logins would fail them all.
        """
        own = self.config.own_name
        beats = ((name, peer.last_beat) for name, peer in self._tracker.peers.items())
        left_out = {own, *(name for name, beat in beats if beat and beat.rejects_logins)}
        return (own, *(name for name in local.streaming_standbys if name not in left_out))

    def on_verb_finished(self, now: float, finished: RunVerb, result: VerbResult) -> None:
        """Record the result of a verb that acted on Pgpool-II."""
        self._running_verb = None
        if not result.ok:
            self._retries.later("pgpool", now)
            return
        self._retries.forget("pgpool")
        if isinstance(finished.operation, verbs.Steer):
            self._route = Route(finished.operation.primary, finished.operation.up)
        else:
            self._route = None
