"""Runs a drill's faults one after another, and measures each."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator, Mapping, Sequence
from functools import partial

from pgha.cluster.context import Context
from pgha.cluster.procedures.access.sql import run_sql
from pgha.cluster.procedures.diagnostics.status import status
from pgha.cluster.procedures.drill.check import Check
from pgha.cluster.procedures.drill.sessions import read_exit_codes, read_sessions
from pgha.cluster.procedures.drill.writers import Writers
from pgha.limits import REJOIN_S, SETTLES_PAUSE_S
from pgha.messages.advice import inv
from pgha.messages.errors import Failed, PghaError, Refused
from pgha.operations import policies
from pgha.operations.drill import clients, measures
from pgha.operations.drill import plan as planning
from pgha.operations.drill.measures import CheckRun, Reading
from pgha.operations.drill.plan import CLIENTS_S, DATABASE
from pgha.operations.drill.result import KILL, UNREACHABLE, DrillEvent, DrillFailure
from pgha.operations.execute import Listener, execute
from pgha.operations.failover import switchover
from pgha.operations.local_proxies import Proxies
from pgha.operations.plan import Plan
from pgha.protocol import verbs
from pgha.status.state import ClusterState
from pgha.time_scale import scaled
from pgha.waiting import Deadline

# How long the cluster may stay unhealthy after a fault, apart from a rewind or a replay.
RECOVERY_S, POLL_S = scaled(60.0), 0.25


def run_plan(context: Context, plan: Plan, state: ClusterState) -> None:
    """Run a plan without observing the cluster first, which takes long while a node is cut off."""
    world = context.access.world
    world.by = f"{context.by}: drill"
    execute(plan.within(context.settings.compose_http_timeout), state, world, Listener())


class Faults:
    """The measured events of one drill.

    state: the cluster as it was last seen ready for a fault; None if it has not recovered.
    """

    def __init__(
        self,
        context: Context,
        state: ClusterState,
        proxies: Proxies | None,
        writers: Writers,
        check: Check | None,
    ) -> None:
        self._context, self._writers, self._check = context, writers, check
        self._sessions = partial(read_sessions, context.access, proxies)
        self._exit_codes = partial(read_exit_codes, context.access, proxies)
        # The clients that an earlier event has found missing, and those that it has not seen.
        self._broken, self._absent = set[clients.Client](), set[clients.Client]()
        self._habits, self._lost = clients.Habits(), 0
        self._clients_s = CLIENTS_S + (measures.PASSES_IN_A_ROW * check.usual_s if check else 0.0)
        self.state: ClusterState | None = state
        self.events, self.failures = list[DrillEvent](), list[DrillFailure]()

    def watch_clients(self) -> None:
        """Learn which clients are active. Raises Refused if a host cannot write."""
        limit_s = planning.writes_limit_s(self._context.settings)
        for host, error in self._await_writes(limit_s).items():
            message = f"The drill's client on {host} cannot write even before a fault: {error}."
            raise Refused(message, next=inv("doctor"))
        if first := self._sessions():
            time.sleep(clients.ACTIVE_S)
            self._habits = clients.learn_habits(first, self._sessions())

    def run(self, name: str, to: str | None = None) -> None:
        """Run one event, wait until the cluster has recovered, and record what happened."""
        state, self.state = self.state, None
        assert state is not None
        try:
            self._measure(name, state, to)
        except PghaError as error:
            self.failures.append(DrillFailure("aborted", name, error.in_full, error.next))
            self.state = self.state or self._await_recovery(name)

    def _measure(self, name: str, state: ClusterState, to: str | None) -> None:
        assert state.primary is not None
        victim = state.primary.name
        before = [each for each in self._sessions() if each.client not in self._broken]
        # A crash recovery cannot be cut short, and its time depends on the recent writes.
        limit_s = planning.writes_limit_s(self._context.settings)
        limit_s = limit_s if planning.has_standby(state) else REJOIN_S
        begun, returned, check_s = self._writers.read(begin=True), clients.Return(), None
        repeating: contextlib.AbstractContextManager[list[CheckRun]] = (
            self._check.repeating() if self._check else contextlib.nullcontext([])
        )
        with repeating as runs, self._fault(name, state, to, limit_s + self._clients_s + 15.0):
            if not (stalled := self._await_writes(limit_s)):
                returned, check_s = self._await_clients(
                    before, runs, victim * (name == UNREACHABLE)
                )
        self.state = self._await_recovery(name)
        after, returned = self._context.access.last_seen, self._judge_exits(returned)
        readings = self._writers.read()
        event = DrillEvent(
            name,
            victim,
            after.primary.name if after and after.primary else None,
            {host: round(each.gap_s, 2) for host, each in readings.items()},
            sum(len(each.rows) - len(begun[host].rows) for host, each in readings.items()),
            self._count_lost_rows(readings) if after and after.primary else None,
            check_s,
            tuple(map(str, returned.back)),
            tuple(map(str, returned.missing)),
            tuple(map(str, returned.not_seen)),
        )
        self.events.append(event)
        proxied, has_check = self._context.settings.local_proxy, self._check is not None
        self.failures += measures.event_failures(
            event, stalled, returned, has_check=has_check, proxied=proxied
        )
        if self.state is not None:
            run_plan(self._context, planning.announcement(self.state, verbs.Drill()), self.state)

    def _judge_exits(self, returned: clients.Return) -> clients.Return:
        if self.state and (returned.missing or returned.not_seen or self._absent):
            returned = clients.with_exits(returned, sorted(self._absent), self._exit_codes())
        self._broken |= {*returned.missing}
        self._absent = {*self._absent, *returned.not_seen} - self._broken
        return returned

    @contextlib.contextmanager
    def _fault(
        self, name: str, state: ClusterState, to: str | None, for_s: float
    ) -> Iterator[None]:
        """Cause the event, and keep its fault up during the block, but for `for_s` at most."""
        assert state.primary is not None
        context, victim = self._context, state.primary.name
        if name not in (KILL, UNREACHABLE):
            plan = partial(switchover.failover, to=to)
            context.changing.change(policies.DRILL, plan, dry_run=False, confirm=lambda _: True)
            yield
            return
        context.changing.require_locks()
        what = f"killed PostgreSQL on {victim}" if name == KILL else f"made {victim} unreachable"
        call = verbs.Drill(victim, RECOVERY_S + for_s * (name == UNREACHABLE), what)
        run_plan(context, planning.announcement(state, call), state)
        if name == KILL:
            run_plan(context, planning.crash(victim), state)
            yield
            return
        try:
            run_plan(context, planning.isolation(state, victim, for_s), state)
            yield
        finally:
            run_plan(context, planning.isolation(state, victim, 0), state)
            # The node may have given up these connections without being able to say so.
            context.access.world.nodes.forget(victim)
            context.access.reach.container(victim).close()

    def _await_writes(self, limit_s: float) -> dict[str, str]:
        """Wait until every host has written again; return those that have not."""
        since, limit = self._writers.read(), Deadline(limit_s)
        while (stalled := measures.stalled_hosts(since, self._writers.read())) and not limit.passed:
            time.sleep(POLL_S)
        return stalled

    def _await_clients(
        self, before: Sequence[clients.Session], runs: Sequence[CheckRun], cut_off: str
    ) -> tuple[clients.Return, float | None]:
        """Wait for the check and the clients; return them, and after how long the check passed."""
        worst = max(self._writers.read().values(), key=lambda each: each.gap_s)
        stopped, limit = time.monotonic() - worst.gap_ago_s, Deadline(self._clients_s)
        returned, resumed = clients.Return(), stopped + worst.gap_s
        while True:
            is_last = limit.passed
            if before:
                ago_s = time.monotonic() - resumed
                returned = clients.judge_return(
                    self._habits, before, self._sessions(cut_off), ago_s
                )
            passed = measures.check_passed_at(runs, resumed)
            if is_last or (not returned.missing and (passed or not self._check)):
                return returned, passed and round(passed - stopped, 2)
            time.sleep(SETTLES_PAUSE_S)

    def _await_recovery(self, name: str) -> ClusterState | None:
        """Return the state once it is ready for another fault; else record the failure."""
        context, limit = self._context, Deadline(RECOVERY_S)
        with limit.paused():
            context.changing.settled()
        while True:
            is_last, seen = limit.passed, status(context, patient=True)
            try:
                planning.require_ready(seen, for_faults=True)
                return seen.state
            except Refused as error:
                if is_last:
                    code = "not-recovered" if seen.exit_code else "aborted"
                    self.failures.append(DrillFailure(code, name, error.message, error.next))
                    return None
            context.changing.settled()
            time.sleep(SETTLES_PAUSE_S)

    def _count_lost_rows(self, readings: Mapping[str, Reading]) -> int | None:
        """Return how many more acknowledged rows are missing than after the previous event."""
        try:
            rows = run_sql(self._context, "SELECT host, n FROM written", (), DATABASE, DATABASE)
        except Failed:
            if self.state is None:  # The failure to recover is reported already.
                return None
            raise
        wanted = {(host, number) for host, each in readings.items() for number in each.rows}
        earlier, self._lost = self._lost, len(wanted - set(rows))
        return self._lost - earlier
