"""`upgrade`: rehearse, confirm, switch and finish, with an automatic rollback on failure."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from functools import partial

from pgha.cluster.changing import Confirm, Operation
from pgha.cluster.context import Context
from pgha.cluster.plan_effects import read_effects
from pgha.cluster.procedures.backup.backups import take_backup
from pgha.cluster.procedures.databases.catalog import psql_on_primary
from pgha.cluster.procedures.maintenance.upgrade_rehearsal import (
    clean_up_rehearsal,
    read_owner_code,
    rehearse,
)
from pgha.cluster.rotation_guard import require_current_env_file
from pgha.commands import scram
from pgha.commands.base import Secret
from pgha.commands.postgres import quote_literal
from pgha.commands.session import NO_LOGGING_SQL
from pgha.images.earlier import ensure_earlier_image
from pgha.images.inputs import source_warnings
from pgha.limits import BACKUP_S, DATABASE_S, SETTLES_PAUSE_S, SQL_S
from pgha.messages.advice import NO_REMEDY, Remedy, inv
from pgha.messages.errors import ALREADY_DONE, Failed, PghaError, Refused
from pgha.operations import policies
from pgha.operations.backup import latest_backup_run
from pgha.operations.effects import Effect, Impact
from pgha.operations.execute import Outcome, after_steps, combine_outcomes, with_notes
from pgha.operations.owner_code import require_no_owner_code
from pgha.operations.plan import Plan
from pgha.operations.upgrade import forward, rehearsal, rollback
from pgha.operations.upgrade.steps import unresponsive_notes
from pgha.protocol import verbs
from pgha.protocol.paths import timestamp_name
from pgha.protocol.report import Phase, Upgrade
from pgha.provision.container import Provision
from pgha.status.backups import repository_status
from pgha.status.notices import password_mismatch_problems
from pgha.status.state import ClusterState
from pgha.status.upgrade import BACK, FORWARD, UpgradeProgress, upgrade_progress
from pgha.waiting import wait_until

# The limit on planning rounds, besides one per node: one each for the containers, the upgrade
# markers and the primary, and spare ones.
MAX_EXTRA_ROUNDS = 8


def upgrade(
    context: Context,
    *,
    by_dump: bool,
    rehearses: bool,
    trust_owners: bool,
    dry_run: bool,
    confirm: Confirm | None,
) -> Outcome:
    """Upgrade to POSTGRES_VERSION, or finish an interrupted upgrade.

    Raises Refused or Failed.
    """
    begun, state = time.monotonic(), _observe_all_nodes(context)
    progress = upgrade_progress(state)
    start_upgrade = partial(
        _start_upgrade, context, by_dump, rehearses, trust_owners, dry_run, confirm
    )
    if progress is None or progress.is_finished:
        whole = start_upgrade()
    elif rehearses:
        raise Refused(progress.unfinished_message, next=progress.remedy, unchanged=True)
    elif not progress.must_roll_back:
        whole = _finish_upgrade(context, progress, dry_run=dry_run)
    else:
        whole = _roll_back(context, progress, dry_run=dry_run, confirm=confirm)
        if not dry_run:
            context.listener.said(f"PostgreSQL {progress.mark.old} is available again.")
            with after_steps(whole.done):
                whole = _join_keeping_last_notes(whole, start_upgrade())
    return replace(whole, seconds=time.monotonic() - begun)


def undo_upgrade(context: Context, *, dry_run: bool, confirm: Confirm | None) -> Outcome:
    """Roll back to the version before the last upgrade.

    Raises Refused or Failed.
    """
    state = _observe_all_nodes(context)
    progress = upgrade_progress(state)
    if progress is None:
        return Outcome(Plan("No node reports an upgrade to roll back."), (), state, 0.0)
    if progress.has_old_data:
        _require_old_image(context, state, progress.mark.old, dry_run=dry_run)
    whole = _roll_back(context, progress, dry_run=dry_run, confirm=confirm)
    if dry_run:
        return whole
    old, backs_up = progress.mark.old, progress.opened and context.settings.backup_repo
    return with_notes(
        whole,
        f"The cluster is running PostgreSQL {old} again. To stay on it, set "
        f"POSTGRES_VERSION={old} and the matching EXTRA_PACKAGES in the env file, then: inv build",
        *(("Take a new backup: inv backup --full",) if backs_up else ()),
        *unresponsive_notes(whole.state, BACK),
    )


def _require_old_image(context: Context, state: ClusterState, old: int, *, dry_run: bool) -> None:
    """Raise Refused, while the new version still serves, if a host has lost the old image."""
    access = context.access
    ensure = partial(ensure_earlier_image, provision=access.provision, major=old, dry_run=dry_run)
    nodes = (access.topology.node(n.name) for n in state.readable)
    if lacking := {n.host for n in nodes if not ensure(access.reach.host(n.name), node=n)}:
        raise Refused(
            f"The image of PostgreSQL {old} is missing on {', '.join(sorted(lacking))}.",
            next=Remedy(
                f"set POSTGRES_VERSION={old} and the matching EXTRA_PACKAGES in the env file"
            )
            .then(inv("build"))
            .then(BACK),
            unchanged=True,
        )


def _observe_all_nodes(context: Context) -> ClusterState:
    context.access.ensure_docker_access()
    context.provision_with_addresses()
    return context.access.whole(rest=True, patient=True)


def _start_upgrade(
    context: Context,
    by_dump: bool,
    rehearses: bool,
    trust_owners: bool,
    dry_run: bool,
    confirm: Confirm | None,
) -> Outcome:
    """Start a new upgrade of a running cluster."""
    provision, new = context.access.provision, context.settings.postgres_version
    try:
        with nullcontext() if dry_run else context.changing.locked_for_all("upgrade"):
            state = context.changing.settled()
            old = rehearsal.current_major(state, new)
            if old == new:
                return Outcome(Plan(f"The cluster is already on PostgreSQL {new}."), (), state, 0.0)
            rehearsal.require_ready(state, provision)
            if not trust_owners:
                require_no_owner_code(read_owner_code(context, state))
            mark = forward.new_upgrade_mark(state, timestamp_name(), old, new, by_dump=by_dump)
            warnings = source_warnings(context.settings)
            impact = Impact.UPGRADE_BY_DUMP if by_dump else Impact.UPGRADE
            effects = read_effects(context.access, state, impact)
            if dry_run:
                plan = replace(_plan_dry_run(state, provision, mark, rehearses), effects=effects)
                return with_notes(Outcome(plan, (), state, 0.0), *warnings)
            for warning in warnings:
                context.listener.said(warning)
            whole = _rehearse_confirm_and_back_up(context, state, mark, effects, rehearses, confirm)
            if rehearses:
                return whole
            switch = partial(
                forward.plan_switch, provision=provision, mark=replace(mark, stamp=timestamp_name())
            )
            whole = _join_keeping_last_notes(
                whole, context.changing.change(policies.UPGRADE, switch, dry_run=False)
            )
    except (Failed, KeyboardInterrupt) as error:
        failure = error
    else:
        progress = upgrade_progress(whole.state)
        assert progress is not None
        return _join_keeping_last_notes(whole, _finish_upgrade(context, progress, dry_run=False))
    # Handle the failure outside `except`: an error raised in there after Ctrl-C is shown as
    # "Interrupted", and the operator would not learn which version is running.
    return _roll_back_or_finish(context, failure)


def _plan_dry_run(
    state: ClusterState, provision: Provision, mark: Upgrade, rehearses: bool
) -> Plan:
    plan = rehearsal.rehearsal(state, provision, mark.old, by_dump=not mark.shared)
    if not rehearses:
        then = forward.plan_switch(state, provision, mark)
        note = (
            "After upgrading the primary, pgha will rebuild the remaining standbys, run ANALYZE "
            "and take a backup."
        )
        plan = Plan(then.title, (*plan.stages, *then.stages), notes=(note,))
    return plan


def _rehearse_confirm_and_back_up(
    context: Context,
    state: ClusterState,
    mark: Upgrade,
    effects: tuple[Effect, ...],
    rehearses: bool,
    confirm: Confirm | None,
) -> Outcome:
    """Rehearse the upgrade, ask for confirmation, and take a backup.

    The rehearsal's files are kept only if the switch will follow.
    """
    with clean_up_rehearsal(context, mark.primary, always=rehearses):
        whole = rehearse(context, state, mark.old, by_dump=not mark.shared)
        notes = (*whole.plan.notes, *(effect.message for effect in effects))
        if rehearses:
            return replace(whole, plan=replace(whole.plan, notes=notes, effects=effects))
        title = f"Upgrade from PostgreSQL {mark.old} to {mark.new}"
        question = Plan(title, loses=" ".join(notes), effects=effects)
        if not (confirm and confirm(question)):
            raise Refused(
                f'You did not confirm the upgrade. The prompt was: "{question.loses}"',
                unchanged=True,
            )
        context.listener.said(question.loses)
        whole = replace(whole, plan=replace(question, stages=whole.plan.stages))
        if context.settings.backup_repo:
            _await_backups(context)
            whole = _join_keeping_last_notes(whole, take_backup(context, "due", dry_run=False))
    return whole


def _roll_back_or_finish(context: Context, error: Failed | KeyboardInterrupt) -> Outcome:
    """Handle a failed upgrade: roll back and raise if the gate is still closed, or else finish."""
    # A host may have gone down with its lock, and an interrupt may have left a connection unusable.
    context.access.reconnect()
    progress = upgrade_progress(context.access.whole(rest=True, patient=True))
    if progress is None or progress.is_finished:
        raise error
    if not progress.must_roll_back:
        if isinstance(error, KeyboardInterrupt):
            raise error
        context.listener.said(f"{error.message} The upgrade continues.")
        return _finish_upgrade(context, progress, dry_run=False)
    why = error.message if isinstance(error, Failed) else "Interrupted."
    own = _error_causes(error) if isinstance(error, Failed) else ()
    context.listener.said(f"{why} Returning to PostgreSQL {progress.mark.old}.")
    try:
        state = _roll_back(context, progress, dry_run=False, confirm=None).state
    except PghaError as other:
        message = f"The upgrade failed, and so did the rollback: {other.message}"
        raise Failed(message, details=(why, *own, *_error_causes(other)), next=BACK) from other
    message = (
        f"The upgrade failed. Rolled back to PostgreSQL {progress.mark.old}; your data is intact."
    )
    own += ("The exception is unlogged tables, which are empty.",) * (
        state.term > progress.mark.term
    )
    raise Failed(
        message, details=(why, *own, *unresponsive_notes(state, BACK)), next=inv("status")
    ) from error


def _roll_back(
    context: Context, progress: UpgradeProgress, *, dry_run: bool, confirm: Confirm | None
) -> Outcome:
    if progress.opened:
        require_current_env_file(context.access, context.access.whole(patient=True))
    plan = partial(
        rollback.plan_rollback, provision=context.access.provision, stamp=progress.mark.stamp
    )
    whole = _execute_until_done(context, plan, dry_run=dry_run, confirm=confirm)
    if not dry_run and not progress.left_behind:
        _record_in_history(context, whole, f"Roll back to PostgreSQL {progress.mark.old}")
        if progress.opened:
            _restore_superuser_password(context)
    return whole


def _restore_superuser_password(context: Context) -> None:
    """Set the superuser's current password again after a rollback.

    `apply` may have changed it since the upgrade, and the old data has the earlier one.
    """
    settings = context.settings
    verifier = quote_literal(scram.verifier(settings.postgres_password.reveal(), os.urandom(16)))
    own = (("POSTGRES_PASSWORD", settings.postgres_user, settings.postgres_password),)
    if any(password_mismatch_problems(state := context.access.whole(patient=True), own)):
        psql = psql_on_primary(context, state)
        change = psql.script(
            Secret(f"{NO_LOGGING_SQL}ALTER ROLE SESSION_USER PASSWORD {verifier};")
        )
        context.access.reach.host(psql.node.name).run(change, timeout_s=SQL_S)


def _record_in_history(context: Context, outcome: Outcome, title: str) -> None:
    if outcome.state.primary is not None:
        context.changing.remember("upgrade", outcome.state.primary.name, Plan(title))


def _execute_until_done(
    context: Context, plan: Operation, *, dry_run: bool, confirm: Confirm | None
) -> Outcome:
    """Plan and execute repeatedly until the plan is empty.

    A dry run returns the first plan.
    """
    turn = partial(context.changing.change, policies.UPGRADE, plan, rest=True, confirm=confirm)
    if dry_run:
        return turn(dry_run=True)
    with context.changing.locked_for_all("upgrade"):
        whole = last = turn(dry_run=False)
        for _ in range(MAX_EXTRA_ROUNDS + len(context.access.topology.nodes)):
            if not last.plan.stages:
                return whole
            with after_steps(whole.done):
                last = turn(dry_run=False)
            whole = _join_keeping_last_notes(whole, last)
    raise Failed("Replication did not resume.", next=inv("status"))


def _finish_upgrade(context: Context, progress: UpgradeProgress, *, dry_run: bool) -> Outcome:
    """Finish an upgrade whose gate has opened: rebuild standbys, analyze, and take a backup."""
    mark, change = progress.mark, partial(context.changing.change, policies.UPGRADE, hold=False)
    if context.settings.postgres_version != mark.new:
        raise Refused(
            f"{progress.unfinished_message} Set POSTGRES_VERSION={mark.new} to finish it, or "
            "roll it back "
            "with --back.",
            next=Remedy(f"set POSTGRES_VERSION={mark.new} in the env file").then(
                FORWARD, ", or ", BACK
            ),
            unchanged=True,
        )
    plan = partial(forward.plan_continuation, provision=context.access.provision)
    if dry_run:
        return _execute_until_done(context, plan, dry_run=True, confirm=None)
    with _explain_unfinished_upgrade(mark):
        whole = _execute_until_done(context, plan, dry_run=False, confirm=None)
        whole = _join_keeping_last_notes(whole, change(forward.clean_up, dry_run=False))
        if context.settings.backup_repo and not progress.nodes_in_phase(Phase.DONE):
            found = repository_status(_await_backups(context))
            if found is None or found.newest is None:
                whole = _join_keeping_last_notes(whole, take_backup(context, "full", dry_run=False))
        whole = _join_keeping_last_notes(whole, change(forward.plan_completion, dry_run=False))
    primary = whole.state.primary
    if not progress.nodes_in_phase(Phase.DONE):
        _record_in_history(context, whole, f"Upgrade from PostgreSQL {mark.old} to {mark.new}")
    pooled = any(node.pooler for node in whole.state.nodes)
    return with_notes(
        whole,
        f"The cluster is running PostgreSQL {mark.new}. Each node keeps the old data in the "
        f"directory aside/{mark.stamp}. Until inv prune deletes that directory, you can roll back "
        f"with {BACK}.",
        *(_extension_notes(context, primary.name) if primary else ()),
        *(("The poolers still run the old image. To replace them: inv apply",) if pooled else ()),
        *unresponsive_notes(whole.state, FORWARD),
    )


@contextmanager
def _explain_unfinished_upgrade(mark: Upgrade) -> Iterator[None]:
    """Reword errors to say that the new version is live, and that a rerun finishes the upgrade."""
    try:
        yield
    except (Failed, Refused) as error:
        first = not error.next.is_one_of(NO_REMEDY, inv("status"), FORWARD)
        raise Failed(
            f"The cluster is on PostgreSQL {mark.new}, but its upgrade is not finished.",
            details=(error.message, *_error_causes(error)),
            next=error.next.then(FORWARD) if first else FORWARD,
        ) from error


def _error_causes(error: PghaError) -> tuple[str, ...]:
    """Return an error's details without the dozens of "Already done" lines."""
    return tuple(x for x in error.details if not x.startswith(ALREADY_DONE))


def _await_backups(context: Context) -> ClusterState:
    """Wait until no backup is running.

    The schedule starts one immediately in a new backup history.
    """

    def state_if_no_backup_runs() -> ClusterState | None:
        state = context.access.whole(patient=True)
        return (
            None
            if any((run := latest_backup_run(n)) and run.running for n in state.nodes)
            else state
        )

    found = wait_until(
        state_if_no_backup_runs, timeout_s=BACKUP_S, what="backups finish", pause_s=SETTLES_PAUSE_S
    )
    assert found is not None
    return found


def _join_keeping_last_notes(first: Outcome, then: Outcome) -> Outcome:
    """Join two outcomes, keeping only the second one's notes, since earlier ones are outdated."""
    whole = combine_outcomes(first, then)
    loses = first.plan.loses or then.plan.loses
    return replace(
        whole, plan=replace(whole.plan, loses=loses, notes=then.plan.notes, changes=None)
    )


def _extension_notes(context: Context, name: str) -> list[str]:
    return context.access.world.nodes.query(name, verbs.UpgradeExtensions(), DATABASE_S)["notes"]
