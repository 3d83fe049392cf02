"""One simulated node: its disk, its processes, and the agent that drives its election."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from random import Random
from typing import TYPE_CHECKING

from pgha.node.agent.suspension import SUSPENSION_THRESHOLD
from pgha.node.election.election import Election
from pgha.node.election.messages import Message
from pgha.node.election.types import (
    RESUME_GRACE,
    TICK_S,
    Action,
    DataState,
    ElectionConfig,
    FreezePrimary,
    LocalState,
    LogEvent,
    Outcomes,
    RunVerb,
    SendMessage,
    ServerState,
    VerbResult,
)
from pgha.protocol.report import Role
from tests.unit.node.election.model import leading, server
from tests.unit.node.election.model.rules import Entry
from tests.unit.node.election.model.server import Connection, PendingCommit, timeline_of
from tests.unit.node.election.model.verbs import Assignment, Refused, Verb

if TYPE_CHECKING:
    from tests.unit.node.election.model.cluster import Cluster


@dataclass(frozen=True)
class Datagram:
    """A message as the link sends it.

    answers: the receiver's incarnation as the sender knows it, and the send time (on the receiver's
        clock) of the latest message that the sender has received from it.
    """

    sender: str
    incarnation: int
    number: int
    sent_at: float
    answers: tuple[int, float] | None
    message: Message | None


@dataclass
class PeerLink:
    """The link's state for one peer.

    unproved: an incarnation whose message may be a replay.
    """

    incarnation: int = -1
    number: int = 0
    sent_at: float = float("-inf")
    answered_at: float = float("-inf")
    sent: int = 0
    unproved: tuple[int, float] | None = None


class Node:
    """A simulated node.

    The attributes in the first block of `__init__` are on its disk.
    """

    def __init__(self, cluster: Cluster, name: str, data: bool, config: ElectionConfig) -> None:
        self.cluster, self.name, self.data, self.config = cluster, name, data, config
        # From node.json: the voters, and whether commits wait for a majority of them. The agent
        # uses `config`, which it read from there when it started.
        self.counts, self.waits = config.voters, not cluster.asynchronous
        self.idle = False  # the node is being created, and takes no part in elections yet
        self.assignment = self._synced_assignment = Assignment()
        self.log: list[Entry] = []
        self.synced = 0
        # The index of an entry that is damaged on this disk, and that it has not replayed.
        self.hole: int | None = None
        self.hole_is_proven = False
        self.histories: set[int] = set()
        self.source: str | None = None
        self.signal = self.rewinding = False
        self.gate = False
        self.rest = DataState.UNUSABLE

        self.up = False
        self.host_run = self.agent_run = self.pg_run = 0
        self.paused_until = self.agent_paused_until = 0.0
        self.server = ServerState.NONE
        self.connection: Connection | None = None
        self.stream_closed = self.overloaded = self.receives_no_wal = False
        self.connections: dict[str, Connection] = {}
        self.pending: list[PendingCommit] = []
        self.locked = self.held = self.door = False
        self.fit, self.hold_yields = True, False
        self.failover_paused_until = 0.0  # in world time: when `pgha pause` ends
        self.step_s = 0.0  # the minimum duration of each step of a verb
        self.replays_until = 0.0  # in world time: when the replay of its WAL finishes

        random = cluster.world.random
        self._rate = random.uniform(0.8, 1.25) if cluster.drift else 1.0
        self._offset = random.uniform(0, 1e5)
        self.election: Election | None = None
        self._links: dict[str, PeerLink] = {}
        self._running: list[Verb] = []
        self._local = LocalState()
        # For the invariants: when (on this node's clock) it sent the latest message that each peer
        # has acknowledged.
        self.answered_at: dict[str, float] = {}
        self.agent_began = float("-inf")
        # On this node's clock: the agent's last iteration, and since when PostgreSQL has been
        # frozen after a suspension.
        self._turned_at = self._due_at = 0.0
        self.wakeups, self._timer, self._timer_is_set = 0, 0, False
        self.woke_at = float("-inf")
        self.frozen_since: float | None = None
        self.woke_in_world = 0.0
        self.primary_since: float | None = None
        self.alone_since: float | None = None

    # --- time ------------------------------------------------------------------------------------

    def clock(self) -> float:
        return self._offset + self._rate * self.cluster.world.now

    @property
    def is_running(self) -> bool:
        return self.up and self.cluster.world.now >= self.paused_until

    def random_duration(self, low_s: float, high_s: float) -> float:
        return self.cluster.world.random.uniform(low_s, high_s) * self.cluster.pace

    def later(self, delay_s: float, what: Callable[[], None], *, agent: bool = False) -> None:
        """Schedule a call, which a suspension delays and a crash of the host cancels.

        agent: a suspension or exit of the agent has the same effects.
        """
        world = self.cluster.world
        run = self.agent_run if agent else self.host_run

        def due() -> None:
            if run != (self.agent_run if agent else self.host_run):
                return
            until = max(self.paused_until, self.agent_paused_until if agent else 0.0)
            if until > world.now:
                world.after(until - world.now, due)
            else:
                what()

        world.after(delay_s, due)

    # --- disk ------------------------------------------------------------------------------------

    def write_assignment(self, assignment: Assignment, durable: bool = True) -> None:
        self.assignment = assignment
        if durable:
            self._synced_assignment = assignment
        self.cluster.rules.record_term(self.name, assignment.term)
        self.cluster.note(
            f"{self.name}: {assignment.role} term {assignment.term} of {assignment.upstream}"
        )

    def position(self) -> tuple[int, int]:
        return timeline_of(self.log), len(self.log)

    def mutated(self, what: str) -> bool:
        return what in self.cluster.mutations

    # --- starts and crashes -----------------------------------------------------------------------

    def boot(self) -> None:
        """Start the host and its agent.

        PostgreSQL is not running yet.
        """
        if self.up:
            return
        self.up = True
        self.host_run += 1
        self.cluster.note(
            f"{self.name} boots: {self.assignment.role} of term {self.assignment.term}"
        )
        self.later(0.01, lambda: server.follow_upstream(self))
        self.start_agent()

    def crash(self) -> None:
        """Cut the power, which loses whatever was not synced."""
        if not self.up:
            return
        self.cluster.note(f"{self.name} loses power")
        self.stop_agent()
        server.stop(self)
        self.up = self.locked = self.held = self.door = False
        self.host_run += 1
        self.paused_until = 0.0
        self.assignment = self._synced_assignment
        # The gate's file is replaced without a sync, so the previous version may reappear.
        self.gate = self.gate or self.cluster.world.random.random() < 0.3
        self.cluster.rules.record_term(self.name, self.assignment.term)
        server.lose_unsynced(self)

    def kill_container(self) -> None:
        """Kill all processes. Unlike after a power cut, the kernel closes their connections."""
        for connection in self.connections.values():
            self.cluster.nodes[connection.follower].close_stream()
        self.crash()

    def close_stream(self) -> None:
        if self.connection is not None:
            server.kill_receiver(self)
            self.stream_closed = True

    def kill_postgres(self) -> None:
        if self.up and self.server is not ServerState.NONE:
            self.cluster.note(f"{self.name}: PostgreSQL is killed")
            server.stop(self)

    def start_agent(self) -> None:
        if not self.up or self.election is not None:
            return
        self.agent_run += 1
        self.agent_paused_until = 0.0
        random = Random(self.cluster.world.random.getrandbits(32))
        self.agent_began = self._turned_at = self._due_at = self.clock()
        self.answered_at, self._timer_is_set = {}, False
        self.config = replace(self.config, voters=self.counts)
        self.election = self.cluster.election(self.config, self.clock(), random)
        self._links = {name: PeerLink() for name in self.config.others}
        if self.frozen_since is not None and self.server is ServerState.PRIMARY:
            # As in `SuspensionGuard.begin`: the previous agent has left PostgreSQL frozen.
            self.frozen_since = self.clock()
            self.election.note_suspension(self.frozen_since, 0.0)
        self.later(self.random_duration(0.0, TICK_S), self._watch_files, agent=True)

    def stop_agent(self) -> None:
        """Kill the agent and its running verbs.

        PostgreSQL and Pgpool-II keep running.
        """
        if self.election is None:
            return
        self.election = None
        self.agent_run += 1
        running, self._running = self._running, []
        for verb in running:
            verb.close()
        self.alone_since = None

    # --- the agent --------------------------------------------------------------------------------

    def local(self) -> LocalState:
        assignment = self.assignment
        standby = assignment.role is Role.STANDBY and self.signal
        rest = DataState.STANDBY if standby else self.rest
        observed = LocalState(
            term=assignment.term,
            voted_for=assignment.voted_for,
            role=assignment.role,
            last_led_term=assignment.led,
            upstream=self._upstream(),
            stopped=assignment.stopped,
            pgpool_enabled=True,
            voters=assignment.voters,
            excluded_by=assignment.left_out_by,
            excluded_in_term=assignment.left_out_in,
            server=self.server,
            data_state=DataState.UNUSABLE if self.rewinding or not self.data else rest,
            timeline=timeline_of(self.log),
            gate_open=self.gate,
            streaming_standbys=tuple(name for name, c in self.connections.items() if c.alive),
            pgpool_running=self.door,
            receiving_wal=assignment.upstream is None or self.connection is not None,
            wal_stream_closed=self.stream_closed and self.connection is None,
            overloaded=self.overloaded,
            held_by_command=self.held,
            inactive=self.idle,
            disk_usable=self.fit,
            failover_paused=self.cluster.world.now < self.failover_paused_until,
            hold_yields=self.hold_yields,
            outcomes=self._outcomes(),
        )
        return self.election.adjust(self.clock(), observed) if self.election else observed

    def _outcomes(self) -> Outcomes:
        network, now = self.cluster.network, self.cluster.world.now
        if not (network.blocked or network.sends_no_wal):
            return LocalState.outcomes
        others = [n for n in self.cluster.nodes.values() if n.data and n is not self]
        up = [n.name for n in others if n.server is not ServerState.NONE]
        return Outcomes(
            commits_stuck=bool(self.pending) and now - self.pending[0].began_at > 2.0,
            reaches=tuple(name for name in up if name not in network.blocked),
            misses_backend=tuple(n.name for n in others if n.name in network.blocked),
        )

    def _upstream(self) -> str | None:
        """Return the node that this one follows; None if an interrupted vote emptied role.conf."""
        told = self.assignment.upstream
        follows = self.assignment.role is Role.STANDBY and self.data
        return told if not follows or self.source == told else None

    def _watch_files(self) -> None:
        """Wake the agent if its node has changed, as inotify and pidfds do, but a little later."""
        run = self.agent_run
        if not self._timer_is_set or self.local() != self._local:
            self._tick()
        if run == self.agent_run:
            delay_s = self.random_duration(0.7 * TICK_S, 1.3 * TICK_S)
            self.later(delay_s, self._watch_files, agent=True)

    def _tick(self) -> None:
        election = self.election
        assert election is not None
        self._detect_suspension()
        self._local = self.local()
        self._perform(election.tick(self.clock(), self._local))
        self._sleep()

    def _sleep(self) -> None:
        """End an iteration of the agent, which then sleeps for as long as the election allows."""
        self._resolve_suspension()
        self.cluster.check_isolated_primary(self)
        if self.election is None:
            return
        self.wakeups, self._timer = self.wakeups + 1, (timer := self._timer + 1)
        is_frozen = self.frozen_since is not None
        pause_s = TICK_S if is_frozen else self.election.pause_s(self.clock(), self._local)
        self._due_at, self._timer_is_set = self.clock() + pause_s, True
        late_s = self.random_duration(0.001, 0.3 * TICK_S)
        self.later(
            pause_s / self._rate + late_s, lambda: timer == self._timer and self._tick(), agent=True
        )

    def _detect_suspension(self) -> None:
        """Detect a suspension, as `pgha.node.agent.suspension` does."""
        now = self.clock()
        asleep_s, self._turned_at = now - self._turned_at, now
        if self.election is not None:
            self.election.note_lateness(now, now - self._due_at)
        if (
            self.election is not None
            and asleep_s > SUSPENSION_THRESHOLD * self.config.election_timeout_s
        ):
            self.woke_at = now
            self.election.note_suspension(now, asleep_s)
            self._freeze_primary()

    def _freeze_primary(self) -> None:
        if self.server is ServerState.PRIMARY:
            self.woke_at = self.clock()
            self.frozen_since, self.woke_in_world = self.clock(), self.cluster.world.now

    def _resolve_suspension(self) -> None:
        if self.frozen_since is None or self.election is None:
            return
        if self.server is not ServerState.PRIMARY:
            self.frozen_since = None
        elif self.election.may_serve_after_suspension(self.clock(), self._local):
            self.frozen_since = None
            self.cluster.rules.goes_on(self, self.woke_in_world)
            server.acknowledge(self)
        elif self.clock() - self.frozen_since > RESUME_GRACE * self.config.election_timeout_s:
            self.frozen_since = None
            server.stop(self)

    def _perform(self, actions: list[Action]) -> None:
        run = self.agent_run
        for action in actions:
            if run != self.agent_run:
                return
            match action:
                case SendMessage(to=to, message=message):
                    self._send(to, message)
                case RunVerb():
                    self._start_verb(action)
                case FreezePrimary():
                    self.cluster.note(f"{self.name} freezes its primary")
                    self._freeze_primary()
                case LogEvent():
                    self.cluster.note(f"{self.name} says {action.event}: {action.text}")
                    self.cluster.record_event(self.name, action)

    def _send(self, to: str, message: Message | None) -> None:
        link = self._links[to]
        link.sent += 1
        heard = (link.incarnation, link.sent_at) if link.incarnation >= 0 else None
        # Only an empty message echoes an unverified incarnation. Otherwise a replay could make the
        # real peer reject this node's messages.
        answers = link.unproved or heard if message is None else heard or link.unproved
        datagram = Datagram(self.name, self.agent_run, link.sent, self.clock(), answers, message)
        other = self.cluster.nodes[to]

        def deliver() -> None:
            if other.up and other.election is not None:
                other.later(0.0, lambda: other.receive(datagram), agent=True)

        self.cluster.network.send(self.name, to, deliver)

    def receive(self, datagram: Datagram) -> None:
        """Accept or discard a datagram, as `pgha.node.agent.link` does."""
        election = self.election
        if election is None or datagram.sender not in self._links:
            return
        link = self._links[datagram.sender]
        answers = self._accept(link, datagram)
        if answers is None or datagram.message is None:
            return
        self.answered_at[datagram.sender] = max(
            answers, self.answered_at.get(datagram.sender, answers)
        )
        # The agent's view of its own node is sometimes slightly stale, but never goes back in time.
        if self.cluster.world.random.random() < 0.7:
            self._local = self.local()
        message = datagram.message
        self._detect_suspension()
        self._perform(
            election.on_message(self.clock(), self._local, datagram.sender, message, answers)
        )
        self._sleep()

    def _accept(self, link: PeerLink, datagram: Datagram) -> float | None:
        """Return when the message that a datagram acknowledges was sent; None to discard it."""
        its, answers = datagram.incarnation, datagram.answers
        known = its == link.incarnation
        old = known and datagram.number <= link.number
        if answers is None or answers[0] != self.agent_run:
            if not old and datagram.message is not None:
                if not known:
                    link.unproved = (its, datagram.sent_at)
                self._send(datagram.sender, None)
            return None
        if old and not self.cluster.loose_link:
            return None
        if not known and answers[1] < link.answered_at:
            return None  # from an earlier incarnation than the known one
        link.incarnation, link.unproved = its, None
        link.number = max(link.number, datagram.number) if known else datagram.number
        link.sent_at = max(link.sent_at, datagram.sent_at) if known else datagram.sent_at
        link.answered_at = max(link.answered_at, answers[1])
        return answers[1]

    def _start_verb(self, did: RunVerb) -> None:
        self.cluster.note(f"{self.name} does {did.verb} {did.operation.args}: {did.reason}")
        self.cluster.check_resume(self, did)
        verb = leading.start_verb(self, did.verb, vars(did.operation))
        self._running.append(verb)
        self._step(did, verb)

    def _step(self, did: RunVerb, verb: Verb) -> None:
        try:
            pause_s = next(verb)
        except StopIteration as end:
            self._finish(did, verb, True, "", str(end.value))
        except Refused as refusal:
            self._finish(did, verb, False, refusal.code, str(refusal))
        else:
            self.later(max(pause_s, self.step_s), lambda: self._step(did, verb), agent=True)
            self.cluster.at_step(self, did.verb)

    def _finish(self, did: RunVerb, verb: Verb, ok: bool, code: str, message: str) -> None:
        self._running.remove(verb)
        if not ok:
            self.cluster.note(f"{self.name}: {did.verb} failed: {code}")
        timeline, lsn = 0, 0
        if did.verb == "vote" and ok:
            timeline, lsn = (int(part) for part in message.split())
        self.later(
            self.random_duration(0.0, 0.02),
            lambda: self._finished(did, VerbResult(ok, code, message, timeline, lsn)),
            agent=True,
        )

    def _finished(self, did: RunVerb, result: VerbResult) -> None:
        if self.election is not None:
            self._detect_suspension()
            self._local = self.local()
            self._perform(self.election.on_verb_finished(self.clock(), self._local, did, result))
            self._sleep()
