"""Looks for anything new, builds the image, and tests it before any node has it."""

from __future__ import annotations

import time
from dataclasses import dataclass, replace

from pgha.checks.updates import (
    failure_reason,
    missing_fix_notes,
    pending_updates,
    update_check_command,
)
from pgha.cluster import image_history as history
from pgha.cluster.procedures.backup.backups import take_backup
from pgha.cluster.procedures.configuration.image_check import check_image
from pgha.cluster.procedures.provision.hosts import deliver_image
from pgha.cluster.procedures.update.run import UpdateRun
from pgha.cluster.repository import current_stanza, read_archive_state
from pgha.hosts.engine import find_image
from pgha.images.inputs import BUILD_LABEL, build_inputs, is_pulled, node_files
from pgha.limits import BACKUP_S, DOCKER_S, MIRROR_S, SETTLES_PAUSE_S
from pgha.messages.advice import AGAIN, Remedy, inv
from pgha.messages.errors import Failed, PghaError, Unreachable
from pgha.operations.backup import rehearsal_in_a_helper, temporary_server_nodes
from pgha.operations.drill.plan import has_running_backup
from pgha.operations.execute import execute
from pgha.operations.update import plan as planning
from pgha.operations.update.result import PackageChange
from pgha.provision.collations import require_same_collations
from pgha.status.backups import REHEARSE
from pgha.status.state import NodeState
from pgha.status.updates import image_age_problems, packages_dates
from pgha.waiting import wait_until, waiting_for


class NotTheImage(Failed):
    """A part of an update has failed for another reason than the new image."""


@dataclass(frozen=True)
class Pending:
    """Why there may be a new image.

    offered: the updates that the mirror has.
    rebuilds: the image has to be built from the newest packages.
    is_built: the image's name already refers to another image, or a pull may make it do so.
    is_old: the packages are so old that `status` warns, so even the same ones are worth a rollout.
    """

    offered: tuple[PackageChange, ...] = ()
    rebuilds: bool = False
    is_built: bool = False
    is_old: bool = False


def find_pending(run: UpdateRun, primary: NodeState) -> Pending | None:
    """Ask the mirror; None if there is nothing to do. Raises Failed."""
    settings, host = run.context.settings, run.access.host(primary.host)
    if is_pulled(settings):
        return Pending(is_built=True)
    named = find_image(host, run.access.provision.image)
    is_built = named is not None and any(node.outdated for node in run.state.nodes)
    is_old = any(image_age_problems(packages_dates(run.state), time.time()))
    digest = build_inputs(settings, node_files()).digest
    is_stale = named is None or named.labels.get(BUILD_LABEL) != digest or (is_old and not is_built)
    if not settings.update_check:
        return Pending((), is_stale or not is_built, is_built, is_old)
    command = update_check_command(named.id if named else primary.image_id)
    with waiting_for("the package mirror to list the image's updates"):
        answer = host.run(command, timeout_s=MIRROR_S + DOCKER_S, check=False)
    if answer.status and not is_built:
        raise Failed(
            f"Could not check for updates on {primary.host}: {failure_reason(answer.status)}.",
            next=Remedy("let containers on that host reach the package mirror").then(AGAIN),
            unchanged=True,
        )
    offered = tuple(PackageChange(n, *v) for n, v in sorted(pending_updates(answer.stdout).items()))
    found = Pending(offered, bool(offered) or is_stale, is_built, is_old)
    return found if found.rebuilds or is_built else None


def missing_fixes(run: UpdateRun) -> tuple[str, ...]:
    """Return a note if the nodes have a known vulnerability even with the newest packages."""
    reports = [node.report for node in run.access.whole(patient=True).answering if node.report]
    return missing_fix_notes(reports, run.context.settings)


def build(run: UpdateRun, pending: Pending) -> None:
    try:
        deliver_image(run.context, fresh=pending.rebuilds, dry_run=False, keep=not pending.rebuilds)
    except PghaError as error:
        raise _not_the_image(error) from error


def require_compatible(run: UpdateRun, primary: NodeState) -> None:
    """Raise Refused if the new image lacks an extension, or would break indexes."""
    access = run.access
    require_same_collations(access.reach, access.provision, primary.name)
    run.notes += check_image(access, run.state, run.read_nodes())


def restore_with_new_image(run: UpdateRun) -> None:
    """Take a backup, and restore it with the new image. Raises Failed."""
    access = run.access
    with run.step(planning.BACK_UP):
        try:
            wait_until(
                lambda: not has_running_backup(access.whole(patient=True)),
                timeout_s=BACKUP_S,
                what="the running backup or test restore has ended",
                pause_s=SETTLES_PAUSE_S,
            )
            take_backup(run.context, "due", dry_run=False)
        except PghaError as error:
            raise _not_the_image(error) from error
    with run.step(planning.RESTORE):
        try:
            _restore(run, is_new=True)
        except Unreachable:
            raise
        except PghaError as error:
            run.listener.said("The test restore has failed. Trying it with the old image.")
            try:
                _restore(run, is_new=False)
            except PghaError as other:
                other.message = f"The test restore fails with the old image too. {other.message}"
                other.next = REHEARSE
                raise _not_the_image(other) from error
            raise


def _restore(run: UpdateRun, *, is_new: bool) -> None:
    access = run.access
    state = access.whole(patient=True)
    node, (row, _) = temporary_server_nodes(state)[0], read_archive_state(access, state)
    if row is None:
        raise Failed("The nodes report no backup.", next=inv("backups"))
    provision = access.provision if is_new else replace(access.provision, image=node.image_id)
    plan = rehearsal_in_a_helper(provision, node.name, current_stanza(access.topology.cluster, row))
    execute(plan, state, access.world, run.context.listener)


def _not_the_image(error: PghaError) -> NotTheImage:
    return NotTheImage(error.message, next=error.next, details=error.details)


def restore_old_name(run: UpdateRun) -> None:
    history.name_image(run.access, history.find_kept_image(run.access, run.record.origin))
