"""A node's candidacy: the PreVote, the vote, and the winner's steps to promotion.

Pure.
"""

from __future__ import annotations

from enum import Enum
from random import Random

from pgha.commands.lsn import format_lsn
from pgha.node.election.messages import Ask, Deny, Grant, Request, Would
from pgha.node.election.outage import Outage
from pgha.node.election.peer_tracker import PeerTracker
from pgha.node.election.problem import CurrentProblem
from pgha.node.election.retry_delays import RetryDelays
from pgha.node.election.types import (
    BACKOFF_MAX_S,
    BACKOFF_S,
    MORE_VOTES_TIMEOUT,
    NEVER,
    PREFERENCE_DELAY,
    RESEND_S,
    VOTE_TIMEOUT,
    Action,
    DataState,
    ElectionConfig,
    LocalState,
    LogEvent,
    RunVerb,
    SendMessage,
    ServerState,
    VerbResult,
)
from pgha.node.election.votes import Votes
from pgha.protocol import verbs
from pgha.protocol.report import WAL_HOLE, Role


class Phase(Enum):
    """The phase of this node's candidacy.

    FOLLOWER: it is not seeking votes.
    PRE_VOTE: it asks whether a majority would vote for it.
    CANDIDATE: it collects votes.
    ELECTED: it has won, and runs the verbs that make it the primary.
    """

    FOLLOWER = "following"
    PRE_VOTE = "asking"
    CANDIDATE = "standing"
    ELECTED = "winning"


class Candidacy:
    """Decides when this node becomes a candidate, and tracks the candidacy.

    leader_lost: the primary is known to be lost, so the full election timeout does not apply.
    """

    def __init__(
        self,
        config: ElectionConfig,
        now: float,
        random: Random,
        tracker: PeerTracker,
        votes: Votes,
        retries: RetryDelays,
        outage: Outage,
        problem: CurrentProblem,
    ) -> None:
        self.config, self._random = config, random
        self._tracker, self._votes, self._retries = tracker, votes, retries
        self._outage, self._problem = outage, problem
        self.leader_lost = False
        self._timer_started_at = now
        self._phase = Phase.FOLLOWER
        self._term, self._since, self._sent_at = 0, now, NEVER
        self._pre_votes: set[str] = set()
        self._grants: dict[str, tuple[int, int]] = {}
        self._denied: set[str] = set()
        self._contested_term = 0
        self._steps: list[RunVerb] = []  # the remaining verbs that promote the winner
        self._has_met_hole = False  # whether a promotion has failed at a hole in the WAL
        self._connected_peers = frozenset[str]()
        self._jitter_s = 0.0
        self._draw_jitter()

    # --- when to become a candidate ---------------------------------------------------------------

    def restart_timer(self, now: float) -> None:
        """Restart the election timer, after which this node becomes a candidate."""
        self._timer_started_at = now

    def shorten_timer(self, now: float) -> None:
        """Shorten the election timer because the primary is lost.

        Only a short random delay remains, so that two nodes do not become candidates at the same
        moment.
        """
        self.leader_lost = True
        self.restart_timer(now)
        self._draw_jitter()

    def _draw_jitter(self) -> None:
        self._jitter_s = self._random.random() * 0.25 * self.config.slot_s

    def _candidacy_delay_s(self, local: LocalState) -> float:
        """Return how long this node waits without a primary before it starts a PreVote.

        If its PostgreSQL is not running, it waits a full timeout: other nodes can take over faster.
        """
        timeout_s = self.config.election_timeout_s
        if not self.leader_lost:
            return timeout_s + self._jitter_s
        if local.server is ServerState.NONE:
            return timeout_s
        rivals = sum(v.has_data for v in self.config.voters) > 2
        # Nodes in PREFER need no jitter: each has its own time slot.
        return self._jitter_s if rivals and self.config.own_name not in self.config.prefer else 0.0

    def _preference_delay_s(self, now: float) -> float:
        """Return the extra time that this node waits for standbys that PREFER ranks higher.

        This is only a delay: a preferred standby that cannot win does not block other nodes.
        """
        heard = (
            name for name in self._tracker.live_peers(now) if name in self.config.preferred_nodes
        )
        beats = (self._tracker.peers[name].last_beat for name in heard)
        ready = (b for b in beats if b and b.able and b.role is Role.STANDBY)
        # Such a standby may have received one more heartbeat, and a candidate needs time for votes.
        delay_s = PREFERENCE_DELAY * self.config.slot_s + self.config.heartbeat_s
        return sum(delay_s * (2 if each.standing else 1) for each in ready)

    def is_eligible(self, local: LocalState) -> bool:
        """Tell whether this node could become the primary."""
        if local.gave_way:
            return False
        if local.failover_paused or self.config.own_name in self.config.never_primary:
            return False
        if not self.config.has_data or local.inactive or local.stopped or not local.disk_usable:
            return False
        return local.server is ServerState.STANDBY or (
            local.server is ServerState.NONE and local.data_state is not DataState.UNUSABLE
        )

    def _may_become_candidate(self, now: float, local: LocalState) -> bool:
        return (
            self.config.auto_failover
            and self.is_eligible(local)
            and not local.held_by_command
            and not local.leads
            and not local.excluded_by
            and not self._tracker.leader_is_alive(now, local)
            and not self._tracker.stopped_by_operator
            and self._votes.writing_for in (self.config.own_name, "")
            and not self._votes.reason_to_wait(now, self.config.own_name)
            and self._retries.is_ready("stand", now)
        )

    # --- candidacy --------------------------------------------------------------------------------

    @property
    def candidate_term(self) -> int:
        """The term in which this node is a candidate or is being promoted; 0 if neither."""
        return self._term if self._phase in (Phase.CANDIDATE, Phase.ELECTED) else 0

    @property
    def steps_left(self) -> int:
        """The number of verbs left until this node is the primary; 0 if it has not won."""
        return len(self._steps)

    @property
    def _majority(self) -> int:
        """The size of a majority of all configured nodes, even after a forced promotion."""
        return len(self.config.names) // 2 + 1

    def advance(self, now: float, local: LocalState, resumable: bool, out: list[Action]) -> None:
        """Advance the candidacy from the PreVote through the vote to the win.

        resumable: this node can resume as the primary of its own term, and needs no election.
        """
        self._note_peers(now, local)
        if self._phase is Phase.ELECTED:
            # The winner may have gigabytes to fetch and replay. If another node has become the
            # primary meanwhile, give up.
            if self._tracker.leader_is_alive(now, local):
                self.give_up()
            return  # the verbs themselves refuse if the term is superseded
        if resumable or not self._may_become_candidate(now, local):
            self.give_up()
            return
        quiet_s = now - self._timer_started_at - self._preference_delay_s(now)
        if self._phase is Phase.FOLLOWER and quiet_s < self._candidacy_delay_s(local):
            return
        self._advance_pre_vote(now, local)
        won = len(self._grants) >= self._majority and self.config.own_name in self._grants
        if self._phase is Phase.CANDIDATE and won and not self._awaits_more_votes(now):
            self._since = now
            self._plan_promotion(local, out)
        elif self._round_has_failed(now):
            head_start_s = self._head_start_of_rivals_s()
            self.give_up()
            self.leader_lost = False
            self.restart_timer(now - self.config.election_timeout_s + head_start_s)
        else:
            self._send_requests(now, out)

    def _note_peers(self, now: float, local: LocalState) -> None:
        """Forget the failures that a primary has made obsolete, or that another node may cure."""
        before, self._connected_peers = self._connected_peers, self._tracker.connected_peers(now)
        if local.leads or self._tracker.leader_is_alive(now, local):
            self._has_met_hole = False
        if self._connected_peers - before:
            self._retries.forget("stand")

    def _awaits_more_votes(self, now: float) -> bool:
        """Tell whether to wait for votes beyond a majority, which may lead around a hole."""
        is_early = now - self._since < MORE_VOTES_TIMEOUT * self._votes.adaptive_timeout_s
        return self._has_met_hole and is_early and not self._connected_peers <= self._grants.keys()

    def _advance_pre_vote(self, now: float, local: LocalState) -> None:
        """Start the PreVote, and become a candidate once a majority would vote for this node."""
        term = self._next_term(local)
        if self._phase is Phase.FOLLOWER:
            self._phase, self._since = Phase.PRE_VOTE, now
            self._term = 0
        if self._phase is Phase.PRE_VOTE and self._term != term:
            self._term, self._pre_votes, self._sent_at = term, {self.config.own_name}, NEVER
        if self._phase is Phase.PRE_VOTE and len(self._pre_votes) >= self._majority:
            self._phase, self._since, self._sent_at = Phase.CANDIDATE, now, NEVER
            self._grants, self._denied = {}, set()
            self._votes.set_pending(self.config.own_name, self._term)
            self._outage.record_cause(
                f"{', '.join(sorted(self._pre_votes))} got no heartbeats from a primary"
            )

    def _round_has_failed(self, now: float) -> bool:
        """Tell whether this round has timed out or can no longer be won."""
        left = len(self.config.names) - len(self._denied)
        if self._rivals:
            # The votes are split, and a silent node is unlikely to decide between the candidates.
            left = len({self.config.own_name, *self._connected_peers, *self._grants} - self._denied)
        no_hope = self._tracker.latest_term > self._term or left < self._majority
        # PostgreSQL may have to stop before this node's own vote is written. A new round meanwhile
        # would waste a term, and the other nodes' votes in that term.
        votes_itself = self._votes.writing_for == self.config.own_name
        timed_out = (
            now - self._since > VOTE_TIMEOUT * self._votes.adaptive_timeout_s and not votes_itself
        )
        return timed_out or (self._phase is Phase.CANDIDATE and no_hope)

    @property
    def _rivals(self) -> list[str]:
        """The data nodes that have refused their vote because they have cast it in this term."""
        beats = ((name, self._tracker.peers[name].last_beat) for name in self._denied)
        return [n for n, beat in beats if beat and beat.able and beat.term == self._term]

    def _head_start_of_rivals_s(self) -> float:
        """Return how long to leave the next round to the rivals that are listed earlier."""
        order = (*self.config.prefer, *self.config.names).index
        rivals = self._rivals if self._phase is Phase.CANDIDATE else ()
        earlier = sum(order(name) < order(self.config.own_name) for name in rivals)
        return earlier * PREFERENCE_DELAY * self.config.slot_s

    def _send_requests(self, now: float, out: list[Action]) -> None:
        if now - self._sent_at < RESEND_S:
            return
        self._sent_at = now
        asking = self._phase is Phase.PRE_VOTE
        answered = self._pre_votes if asking else self._grants
        message = Ask(self._term) if asking else Request(self._term)
        out += [SendMessage(n, message) for n in self.config.others if n not in answered]

    def _next_term(self, local: LocalState) -> int:
        """Return the term for this node's candidacy.

        That is a new term, unless this node has already voted for itself in the latest term, has
        not been its primary, and no node in that term has refused its vote.
        """
        known = self._tracker.latest_term
        mine = local.term >= known and local.voted_for == self.config.own_name
        mine = mine and local.term > self._contested_term
        if mine and local.upstream is None and local.last_led_term < local.term:
            return local.term
        return max(local.term, known) + 1

    def give_up(self) -> None:
        if self._phase is not Phase.FOLLOWER:
            self._phase = Phase.FOLLOWER
            self._steps = []
            self._draw_jitter()

    # --- PreVotes and votes of other nodes --------------------------------------------------------

    def answer_pre_vote(self, now: float, local: LocalState, sender: str, term: int) -> Would:
        """Answer a PreVote request.

        The answer is not binding.

        A node that could not vote right now says no. Otherwise the sender would start a term, fail
        to get this vote, and waste the term. A node cannot vote while it collects votes itself, or
        while it is being promoted (for minutes, if it has much WAL to replay).
        """
        if self._phase is Phase.ELECTED:
            return Would(term, local.term, False, f"it was elected primary (term {self._term})")
        if self._phase is Phase.CANDIDATE:
            return Would(term, local.term, False, f"it is a candidate itself (term {self._term})")
        return self._votes.answer_pre_vote(now, local, sender, term)

    def on_pre_vote_reply(self, sender: str, answer: Would) -> None:
        self._tracker.record_term(answer.known)
        if not answer.yes:
            self._note_contested_term(answer)
        elif self._phase is Phase.PRE_VOTE and answer.term == self._term:
            self._pre_votes.add(sender)

    def on_vote_granted(self, sender: str, grant: Grant) -> None:
        if self._phase is Phase.CANDIDATE and grant.term == self._term:
            self._grants[sender] = (grant.timeline, grant.lsn)

    def on_vote_denied(self, sender: str, denial: Deny) -> None:
        self._tracker.record_term(denial.known)
        self._note_contested_term(denial)
        if self._phase is Phase.CANDIDATE and denial.term == self._term:
            self._denied.add(sender)

    def _note_contested_term(self, message: Would | Deny) -> None:
        """Rule out a term for reuse if the node that refuses is already in that term.

        That node may have voted for another candidate.
        """
        if message.known >= message.term:
            self._contested_term = max(self._contested_term, message.term)

    # --- verbs -----------------------------------------------------------------------------------

    def next_verb(self, now: float, local: LocalState) -> RunVerb | None:
        """Return the next verb: a pending vote first, then the winner's next step."""
        promised = self._votes.take_pending()
        if promised is not None:
            candidate, term = promised
            if candidate == self.config.own_name:
                still = self._phase is Phase.CANDIDATE and term == self._term
                if still and not self._votes.reason_to_refuse(now, local, candidate, term):
                    self._votes.begin_write(now, candidate)
                    return RunVerb(verbs.Vote(term, candidate), "it is a candidate")
            elif not self._votes.reason_to_refuse(now, local, candidate, term):
                # A node that votes for another one must not become a candidate right away.
                self.give_up()
                self.restart_timer(now)
                self._votes.begin_write(now, candidate)
                return RunVerb(verbs.Vote(term, candidate), f"requested by {candidate}")
        return self._steps[0] if self._phase is Phase.ELECTED else None

    def on_vote_finished(
        self, now: float, local: LocalState, vote: verbs.Vote, result: VerbResult
    ) -> SendMessage | None:
        """Handle the result of the `vote` verb, and return the reply to the candidate."""
        candidate, term = vote.for_, vote.term
        self._votes.end_write(now)
        if candidate == self.config.own_name:
            self._since = now  # the wait for the other nodes' votes starts now
            if result.ok:
                self.on_vote_granted(candidate, Grant(term, result.timeline, result.lsn))
            else:
                self.give_up()
                self._retries.later("stand", now)
            return None
        if not result.ok:
            return SendMessage(candidate, Deny(term, local.term, result.message))
        if not result.timeline:
            # This node's WAL is missing, and with it any writes that it acknowledged. So its vote
            # must not count (Raft's voters keep their logs).
            return SendMessage(candidate, Deny(term, local.term, "it has no WAL"))
        self.restart_timer(now)
        self._votes.record_granted(now, candidate)
        return SendMessage(candidate, Grant(term, result.timeline, result.lsn))

    # --- winning ---------------------------------------------------------------------------------

    def _plan_promotion(self, local: LocalState, out: list[Action]) -> None:
        """Plan the promotion: fetch any WAL that a voter has beyond this node's, then promote."""
        self._phase = Phase.ELECTED
        end = self._needed_end()
        steps = []
        if local.server is ServerState.NONE:
            steps.append(RunVerb(verbs.StandBy(), "it won the election"))
        steps += self._fetch_steps(end)
        lsn = end[1] if end[1] else None
        steps.append(RunVerb(verbs.Promote(self._term, lsn), "it won the election"))
        self._steps = steps
        voters = sorted(self._grants)
        text = (
            f"{' and '.join(voters)} voted for {self.config.own_name} in term {self._term};"
            f" WAL up to {format_lsn(end[1])} of timeline {end[0]}"
        )
        details = self._outage.record_win(timeline=end[0], lsn=format_lsn(end[1]))
        out.append(LogEvent("elected", text, {"term": self._term, "voters": voters, **details}))

    def _needed_end(self) -> tuple[int, int]:
        """Return the (timeline, LSN) that the winner must reach.

        Any majority of the voters has all acknowledged writes. So after a hole, the longest logs
        beyond a majority need not be reached. One on the newest timeline must be, because the LSNs
        of different timelines cannot be compared.
        """
        ends = sorted(self._grants.values())
        if not self._has_met_hole:
            return ends[-1]
        return next(end for end in ends[self._majority - 1 :] if end[0] == ends[-1][0])

    def _fetch_steps(self, end: tuple[int, int]) -> list[RunVerb]:
        """Return the verbs that fetch the WAL up to `end`.

        After a hole, every voter is asked for as much as it has, except one on an earlier timeline:
        `promote` compares only LSNs, and would take that voter's WAL for what is needed.
        """
        own, grants = self.config.own_name, self._grants
        others = sorted(grants.keys() - {own}, key=lambda name: (grants[name], name), reverse=True)
        if self._has_met_hole:
            sources = (name for name in others if grants[name][0] >= end[0])
            why = "the WAL has a hole"
            return [RunVerb(verbs.Fetch(name, up_to_hole=True), why) for name in sources]
        if end > grants[own]:
            return [RunVerb(verbs.Fetch(others[0]), f"{others[0]} has more WAL")]
        return []

    def is_current_step(self, finished: RunVerb) -> bool:
        """Tell whether a finished verb is the promotion step that the winner is waiting for."""
        return bool(self._steps) and finished is self._steps[0]

    def on_step_finished(self, now: float, result: VerbResult, out: list[Action]) -> None:
        """Advance to the next promotion step, or abandon the term if this step failed."""
        if result.ok:
            self._steps.pop(0)
            if not self._steps:
                self._phase = Phase.FOLLOWER
                self._retries.clear()
                self._problem.clear()
            return
        text = (
            f"{self.config.own_name} won the election but cannot become the primary:"
            f" {result.message}"
        )
        out.append(LogEvent("lost-out", text, {"term": self._term, "code": result.code}))
        self._problem.reason = text
        self.give_up()
        self.restart_timer(now)
        self._has_met_hole |= result.code == WAL_HOLE
        self._retries.later("stand", now, BACKOFF_S, BACKOFF_MAX_S)
