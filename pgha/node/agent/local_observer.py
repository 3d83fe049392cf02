"""Observes the agent's own node, from files and the process list only."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable
from functools import partial

from pgha.node import drill, free_space, hold, lease, pause, process, upgrade_mark
from pgha.node.agent.disk import DiskCheck
from pgha.node.agent.login_check import LoginCheck
from pgha.node.agent.peer_check import PeerCheck
from pgha.node.agent.reader_check import ReaderCheck
from pgha.node.election.types import DataState, LocalState, Outcomes, ServerState
from pgha.node.errors import Failed, VerbError
from pgha.node.pgpool import process as pgpool_process
from pgha.node.postgres import shared_session
from pgha.node.postgres.disk import data
from pgha.node.postgres.roles import witness
from pgha.node.postgres.server import gate
from pgha.node.postgres.server import server as postgres
from pgha.node.role_feed import own_address
from pgha.node.state import Node, file_stamp, read_assignment
from pgha.node.supervision.events import Events
from pgha.protocol import paths
from pgha.protocol.report import Assignment, Role

# The files on which a node's state depends. It is read again this often in any case.
FILES = (paths.CONFIG / "*", paths.DATA / "*", paths.POSTMASTER_PID, paths.HOLD)
REREAD_S, DISK_CHECK_S = 5.0, 1.0
# The load average per core from which a host counts as overloaded.
OVERLOAD = 8.0
# Short, because the agent's loop blocks while it reads pg_control, and a long block looks like a
# suspension.
CONTROL_TIMEOUT_S = 0.8
# How often to search for a missing WAL receiver, and how long the witness's receiver must run to
# count as streaming.
RECEIVER_SEARCH_S, RECEIVER_MIN_AGE_S = 0.5, 1.0
# Longer than PostgreSQL's WAL receiver tries to connect (`connect_timeout` in primary_conninfo).
RECEIVER_CONNECT_S = 4.0


class LocalObserver:
    """Builds this node's `LocalState`, and rereads only what has changed.

    events: what the agent waits for, among them FILES. The exits of servers are added to it.
    crashed: the primary exited unexpectedly, as it does when one of its processes is killed, and
        the agent is about to restart it in the same term.
    is_steady: the state can change only by one of the events, by a check's result, or by the end
        of a hold, which is not urgent then.
    peers: the check of the other nodes, which the agent starts.
    readers: the check of a standby's access rules, which the agent starts too.
    """

    def __init__(
        self, node: Node, login_check: LoginCheck, disk: DiskCheck, events: Events
    ) -> None:
        self._node, self._login_check, self._disk, self._events = node, login_check, disk, events
        self.peers = PeerCheck(node)
        self.readers = ReaderCheck(node, partial(own_address, node.frontend_subnet))
        self._assignment: tuple[int, Assignment] | None = None
        self._data_cache: tuple[object, DataState, int] | None = None
        self._disk_space: tuple[float, bool] = (float("-inf"), True)
        self._role_conf: tuple[int, str] | None = None
        self._stream: tuple[int, bool] = (0, False)
        self._stream_at = float("-inf")
        self._postmaster: int | None = None
        self.crashed = False
        # The primary has served, and pgha has not stopped it since.
        self._exit_is_unexpected = False
        self._cached: tuple[LocalState, object, float] | None = None
        self.is_steady = False

    def note_change(self) -> None:
        self._cached, self.is_steady = None, False

    def observe(self, ending: bool = False) -> LocalState:
        """Return this node's current state.

        ending: the container is stopping, so its agent no longer takes part in elections.

        Raises VerbError if the assignment cannot be read: a guess could forget a vote.
        """
        stream, login_check = self._stream[0], self._login_check
        # The check's own thread also logs in, which blocks while DROP DATABASE waits for this.
        shared_session.of(self._node).expire()
        own = (login_check.commits.stuck, login_check.error, login_check.flooded)
        outcomes = (*own, self._disk.stalls(), self.peers.frontend, *self.peers.results)
        inputs = (
            outcomes,
            ending,
            self.readers.error,
            login_check.alive(),
            login_check.commits.streaming,
            self._disk.is_hung(),
            self._disk_is_usable(),
        )
        now, cached = time.monotonic(), self._cached
        if (
            cached
            and cached[1] == inputs
            and now < cached[2]
            and not self._receiver_is_idle(stream)
        ):
            return cached[0]
        self.note_change()
        pgpool = pgpool_process.main_pid()
        local = self._read_state(ending, Outcomes(*outcomes), pgpool_running=pgpool is not None)
        self._events.watch_exits(self._postmaster, pgpool, self._stream[0])
        # Cache the state only if no process is about to start and no hold can end, since neither
        # changes the watched files.
        works = (local.serving or self._stream[0] != 0) and local.pgpool_running
        self.is_steady = local.is_dormant or (works and not local.inactive)
        if self.is_steady and not local.held_by_command:
            self._cached = (
                local,
                inputs,
                now + (DISK_CHECK_S if local.failover_paused else REREAD_S),
            )
        return local

    def _receiver_is_idle(self, receiver: int) -> bool:
        """Tell whether a standby's WAL receiver is idle, as it is at the end of a timeline."""
        if receiver == 0 or self._node.kind == "witness":
            return False
        return "idle" in process.title(receiver).partition("walreceiver")[2]

    def _read_state(self, ending: bool, outcomes: Outcomes, *, pgpool_running: bool) -> LocalState:
        held = ending or hold.is_held()
        leased = lease.current() if held and not ending else None
        assignment = self._current_assignment()
        server = self._server_state(assignment, ending)
        data_state, timeline = self._data_state(assignment, server)
        streams, closed = self._wal_stream_state(assignment, server)
        return LocalState(
            term=assignment.term,
            voted_for=assignment.voted_for,
            last_led_term=assignment.led,
            role=assignment.role,
            upstream=self._effective_upstream(assignment),
            stopped=assignment.stopped,
            pgpool_enabled=assignment.doors,
            voters=assignment.voters,
            excluded_by=assignment.left_out_by,
            excluded_in_term=assignment.left_out_in,
            server=server,
            data_state=data_state,
            timeline=timeline,
            gate_open=gate.is_open(),
            streaming_standbys=self._login_check.commits.streaming,
            wal_stream_closed=closed,
            receiving_wal=streams,
            rejects_logins=server is ServerState.STANDBY
            and (bool(self.readers.error) or not data.accepts_connections()),
            pgpool_running=pgpool_running,
            held_by_command=held,
            hold_yields=leased is not None and not leased.firm,
            restart_abandoned=not (held or assignment.doors) and paths.RESTARTING.exists(),
            outcomes=outcomes,
            inactive=self._is_inactive(assignment, server),
            disk_usable=self._disk_is_usable(),
            failover_paused=pause.current() is not None,
            overloaded=os.getloadavg()[0] > OVERLOAD * (os.cpu_count() or 1),
            in_drill=drill.current_victim() == self._node.node,
            roles_serial=1 + file_stamp(paths.PGPOOL_ROLES_SERIAL) % 10**6,
        )

    def _is_inactive(self, assignment: Assignment, server: ServerState) -> bool:
        """Tell whether this node is not initialised yet, or is held back by an upgrade.

        A primary that has admitted clients takes part in elections immediately: the other nodes may
        be initialised already, and would elect a second primary. So does a primary that runs
        without a term: its assignment is lost, and it must be fenced.
        """
        if upgrade_mark.is_held_by_upgrade():
            return True
        served = assignment.role is Role.PRIMARY and gate.is_open()
        if paths.INITIALISING.exists() and not served:
            return True
        return assignment.term == 0 and server not in (ServerState.PRIMARY, ServerState.STARTING)

    def _current_assignment(self) -> Assignment:
        stamp = file_stamp(paths.STATE)
        if self._assignment is None or self._assignment[0] != stamp:
            self._assignment = stamp, read_assignment()
        return self._assignment[1]

    def _effective_upstream(self, assignment: Assignment) -> str | None:
        """Return the node that this one follows, if its assignment and role.conf agree on it.

        A vote that was interrupted between updating the two leaves a standby that receives no WAL.
        """
        if assignment.upstream is None or assignment.role is not Role.STANDBY:
            return assignment.upstream
        stamp = file_stamp(paths.ROLE_CONF)
        if self._role_conf is None or self._role_conf[0] != stamp:
            self._role_conf = stamp, paths.ROLE_CONF.read_text()
        address = re.escape(self._node.member(assignment.upstream).address)
        configured = re.search(rf"(?<![\d.]){address}(?![\d.])", self._role_conf[1])
        return assignment.upstream if configured else None

    def expect_exit(self) -> None:
        """Record that pgha is stopping PostgreSQL, so that its exit is not treated as a crash."""
        self._exit_is_unexpected = self.crashed = False

    def _server_state(self, assignment: Assignment, ending: bool) -> ServerState:
        if self._node.kind == "witness":
            return ServerState.NONE if witness.receiver_pid() is None else ServerState.RECEIVING
        pid = data.postmaster_pid()
        if pid != self._postmaster:
            self.crashed = pid is None and not ending and self._has_crashed(assignment)
            self._postmaster, self._exit_is_unexpected = pid, False
            self._login_check.begin(None)
        if pid is None:
            return ServerState.STARTING if self.crashed else ServerState.NONE
        if data.has_standby_signal():
            return ServerState.STANDBY
        if not data.accepts_connections():
            return ServerState.STARTING
        if not self._login_check.is_checking(pid):
            self._login_check.begin(pid)
            self._exit_is_unexpected = True
        # If the disk hangs, no commit completes, so the primary is not serving even if it replies.
        serves = self._login_check.alive() and not self._disk.is_hung()
        return ServerState.PRIMARY if serves else ServerState.STARTING

    def _has_crashed(self, assignment: Assignment) -> bool:
        """Tell whether a serving primary exited by itself without a shutdown checkpoint.

        A postmaster that was killed does not count; it leaves its postmaster.pid behind.
        """
        leads = (
            assignment.role is Role.PRIMARY and not assignment.stopped and self._exit_is_unexpected
        )
        if not leads or data.has_standby_signal() or paths.POSTMASTER_PID.exists():
            return False
        try:
            control = data.read_control(CONTROL_TIMEOUT_S)
        except Failed:
            return False
        return control is not None and not control.clean

    def _data_state(self, assignment: Assignment, server: ServerState) -> tuple[DataState, int]:
        """Return the data directory's state and timeline; cached values while a server runs."""
        if self._node.kind == "witness" or server is not ServerState.NONE:
            return (
                (self._data_cache[1], self._data_cache[2])
                if self._data_cache
                else (DataState.UNUSABLE, 0)
            )
        places = (paths.DATA / "global/pg_control", paths.DATA / "standby.signal", paths.REWINDING)
        key = (assignment.role, *(file_stamp(place) for place in places))
        if self._data_cache is None or self._data_cache[0] != key:
            try:
                self._data_cache = key, *self._read_data_state(assignment)
            except Failed:
                # Do not cache the failure, so that the next observation tries again.
                return DataState.UNUSABLE, 0
        return self._data_cache[1], self._data_cache[2]

    def _read_data_state(self, assignment: Assignment) -> tuple[DataState, int]:
        """Read the data directory's state and timeline.

        Raises Failed("control").
        """
        control = data.read_control(CONTROL_TIMEOUT_S)
        if control is None or paths.REWINDING.exists():
            return DataState.UNUSABLE, 0
        standby = assignment.role is Role.STANDBY and data.has_standby_signal()
        copied = (paths.DATA / "backup_label").exists()
        data_state = (
            DataState.PRIMARY
            if control.was_primary and not copied and not standby
            else DataState.STANDBY
        )
        return data_state, control.timeline

    def _wal_stream_state(self, assignment: Assignment, server: ServerState) -> tuple[bool, bool]:
        """Return two flags: WAL is streaming (or need not be), and an earlier stream closed."""
        if assignment.upstream is None or server in (ServerState.PRIMARY, ServerState.STARTING):
            self._stream = (0, False)
            return True, False
        pid, closed = self._stream
        if pid and self._is_streaming(pid):
            return True, False
        now = time.monotonic()
        if pid or now - self._stream_at >= RECEIVER_SEARCH_S:
            self._stream_at = now
            found = self._find_receiver(server)
            closed = not found and (closed or bool(pid))
            self._stream = (found, closed)
        found, closed = self._stream
        return found != 0, closed

    def _is_streaming(self, pid: int) -> bool:
        if self._node.kind == "witness":
            return process.is_named(pid, witness.PROGRAM)
        _, found, does = " ".join(process.command_line_of(pid)[:1]).partition("walreceiver")
        if not found or "idle" in does:
            return False
        # The receiver's title says `streaming` only after the first new WAL, and an idle primary
        # sends none. A receiver that cannot connect exits before this time.
        return "streaming" in does or witness.has_run_for(pid, RECEIVER_CONNECT_S)

    def _find_receiver(self, server: ServerState) -> int:
        """Return the PID of the process that receives WAL, or 0 if there is none.

        A witness's receiver that has only just started does not count, as it may not be connected
        yet.
        """
        if self._node.kind == "witness":
            pid = witness.receiver_pid()
            return pid if pid is not None and witness.has_run_for(pid, RECEIVER_MIN_AGE_S) else 0
        if server is not ServerState.STANDBY:
            return 0
        return next((p for p in postgres.process_titles() if self._is_streaming(p)), 0)

    def _disk_is_usable(self) -> bool:
        if self._node.kind == "witness":
            return True
        now = time.monotonic()
        if now - self._disk_space[0] >= DISK_CHECK_S:
            self._disk_space = now, not disk_is_full()
        return self._disk_space[1] and not self._disk.is_hung()


def disk_is_full() -> bool:
    """Tell whether the data disk is known to have too little space for a primary."""
    try:
        return free_space.measure(paths.DATA).is_full
    except OSError:
        return False


def try_observe(observe: Callable[[], LocalState]) -> tuple[LocalState | None, str]:
    """Return (state, ""), or (None, the error message) if the state cannot be read."""
    try:
        return observe(), ""
    except (VerbError, OSError) as error:
        return None, str(error)
