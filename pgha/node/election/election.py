"""The decisions of one node's agent: which node leads, votes and follows.

Pure.

Messages and the current time go in; messages to send and verbs to call come out. This module
persists nothing: a verb writes to disk before the reply is sent, and each verb checks the durable
term again under the node's lock. `docs/safety.md` explains why this is safe: it is Raft's election
(Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm", 2014; PreVote and
leadership transfer: Ongaro's dissertation, sections 9.6 and 3.10) over PostgreSQL's WAL.

Times are seconds on this node's monotonic clock.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random

from pgha.node.election.candidacy import Candidacy
from pgha.node.election.following import Follower
from pgha.node.election.giving_way import GivingWay
from pgha.node.election.heartbeats import Heartbeats
from pgha.node.election.leading import Leadership
from pgha.node.election.messages import Ask, Beat, Deny, Grant, Message, Request, Would
from pgha.node.election.outage import Outage
from pgha.node.election.peer_tracker import Leader, LeaderNews, PeerTracker
from pgha.node.election.pgpool import PgpoolRouter
from pgha.node.election.problem import CurrentProblem
from pgha.node.election.retry_delays import RetryDelays
from pgha.node.election.types import (
    STARVED_AFTER_S,
    TICK_S,
    Action,
    ElectionConfig,
    LocalState,
    Route,
    RunVerb,
    SendMessage,
    ServerState,
    VerbResult,
)
from pgha.node.election.votes import Votes
from pgha.protocol import verbs
from pgha.protocol.report import Symptom


class Election:
    """One node's election state machine.

    Call `tick` after `pause_s` and when the node has changed, `on_message` for each authenticated
    message that is not a replay, and `on_verb_finished` for each verb. Perform the returned actions
    in order. Pass each observation of the node through `adjust` first.

    replaced: as `report.Agent.replaced`.
    tracker, leadership, candidacy: the classes of three components; tests pass faulty subclasses.
    """

    def __init__(
        self,
        config: ElectionConfig,
        now: float,
        random: Random,
        *,
        tracker: type[PeerTracker] = PeerTracker,
        leadership: type[Leadership] = Leadership,
        candidacy: type[Candidacy] = Candidacy,
    ) -> None:
        self.config = config
        self._retries, self._outage, self._problem = RetryDelays(), Outage(), CurrentProblem()
        self._tracker = tracker(config, now)
        self._votes = Votes(config, now, self._tracker)
        shared = (self._retries, self._outage, self._problem)
        self._leadership = leadership(config, now, self._tracker, *shared)
        self._candidacy = candidacy(config, now, random, self._tracker, self._votes, *shared)
        self._follower = Follower(config, self._tracker, self._retries, self._problem)
        self._pgpool = PgpoolRouter(config, self._tracker, self._retries)
        self._running_verb: RunVerb | None = None
        self._giving_way = GivingWay(config)
        self._was_held = self._served_during_hold = self._hold_has_yielded = False
        self._heartbeats, self._in_doubt, self._stall = Heartbeats(config), True, (0, 0.0)
        self.replaced: tuple[int, float] | None = None

    # --- inputs -----------------------------------------------------------------------------------

    def adjust(self, now: float, local: LocalState) -> LocalState:
        """Return an observation of this node with the restrictions that are in effect.

        A hold that yields ends if the primary has served during it, and then fails.
        """
        if not (local.held_by_command and local.hold_yields):
            self._served_during_hold = self._hold_has_yielded = False
        elif self._primary_works(now, local):
            self._served_during_hold |= self.writable_primary(now, local) is not None
        else:
            self._hold_has_yielded = self._served_during_hold
        if self._hold_has_yielded:
            local = replace(local, held_by_command=False)
        if self._giving_way.abstains(now):
            paused = local.failover_paused or self._giving_way.withholds_vote(now)
            local = replace(local, gave_way=True, failover_paused=paused)
        return local

    def _primary_works(self, now: float, local: LocalState) -> bool:
        if local.leads:
            return not self.symptom(now)
        leader = self.leader
        return bool(leader and self.leader_is_alive(now, local) and not leader.last_beat.symptom)

    def tick(self, now: float, local: LocalState) -> list[Action]:
        """Handle the passage of time, and return the actions to perform."""
        return self._decide(now, local, [])

    def on_message(
        self,
        now: float,
        local: LocalState,
        sender: str,
        message: Message,
        acked_sent_at: float | None = None,
    ) -> list[Action]:
        """Handle a message from another node, and return the actions to perform.

        acked_sent_at: when this node sent the latest message that the sender had received by then;
            None if unknown.
        """
        if not self._tracker.record_message(now, sender, acked_sent_at):
            return []
        out: list[Action] = []
        match message:
            case Beat():
                self._on_heartbeat(now, local, sender, message, out)
            case Ask(term=term):
                out.append(
                    SendMessage(sender, self._candidacy.answer_pre_vote(now, local, sender, term))
                )
            case Would():
                self._candidacy.on_pre_vote_reply(sender, message)
            case Request(term=term):
                denial = self._votes.on_vote_request(now, local, sender, term)
                if denial is not None:
                    out.append(SendMessage(sender, denial))
            case Grant():
                self._candidacy.on_vote_granted(sender, message)
            case Deny():
                self._candidacy.on_vote_denied(sender, message)
        return self._decide(now, local, out)

    def on_verb_finished(
        self, now: float, local: LocalState, finished: RunVerb, result: VerbResult
    ) -> list[Action]:
        """Handle a verb's result, and return the actions to perform.

        local: the node's state after the verb.
        """
        out: list[Action] = []
        if finished.is_for_pgpool:
            self._pgpool.on_verb_finished(now, finished, result)
        else:
            self._running_verb = None
            self._dispatch_result(now, local, finished, result, out)
        return self._decide(now, local, out)

    def note_suspension(self, now: float, suspended_s: float) -> None:
        """Account for a suspension of the whole node that has just ended."""
        self._tracker.note_suspension(now, suspended_s)
        self._leadership.note_suspension(now, suspended_s)
        self._giving_way.note_suspension()
        if suspended_s:
            self._stall = self._leadership.doubted_term, round(suspended_s, 1)

    def note_lateness(self, now: float, late_s: float) -> None:
        """Record how much later than planned the agent has run."""
        if late_s > STARVED_AFTER_S:
            self._tracker.patience.note_late(now)

    # --- queries ----------------------------------------------------------------------------------

    def pause_s(self, now: float, local: LocalState) -> float:
        """Return how long the agent may sleep, unless a message arrives or its node changes.

        In a steady state the next deadline is that of a heartbeat. A late one starts the ticks
        long before any timeout can expire. A dormant node has no timeouts.
        """
        works = local.serving if local.leads else local.receiving_wal
        is_steady = works and self.writable_primary(now, local) and not self._in_doubt
        is_idle = local.is_dormant or (is_steady and local.pgpool_running)
        if self._running_verb or not is_idle:
            return TICK_S
        return max(0.0, self._heartbeats.next_at - now)

    @property
    def leader(self) -> Leader | None:
        """The primary from which this node last received a heartbeat."""
        return self._tracker.leader

    def leader_is_alive(self, now: float, local: LocalState) -> bool:
        """Tell whether a primary of this node's term or a later one is sending heartbeats."""
        return self._tracker.leader_is_alive(now, local)

    def live_peers(self, now: float) -> tuple[str, ...]:
        """Return the nodes from which a message arrived within the election timeout."""
        return self._tracker.live_peers(now)

    def live_beats(self, now: float) -> dict[str, Beat]:
        """Return the last heartbeat of each live node that an operator has not stopped."""
        beats = ((name, self._tracker.peers[name].last_beat) for name in self.live_peers(now))
        return {name: beat for name, beat in beats if beat and not beat.stopped}

    def symptom(self, now: float) -> Symptom | None:
        """Return how this primary has been failing its clients for a while, if it has."""
        return self._giving_way.lasting_symptom(now)

    def is_starting_up(self, now: float) -> bool:
        """Tell whether the agent started too recently to have heard from all running nodes."""
        return self._tracker.is_starting_up(now)

    def is_partitioned_from_leader(self, now: float) -> bool:
        """Tell whether other nodes can reach the primary although this node cannot."""
        return self._tracker.is_partitioned_from_leader(now)

    @property
    def problem(self) -> str:
        """The reason why this node cannot follow or lead; empty if there is none."""
        return self._problem.reason

    @property
    def needs_copy(self) -> bool:
        """Whether only a new copy of the primary's data can repair this node."""
        return self._problem.needs_copy

    def may_serve_after_suspension(self, now: float, local: LocalState) -> bool:
        """Tell whether a primary that was suspended may serve clients again."""
        is_confirmed = self._leadership.may_serve_after_suspension(now, local)
        self._stall = (0, 0.0) if is_confirmed else self._stall
        return is_confirmed

    def desired_route(self, now: float, local: LocalState) -> Route | None:
        """Return the route that Pgpool-II should have; see `PgpoolRouter.desired_route`."""
        return self._pgpool.desired_route(now, local)

    def writable_primary(self, now: float, local: LocalState) -> str | None:
        """Return the name of the primary if its gate is open, or None if none is known."""
        return self._pgpool.writable_primary(now, local)

    def can_admit_clients(self, now: float, local: LocalState) -> bool:
        """Tell whether Pgpool-II is running and routes to a primary whose gate is open."""
        return self._pgpool.can_admit_clients(now, local)

    # --- one round of decisions -------------------------------------------------------------------

    def _decide(self, now: float, local: LocalState, out: list[Action]) -> list[Action]:
        self._apply_local_changes(now, local, out)
        self._candidacy.advance(now, local, self._leadership.can_resume_term(local), out)
        if self._running_verb is None:
            self._running_verb = self._next_verb(now, local, out)
            if self._running_verb is not None:
                out.append(self._running_verb)
        steering = self._pgpool.next_verb(now, local)
        if steering is not None:
            out.append(steering)
        self._send_heartbeats(now, local, out)
        return out

    def _apply_local_changes(self, now: float, local: LocalState, out: list[Action]) -> None:
        """React to changes in this node's state since the last round of decisions."""
        if local.held_by_command or local.stopped:
            self._was_held = True
            self._candidacy.restart_timer(now)
            self._candidacy.give_up()
        elif self._was_held:
            self._was_held = False
            self._candidacy.restart_timer(now)
            self._tracker.stopped_by_operator = False
            self._follower.reset()
            self._pgpool.forget_route()
        if local.failover_paused:
            # The timer starts when the pause ends, so that PREFER applies then too.
            self._candidacy.leader_lost = False
            self._candidacy.restart_timer(now)
        if local.leads:
            self._leadership.note_leading(now, local)
            self._tracker.leader = None
            self._candidacy.leader_lost = False
            self._candidacy.give_up()
            self._problem.clear()
        elif self._leadership.note_not_leading(now):
            self._candidacy.restart_timer(now)
            self._pgpool.forget_route()
        beats = self.live_beats(now)
        self._giving_way.observe(now, local, beats)
        self._update_patience(now, local, beats)
        self._tracker.record_stream(now, local.wal_stream_closed)
        self._follower.expire_crash_loop(now)
        if self._tracker.leader_timed_out(now, local):
            self._on_leader_lost(now, "silent", out)

    def _update_patience(self, now: float, local: LocalState, beats: dict[str, Beat]) -> None:
        patience, term = self._tracker.patience, self._leadership.doubted_term
        if local.overloaded:
            patience.starved_at = now
        if 0 < term < self._tracker.latest_term:
            self._leadership.doubted_term = 0
            # A drill is no sign of overload, and must not slow down the next real failover.
            patience.replaced_at = patience.replaced_at if local.in_drill else now
            self.replaced = term, self._stall[1] * (self._stall[0] == term)
        patience.observe(now, beats.values())

    def _on_heartbeat(
        self, now: float, local: LocalState, sender: str, beat: Beat, out: list[Action]
    ) -> None:
        news = self._tracker.record_heartbeat(now, local, sender, beat)
        if news in (LeaderNews.RECOVERING_TOO_LONG, LeaderNews.UNAVAILABLE):
            self._on_leader_lost(now, news.value, out)
        elif news is not LeaderNews.NONE:
            if news is LeaderNews.NEW_LEADER:
                self._follower.reset()
            self._candidacy.leader_lost = False
            if beat.serving and beat.opened and not beat.symptom:
                self._outage.record_serving(now, sender)
        if beat.symptom or beat.gave_way:
            self._outage.record_failing(now - self._giving_way.persists_s, sender)

    def _on_leader_lost(self, now: float, why: str, out: list[Action]) -> None:
        lost = self._tracker.mark_leader_lost(now, why)
        if lost is not None:
            out.append(lost)
            self._candidacy.shorten_timer(now)

    def _next_verb(self, now: float, local: LocalState, out: list[Action]) -> RunVerb | None:
        """Return the most urgent verb for PostgreSQL, or None if there is nothing to do."""
        if local.restart_abandoned and self._retries.is_ready("wake", now):
            return RunVerb(verbs.Wake(), "the command that stopped it has ended or is silent")
        if local.server in (ServerState.PRIMARY, ServerState.STARTING):
            why = self._giving_way.reason(now, local)
            due = self._leadership.next_verb(now, local, out, why)
            if why and due and due.reason == why:
                self._giving_way.record_step_down(now)
            return due
        self._leadership.reset_fence_timer()
        if local.inactive or local.stopped or local.held_by_command:
            return None
        return (
            self._candidacy.next_verb(now, local)
            or self._follower.next_verb(now, local, out)
            or self._leadership.resume_verb(now, local)
        )

    def _dispatch_result(
        self,
        now: float,
        local: LocalState,
        finished: RunVerb,
        result: VerbResult,
        out: list[Action],
    ) -> None:
        """Pass a verb's result to the component that requested the verb."""
        if self._candidacy.is_current_step(finished):
            self._candidacy.on_step_finished(now, result, out)
            return
        match finished.operation:
            case verbs.Vote() as vote:
                answer = self._candidacy.on_vote_finished(now, local, vote, result)
                if answer is not None:
                    out.append(answer)
            case verbs.Confirm():
                self._leadership.on_confirm_finished(now, local, result, out)
            case verbs.Follow() as follow:
                self._follower.on_follow_finished(now, follow, result, out)
            case verbs.Rewind():
                self._follower.on_rewind_finished(now, result, out)
            case verbs.Tend() | verbs.Fence() | verbs.StandAside() | verbs.Wake():
                self._retries.later(finished.verb, now)
            case _:
                self._leadership.on_resume_finished(now, finished, result)

    # --- heartbeats -------------------------------------------------------------------------------

    def build_heartbeat(self, now: float, local: LocalState) -> Beat:
        """Build the heartbeat that describes this node's current state."""
        leads = local.leads and not local.inactive
        return Beat(
            term=local.term,
            role=local.role,
            leads=leads,
            serving=local.serving,
            opened=local.serving and local.gate_open,
            out_s=self._leadership.downtime_s(now, local) if leads else 0.0,
            up=self._pgpool.up(local) if leads else (),
            voters=local.voters if leads else (),
            able=self._candidacy.is_eligible(local) and self.config.auto_failover,
            standing=self._candidacy.candidate_term,
            stopped=local.stopped,
            hears=self.live_peers(now),
            steps_left=self._candidacy.steps_left,
            frontend=local.outcomes.frontend,
            listens=local.server in (ServerState.PRIMARY, ServerState.STANDBY),
            reaches=local.outcomes.reaches,
            misses_backend=local.outcomes.misses_backend,
            misses_frontend=local.outcomes.misses_frontend,
            stalled=local.outcomes.disk_stalls,
            symptom=self.symptom(now) or "",
            gave_way=local.gave_way,
            doubts=self._tracker.doubted_peers(now),
            hurries=True,
            starved=self._tracker.patience.is_starved(now),
            replaced=self._tracker.patience.was_replaced(now),
            roles_serial=local.roles_serial,
            rejects_logins=local.rejects_logins,
        )

    def _send_heartbeats(self, now: float, local: LocalState, out: list[Action]) -> None:
        beat = self.build_heartbeat(now, local)
        beats = self.live_beats(now)
        asking = (name for name, each in beats.items() if self.config.own_name in each.doubts)
        in_doubt = tuple(dict.fromkeys((*beat.doubts, *asking)))
        self._in_doubt = bool(in_doubt)
        out += self._heartbeats.due(now, beat, in_doubt)
