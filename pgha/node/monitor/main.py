"""The monitor process: observes the cluster, and serves HTTP from its latest view.

It only reads, shares no lock with the agent, and has a low priority, so it cannot delay an
election.
"""

from __future__ import annotations

import contextlib
import json
import threading
import time
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from ipaddress import IPv4Address, IPv4Network

from pgha.node import drill, gateway
from pgha.node.monitor import failovers
from pgha.node.monitor.balancers import Balancers
from pgha.node.monitor.checks import LiveState, health_checks, is_keeping_up
from pgha.node.monitor.messages import Notifier
from pgha.node.monitor.metrics import render_metrics
from pgha.node.monitor.outbox import Outbox
from pgha.node.monitor.page import render_page
from pgha.node.monitor.peers import LocalReporter, PeerReply, ask_all
from pgha.node.monitor.proxies import proxy_problems
from pgha.node.monitor.time_series import TimeSeries
from pgha.node.monitor.view import View, assess_reports, topology_of
from pgha.node.monitor.web import Response, Server
from pgha.node.pgpool import process as pgpool
from pgha.node.state import read_node, write_atomically
from pgha.node.supervision import progress, records, schedule
from pgha.node.supervision.events import Events
from pgha.node.supervision.fork import exit_with_thread
from pgha.node.verbs import probe
from pgha.protocol import paths
from pgha.protocol.monitoring import read_monitoring
from pgha.protocol.report import Endpoint, Monitor, Report, to_json
from pgha.protocol.topology import PEER_PORT
from pgha.status.verdict import Verdict
from pgha.time_scale import scaled

# The container's main process restarts a monitor that is idle and has missed this deadline.
OBSERVE_WITHIN_S = scaled(75.0)
# The monitor observes after each periodic report, and every BUSY_S for BUSY_FOR_S after the agent's
# report has changed. It probes only if the last report is older than QUIET_S.
BUSY_S, BUSY_FOR_S = 2.0, 30.0
QUIET_S = schedule.REPORT.period_s + BUSY_S
# If a node's monitor does not respond but the agent gets heartbeats from that node, its last report
# is used for this long.
LAST_REPORT_VALID_S = 120.0
_PROMETHEUS = "text/plain; version=0.0.4; charset=utf-8"


class Watcher:
    """Observes the cluster in a loop, and answers HTTP requests from the latest view."""

    def __init__(self) -> None:
        self._node, self._monitoring = read_node(), read_monitoring()
        self._own, self._outbox, self._time_series = (
            LocalReporter(self._node.node),
            Outbox(),
            TimeSeries(),
        )
        self._notifier = Notifier(paths.AGENT_KEY.read_bytes())
        self._last_reports = dict[str, tuple[float, Report]]()
        self._live_state, self._changed = _read_live_state(), threading.Event()
        self._changed_at = self._looked_at = time.monotonic()
        self._view: View | None = None
        self._rendering, self._rendered = threading.Lock(), dict[str, Response]()
        self._published: Monitor | None = None
        self._balancers = Balancers(time.monotonic())

    def run(self) -> None:
        """Run until the configured port or address changes; the monitor is then restarted."""
        port, address = self._monitoring.port, self._node.me.address
        Server((address, PEER_PORT), self._answer_peer, self._is_member).start()
        if port:
            Server(("0.0.0.0", port), self._answer, self._admits, self._record_request).start()
        threading.Thread(target=self._track_live_state, daemon=True).start()
        while (self._monitoring.port, self._node.me.address) == (port, address):
            progress.beat(OBSERVE_WITHIN_S)
            busy = time.monotonic() - self._changed_at < BUSY_FOR_S
            self._observe(0.0 if busy else QUIET_S)
            self._changed.clear()
            time.sleep(BUSY_S / 2)
            self._changed.wait((BUSY_S if busy else QUIET_S) - BUSY_S / 2)
            self._node, self._monitoring = read_node(), read_monitoring()

    def _track_live_state(self) -> None:
        """Keep this node's live state current, and wake the main loop when it changes."""
        check = schedule.LIVE_STATE
        events = Events(*check.files)
        while True:
            progress.beat(check.period_s + check.limit_s)
            agent = probe.agent_pid() if self._live_state.agent.running else None
            events.watch_exits(agent, pgpool.main_pid())
            changed = events.wait(check.period_s)
            if (live := _read_live_state()) != self._live_state:
                self._live_state, self._changed_at = live, time.monotonic()
                self._changed.set()
            elif paths.REPORT in changed:
                self._changed.set()

    def _observe(self, age_s: float) -> None:
        """Observe the cluster once, create the alert that is due, and publish the view."""
        view = self._collect_view(age_s)
        if age_s and view.status.verdict is not Verdict.HEALTHY:
            # Reports from different times may only seem to disagree, so get fresh ones.
            view = self._collect_view(0.0)
        now, monitoring = time.monotonic(), self._monitoring
        passed_s, self._looked_at = now - self._looked_at, now
        if monitoring.notify_urls:
            with contextlib.suppress(OSError):  # The key changes when it is rotated.
                self._notifier.salt = paths.AGENT_KEY.read_bytes()
            message = self._notifier.process_view(
                view, self._outbox.ledger, passed_s, monitoring.env
            )
            self._outbox.merge((message,) if message else ())
        with self._rendering:
            self._time_series.add(view)
            self._view, self._rendered = view, {}
        _mark_lag(view)
        self._outbox.deliver_pending(view, monitoring)
        status = Monitor(
            self._outbox.error, self._time_series.growth(), self._outbox.heartbeat_error
        )
        self._publish_state(
            replace(status, balancers=self._balancers.recent(now), gateway=gateway.address())
        )

    def _collect_view(self, age_s: float) -> View:
        node, me = self._node, self._node.node
        replies = {**ask_all(node.others, age_s), me: self._own.build_reply(age_s)}
        now, agent = time.monotonic(), self._live_state.agent
        self._last_reports |= {
            name: (now - word.age_s, word.report) for name, word in replies.items()
        }
        self._outbox.merge(*(word.ledger for word in replies.values()))
        recent = (
            name for name, (at, _) in self._last_reports.items() if now - at < LAST_REPORT_VALID_S
        )
        late = tuple(name for name in recent if name in agent.hears and name not in replies)
        standing = (
            name for name in late if self._last_reports[name][1].assignment.term == agent.term
        )
        reports = {name: self._last_reports[name] for name in (*replies, *standing)}
        topology, at = topology_of(node, self._monitoring), time.time()
        known = self._view.failovers if self._view else ()
        contacts = {name: r.proxies for name, r in replies.items() if r.proxies is not None}
        proxies = partial(proxy_problems, watched=self._watched(replies), contacts=contacts)
        return View(
            me,
            at,
            assess_reports(topology, reports, me, self._monitoring.env, at, proxies),
            tuple(name for name in topology.names if name in replies),
            failovers.merge_failovers(known, *(word.failovers for word in replies.values())),
            late,
            agent.leader,
            drill.current_victim(),
        )

    def _watched(self, replies: Mapping[str, PeerReply]) -> list[str]:
        """Return and record the hosts to watch: a proxy counts from its first contact on.

        So none is reported while `apply` has yet to create it, or to replace an older one.
        """
        known = {
            host for each in replies.values() for host in (*each.watched, *(each.proxies or ()))
        }
        watched = sorted(known & {*self._monitoring.proxies})
        if tuple(watched) != replies[self._node.node].watched:
            with contextlib.suppress(OSError):  # The disk is full, which `probe` reports itself.
                write_atomically(paths.WATCHED_PROXIES, "\n".join(watched).encode())
        return watched

    def _publish_state(self, state: Monitor) -> None:
        """Write the monitor's state to a file, for `probe`."""
        with contextlib.suppress(OSError):  # The disk is full, which `probe` reports itself.
            paths.MONITOR_STATUS.touch()
            if state != self._published:
                write_atomically(paths.MONITOR_STATUS, json.dumps(to_json(state)).encode())
                self._published = state

    def _is_member(self, address: str) -> bool:
        return self._node.name_of(address) is not None

    def _answer_peer(self, path: str) -> Response:
        if path == "/test":
            found = self._outbox.test(self._node, read_monitoring())
            failed = "; ".join(str(each["answer"]) for each in found if not each["ok"])
            # Earlier versions of `notify` read only the first three keys.
            result = {"ok": not failed, "code": "away", "error": failed, "deliveries": found}
            return Response(200, json.dumps(result).encode(), "application/json")
        own = self._own.build_reply(float(path[1:]) if path[1:].isdecimal() else QUIET_S)
        word: PeerReply = replace(own, ledger=self._outbox.ledger)
        return Response(200, json.dumps(to_json(word)).encode(), "application/json")

    def _admits(self, address: str) -> bool:
        networks = (*self._monitoring.inside, *self._monitoring.outside)
        if any(IPv4Address(address) in IPv4Network(each) for each in networks):
            return True
        return bool(self._monitoring.outside) and gateway.is_admitted(address)

    def _record_request(self, target: str, address: str) -> None:
        if target.partition("?")[0] == "/primary":
            self._balancers.record_request(address, time.monotonic())

    def _answer(self, target: str) -> Response:
        path, view = target.partition("?")[0], self._view
        passes = health_checks(self._live_state, self._node.node, view).get(path)
        if view is None:
            return Response(200 if passes else 503, b"The monitor has just started.\n")
        if passes is not None:
            text = f"{view.me} is {view.own.role}; the cluster is {view.status.verdict}.\n"
            return Response(200 if passes else 503, text.encode())
        if path not in ("/", "/metrics"):
            return Response(
                404, b"There are /, /metrics, /ready, /primary, /replica and /health.\n"
            )
        # Render once per view, however many clients ask.
        with self._rendering:
            if path not in self._rendered:
                self._rendered[path] = self._render(path, self._view or view)
            return self._rendered[path]

    def _render(self, path: str, view: View) -> Response:
        if path == "/metrics":
            return Response(200, render_metrics(view).encode(), _PROMETHEUS)
        return Response(
            200, render_page(view, self._time_series.samples).encode(), "text/html; charset=utf-8"
        )


def _mark_lag(view: View) -> None:
    with contextlib.suppress(OSError):  # The disk is full, which `probe` reports itself.
        if is_keeping_up(view, view.me):
            paths.LAGGING.unlink(missing_ok=True)
        else:
            paths.LAGGING.touch()


def _read_live_state() -> LiveState:
    agent = probe.agent_status()
    probes = records.probes(agent, 0)
    passes = probes is not None and probes.passes(Endpoint.PGPOOL)
    return LiveState(agent, passes and pgpool.main_pid() is not None)


def main() -> int:
    """Run the monitor, in a fork of the container's main process."""
    threading.excepthook = exit_with_thread
    Watcher().run()
    paths.LAGGING.unlink(missing_ok=True)
    return 0
