"""Runs a drill's faults one after another, and measures each."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from pgha.cluster.context import Context
from pgha.cluster.procedures.access.sql import run_sql
from pgha.cluster.procedures.diagnostics.history import read_journals
from pgha.cluster.procedures.diagnostics.status import status
from pgha.cluster.procedures.drill.check import PAUSE_S, Check
from pgha.cluster.procedures.drill.sessions import read_exits, read_sessions
from pgha.cluster.procedures.drill.writers import Writers
from pgha.history.drills import was_patient
from pgha.limits import REJOIN_S, SETTLES_PAUSE_S
from pgha.messages.advice import inv
from pgha.messages.errors import PghaError, Refused
from pgha.operations import policies
from pgha.operations.drill import measures, verdict
from pgha.operations.drill import plan as planning
from pgha.operations.drill.clients import Client
from pgha.operations.drill.measures import Reading
from pgha.operations.drill.plan import CLIENTS_S, DATABASE
from pgha.operations.drill.reliability import (
    MOST_RUNS,
    CheckRun,
    Tally,
    ignores_gap,
    is_hopeless,
    recovered_at,
)
from pgha.operations.drill.result import KILL, UNREACHABLE, DrillEvent, DrillFailure
from pgha.operations.drill.traffic import WATCH_S
from pgha.operations.drill.verdict import Sample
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
_FRESH_S = 3.0


def run_plan(context: Context, plan: Plan, state: ClusterState) -> None:
    """Run a plan without observing the cluster first, which takes long while a node is cut off."""
    world = context.access.world
    world.by = f"{context.by}: drill"
    execute(plan.within(context.settings.compose_http_timeout), state, world, Listener())


@dataclass
class _Observed:
    """What is known of an event so far.

    is_fault: the drill has caused it, and has told the nodes so.
    begun: the writers' states just before the fault; empty if it did not get that far.
    """

    name: str
    victim: str
    is_fault: bool = True
    begun: Mapping[str, Reading] = field(default_factory=dict)
    runs: Sequence[CheckRun] = ()
    stalled: Mapping[str, str] = field(default_factory=dict)
    clients: verdict.Verdict = field(default_factory=verdict.Verdict)
    check_s: float | None = None
    ignored_gap: bool = False
    is_interrupted: bool = False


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
        self._exits = partial(read_exits, context.access, proxies)
        # The latest kind of each client, and the clients that an earlier event has found missing.
        self._kinds, self._broken = dict[Client, verdict.Kind](), set[Client]()
        self._first: Sample | None = None
        self._before = Sample(0.0, ())
        self._direct, self._lost = frozenset[Client](), 0
        self.state: ClusterState | None = state
        self.events, self.failures = list[DrillEvent](), list[DrillFailure]()

    @property
    def kinds(self) -> Mapping[Client, verdict.Kind]:
        """What each client did before the latest event."""
        return self._kinds

    @property
    def has_readers(self) -> bool:
        """Whether a client had a session on a standby before the latest event."""
        return any(each.server == "standby" for each in self._before.sessions)

    def prepare(self, baseline: Tally | None = None) -> None:
        """Watch the clients and the check before any fault.

        baseline: the check's runs, if they are known already.

        Raises Refused if a host cannot write, or if the check is unreliable.
        """
        limit_s = planning.writes_limit_s(self._context.settings)
        for host, error in self._await_writes(limit_s).items():
            message = f"The drill's client on {host} cannot write even before a fault: {error}."
            raise Refused(message, next=inv("doctor"))
        with contextlib.ExitStack() as stack:
            if self._check and baseline:
                self._check.baseline = baseline
            elif self._check:
                stack.enter_context(self._check.measuring_baseline())
            first = self._watch()
        self._direct = verdict.direct_writers(first)
        # A slow check outlasts the watch, which must end just before the event.
        self._first = first if time.monotonic() - first.at < _FRESH_S else None

    def _watch(self) -> Sample:
        """Return what the clients do now. That takes time only if there is a client to judge."""
        for watch_s in (0.0, WATCH_S):
            at, found = self._sessions(watch_s=watch_s)
            if not (found := [each for each in found if each.client not in self._broken]):
                break
        return Sample(at, found)

    def run(self, name: str, to: str | None = None) -> None:
        """Run one event, wait until the cluster has recovered, and record what happened."""
        state, self.state = self.state, None
        assert state is not None
        assert state.primary is not None
        seen = _Observed(name, state.primary.name)
        try:
            self._observe(seen, state, partial(self._fault, name, state, to))
        except PghaError as error:
            self._note_interruption(seen, error)
        self.state = self._await_recovery(name, is_explained=seen.is_interrupted)
        if seen.begun:
            self._record(seen)

    def measure(
        self, name: str, cause: Callable[[Sequence[CheckRun]], None], then: Callable[[], None]
    ) -> None:
        """Record what the caller's own work does to the clients. Its errors are raised.

        cause: the work. It gets the growing list of the check's runs.
        then: runs if the clients and the check have come back, before containers' exits count.
        """
        assert self.state is not None
        assert self.state.primary is not None
        seen = _Observed(name, self.state.primary.name, is_fault=False)

        @contextlib.contextmanager
        def work(_: float) -> Iterator[None]:
            cause(seen.runs)
            yield

        self._observe(seen, self.state, work)
        if not (seen.stalled or seen.clients.missing or (self._check and seen.check_s is None)):
            then()
        self._record(seen)

    def forget_finished_clients(self, primary: str) -> None:
        """Stop expecting the clients that have ended their work, before the primary is touched."""
        if self._before.sessions:
            gone = verdict.finished_clients(self._before, self._sessions(), primary)
            left = [each for each in self._before.sessions if each.client not in gone]
            self._before = self._before._replace(sessions=left)
            self._kinds = {c: kind for c, kind in self._kinds.items() if c not in gone}

    def _note_interruption(self, seen: _Observed, error: PghaError) -> None:
        now = status(self._context, patient=True)
        self.failures.append(measures.interruption(seen.name, seen.victim, error, now))
        seen.is_interrupted = True

    def _observe(
        self,
        seen: _Observed,
        state: ClusterState,
        fault: Callable[[float], contextlib.AbstractContextManager[None]],
    ) -> None:
        """Cause the event, and fill in `seen` until the clients are back or the time is up.

        fault: gets the most seconds for which it may last.
        """
        before, self._first = self._first or self._watch(), None
        self._before = before
        self._kinds |= verdict.classify(before)
        seen.clients = verdict.without_evidence(before, "the event did not run to its end")
        # A crash recovery cannot be cut short, and its time depends on the recent writes.
        limit_s = planning.writes_limit_s(self._context.settings)
        limit_s = limit_s if planning.has_standby(state) else REJOIN_S
        check_s = MOST_RUNS * (self._check.usual_s + PAUSE_S) if self._check else 0.0
        seen.begun = self._writers.read(begin=True)
        with contextlib.ExitStack() as stack:
            if self._check:
                seen.runs = stack.enter_context(self._check.repeating())
            for_s = limit_s + CLIENTS_S + check_s + 15.0
            stack.enter_context(fault(for_s))
            seen.stalled = self._await_writes(limit_s)
            if not seen.stalled:
                self._await_clients(seen, self._before)

    def _record(self, seen: _Observed) -> None:
        """Record an event with whatever could be measured, even if it was interrupted."""
        context, readings = self._context, self._writers.read_survivors()
        after, lost, patient = context.access.last_seen, None, False
        primary = after.primary.name if after and after.primary else None
        try:
            lost = self._count_lost_rows(readings) if primary else None
            if self.state is not None and seen.is_fault:
                run_plan(context, planning.announcement(self.state, verbs.Drill()), self.state)
            if self.state is not None:
                patient = seen.name == UNREACHABLE and was_patient(read_journals(context))
                kinds = {c: kind for c, kind in self._kinds.items() if c not in self._broken}
                exits = self._exits([each.origin for each in kinds]) if kinds else {}
                seen.clients = verdict.with_exits(seen.clients, kinds, exits)
        except PghaError as error:
            if self.state is not None and not seen.is_interrupted:  # Else it is reported already.
                self._note_interruption(seen, error)
        clients, runs = seen.clients, Tally.of(seen.runs)
        self._broken |= {*clients.missing}
        for replaced in clients.not_judged.keys() & clients.successors.keys():
            del self._kinds[replaced]
        event = DrillEvent(
            seen.name,
            seen.victim,
            primary,
            {host: round(each.gap_s, 2) for host, each in readings.items()},
            sum(len(each.rows) - len(seen.begun[host].rows) for host, each in readings.items()),
            lost,
            seen.check_s,
            tuple(map(str, clients.back)),
            tuple(map(str, clients.missing)),
            tuple(map(str, clients.not_judged)),
            runs.runs,
            runs.failures,
            patient,
            {str(client): why for client, why in clients.not_judged.items()},
            seen.ignored_gap,
        )
        self.events.append(event)
        baseline = self._check.baseline if self._check and not seen.is_interrupted else None
        self.failures += measures.event_failures(
            event, seen.stalled, clients, baseline=baseline, proxied=context.settings.local_proxy
        )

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

    def _await_clients(self, seen: _Observed, before: Sample) -> None:
        """Wait until the clients and the check are back, or have had their time."""
        worst = max(self._writers.read().values(), key=lambda each: each.gap_s)
        stopped, limit = time.monotonic() - worst.gap_ago_s, time.monotonic() + CLIENTS_S
        gap, samples = verdict.Gap(stopped, stopped + worst.gap_s), list[Sample]()
        while True:
            waited_s, runs = time.monotonic() - (limit - CLIENTS_S), [*seen.runs]
            if before.sessions:
                samples.append(self._sessions(seen.victim * (seen.name == UNREACHABLE)))
            clients = verdict.judge(before, samples, gap, self._direct)
            baseline = self._check.baseline if self._check else Tally()
            passed = recovered_at(baseline, runs, gap.resumed)
            is_decided = not self._check or passed or is_hopeless(baseline, runs, limit)
            if is_decided and clients.is_final(waited_s):
                seen.ignored_gap = ignores_gap(runs, *gap)
                seen.clients, seen.check_s = clients, passed and round(passed - stopped, 2)
                return
            time.sleep(SETTLES_PAUSE_S)

    def _await_recovery(self, name: str, *, is_explained: bool) -> ClusterState | None:
        """Return the state once it is ready for another fault; else record the failure.

        is_explained: a failure of this event is recorded already, and is not repeated.
        """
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
                    if not (is_explained and code == "aborted"):
                        self.failures.append(DrillFailure(code, name, error.message, error.next))
                    return None
            context.changing.settled()
            time.sleep(SETTLES_PAUSE_S)

    def _count_lost_rows(self, readings: Mapping[str, Reading]) -> int:
        """Return how many more acknowledged rows are missing than after the previous event."""
        rows = run_sql(self._context, "SELECT host, n FROM written", (), DATABASE, DATABASE)
        wanted = {(host, number) for host, each in readings.items() for number in each.rows}
        earlier, self._lost = self._lost, len(wanted - set(rows))
        return max(self._lost - earlier, 0)
