"""Moves the clients to the new image, and watches them while the old primary keeps the old one."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial

from pgha.cluster.procedures.diagnostics.status import status
from pgha.cluster.procedures.drill.check import FIRST_PASSES, PAUSE_S, Check
from pgha.cluster.procedures.drill.database import create_database
from pgha.cluster.procedures.drill.faults import Faults
from pgha.cluster.procedures.drill.sessions import read_sessions
from pgha.cluster.procedures.drill.writers import Writers, writing
from pgha.cluster.procedures.update import containers
from pgha.cluster.procedures.update.candidate import NotTheImage
from pgha.cluster.procedures.update.evidence import Exits, read_transactions
from pgha.cluster.procedures.update.run import UpdateRun
from pgha.cluster.proxy_survey import survey_proxies
from pgha.limits import CATCH_UP_S, SETTLES_PAUSE_S
from pgha.messages.errors import Failed, PghaError
from pgha.operations.drill.clients import Client
from pgha.operations.drill.plan import CLIENTS_S, writes_limit_s
from pgha.operations.drill.reliability import CheckRun, Tally
from pgha.operations.drill.result import DrillEvent, DrillFailure
from pgha.operations.drill.verdict import Kind
from pgha.operations.local_proxies import Proxies
from pgha.operations.update import phases
from pgha.operations.update import plan as planning
from pgha.operations.update import trial as judging
from pgha.protocol.report import Role
from pgha.waiting import Deadline

# Each look queries the primary and every host's Docker.
WATCH_PAUSE_S = 2.0
# Long enough for the 50 transactions that a verdict needs, at two a second.
READERS_S = 30.0


class Trial:
    """The part of an update that clients notice.

    for_s: how long they are watched once they are back.
    """

    def __init__(self, run: UpdateRun, check: Check | None, for_s: float) -> None:
        self._run, self._check, self._for_s = run, check, for_s
        self._watching = contextlib.ExitStack()
        # The databases' transactions in two periods before the restarts, and just after them.
        self._usual, self._first = list[Mapping[str, Tally]](), dict[str, Tally]()
        self._silent = dict[str, str]()

    def run(self) -> DrillEvent:
        """Return what the clients have noticed. Raises Failed if the update has to go back."""
        run, context = self._run, self._run.context
        with contextlib.ExitStack() as stack:
            try:
                state = context.changing.settled()
                proxies = survey_proxies(run.access) if context.settings.local_proxy else None
                url = create_database(context)
                writers = stack.enter_context(writing(run.access, state, proxies, url))
                faults = Faults(context, state, proxies, writers, self._check)
                self._prepare(faults)
            except PghaError as error:
                raise NotTheImage(error.message, next=error.next, details=error.details) from error
            with self._watching:
                faults.measure(
                    "update",
                    partial(self._switch, faults, writers),
                    partial(self._watch, faults, writers, proxies),
                )
                self._require_no_failure(faults.failures)
        event = faults.events[0]
        not_judged = {**event.not_judged, **self._silent}
        back = tuple(each for each in event.clients_back if each not in not_judged)
        return replace(
            event, clients_back=back, clients_not_seen=(*not_judged,), not_judged=not_judged
        )

    def _prepare(self, faults: Faults) -> None:
        run, ever = self._run, read_transactions(self._run.context)
        run.listener.said("Watching the clients before the first restart.")
        faults.prepare(Tally(*run.record.baseline) if run.record.baseline else None)
        self._usual = [ever, judging.transactions_since(ever, read_transactions(run.context))]
        if found := self._check and self._check.baseline:
            run.save(replace(run.record, baseline=(found.runs, found.failures)))

    def _require_no_failure(self, failures: Sequence[DrillFailure]) -> None:
        if not failures:
            return
        messages = [each.message for each in failures]
        # A pool that drops its session after each error looks as if it had never come back.
        if all(each.code != "writes-stopped" for each in failures):
            messages = [*filter(None, (self._rollback_fault(), *messages))]
        if failures[0].code == "client-missing" and len(messages) == len(failures):
            messages.append(f"If that client fails a drill too, {failures[0].remedy}.")
        if self._check and any(each.code == "check-failed" for each in failures):
            messages += self._check.last_failure
        raise Failed(messages[0], details=tuple(messages[1:]))

    def _rollback_fault(self) -> str:
        since = judging.transactions_since(self._first, read_transactions(self._run.context))
        return judging.rollback_fault(self._usual, since)

    def _switch(self, faults: Faults, writers: Writers, runs: Sequence[CheckRun]) -> None:
        run, settings = self._run, self._run.context.settings
        state, due = run.access.whole(patient=True), phases.outdated(run.read_nodes())
        if state.primary is None or state.primary.name in due:
            if others := [n.name for n in state.nodes if n is not state.primary]:
                with run.step(planning.nodes_title(others)):
                    standbys = state.having(Role.STANDBY) if faults.has_readers else ()
                    usual = {n.name: read_transactions(run.context, n.name) for n in standbys}
                    run.in_turn(planning.nodes_title(others), phases.followers)
                    run.change(lambda now: phases.plan_replay_test(now, others))
                    self._await_check(runs)
                    self._watch_readers(faults, writers, usual)
                    faults.forget_finished_clients(state.primary.name if state.primary else "")
            with run.step(planning.switch_title(state)):
                run.in_turn(planning.switch_title(state), phases.switch)
        if settings.pooler_port:
            with run.step(planning.POOLERS):
                containers.replace_poolers(run)
        if settings.local_proxy:
            with run.step(planning.PROXIES):
                containers.replace_proxies(run)
        title = planning.trial_title(self._for_s, has_check=self._check is not None)
        self._watching.enter_context(run.step(title))
        containers.test_logins(run)
        self._first = read_transactions(run.context)

    def _await_check(self, runs: Sequence[CheckRun]) -> None:
        """Wait for the check, which may already fail if the application reads from a standby."""
        if self._check is None:
            return
        since, limit = (
            time.monotonic(),
            Deadline(CLIENTS_S + 2 * FIRST_PASSES * self._check.usual_s),
        )
        while sum(r.passed and r.began > since for r in runs[-FIRST_PASSES:]) < FIRST_PASSES:
            if limit.passed:
                message = "The check has been failing since the standbys got the new image."
                raise Failed(message, details=self._check.last_failure)
            time.sleep(PAUSE_S)

    def _watch_readers(
        self, faults: Faults, writers: Writers, usual: Mapping[str, Mapping[str, Tally]]
    ) -> None:
        """Watch the standbys' clients now. After the switchover, they may read from the old image.

        usual: each standby's transactions before its restart; empty if no client reads from one.
        """
        context, end = self._run.context, time.monotonic() + min(self._for_s, READERS_S)
        first = {name: read_transactions(context, name) for name in usual}
        exits = Exits(self._run.access, [*writers.streams])
        while usual and time.monotonic() < end:
            time.sleep(WATCH_PAUSE_S)
            for name, before in usual.items():
                since = judging.transactions_since(first[name], read_transactions(context, name))
                if fault := judging.rollback_fault([before], since):
                    raise Failed(fault)
            if fault := judging.crash_fault(faults.kinds, exits.read()):
                raise Failed(fault)

    def _watch(self, faults: Faults, writers: Writers, proxies: Proxies | None) -> None:
        """Raise Failed unless the check, the clients, the writes and the nodes stay well."""
        check, limit_s = self._check, writes_limit_s(self._run.context.settings)
        since, end = writers.read(), time.monotonic() + self._for_s
        exits = Exits(self._run.access, [*writers.streams] if faults.kinds else [])
        with contextlib.ExitStack() as stack:
            growing = stack.enter_context(check.repeating()) if check else []
            while True:
                runs, is_over = [*growing], time.monotonic() >= end
                if fault := (
                    judging.writers_fault(since, writers.read(), limit_s)
                    or self._rollback_fault()
                    or judging.crash_fault(faults.kinds, exits.read())
                ):
                    raise Failed(fault)
                if check and (fault := judging.check_fault(check.baseline, runs, end)):
                    raise Failed(fault, details=check.last_failure)
                if is_over and (not check or judging.has_check_passed(check.baseline, runs)):
                    break
                time.sleep(WATCH_PAUSE_S)
        self._require_listeners(faults.kinds, proxies)
        self._require_health()

    def _require_listeners(self, kinds: Mapping[Client, Kind], proxies: Proxies | None) -> None:
        limit = Deadline(CLIENTS_S)
        while kinds:
            is_last, now = limit.passed, read_sessions(self._run.access, proxies)
            gone, self._silent = judging.changed_clients(kinds, now)
            if not gone:
                return
            if is_last:
                raise Failed(gone)
            time.sleep(SETTLES_PAUSE_S)

    def _require_health(self) -> None:
        run, limit = self._run, Deadline(CATCH_UP_S)
        old = phases.outdated(run.read_nodes())
        while True:
            is_last, seen = limit.passed, status(run.context, patient=True)
            if seen.state.primary and seen.state.primary.name in old:
                raise Failed("The nodes have replaced the primary that had the new image.")
            if not (fault := judging.health_fault(seen.problems, old)):
                return
            if is_last:
                raise Failed(f"The cluster is not healthy with the new image. {fault}")
            time.sleep(SETTLES_PAUSE_S)
