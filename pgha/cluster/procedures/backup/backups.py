"""The backup commands: take, cancel, rehearse and list backups."""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from pgha.cluster.attempts import escalate_on_failure
from pgha.cluster.connections import ClusterAccess
from pgha.cluster.repository import (
    OTHER_REPOSITORY_HINT,
    POLL_INTERVAL_S,
    archive_newest_wal,
    current_stanza,
    list_repository,
    read_archive_state,
)
from pgha.limits import BACKUP_S, BACKUPS_S, JOB_RESUMES_S
from pgha.messages.advice import AGAIN, Remedy, inv
from pgha.messages.errors import Failed, PghaError, Refused, Usage
from pgha.messages.repositories import (
    location_variable,
    rename_variables,
)
from pgha.messages.shown import format_size
from pgha.operations import policies
from pgha.operations.backup import (
    backup,
    cancel,
    latest_backup_run,
    rehearsal,
    rehearsal_in_a_helper,
    responding_witness,
    temporary_server_nodes,
)
from pgha.operations.execute import Outcome, after_steps, combine_outcomes, execute, with_notes
from pgha.operations.plan import Plan, unchecked_step, verb
from pgha.protocol import verbs
from pgha.protocol.report import BackupRun
from pgha.provision.backups import authorized_keys_text, sftp_login_key
from pgha.settings.repositories import repositories
from pgha.status.backups import (
    LOST_METADATA_REMEDY,
    REHEARSE,
    UNRECOGNIZED,
    has_lost_metadata,
    repository_status,
)
from pgha.status.escalation import BACKUP, FULL_BACKUP
from pgha.status.state import ClusterState, ContainerStatus
from pgha.waiting import Deadline, wait_until

if TYPE_CHECKING:
    from pgha.cluster.context import Context
    from pgha.operations.execute import Listener
    from pgha.status.listing import Listing


# Maps the backup types that callers pass to the types that pgBackRest is given.
_KINDS = {"due": "due", "full": "full", "incremental": "incr", "incr": "incr"}


def select_repository(context: Context, number: int) -> None:
    """Limit the backup commands to one repository. Raises Usage if it is not configured."""
    if number not in (1, 2):
        raise Usage("--repo must be 1 (BACKUP_REPO) or 2 (BACKUP_2_REPO).")
    if number == 2 and not context.settings.backup_2_repo:
        raise Usage("--repo 2 needs BACKUP_2_REPO, which is empty.")
    context.access.select_repository(number)
    context.access.only_repository = number


def in_each_repository(context: Context, run: Callable[[], Outcome]) -> Outcome:
    """Run a command for the repository that the operator has named, or else for each one.

    A failure in one does not keep the command from the other. The first error is raised at the end.
    """
    numbers = list(repositories(context.settings))
    if context.access.only_repository or len(numbers) < 2:
        return run()
    done, errors = list[Outcome](), list[PghaError]()
    for number in numbers:
        name = location_variable(number)
        try:
            with context.access.using_repository(number):
                outcome = run()
            done.append(with_notes(outcome, *(f"{name}: {note}" for note in outcome.plan.notes)))
        except (Failed, Refused) as error:
            error.message = f"{name}: {rename_variables(error.message, number)}"
            error.next = error.next.for_repository(number)
            errors.append(error)
    notes = tuple(note for each in done for note in each.plan.notes)
    with after_steps([step for each in done for step in each.done]):
        if errors:
            errors[0].details += (*(each.message for each in errors[1:]), *notes)
            raise errors[0]
    return combine_outcomes(*done)


def make_backup(context: Context, kind: str, *, keep: bool = False, dry_run: bool) -> Outcome:
    """Have a node take a backup into each repository.

    keep: take a full backup that does not expire until it is released.

    Raises Usage for an unknown kind, and Failed if a backup fails.
    """
    if kind not in _KINDS:
        raise Usage(
            f"Invalid backup type {kind!r}. Use 'full', 'incremental' or 'due' (pgha chooses the "
            "type)."
        )
    if keep and _KINDS[kind] == "incr":
        raise Usage("A kept backup is always a full one. Omit --incremental.")
    kind = "keep" if keep else _KINDS[kind]
    return in_each_repository(context, lambda: take_backup(context, kind, dry_run=dry_run))


def take_backup(context: Context, kind: str, *, dry_run: bool, confirm: str = "") -> Outcome:
    """Take a backup into the selected repository. The arguments are as for the verb `backup`."""
    access, changing, listener = context.access, context.changing, context.listener
    request, configured = secrets.token_hex(8), bool(access.settings.backup_repo)
    begun = changing.change(
        policies.BACKUP,
        lambda state: backup(state, request, kind, configured=configured, confirm=confirm),
        dry_run=dry_run,
        hold=False,
    )
    if dry_run:
        return begun
    which = "second " * (access.provision.repository == 2)
    with _escalating(access, FULL_BACKUP if kind in ("full", "keep") else BACKUP, dry_run=False):
        outcome, run = _await_backup_run(
            access, listener, begun, request, f"Back up {{}} to the {which}repository"
        )
    sizes = (
        f"{format_size(run.total_bytes or 0)} of data, stored as {format_size(run.done_bytes)} in "
        "the repository"
    )
    _archive_wal_after_first_backup(access)
    notes = [f"The backup {run.label} is complete: {sizes}."]
    if kind == "keep":
        release = inv("backup", release=run.label).for_repository(access.provision.repository)
        notes.append(f"It is kept until you run: {release}")
    return with_notes(outcome, *notes)


def _escalating(
    access: ClusterAccess, command: Remedy, *, dry_run: bool
) -> AbstractContextManager[None]:
    """Record a failure of the command for the selected repository."""
    command = command.for_repository(access.provision.repository)
    return escalate_on_failure(access, command, dry_run=dry_run)


def release_backup(context: Context, label: str, *, dry_run: bool) -> Outcome:
    """Let a backup that `backup --keep` took expire. Raises Refused if there is no such backup."""
    access, request = context.access, secrets.token_hex(8)
    stored = list_backups(context, None, verify=False).stored
    found = [b for life in stored for b in life.backups if b.label == label.removeprefix("backup:")]
    if not found:
        message = f"{location_variable(access.provision.repository)} has no backup {label}."
        details = (OTHER_REPOSITORY_HINT,) * bool(context.settings.backup_2_repo)
        raise Refused(message, next=inv("backups"), details=details, unchanged=True)

    def plan(state: ClusterState) -> Plan:
        if not found[0].pinned:
            return Plan(f"The backup {label} is not kept by --keep: nothing to do.")
        return backup(state, request, "release", configured=True, label=found[0].label)

    begun = context.changing.change(policies.BACKUP, plan, dry_run=dry_run, hold=False)
    if not begun.done:
        return begun
    outcome, _ = _await_backup_run(access, context.listener, begun, request, "Release it on {}")
    return with_notes(outcome, "A later backup deletes it, unless the retention still covers it.")


def cancel_backup(context: Context, *, dry_run: bool) -> Outcome:
    """End the running backup, if there is one."""
    change = partial(context.changing.change, policies.BACKUP, cancel, dry_run=dry_run, hold=False)
    return in_each_repository(context, change)


def _archive_wal_after_first_backup(access: ClusterAccess) -> None:
    """Archive the newest WAL after the first backup, so that a restore is possible at once.

    The restorable range begins one second after the first backup. On an idle cluster, no WAL that
    reaches that time would be archived otherwise.
    Raises Failed if archiving fails.
    """
    state = access.whole(patient=True)
    found = repository_status(state)
    if state.primary is not None and found is not None and found.restores_from is None:
        time.sleep(POLL_INTERVAL_S)
        archive_newest_wal(access, state, state.primary.name)


def rehearse_backup(context: Context, *, dry_run: bool) -> Outcome:
    """Test-restore the newest backup and read its tables.

    Raises Refused, or Failed on failure.
    """
    with _escalating(context.access, REHEARSE, dry_run=dry_run):
        return _rehearse_backup(context, dry_run=dry_run)


def _rehearse_backup(context: Context, *, dry_run: bool) -> Outcome:
    access, changing, listener = context.access, context.changing, context.listener
    access.ensure_docker_access()
    request, state = secrets.token_hex(8), access.whole(patient=True)
    if responding_witness(state) is None:
        return _rehearse_in_helper_container(context, state, dry_run=dry_run)
    if not dry_run and _is_witness_busy(access):
        listener.said("Waiting for a test restore that is already running.")
        what, is_idle = "the other test restore has ended", lambda: not _is_witness_busy(access)
        wait_until(is_idle, timeout_s=BACKUP_S, what=what, pause_s=POLL_INTERVAL_S)
    begun = changing.change(
        policies.REHEARSE, lambda state: rehearsal(state, request), dry_run=dry_run, hold=False
    )
    if dry_run:
        return begun
    outcome, run = _await_backup_run(
        access, listener, begun, request, "Test-restore the latest backup on {}"
    )
    return with_notes(outcome, f"Backup {run.label} can be restored, and all tables are readable.")


def _is_witness_busy(access: ClusterAccess) -> bool:
    witness = responding_witness(access.whole(patient=True))
    return bool(witness and (run := latest_backup_run(witness)) and run.running)


def _rehearse_in_helper_container(
    context: Context, state: ClusterState, *, dry_run: bool
) -> Outcome:
    """Test-restore the newest backup in a helper container, for a cluster without a witness.

    This may take hours, so no lock is held. If the command is interrupted, the helper finishes on
    its own.
    """
    access, name = context.access, temporary_server_nodes(state)[0].name
    row, _ = read_archive_state(access, state)
    if row is None or (row.newest is None and not row.error):
        raise Refused("There is no backup to test yet.", next=inv("backup"))
    plan = rehearsal_in_a_helper(
        access.provision, name, current_stanza(access.topology.cluster, row)
    )
    if dry_run:
        return Outcome(plan, (), state, 0.0)
    outcome = execute(plan, state, access.world, context.listener)
    return with_notes(outcome, "The latest backup can be restored, and all tables are readable.")


def list_backups(context: Context, life: str | None, *, verify: bool) -> Listing:
    """List the repository's backups.

    Raises Refused if there is none, Failed if it is unreadable.
    """
    context.access.ensure_docker_access()
    return list_repository(context.access, life=life or "", verify=verify)


def sftp_public_key(context: Context) -> str:
    """Return the public key to authorize on the SFTP server.

    Raises Usage for other repositories.
    """
    key = sftp_login_key(context.access.provision.repository_settings)
    if key is None:
        name = location_variable(context.access.provision.repository)
        raise Usage(f"There is no SSH key for backups, because {name} is not an sftp:// URL.")
    return authorized_keys_text(key.public, context.access.provision.repository_settings)


def _await_backup_run(
    access: ClusterAccess, listener: Listener, started: Outcome, request: str, title: str
) -> tuple[Outcome, BackupRun]:
    """Wait for the backup or rehearsal that a node has started, and return its result.

    No lock is held, so that a failover remains possible. If this command is interrupted, the node
    continues.
    Raises Failed if the run fails.
    """
    from pgha.operations.execute import StepDone

    name, since = next(started.plan.steps).node, time.monotonic()
    step = unchecked_step(title.format(name), name, verb(verbs.Probe()))
    listener.started(step)
    run = _poll_until_finished(access, listener, name, request)
    if run.error and not run.cancelled:
        _require_same_primary(started.state, access.whole(), run.error)
    if run.error:
        advice = LOST_METADATA_REMEDY if has_lost_metadata(run.error) else inv("status")
        error = Failed(f'Step "{step.title}" failed: {run.error}.', next=advice)
        error.failed_on = "" if run.cancelled or UNRECOGNIZED.search(run.error) else name
        raise error
    done = StepDone(step, time.monotonic() - since)
    listener.finished(done)
    seconds = started.seconds + done.seconds
    return replace(started, done=(*started.done, done), seconds=seconds), run


def _require_same_primary(before: ClusterState, now: ClusterState, error: str) -> None:
    """Raise Failed if a change of the primary explains the error of a backup run."""
    if before.primary is not None and (now.primary is None or now.term != before.term):
        raise Failed(
            f"The run was interrupted, because {before.primary.name} stopped being the primary.",
            next=AGAIN if now.primary else inv("status"),
            details=(error,),
        )


def _poll_until_finished(
    access: ClusterAccess, listener: Listener, name: str, request: str
) -> BackupRun:
    limit, silent, missing = Deadline(BACKUP_S), Deadline(BACKUPS_S), Deadline(JOB_RESUMES_S)
    while not limit.passed:
        (node,) = access.world.observe((name,))
        run = latest_backup_run(node)
        if run is not None and run.asked == request:
            silent, missing = Deadline(BACKUPS_S), Deadline(JOB_RESUMES_S)
            if not run.running:
                return run
            listener.moved(name, run.done_bytes, run.total_bytes)
        elif missing.passed and (node.answers or node.container is ContainerStatus.STOPPED):
            message = f"{name} was stopped or restarted before it finished. Run the command again."
            raise Failed(message, next=inv("status"))
        elif silent.passed:
            break
        time.sleep(POLL_INTERVAL_S)
    raise Failed(f"{name} did not report the result of its backup.", next=inv("backups"))
