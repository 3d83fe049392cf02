"""The phases of `drill`: check, ask, break the primary, restore a backup, and write the report."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime

from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context
from pgha.cluster.plan_effects import announce_effects, with_effects
from pgha.cluster.procedures.diagnostics.status import status
from pgha.cluster.procedures.drill.check import Check
from pgha.cluster.procedures.drill.database import LEFT_OVER, create_database, drop_database
from pgha.cluster.procedures.drill.faults import Faults, run_plan
from pgha.cluster.procedures.drill.report import file_report, report_directory, with_facts
from pgha.cluster.procedures.drill.restore import restore_and_check
from pgha.cluster.procedures.drill.writers import writing
from pgha.cluster.proxy_survey import survey_proxies
from pgha.messages.advice import inv
from pgha.messages.errors import PghaError, Refused, Usage, declined
from pgha.operations.drill import plan as planning
from pgha.operations.drill.result import (
    RESTORE,
    SWITCHBACK,
    UNREACHABLE,
    Drill,
    DrillFailure,
)
from pgha.operations.execute import Listener, Outcome, StepDone
from pgha.operations.local_proxies import Proxies
from pgha.operations.plan import Step
from pgha.status.state import ClusterState


def drill(
    shown: Context,
    only: Sequence[str],
    check: str | None,
    *,
    accept_loss: bool,
    dry_run: bool,
    confirm: Confirm | None,
) -> Drill:
    """Run a drill. See `Cluster.drill`."""
    context, listener, only = shown.without_listener(), shown.listener, planning.parse_events(only)
    if check is not None and not check.strip():
        raise Usage("--check needs a command, such as 'curl -fs https://shop.example/health'.")
    context.access.provision.server.require_valid_checks()
    context.access.select_repository(1)
    with contextlib.ExitStack() as lock:
        if not dry_run:
            lock.enter_context(context.changing.locked_for_all("drill"))
        state = _require_ready(context, for_faults=only != (RESTORE,))
        events, limits = planning.select_events(state, context.settings, only)
        plan = with_effects(context.access, state, planning.plan_drill(state, events, limits))
        found = Drill(Outcome(plan, (), state, 0.0), datetime.now(UTC), notes=limits)
        if dry_run:
            if planning.lasting_losses(state, plan) and not accept_loss:
                listener.said(
                    "Warning: this drill would destroy something, so it needs --accept-loss."
                )
            return found
        if not accept_loss:
            planning.require_no_loss(state, plan)
        faults, directory = [each for each in events if each != RESTORE], report_directory(context)
        if check and faults:
            listener.said("Trying the check.")
        checker = Check(check) if check and faults else None
        announce_effects(listener, plan)
        if plan.loses and not (confirm and confirm(plan)):
            raise declined(plan.loses)
        # The prompt may have been open for a long time.
        state, begun = _require_ready(context, for_faults=bool(faults)), time.monotonic()
        proxies = survey_proxies(context.access) if context.settings.local_proxy else None
        found = replace(found, began=datetime.now(UTC), has_check=checker is not None)
        found = with_facts(context, found, state, proxies)
        listener.planned(plan)
        # The latest results, which an interruption must not discard.
        results = [found]
        try:
            if faults:
                _run_faults(context, listener, results, state, proxies, faults, checker)
            lock.close()  # A restore may take hours.
            if RESTORE in events and not _is_stopped(results[-1]):
                _run_restore(context, listener, results)
        except BaseException:
            if (found := results[-1]).events:
                failure = DrillFailure("aborted", "drill", "It was interrupted.", inv("drill"))
                found = replace(found, failures=(*found.failures, failure))
                found = file_report(context, found, events, directory, time.monotonic() - begun)
                listener.said(f"Warning: the drill is incomplete. Wrote {found.report}.")
            raise
    return file_report(context, results[-1], events, directory, time.monotonic() - begun)


def _require_ready(context: Context, *, for_faults: bool) -> ClusterState:
    context.access.ensure_docker_access()
    seen = status(context, patient=True)
    try:
        planning.require_ready(seen, for_faults=for_faults)
    except Refused as error:
        error.message, error.unchanged = f"Cannot begin a drill. {error.message}", True
        raise
    return seen.state


def _is_stopped(found: Drill) -> bool:
    """Tell whether anything has failed but single clients, which further faults harm no more."""
    return any(each.code != "client-missing" for each in found.failures)


@contextlib.contextmanager
def _shown_step(listener: Listener, step: Step, failures: list[DrillFailure]) -> Iterator[None]:
    """Show a step, which has failed if the block adds to `failures`."""
    known, begun = len(failures), time.monotonic()
    listener.started(step)
    yield
    if len(failures) > known:
        listener.failed(step)
    else:
        listener.finished(StepDone(step, time.monotonic() - begun))


def _run_faults(
    context: Context,
    listener: Listener,
    results: list[Drill],
    state: ClusterState,
    proxies: Proxies | None,
    events: Sequence[str],
    check: Check | None,
) -> None:
    """Run the faults, and move the primary back. Raises Refused before the first one."""
    assert state.primary is not None
    home = state.primary.name
    way_back = f"To move the primary back: inv failover --to {home}"
    for node in state.topology.data_nodes if UNREACHABLE in events else ():
        run_plan(context, planning.isolation(state, node.name, 1, only_test=True), state)
    url = create_database(context)
    found = replace(results[-1], address=url.reveal().rpartition("@")[2].partition("/")[0])
    try:
        with writing(context.access, state, proxies, url) as writers:
            runner = Faults(context, state, proxies, writers, check)
            listener.said("Watching the clients before the first fault.")
            runner.prepare()
            if check:
                runs, failures = check.baseline.runs, check.baseline.failures
                found = replace(found, baseline_runs=runs, baseline_failures=failures)
            for name in (*events, SWITCHBACK):
                if (now := runner.state) is None or now.primary is None:
                    break
                if now.primary.name != home if name == SWITCHBACK else not _is_stopped(found):
                    with _shown_step(listener, planning.event_step(name, home), runner.failures):
                        runner.run(name, home if name == SWITCHBACK else None)
                    found = replace(found, events=(*runner.events,), failures=(*runner.failures,))
                    results.append(found)
    except PghaError:
        drop_database(context)
        raise
    except BaseException:
        listener.said(f"Warning: the primary may have moved. {way_back}")
        raise
    notes = drop_database(context) if runner.state else (LEFT_OVER,)
    last = context.access.last_seen
    if not (last and last.primary and last.primary.name == home):
        notes += (way_back,)
    results.append(replace(found, notes=found.notes + notes))


def _run_restore(context: Context, listener: Listener, results: list[Drill]) -> None:
    failures = list[DrillFailure]()
    with _shown_step(listener, planning.event_step(RESTORE, ""), failures):
        restore = restore_and_check(context, failures)
    found = results[-1]
    results.append(replace(found, restore=restore, failures=(*found.failures, *failures)))
