"""The election's inputs, outputs and time limits.

Pure.

Times are seconds on this node's monotonic clock.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from functools import cached_property
from typing import Any

from pgha.node.election.messages import Message
from pgha.protocol import verbs
from pgha.protocol.calls import Operation
from pgha.protocol.report import Role

NEVER = float("-inf")
# In election timeouts: how long a primary may be in crash recovery before other nodes become
# candidates; how long a candidate waits for votes.
RECOVERY_GRACE, VOTE_TIMEOUT = 5.0, 2.0
# In election timeouts: how long a candidate that has met a hole waits for every live node's vote.
# A node that has just started refuses for one timeout.
MORE_VOTES_TIMEOUT = 1.5
# Patient nodes wait this many times as long for their primary (see the module `patience`).
PATIENCE = 3.0
# A node whose own vote was slow waits longer for other nodes, by at most this factor.
MAX_SLOWDOWN = 10.0
# In election timeouts: how long a primary waits for a majority after a suspension. Machines that
# were suspended together do not resume at the same moment.
RESUME_GRACE = 3.0
# In `ElectionConfig.slot_s`: how long a node waits for each standby that PREFER ranks higher. This
# exceeds the jitter (0.25), and the differences in when nodes notice that the primary is lost.
PREFERENCE_DELAY = 0.6
# In election timeouts: if the primary has not answered this node for this long but still reaches
# another node, only this node's link is broken.
PARTITION_TIMEOUT = 1.5
# In seconds: the interval of decisions and heartbeats while anything is in doubt.
TICK_S = 0.1
# A primary is dead if its WAL stream closes, and it then sends no heartbeat for this long.
CLOSED_STREAM_S = 0.4
# An agent that runs this much later than it should is starved.
STARVED_AFTER_S = 0.5
RESEND_S = 0.25
FENCE_GRACE_S = 2.0
RETRY_S, RETRY_MAX_S = 0.1, 1.0
# If an action is due again after this long, that counts as a new failure and its backoff restarts.
RETRY_RESET_S = 30.0
BACKOFF_S, BACKOFF_MAX_S = 1.0, 60.0
FOLLOW_TIMEOUT_S = 2.0
# Reconfigure a follower that has received no WAL for this long. This exceeds PostgreSQL's own retry
# interval (wal_retrieve_retry_interval) and its timeouts.
NO_WAL_TIMEOUT_S = 10.0
KILL_AFTER_S = 2.0


@dataclass(frozen=True)
class Voter:
    """A node that votes.

    has_data: it has a database. The witness has none, and cannot be the primary.
    """

    name: str
    has_data: bool = True


@dataclass(frozen=True)
class ElectionConfig:
    """The cluster's nodes and the operator's settings for elections.

    own_name: this node's name.
    voters: all nodes, including this one.
    election_timeout_s: ELECTION_TIMEOUT.
    auto_failover: this node may become a candidate automatically.
    auto_recovery: a former primary is rewound and follows automatically.
    prefer: the nodes of PREFER, the most preferred first.
    never_primary: the nodes of NEVER_PRIMARY.
    """

    own_name: str
    voters: tuple[Voter, ...]
    election_timeout_s: float = 1.5
    auto_failover: bool = True
    auto_recovery: bool = True
    prefer: tuple[str, ...] = ()
    never_primary: tuple[str, ...] = ()

    @cached_property
    def heartbeat_s(self) -> float:
        """The interval between heartbeats in a steady state."""
        return min(0.5, self.election_timeout_s / 6)

    @property
    def slot_s(self) -> float:
        """The unit of the delays that keep candidates apart; a long timeout does not add to it."""
        return min(1.5, self.election_timeout_s)

    @cached_property
    def preferred_nodes(self) -> tuple[str, ...]:
        """The nodes that PREFER ranks higher than this one."""
        return (
            self.prefer[: self.prefer.index(self.own_name)]
            if self.own_name in self.prefer
            else self.prefer
        )

    @cached_property
    def has_data(self) -> bool:
        """Whether this node has a database, that is, is not the witness."""
        return next(v.has_data for v in self.voters if v.name == self.own_name)

    @cached_property
    def names(self) -> tuple[str, ...]:
        return tuple(v.name for v in self.voters)

    @cached_property
    def others(self) -> tuple[str, ...]:
        return tuple(name for name in self.names if name != self.own_name)


class ServerState(Enum):
    """The server that runs on this node.

    NONE: no server.
    STANDBY: PostgreSQL as a standby.
    STARTING: PostgreSQL, not as a standby, and not accepting connections yet.
    PRIMARY: PostgreSQL as a primary that accepts connections.
    RECEIVING: the witness's pg_receivewal.
    """

    NONE = "none"
    STANDBY = "standby"
    STARTING = "starting"
    PRIMARY = "primary"
    RECEIVING = "receiving"


class DataState(Enum):
    """The state of the data directory, which decides how PostgreSQL would start.

    UNUSABLE: the data is missing or unreadable, or a rewind was interrupted.
    PRIMARY: the data is as a primary left it.
    STANDBY: the data is a standby's.
    """

    UNUSABLE = "nothing"
    PRIMARY = "primary"
    STANDBY = "standby"


@dataclass(frozen=True)
class Outcomes:
    """What this node's checks say about commits and logins.

    commits_stuck: commits wait for the quorum, which has confirmed nothing since the last check.
    login_error: the error of a new local login, if the server and not the login is at fault.
    flooded: the kernel drops connections, because they arrive faster than they are accepted.
    disk_stalls: a recent write to this node's disk took seconds.
    frontend: this node's address on the frontend network.
    reaches: the nodes whose PostgreSQL answers new connections from here, on both networks.
    misses_backend, misses_frontend: the nodes to which such connections fail on that network.
    """

    commits_stuck: bool = False
    login_error: str = ""
    flooded: bool = False
    disk_stalls: bool = False
    frontend: str = ""
    reaches: tuple[str, ...] = ()
    misses_backend: tuple[str, ...] = ()
    misses_frontend: tuple[str, ...] = ()


@dataclass(frozen=True)
class LocalState:
    """The current state of this node, as the election sees it.

    The fields from `term` to `excluded_in_term` are its durable assignment (`report.Assignment`).

    term: the highest term in which this node has voted or followed a primary.
    voted_for: the candidate that got its vote in that term.
    last_led_term: the last term in which it was the primary.
    role: its assigned role.
    upstream: the primary that it follows.
    stopped: an operator has stopped it.
    pgpool_enabled: Pgpool-II should run on it.
    voters: the nodes that it counts as voters while it is the primary; empty if all count.
    excluded_by: the primary that was promoted by force without it; empty if none.
    excluded_in_term: the term of that promotion.
    server: the server that is running.
    data_state: the state of the data directory.
    timeline: the timeline of the data directory.
    gate_open: a majority has a commit of this term, so clients may connect.
    streaming_standbys: the standbys that every Pgpool-II should attach while this node leads.
    pgpool_running: Pgpool-II is running.
    wal_stream_closed: its WAL stream from the primary existed, and has closed.
    receiving_wal: it streams WAL from its upstream, or is not supposed to stream.
    rejects_logins: it runs as a standby, but does not accept its clients' logins.
    held_by_command: an operator's command holds the agent, or the container is stopping.
    inactive: it takes no part in elections, because it is not initialised or is being upgraded.
    disk_usable: its disk accepts writes, and has enough space for a primary.
    failover_paused: `pgha pause` is in effect, so it neither votes nor becomes a candidate.
    hold_yields: the command's hold is to end if the primary fails.
    restart_abandoned: a command has stopped services to restart them, and its hold has ended.
    gave_way: it has just stepped down because it could not serve, and must not lead yet.
    outcomes: the results of its checks.
    overloaded: far more processes are waiting than its host has cores.
    in_drill: a drill is breaking this node.
    roles_serial: a positive number that changes with its Pgpool-II's roles.
    """

    term: int = 0
    voted_for: str | None = None
    last_led_term: int = 0
    role: Role = Role.FENCED
    upstream: str | None = None
    stopped: bool = False
    pgpool_enabled: bool = False
    voters: tuple[str, ...] = ()
    excluded_by: str = ""
    excluded_in_term: int = 0
    server: ServerState = ServerState.NONE
    data_state: DataState = DataState.UNUSABLE
    timeline: int = 0
    gate_open: bool = False
    streaming_standbys: tuple[str, ...] = ()
    pgpool_running: bool = False
    wal_stream_closed: bool = False
    receiving_wal: bool = True
    held_by_command: bool = False
    inactive: bool = False
    disk_usable: bool = True
    failover_paused: bool = False
    hold_yields: bool = False
    restart_abandoned: bool = False
    gave_way: bool = False
    outcomes: Outcomes = Outcomes()
    overloaded: bool = False
    in_drill: bool = False
    roles_serial: int = 0
    rejects_logins: bool = False

    @property
    def leads(self) -> bool:
        """Whether this node is its term's primary, even if it is starting or recovering."""
        primary = self.server in (ServerState.PRIMARY, ServerState.STARTING)
        return primary and self.role is Role.PRIMARY and not self.stopped

    @property
    def serving(self) -> bool:
        return self.leads and self.server is ServerState.PRIMARY

    @property
    def is_dormant(self) -> bool:
        """Whether nothing runs on this node, and only an operator's command can change that."""
        runs = self.server is not ServerState.NONE or self.pgpool_running
        return (self.inactive or self.stopped) and not (runs or self.restart_abandoned)

    def follows(self, leader: str, term: int) -> bool:
        return (
            self.role in (Role.STANDBY, Role.WITNESS)
            and (self.upstream, self.term) == (leader, term)
            and self.server not in (ServerState.PRIMARY, ServerState.STARTING)
        )


@dataclass(frozen=True)
class SendMessage:
    """An action: send a message to another node."""

    to: str
    message: Message


@dataclass(frozen=True)
class RunVerb:
    """An action: call a verb, and pass its result to `Election.on_verb_finished`.

    operation: the verb with its arguments.
    reason: why the verb is called, for the log and the journal.
    """

    operation: Operation
    reason: str = ""

    @property
    def verb(self) -> str:
        return self.operation.verb

    @property
    def is_for_pgpool(self) -> bool:
        """Whether the verb acts on Pgpool-II, and so may run alongside a PostgreSQL verb."""
        return isinstance(self.operation, verbs.Steer | verbs.Close)


@dataclass(frozen=True)
class LogEvent:
    """An action: write a decision to the log and the journal."""

    event: str
    text: str
    fields: Mapping[str, Any] = field(default_factory=dict)


class FreezePrimary:
    """An action: stop PostgreSQL's processes until `Election.may_serve_after_suspension`."""


Action = SendMessage | RunVerb | LogEvent | FreezePrimary


@dataclass(frozen=True)
class VerbResult:
    """The result of a verb.

    ok: the verb succeeded.
    code: the error code, if it failed.
    message: what the verb did, or its error message.
    timeline, lsn: the end of this node's WAL, after a vote.
    """

    ok: bool
    code: str = ""
    message: str = ""
    timeline: int = 0
    lsn: int = 0


@dataclass(frozen=True)
class Route:
    """Pgpool-II's routing.

    primary: the node to which it sends writes.
    attached: the nodes that it has attached.
    """

    primary: str
    attached: tuple[str, ...] = ()


KEEP_ROUTE = Route("")
