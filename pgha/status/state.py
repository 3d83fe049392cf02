"""The observed state of a cluster: its nodes, their containers and their roles.

Pure.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import cached_property

from pgha.protocol.report import NOT_ACCEPTING_ERROR, Door, Follower, Postgres, Report, Role
from pgha.protocol.topology import LOCAL_HOST, Kind, Rights, Topology


class ContainerStatus(StrEnum):
    """The state of a node's container, as its Docker host reports it.

    RUNNING: the container is running.
    STOPPED: the container exists, but is not running.
    PAUSED: the container is frozen by `docker pause`.
    MISSING: the container does not exist.
    UNKNOWN: the host did not respond.
    """

    RUNNING = "running"
    STOPPED = "stopped"
    PAUSED = "paused"
    MISSING = "missing"
    UNKNOWN = "unknown"


class Reachability(StrEnum):
    """The outcome of this machine's request for a node's report.

    RESPONDING: the container is running, and the report is complete.
    ROLE_UNKNOWN: the node sent a report, but its PostgreSQL did not respond in time.
    CONTAINER_SILENT: the container is running, but sent no report.
    LOCAL_ENGINE_TIMED_OUT: this machine's own Docker engine did not respond in time.
    LOCAL_ENGINE_FAILED: this machine's own Docker engine returned an error.
    HOST_TIMED_OUT: the host did not respond in time. It may be busy, but is more likely down.
    HOST_UNREACHABLE: the connection to the host failed or was refused.
    NOT_RUNNING: the container is stopped, paused or missing.
    """

    RESPONDING = "responding"
    ROLE_UNKNOWN = "role-unknown"
    CONTAINER_SILENT = "container-silent"
    LOCAL_ENGINE_TIMED_OUT = "local-engine-timed-out"
    LOCAL_ENGINE_FAILED = "local-engine-failed"
    HOST_TIMED_OUT = "host-timed-out"
    HOST_UNREACHABLE = "host-unreachable"
    NOT_RUNNING = "not-running"


# The request for the node's report timed out.
TIMED_OUT = frozenset(
    (
        Reachability.CONTAINER_SILENT,
        Reachability.LOCAL_ENGINE_TIMED_OUT,
        Reachability.HOST_TIMED_OUT,
    )
)
# The node sent no report, but may be running.
NO_REPORT = TIMED_OUT | {Reachability.LOCAL_ENGINE_FAILED, Reachability.HOST_UNREACHABLE}
# The node sent no report, but its host is known to be up.
SILENT_ON_LIVE_HOST = NO_REPORT - {Reachability.HOST_TIMED_OUT, Reachability.HOST_UNREACHABLE}
# The container is running, and another attempt may reveal PostgreSQL's role.
ROLE_PENDING = frozenset((Reachability.ROLE_UNKNOWN, Reachability.CONTAINER_SILENT))

# The remedy if the cluster's superuser cannot log in (see `NodeState.locked_out`).
LOCKED_OUT_REMEDY = (
    "connect to PGPORT as another superuser and run ALTER ROLE … RENAME TO {role} (if it was "
    "renamed), or ALTER ROLE {role} LOGIN"
)
# The container states from which `pgha start` starts a node.
NOT_RUNNING = (ContainerStatus.STOPPED, ContainerStatus.MISSING)


@dataclass(frozen=True)
class NodeState:
    """The observed state of one node.

    name: the node's name.
    kind: whether the node is a data node or the witness.
    host: the Docker host that the node runs on.
    container: the state of the node's container.
    report: the node's own report; None if the node did not respond.
    error: why the node did not respond; "" if there was no error.
    at_rest: the report was read from the volumes of a stopped container.
    image_id: the ID of the container's image; "" if not observed.
    outdated: the image's name now refers to another image on the host.
    half_made: the container was created, but an interrupted command did not connect it to both
        networks. It has never run.
    detached: the container has no network, because its host has left the Swarm.
    shell: the prefix with which a user runs a command on the host; "" for the local machine.
    next: what the user can check if the host refuses the connection; "" if there is no advice.
    late: the host's Docker engine timed out, as opposed to refusing the connection.
    pooler: the node's PgBouncer container is running, whether or not its main container is.
    seen_at: the time of the observation, in seconds of a monotonic clock. Ignored in comparisons.
    rights: what the operator's account on the host may do without sudo.
    logging_in: the host's SSH server has responded, but the login took too long for this
        observation.
    exit: Docker's words on how and when a stopped container ended. Ignored in comparisons.
    pooler_differs: the node's PgBouncer container has another image than its main container.
    connected: a connection to the host is open. Ignored in comparisons.
    """

    name: str
    kind: Kind
    host: str
    container: ContainerStatus
    report: Report | None = None
    error: str = ""
    at_rest: bool = False
    image_id: str = ""
    outdated: bool = False
    half_made: bool = False
    detached: bool = False
    shell: str = ""
    next: str = ""
    late: bool = False
    pooler: bool = False
    seen_at: float = field(default=0.0, compare=False)
    rights: Rights = Rights.ROOT
    logging_in: bool = False
    exit: str = field(default="", compare=False)
    pooler_differs: bool = False
    connected: bool = field(default=False, compare=False)

    @property
    def running(self) -> bool:
        """True if the node's container is running."""
        return self.container is ContainerStatus.RUNNING

    @property
    def postgres(self) -> Postgres | None:
        """The PostgreSQL part of the node's report; None without a report, or on a witness."""
        return self.report.postgres if self.report else None

    def typed(self, line: str) -> str:
        """Return the command line that a user types to run a command on this node's host.

        line: the shell command to run on the host. It needs root, unless it is `docker`.

        If the operator needs sudo for it, the result is `ssh -t db1 'sudo …'`: without a terminal,
        sudo could not ask for its password.
        """
        shell, is_docker = self.shell, line.startswith("docker ")
        if self.rights is Rights.NONE or (self.rights is Rights.DOCKER and not is_docker):
            shell, line = shell.replace("ssh ", "ssh -t ", 1), f"sudo {line}"
        return f"{shell} {shlex.quote(line)}" if shell else line

    @property
    def answers(self) -> bool:
        """True if the node's container is running and the node sent a report."""
        return self.running and self.report is not None

    @property
    def reachability(self) -> Reachability:
        """The outcome of the request for this node's report."""
        if self.running and self.report is None:
            return Reachability.CONTAINER_SILENT
        if self.running:
            is_pending = self.role is Role.UNKNOWN and not self.locked_out
            return Reachability.ROLE_UNKNOWN if is_pending else Reachability.RESPONDING
        if self.container is not ContainerStatus.UNKNOWN or self.report is not None:
            return Reachability.NOT_RUNNING
        if self.host != LOCAL_HOST:
            return Reachability.HOST_TIMED_OUT if self.late else Reachability.HOST_UNREACHABLE
        if self.late:
            return Reachability.LOCAL_ENGINE_TIMED_OUT
        return Reachability.LOCAL_ENGINE_FAILED

    @property
    def is_unseen(self) -> bool:
        """True if the node sent no report, but may be running.

        Equivalent to `reachability in NO_REPORT`. Kept for programs written for earlier releases.
        """
        return self.reachability in NO_REPORT

    @property
    def is_untold(self) -> bool:
        """True if the container is running, but PostgreSQL's role is not known yet.

        Equivalent to `reachability in ROLE_PENDING`. Kept for programs written for earlier
        releases.
        """
        return self.reachability in ROLE_PENDING

    @property
    def may_be_busy(self) -> bool:
        """True if the request for the node's report timed out.

        Equivalent to `reachability in TIMED_OUT`. Kept for programs written for earlier releases.
        """
        return self.reachability in TIMED_OUT

    @property
    def is_late(self) -> bool:
        """True if the node sent no report, but its host is known to be up.

        Equivalent to `reachability in SILENT_ON_LIVE_HOST`. Kept for programs written for earlier
        releases.
        """
        return self.reachability in SILENT_ON_LIVE_HOST

    @property
    def silence(self) -> str:
        """The reason why the node sent no report, worded to follow "NAME: " in a message."""
        error = self.error.removeprefix(f"{self.name} ").rstrip(".")
        subject = "it " if self.error.startswith(f"{self.name} ") else ""
        return subject + error or f"its container is {self.container.value}"

    @property
    def role(self) -> Role:
        """The node's current role, as observed.

        A data node that was last assigned to be the primary counts as fenced if its PostgreSQL is
        not running, because only the verb `serve` may start it again (rule 3).
        """
        if self.container in NOT_RUNNING:
            return Role.DOWN
        if not self.running or self.report is None:
            return Role.UNKNOWN
        if self.kind is Kind.WITNESS:
            return Role.WITNESS if self.report.wal and self.report.wal.running else Role.DOWN
        postgres, assignment = self.report.postgres, self.report.assignment
        if postgres and postgres.running:
            if postgres.in_recovery is None:
                return Role.UNKNOWN
            return Role.STANDBY if postgres.in_recovery else Role.PRIMARY
        was_primary_or_fenced = assignment.role in (Role.PRIMARY, Role.FENCED)
        return Role.FENCED if was_primary_or_fenced and not assignment.stopped else Role.DOWN

    @property
    def term(self) -> int | None:
        """The highest term that this node knows of; None without a report.

        The node's timeline is included, because a timeline's number is a term.
        """
        if self.report is None:
            return None
        assignment = self.report.assignment
        return max(assignment.term, assignment.left_out_in, self.timeline or 0)

    @property
    def timeline(self) -> int | None:
        """The timeline of the node's PostgreSQL, WAL or data directory; None if unknown."""
        if self.report is None:
            return None
        for source in (self.report.postgres, self.report.wal, self.report.data):
            if source is not None and source.timeline is not None:
                return source.timeline
        return None

    @property
    def position(self) -> int | None:
        """The LSN at which the WAL on the node's disk ends; None if unknown."""
        if self.report is None:
            return None
        postgres, wal, data = self.report.postgres, self.report.wal, self.report.data
        if postgres and postgres.running:
            return (
                self._position_after_vote if self._position_after_vote is not None else postgres.lsn
            )
        if wal is not None:
            return wal.lsn
        if self.report.assignment.position is not None:
            return self.report.assignment.position
        return data.position if data else None

    @property
    def replayed(self) -> int:
        """The LSN up to which the node has replayed WAL, for tracking progress; 0 if unknown."""
        seen = (self.postgres.recovers_at, self.postgres.replay_lsn) if self.postgres else ()
        return max((lsn for lsn in seen if lsn is not None), default=0)

    @property
    def recovery_progress(self) -> int:
        """A number that grows during recovery, also in the phases that replay no WAL."""
        return self.replayed + (self.postgres.recovery_mb if self.postgres else 0)

    @property
    def log_end(self) -> tuple[int, int] | None:
        """The (timeline, LSN) at which the node's last complete WAL record ends; None if unknown.

        Use this to compare the WAL of two nodes. `position` may instead be the last byte received,
        inside a record that a failed primary did not finish sending.
        """
        if self.report is None:
            return None
        postgres, wal, data = self.report.postgres, self.report.wal, self.report.data
        if postgres is not None and postgres.running:
            timeline = postgres.timeline
            lsn = postgres.replay_lsn if postgres.in_recovery else postgres.lsn
        elif wal is not None:
            timeline, lsn = wal.timeline, wal.lsn
        elif data is not None and data.log_end is not None:
            return data.log_end
        else:
            timeline, lsn = self.timeline, data.position if data is not None else None
        return (timeline, lsn) if timeline is not None and lsn is not None else None

    @property
    def _position_after_vote(self) -> int | None:
        """The end of the WAL of a running standby that has voted; None for any other node.

        It includes WAL fetched since the vote. The WAL received from a failed primary may extend
        further, but it ends inside a record, so no node can replay that far.
        """
        assert self.report is not None
        assignment, postgres = self.report.assignment, self.report.postgres
        if (
            assignment.role is not Role.STANDBY
            or assignment.upstream is not None
            or assignment.position is None
        ):
            return None
        if postgres is None or postgres.replay_lsn is None:
            return None
        return max(assignment.position, postgres.replay_lsn)

    @property
    def locked_out(self) -> str:
        """The name of the cluster's superuser if it can no longer log in on this node, else ""."""
        return self.postgres.locked_out if self.postgres is not None and self.running else ""

    @property
    def has_data(self) -> bool:
        """True if the node reports a data directory, or a witness's WAL."""
        return self.report is not None and (
            self.report.data is not None or self.report.wal is not None
        )


@dataclass(frozen=True)
class ClusterState:
    """The state of all nodes of a cluster, observed at about the same time.

    topology: the configured layout of the cluster.
    nodes: the observed state of each node, in the topology's order.
    promoted: the node whose promotion a command has waited for before this observation; else "".
    """

    topology: Topology
    nodes: tuple[NodeState, ...]
    promoted: str = ""

    def node(self, name: str) -> NodeState:
        """Return the state of one node.

        name: the node's name.

        Raises Usage if the cluster has no such node.
        """
        self.topology.node(name)
        return next(n for n in self.nodes if n.name == name)

    def having(self, *roles: Role) -> tuple[NodeState, ...]:
        """Return the nodes that have one of the given roles.

        roles: the observed roles to select.
        """
        return tuple(n for n in self.nodes if n.role in roles)

    @cached_property
    def primary(self) -> NodeState | None:
        """The node that is the primary; None if there is none, or two share the newest timeline.

        If several nodes run as the primary, the one on the newest timeline has replaced the others.
        """
        primaries = self.having(Role.PRIMARY)
        newest = max((n.timeline or 0 for n in primaries), default=0)
        leaders = [n for n in primaries if (n.timeline or 0) == newest]
        return leaders[0] if len(leaders) == 1 else None

    @property
    def overtaken(self) -> bool:
        """True if there is a primary, but some node knows of a later term.

        An election has then started, and the nodes that voted in it no longer receive this
        primary's WAL.
        """
        return self.primary is not None and self.term > (self.primary.timeline or 0)

    @property
    def is_made(self) -> bool:
        """True if there is a primary and its `init` has finished."""
        report = self.primary.report if self.primary else None
        return report is not None and not report.initialising

    @property
    def answering(self) -> tuple[NodeState, ...]:
        """The nodes that are running and sent a report."""
        return tuple(n for n in self.nodes if n.answers)

    @property
    def readable(self) -> tuple[NodeState, ...]:
        """The nodes that have a report, including stopped nodes whose volumes were read."""
        return tuple(n for n in self.nodes if n.report is not None)

    @property
    def of_another_cluster(self) -> NodeState | None:
        """The first node whose member list differs from the nodes in the settings, or None."""
        names = set(self.topology.names)
        return next(
            (n for n in self.readable if n.report and set(n.report.members or names) != names), None
        )

    @property
    def uncounted(self) -> frozenset[str]:
        """The names of the nodes that `apply` still has to add to the cluster.

        They are in the settings, but no initialised node lists them as members.
        """
        taking_part = [n.report for n in self.readable if n.report and not n.report.initialising]
        counted = {name for report in taking_part for name in report.members}
        return frozenset({*self.topology.names} - counted) if counted else frozenset()

    @property
    def term(self) -> int:
        """The highest term that any node reports."""
        return max((n.term or 0 for n in self.nodes), default=0)

    def with_nodes(self, *fresh: NodeState) -> ClusterState:
        """Return a copy of this state in which some nodes are replaced by newer observations.

        fresh: the new node states, which are matched by name.
        """
        by_name = {n.name: n for n in fresh}
        return replace(self, nodes=tuple(by_name.get(n.name, n) for n in self.nodes))

    def follower(self, name: str) -> Follower | None:
        """Return the primary's pg_stat_replication entry for a node, or None if it has none.

        The primary may still list a connection that was lost silently, so a streaming entry is
        preferred.

        name: the follower's node name.
        """
        if self.primary is None or self.primary.report is None or not self.primary.report.postgres:
            return None
        followers = self.primary.report.postgres.followers
        of_name = (f for f in followers if f.name == name)
        return max(of_name, key=lambda f: f.state == "streaming", default=None)

    def _is_listed_as_streaming(self, name: str) -> bool:
        """Tell whether the primary lists `name` as streaming, whatever that node reports."""
        follower = self.follower(name)
        return follower is not None and follower.state == "streaming"

    def streams(self, name: str) -> bool:
        """Tell whether a node is streaming WAL from the primary, on the primary's timeline.

        The primary must list the node as streaming, and the node's own report must agree.

        name: the node's name.

        Raises Usage if the cluster has no such node.
        """
        node, primary = self.node(name), self.primary
        if primary is None or not self._is_listed_as_streaming(name):
            return False
        if node.kind is Kind.WITNESS:
            return node.role is Role.WITNESS
        return node.role is Role.STANDBY and node.timeline == primary.timeline

    def slots_lacking(self, name: str) -> tuple[str, ...]:
        """Return the primary's failover-enabled logical slots that a standby could not serve yet.

        Promoting the standby now would lose these slots.

        name: the standby's node name.

        Raises Usage if the cluster has no such node.
        """
        reports = (self.node(name).report, self.primary.report if self.primary else None)
        mine, theirs = (r.postgres.logical if r and r.postgres else () for r in reports)
        return tuple(slot for slot in theirs if slot not in mine)

    def streams_unseen(self, name: str) -> bool:
        """Tell whether the primary lists a node as streaming, although the node sent no report.

        name: the node's name.

        Raises Usage if the cluster has no such node.
        """
        return self.node(name).reachability in NO_REPORT and self._is_listed_as_streaming(name)

    @property
    def late_standbys(self) -> tuple[str, ...]:
        """The standbys that the primary lists as streaming, but whose own PostgreSQL timed out.

        Their files cannot confirm that they stream, because the files name the previous timeline
        until the next checkpoint.
        """

        def timed_out(node: NodeState) -> bool:
            if node.postgres is None or node.postgres.accepting or node.postgres.locked_out:
                return False
            return node.postgres.recovers_at is None

        names = (n.name for n in self.having(Role.STANDBY) if timed_out(n))
        return tuple(
            name for name in names if self._is_listed_as_streaming(name) and not self.streams(name)
        )

    @property
    def attached(self) -> tuple[str, ...]:
        """The names of the nodes that every Pgpool-II should have attached as backends now."""
        if self.primary is None:
            return ()
        streaming = (n for n in self.nodes if n.kind is Kind.DATA and self.streams(n.name))
        errors = ((n.name, n.postgres.error if n.postgres else "") for n in streaming)
        standbys = (name for name, error in errors if error != NOT_ACCEPTING_ERROR)
        return self.to_attach(self.primary.name, standbys)

    def misplaced(self, door: Door, attached: Iterable[str]) -> tuple[str, ...]:
        """Return the nodes that a Pgpool-II has wrongly attached or wrongly detached.

        Nodes that are streaming but did not respond in time are ignored.

        door: one node's report on its Pgpool-II.
        attached: the names of the nodes that should be attached.
        """
        differ = (set(door.up) ^ set(attached)) - set(self.late_standbys)
        differing = (n.name for n in self.nodes if n.name in differ)
        return tuple(name for name in differing if not self.streams_unseen(name))

    def half_replaced(self, name: str) -> bool:
        """Tell whether a node is still being rebuilt in a cluster that is already initialised.

        Such a node takes no part in the cluster yet.

        name: the node's name.

        Raises Usage if the cluster has no such node.
        """
        report, primary = self.node(name).report, self.primary
        begun = report is not None and report.initialising
        # Without a primary, any node with data can show that the cluster is initialised.
        others = (n for n in self.nodes if n.kind is Kind.DATA and n.has_data)
        theirs = [n.report for n in ((primary,) if primary else others)]
        return begun and any(r is not None and not r.initialising for r in theirs)

    def to_attach(self, primary: str, standbys: Iterable[str]) -> tuple[str, ...]:
        """Return the nodes that Pgpool-II should attach as backends, in the topology's order.

        Without READ_BALANCE that is only the primary, because a session connects to every attached
        node and hangs if one of them fails (docs/reference/pgpool.md).

        primary: the primary's name.
        standbys: the names of the standbys that are in service.
        """
        wanted = {primary, *standbys} if self.topology.read_balance else {primary}
        return tuple(n.name for n in self.topology.data_nodes if n.name in wanted)
