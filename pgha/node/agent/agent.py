"""The agent: performs the I/O for `election`.

Each node runs one agent, as a child of the main process, which watches it. One thread decides and
never blocks; one calls PostgreSQL's verbs, one calls Pgpool-II's, and each periodic check has its
own. Messages are UDP datagrams on the backend network.
"""

from __future__ import annotations

import contextlib
import json
import os
import queue
import random
import signal
import socket
import threading
import time
import traceback
from collections.abc import Callable
from functools import partial

from pgha.node import process, state
from pgha.node.agent import keys, wal_server
from pgha.node.agent.certificate_manager import CertificateManager
from pgha.node.agent.disk import DiskCheck
from pgha.node.agent.link import Link
from pgha.node.agent.local_observer import FILES, LocalObserver, disk_is_full, try_observe
from pgha.node.agent.login_check import LoginCheck
from pgha.node.agent.pooler_support import PoolerSupport
from pgha.node.agent.probe_socket import ProbeSocket
from pgha.node.agent.role_sync import RoleSync
from pgha.node.agent.suspension import SuspensionGuard
from pgha.node.agent.watchdog import Keepalive
from pgha.node.election.election import Election
from pgha.node.election.leading import PROMOTED_OUTSIDE_PGHA
from pgha.node.election.messages import Message
from pgha.node.election.types import (
    KEEP_ROUTE,
    TICK_S,
    Action,
    ElectionConfig,
    FreezePrimary,
    LocalState,
    LogEvent,
    Route,
    RunVerb,
    SendMessage,
    ServerState,
    VerbResult,
    Voter,
)
from pgha.node.errors import VerbError
from pgha.node.pgpool.lobby import Lobby
from pgha.node.pgpool.pgpool import AgentHooks
from pgha.node.postgres.server import gate
from pgha.node.postgres.server import server as postgres
from pgha.node.postgres.transfer import wal_client
from pgha.node.role_feed import RoleFeed, own_address
from pgha.node.state import Node
from pgha.node.supervision import records, schedule
from pgha.node.supervision.events import Events
from pgha.node.supervision.fork import exit_with_thread
from pgha.node.supervision.records import Incidents
from pgha.node.verbs import proxies, tend, verbs
from pgha.protocol import paths, report
from pgha.protocol.proxy import RoleReport
from pgha.protocol.report import Incident, Timings, to_json
from pgha.protocol.verbs import Close, Fence, Revive, Steer, Vote

PORT = wal_client.PORT
# In election timeouts: a stall is recorded in the journal if it comes this close to a failover.
LONG_STALL = 0.75
MAX_DATAGRAM_BYTES = 65536
# The container should stop soon after SIGTERM. If it has not after this long, the agent exits and a
# new one is started.
ENDING_S = 130.0


log_line = partial(records.log_line, program="pgha-agent")


class VerbWorker:
    """Calls verbs one at a time in a thread, and returns their results through a queue."""

    def __init__(
        self,
        for_pgpool: bool,
        results: queue.Queue[tuple[RunVerb, VerbResult]],
        wake: Callable[[], None],
        hooks: AgentHooks,
    ) -> None:
        self._hooks = hooks
        self._requests: queue.Queue[RunVerb] = queue.Queue()
        self._for_pgpool, self._results, self._wake = for_pgpool, results, wake
        name = "pgpool" if for_pgpool else "verbs"
        threading.Thread(target=self._run, name=name, daemon=True).start()

    def submit(self, request: RunVerb) -> None:
        self._requests.put(request)

    def _run(self) -> None:
        # The whole cluster waits for votes and followers. Every node reconfigures its Pgpool-II at
        # the same time, so those verbs run at low priority.
        if self._for_pgpool:
            process.reset_priority()
        while True:
            request = self._requests.get()
            self._results.put((request, run_verb(request, self._hooks)))
            self._wake()


def run_verb(request: RunVerb, hooks: AgentHooks) -> VerbResult:
    """Run a verb in this process, as `pgha-node` would."""
    values = {**request.operation.args, "by": "agent", "why": request.reason}
    with_hooks = {
        Steer.verb: partial(proxies.steer, hooks=hooks),
        Close.verb: partial(proxies.close, hooks=hooks),
    }
    try:
        _, answer = verbs.run(
            request.verb, values, report=False, instead=with_hooks.get(request.verb)
        )
    except Exception as error:  # a bug must not end the loop or the thread
        log_line(f"{request.verb} failed with an exception: {traceback.format_exc()}")
        return VerbResult(False, "fault", str(error))
    result = VerbResult(
        bool(answer["ok"]),
        str(answer.get("code", "")),
        str(answer.get("did") or answer.get("error")),
    )
    if not isinstance(request.operation, Vote) or not result.ok:
        return result
    end = state.read_assignment()
    return VerbResult(True, "", result.message, end.ended_on or 0, end.position or 0)


def _subnets_without_tls(node: Node) -> tuple[str, ...] | None:
    """Return the subnets from which clients may connect without TLS; None means all."""
    return () if node.tls == "required" else node.inside or None


class Agent:
    """The agent's main loop and its components.

    keepalive: shows the main process that the agent is alive.
    """

    def __init__(self, node: Node, key: bytes, keepalive: Keepalive) -> None:
        self._node = node
        self._login_check = LoginCheck(node)
        self._disk = DiskCheck(node.archive if node.kind == "witness" else "")
        self._socket = open_socket(node.me.address)
        self.events = Events(*FILES, *keys.FILES, readable=(self._socket.fileno(),))
        self._observer = LocalObserver(node, self._login_check, self._disk, self.events)
        self._link = Link(node.cluster, node.node, tuple(m.name for m in node.others), key)
        self._election = Election(election_config(node), time.monotonic(), random.Random())
        self._results: queue.Queue[tuple[RunVerb, VerbResult]] = queue.Queue()
        self._lobby = Lobby(
            node.pgpool_port,
            f"{paths.SOCKETS}/.s.PGSQL.{node.pgpool_port}",
            plain_from=_subnets_without_tls(node),
        )
        hooks = AgentHooks(self._is_route_wanted, self._lobby.open, self._lobby.leave)
        self._workers = {
            for_pgpool: VerbWorker(for_pgpool, self._results, self.events.notify, hooks)
            for for_pgpool in (False, True)
        }
        self._wal_server = wal_server.WalServer(node, key)
        self._probe_socket = ProbeSocket()
        self._role_sync = RoleSync(node, log_line)
        self._certificates = CertificateManager(node, log_line, hooks)
        self._pooler = PoolerSupport(node)
        users = (self._link.use_keys, self._wal_server.use_keys, self._pooler.use_keys)
        self._keys = keys.Keys(hooks, *users)
        self._roles = RoleFeed(partial(own_address, node.frontend_subnet), node.frontend_subnet)
        self._keepalive = keepalive
        self._desired_route: Route | None = KEEP_ROUTE
        self._incidents = Incidents(paths.INCIDENTS["agent"])
        self._reviving = False
        self._last_logged: dict[str, str] = {}
        self._published = report.Agent(running=False)
        self._observed_at = self._resumed_at = time.monotonic()
        self._stalled_s, self.frozen_by_main = 0.0, False
        self._suspension = SuspensionGuard(node.node, node.election_timeout_s, keepalive.send)
        self.ending_since: float | None = None

    def _start_checks(self) -> None:
        scheduler = schedule.Scheduler(log_line)
        scheduler.add(schedule.PRIMARY_REPLY, self._login_check.run_once, self._login_check.due)
        scheduler.add(schedule.DISK_WRITE, self._disk.run_once)
        scheduler.add(schedule.TIMINGS, self._publish_timings)
        scheduler.add(schedule.PGPOOL_ROLES, self._role_sync.run_once)
        self._keys.start(scheduler)
        self._observer.peers.start(scheduler)
        if self._node.kind != "witness":
            scheduler.add(schedule.STANDBY_LOGIN, self._observer.readers.run_once)
        if self._node.tls != "off":
            scheduler.add(schedule.CERTIFICATE, self._certificates.check)
        if self._node.pooler_port:
            self._pooler.start(scheduler)
            threading.Thread(target=scheduler.watch_files, name="files", daemon=True).start()

    def run(self) -> None:
        """Run the loop until `ENDING_S` after SIGTERM."""
        self._start_checks()
        self._wal_server.start()
        self._probe_socket.start()
        if self._node.kind != "witness" and self._node.frontend_subnet:
            self._roles.start()
        threading.Thread(target=self._apply_tls_settings, name="settings", daemon=True).start()
        # `apply` restarts the agent when READ_BALANCE changes.
        try:
            gate.admit_pgpool_for_reads(self._node)
        except (VerbError, OSError) as error:
            log_line(f"could not update the client access rules: {error}")
        # The previous agent may have opened the gate, and died before it reloaded PostgreSQL.
        postgres.reload()
        log_line(f"agent started on {self._node.node} with PID {os.getpid()}")
        if self._suspension.begin():
            self._election.note_suspension(time.monotonic(), 0.0)
        pause_s = 0.0
        while self.ending_since is None or time.monotonic() - self.ending_since < ENDING_S:
            began_at = time.monotonic()
            if changed := self.events.wait(pause_s):
                self._observer.note_change()
                if not keys.FILES.isdisjoint(changed):
                    self._keys.note_change()
            self._keepalive.send()
            planned_at, pause_s = began_at + pause_s, self._run_once()
            self._election.note_lateness(now := time.monotonic(), now - planned_at)

    def _run_once(self) -> float:
        """Observe this node, decide and act. Return how long the agent may sleep."""
        woke_at = self._now()
        observed, why = self._observe()
        if observed is None:
            self._handle_unreadable_state(why, woke_at)
            return 0.0
        self._observed_at = woke_at
        local = self._election.adjust(woke_at, observed)
        if self._disk.is_hung():
            self._log_once("disk", "the data disk is not writable")
        self._restart_if_crashed(local)
        # `on_message` does everything that `tick` does.
        if not self._receive_messages(local):
            self._perform(self._election.tick(self._now(), local))
        local = self._handle_results(local)
        self._resolve_suspension(local)
        now = self._now()
        if local.held_by_command or local.stopped:
            self._lobby.leave()
        elif self._election.is_partitioned_from_leader(now):
            self._lobby.dismiss()
        self._desired_route = self._election.desired_route(now, local)
        self._publish_primary(local)
        if self._lobby.waiting and self._election.can_admit_clients(self._now(), local):
            self._lobby.admit()
        self._publish_state(local)
        is_steady = self._observer.is_steady and not (
            self._suspension.is_frozen or self._lobby.waiting
        )
        return self._election.pause_s(self._now(), local) if is_steady else TICK_S

    def _publish_primary(self, local: LocalState) -> None:
        """Tell the proxies and poolers where clients go, and the checks who is alive."""
        now = self._now()
        primary, beats = self._election.writable_primary(now, local), self._election.live_beats(now)
        reads = local.server is ServerState.STANDBY and local.receiving_wal and local.gate_open
        reads = reads and not local.rejects_logins
        hears = tuple((name, beat.frontend) for name, beat in beats.items())
        role = self._node.node, local.term, primary or "", reads and bool(primary), hears
        self._roles.publish(
            RoleReport(*role, is_inactive=local.inactive, roles_serial=local.roles_serial)
        )
        self._pooler.set_primary(primary, beats)
        self._observer.peers.update(beats)
        self._role_sync.beats, self._role_sync.is_primary = beats, primary == self._node.node
        follows = local.server in (ServerState.STANDBY, ServerState.RECEIVING)
        self._role_sync.lacks_stream = not (local.stopped or (follows and local.receiving_wal))

    def _publish_timings(self) -> None:
        timings = Timings(self._disk.typical_write_s(), *self._login_check.commits.typical_waits())
        state.write_atomically(paths.TIMINGS, json.dumps(to_json(timings)).encode())

    def _apply_tls_settings(self) -> None:
        """Apply changed TLS settings to replication, retrying while another verb has the lock.

        Agents are restarted whenever these settings change.
        """
        process.reset_priority()
        while tend.replication_tls_is_outdated(self._node, state.read_assignment()):
            verbs.run("tend", {"by": "agent", "why": "the TLS settings changed"}, report=False)
            time.sleep(1.0)

    def _now(self) -> float:
        """Return the current time for a decision, after checking for a suspension.

        If the previous call was long ago, this node was suspended, possibly in the middle of an
        iteration. A primary is then frozen before it can answer any client, and the suspension does
        not count as time without heartbeats.
        """
        asleep_s, now = self._suspension.detect_suspension(), time.monotonic()
        if asleep_s:
            log_line(f"{self._node.node} was suspended for {asleep_s:.1f} s")
            self._stalled_s += asleep_s
        if asleep_s or self.frozen_by_main:
            if self.frozen_by_main:
                self.frozen_by_main = False
                self._suspension.freeze_primary()
            self._observed_at, self._resumed_at = min(now, self._observed_at + asleep_s), now
            for part in (self._election, self._login_check, self._disk):
                part.note_suspension(now, asleep_s)
        return now

    def _observe(self) -> tuple[LocalState | None, str]:
        """Return this node's state, or the reason why it cannot be read.

        If the node was suspended during the observation, observe it again: timeouts of PostgreSQL
        and the disk during a suspension mean nothing.
        """
        began_at = time.monotonic()
        seen = try_observe(lambda: self._observer.observe(self.ending_since is not None))
        self._now()
        if self._resumed_at <= began_at:
            return seen
        return try_observe(lambda: self._observer.observe(self.ending_since is not None))

    def _resolve_suspension(self, local: LocalState) -> None:
        """Record a stall, and resume or terminate a primary that was frozen."""
        stalled_s, self._stalled_s = round(self._stalled_s, 1), 0.0
        if stalled_s > LONG_STALL * self._node.election_timeout_s:
            text = f"the host of {self._node.node} stalled for {stalled_s} s"
            self._perform([LogEvent("stalled", text, {"stalled_s": stalled_s})])
        event = self._suspension.resume_or_terminate(self._now(), local, self._election)
        if event is not None:
            if event.event == "stepped-down":
                self._observer.expect_exit()
            self._perform([event])

    def _handle_unreadable_state(self, why: str, now: float) -> None:
        """Send and do nothing while this node's state cannot be read.

        The other nodes consider it dead after the election timeout, so a primary on this node is
        terminated by then.
        """
        self._log_once("observation", f"the agent cannot check PostgreSQL on this node: {why}")
        if now - self._observed_at > self._node.election_timeout_s and self._quit_primary():
            log_line(f"{self._node.node} is stepping down: its agent cannot check PostgreSQL")
        self._discard_messages()
        # The event that woke the loop may wake it again immediately.
        time.sleep(TICK_S)

    def _quit_primary(self) -> bool:
        self._observer.expect_exit()
        return postgres.quit_primary()

    def _restart_if_crashed(self, local: LocalState) -> None:
        """Restart a crashed primary immediately, in the same term.

        It crashes if one of its processes is killed or has no disk space for WAL. To the other
        nodes this looks like crash recovery.
        """
        if not self._observer.crashed or self._reviving:
            return
        self._reviving = True
        why = "one of its processes was killed"
        if disk_is_full():
            # Log this separately, since the restart may fail and another node may take over.
            why = "PostgreSQL exited while the data disk was full"
            self._perform([LogEvent("disk-full", why, {"term": local.term})])
        request = RunVerb(Revive(local.term), why)
        self._workers[request.is_for_pgpool].submit(request)

    def _is_route_wanted(self, primary: str) -> bool:
        """Tell a running `steer` verb, in another thread, whether its target is still wanted."""
        desired = self._desired_route
        return desired is KEEP_ROUTE or (desired is not None and desired.primary == primary)

    def _receive_messages(self, local: LocalState) -> bool:
        """Pass waiting messages to the election, and tell whether there were any."""
        heard = False
        for _ in range(64):
            try:
                datagram = self._socket.recv(MAX_DATAGRAM_BYTES)
            except OSError:
                break
            received, new = self._link.unpack(datagram)
            if new is not None:
                self._send(new, None)
            if received is not None:
                heard, now = True, self._now()
                self._perform(
                    self._election.on_message(
                        now, local, received.sender, received.message, received.acked_sent_at
                    )
                )
        return heard

    def _discard_messages(self) -> None:
        with contextlib.suppress(OSError):
            while self._socket.recv(MAX_DATAGRAM_BYTES):
                pass

    def _handle_results(self, local: LocalState) -> LocalState:
        """Pass the results of verbs to the election, and return this node's state after them."""
        while True:
            try:
                request, result = self._results.get_nowait()
            except queue.Empty:
                return local
            self._log_result(request, result)
            self._observer.note_change()
            if isinstance(request.operation, Revive):
                # If the restart failed, or PostgreSQL exited again, it now counts as down.
                self._reviving = self._observer.crashed = False
                continue
            # The election must see what the verb has changed.
            with contextlib.suppress(VerbError, OSError):
                observed = self._observer.observe(self.ending_since is not None)
                local = self._election.adjust(self._now(), observed)
            if isinstance(request.operation, Fence) and not result.ok and local.leads:
                # Another verb has the lock, or the disk is not writable. Fencing must not wait.
                self._quit_primary()
            self._perform(self._election.on_verb_finished(self._now(), local, request, result))

    def _perform(self, actions: list[Action]) -> None:
        # Log last: the journal's disk and the log's pipe may be slow.
        for action in sorted(actions, key=lambda a: isinstance(a, LogEvent)):
            match action:
                case SendMessage():
                    self._send(action.to, action.message)
                case RunVerb():
                    if isinstance(action.operation, Fence):
                        self._observer.expect_exit()
                    self._workers[action.is_for_pgpool].submit(action)
                case FreezePrimary():
                    self._suspension.freeze_primary()
                case LogEvent():
                    log_line(f"{action.event}: {action.text}")
                    if action.fields.get("why") == PROMOTED_OUTSIDE_PGHA:
                        self._incidents.add("postgres", Incident.PROMOTED)
                    entry = {"event": action.event, "by": "agent", "text": action.text}
                    state.journal({**entry, **action.fields})

    def _send(self, to: str, message: Message | None) -> None:
        datagram = self._link.pack(to, message, time.monotonic())
        # Ignore a network outage: the other node notices the missing heartbeats.
        with contextlib.suppress(OSError):
            self._socket.sendto(datagram, (self._node.member(to).address, PORT))

    def _log_result(self, request: RunVerb, result: VerbResult) -> None:
        """Log a verb's result.

        A repeated identical failure is logged only once.
        """
        args = " ".join(f"{k}={v}" for k, v in request.operation.args.items())
        outcome = result.message if result.ok else f"no, {result.code}: {result.message}"
        line = f"{request.verb} {args} ({request.reason}): {outcome}"
        if result.ok:
            self._last_logged.pop(request.verb, None)
            log_line(line)
        else:
            self._log_once(request.verb, line)

    def _log_once(self, topic: str, line: str) -> None:
        if self._last_logged.get(topic) != line:
            self._last_logged[topic] = line
            log_line(line)

    def _publish_state(self, local: LocalState) -> None:
        """Write the agent's view of the cluster to a file, for `probe`."""
        now = time.monotonic()
        election = self._election
        hears = election.leader_is_alive(now, local)
        leader = election.leader.name if election.leader is not None and hears else None
        found = report.Agent(
            running=True,
            term=local.term,
            leader=self._node.node if local.leads else leader,
            hears=election.live_peers(now),
            new=election.is_starting_up(now),
            opened=local.serving and local.gate_open,
            opening=local.serving and not local.gate_open,
            held=local.held_by_command,
            why=election.problem,
            needs_copy=election.needs_copy,
            disk_hangs=self._disk.is_hung(),
            disk_error=self._disk.error,
            symptom=election.symptom(now) or "",
            login_error=self._login_check.error,
            refusal=self._observer.readers.error,
            misses=self._observer.peers.lasting,
            loses=self._link.losses(),
            replaced=election.replaced,
            members=election.config.names,
            keys=self._keys.ids,
            pgpool_key=self._keys.pgpool_id,
        )
        if found != self._published:
            self._published, document = found, {"pid": os.getpid(), **to_json(found)}
            with contextlib.suppress(OSError):
                state.write_atomically(paths.AGENT, json.dumps(document).encode())


def election_config(node: Node) -> ElectionConfig:
    """Build the election's configuration from node.json."""
    return ElectionConfig(
        own_name=node.node,
        voters=tuple(Voter(m.name, m.kind != "witness") for m in node.nodes),
        election_timeout_s=node.election_timeout_s,
        auto_failover=node.auto_failover,
        auto_recovery=node.auto_recovery,
        prefer=node.preferred,
        never_primary=node.never_primary_nodes,
    )


def open_socket(address: str) -> socket.socket:
    """Bind the agent's UDP socket on the backend network, retrying until the address exists."""
    while True:
        found = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        try:
            found.bind((address, PORT))
        except OSError as error:
            found.close()
            log_line(f"could not bind to {address}:{PORT}: {error.strerror}")
            time.sleep(1.0)
            continue
        found.setblocking(False)
        return found


def main(keepalive: Keepalive) -> int:
    """Run the agent until the container stops, and return the process's exit code."""
    os.umask(0o077)
    try:
        node, key = state.read_node(), wal_client.key()
    except (VerbError, OSError) as error:
        log_line(str(error))
        return 1
    agent = Agent(node, key, keepalive)

    def end(number: int, frame: object) -> None:
        agent.ending_since = agent.ending_since or time.monotonic()
        agent.events.notify()

    def note_frozen(number: int, frame: object) -> None:
        agent.frozen_by_main = True
        agent.events.notify()

    signal.signal(signal.SIGTERM, end)
    signal.signal(signal.SIGUSR1, note_frozen)
    threading.excepthook = exit_with_thread
    agent.run()
    return 0
