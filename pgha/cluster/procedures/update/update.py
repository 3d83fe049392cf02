"""`update`: find what is pending, ask, update the image and then the hosts, and report."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from pgha.cluster import image_history as history
from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context
from pgha.cluster.plan_effects import with_effects
from pgha.cluster.procedures.drill.check import Check
from pgha.cluster.procedures.update import candidate
from pgha.cluster.procedures.update.back import require_idle_cluster
from pgha.cluster.procedures.update.candidate import Pending
from pgha.cluster.procedures.update.hosts import HostsWork, find_work, update_hosts
from pgha.cluster.procedures.update.image import ImageUpdate
from pgha.cluster.procedures.update.run import UpdateRun
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Refused, Usage
from pgha.operations.execute import after_steps
from pgha.operations.maintenance.reboot import pending_reboots
from pgha.operations.plan import Plan, stages
from pgha.operations.update import plan as planning
from pgha.operations.update.result import Update, describe_packages
from pgha.protocol.updates import RETURN, TRIAL
from pgha.status.drains import drained_nodes
from pgha.status.updates import finish_remedy

UP_TO_DATE = "The image is up to date."


def update(
    shown: Context,
    check: str | None,
    duration: str | timedelta,
    *,
    hosts: bool,
    retry: bool,
    dry_run: bool,
    confirm: Confirm | None,
) -> Update:
    """Run an update. See `Cluster.update`."""
    for_s = planning.parse_trial_duration(duration)
    if check is not None and not check.strip():
        raise Usage("--check needs a command, such as 'curl -fs https://shop.example/health'.")
    shown.access.provision.server.require_valid_checks()
    run = UpdateRun(shown)
    with run.context.changing.locked_for_all("update", dry_run=dry_run):
        run.refresh()
        pending = _find_pending(run, has_check=bool(check), hosts=hosts, retry=retry)
    work = find_work(run) if hosts else HostsWork(Plan(""), {})
    plan = _plan(run, pending, work.plan, for_s, has_check=bool(check))
    if not plan.stages:
        return Update(run.outcome(replace(plan, notes=candidate.missing_fixes(run))))
    if dry_run:
        return Update(run.outcome(plan), pending.offered if pending else ())
    checker = None
    # The application may run on a host that an interrupted run has left drained.
    if check and not (run.record.is_tested or drained_nodes(run.state)):
        run.listener.said("Trying the check.")
        # In a shorter time, a check that fails now and then would look as if it never did.
        checker = Check(check, "even before the update", baseline_s=for_s)
    run.confirm(plan, confirm)
    image = ImageUpdate(run, check, for_s)
    if pending:
        image.run(pending, checker, retry=retry)
    with after_steps(run.done):
        if hosts:
            update_hosts(run, work.boots, check)
    return _result(run, plan, image, tuple(work.boots))


def _find_pending(run: UpdateRun, *, has_check: bool, hosts: bool, retry: bool) -> Pending | None:
    """Return the work on the image; None if there is none. Raises Refused."""
    record, version = run.record, run.context.settings.postgres_version
    if record.phase == TRIAL and record.baseline and not has_check:
        raise Refused(
            "The interrupted update had a --check, which has not passed yet.",
            next=Remedy(finish_remedy(record), ", or ", inv("update", back=True)),
            unchanged=True,
        )
    if record.phase and (record.is_tested or record.phase != TRIAL):
        planning.require_replaceable(run.state, version)
        if record.phase != RETURN:
            planning.require_all_hosts(run.state)
        return Pending(is_built=True)
    if hosts and record.updates_hosts and pending_reboots(run.state):
        return None
    require_idle_cluster(run)
    planning.require_replaceable(run.state, version)
    assert run.state.primary is not None
    if retry and record.candidate and history.find_kept_image(run.access, record.candidate):
        return Pending(is_built=True)
    found = candidate.find_pending(run, run.state.primary)
    return found or (Pending() if record.phase else None)


def _plan(
    run: UpdateRun, pending: Pending | None, hosts: Plan, for_s: float, *, has_check: bool
) -> Plan:
    """Return the plan for the image, followed by that for the hosts."""
    state, settings = run.state, run.context.settings
    if pending is None:
        image = Plan("")
    elif run.record.phase and (run.record.is_tested or run.record.phase != TRIAL):
        image = planning.plan_resumption(state, settings, has_check=has_check)
    else:
        summary = describe_packages(pending.offered)
        image = planning.plan_update(state, settings, summary, for_s, has_check=has_check)
    if not (image.stages or hosts.stages):
        return Plan(f"{UP_TO_DATE} {hosts.title}".strip())
    whole = replace(
        image,
        title=image.title or hosts.title,
        stages=stages(*image.stages, *hosts.stages),
        loses=f"{image.loses} {hosts.loses}".strip(),
        impact=image.impact or hosts.impact,
    )
    return with_effects(run.access, state, whole)


def _result(run: UpdateRun, plan: Plan, image: ImageUpdate, hosts: tuple[str, ...]) -> Update:
    event, changes, notes = image.event, image.changes, list[str]()
    if changes is None:
        notes.append(UP_TO_DATE)
    else:
        stopped = f" Writes stopped for at most {event.gap_s:.1f} s." if event else ""
        notes += (f"Updated {describe_packages(changes) or 'the image'}.{stopped}", *plan.notes)
    if event:
        notes.append(f"Clients that came back: {len(event.clients_back)}.")
        notes += (f"Not judged: {name}: {why}." for name, why in event.not_judged.items())
    if event and event.check_ignored_gap:
        notes.append("The check kept passing while writes were stopped, so it tests no writes.")
    if updated := tuple(run.access.topology.node(name).host for name in hosts):
        notes.append(f"Updated hosts: {', '.join(updated)}.")
    notes += (*run.notes, *candidate.missing_fixes(run))
    if changes is not None:
        notes.append(Remedy("The way back: ", inv("update", back=True)))
    return Update(
        run.outcome(replace(plan, notes=tuple(notes))),
        changes or (),
        event.gap_s if event else None,
        event.clients_not_seen if event else (),
        updated,
    )
