"""`setup --to` and `setup --from backup:`: from bare hosts to a cluster with a backup's data."""

from __future__ import annotations

import shlex
import time
from dataclasses import replace
from datetime import datetime

from pgha.cluster.changing import Confirm
from pgha.cluster.connections import ClusterAccess
from pgha.cluster.context import Context
from pgha.cluster.lost_cluster import is_still_running
from pgha.cluster.procedures.backup import restore
from pgha.cluster.procedures.backup.backups import take_backup
from pgha.cluster.procedures.provision.setup import setup
from pgha.cluster.repository import list_repository
from pgha.commands.base import Command
from pgha.limits import DOCKER_S
from pgha.messages.advice import Advice, Remedy
from pgha.messages.errors import Failed, Refused, Usage
from pgha.messages.repositories import rename_variables
from pgha.operations.execute import Outcome, combine_outcomes, with_notes
from pgha.operations.restore.recovery_target import target_as_text
from pgha.operations.restore.staging import require_same_major
from pgha.protocol import paths
from pgha.protocol.recovery import RecoveryTarget
from pgha.settings.repositories import repositories


def setup_from_backup(
    context: Context,
    to: str | datetime,
    name: str | None,
    life: str | None,
    *,
    accept_loss: bool,
    dry_run: bool,
    confirm: Confirm | None,
) -> Outcome:
    """See `Cluster.setup_from_backup`."""
    access, own = context.access, context.access.topology.cluster
    if name == "":
        raise Usage("In --from backup:CLUSTER, CLUSTER is the source's COMPOSE_PROJECT_NAME.")
    if not context.settings.backup_repo:
        raise Refused("BACKUP_REPO is empty: there is nothing to restore from.", unchanged=True)
    source = name or own
    target = restore.parse_recovery_target(
        source, target_as_text(to), life, accept_loss, context.listener.said
    )
    repo = access.provision.repository
    flags = (
        "--to",
        target_as_text(to),
        *[f"--life={life}"] * bool(life),
        *["--repo=2"] * (repo > 1),
    )
    request, ran = shlex.join((source, *flags)), list[Outcome]()

    def restoring() -> Outcome:
        ran.append(_create_from_backup(context, name, target, request, dry_run=dry_run))
        return ran[-1]

    if moved := [f"{n.name} is {n.ssh}" for n in access.topology.nodes if n.ssh]:
        context.listener.said(f"The nodes keep their names. In these steps, {', '.join(moved)}.")
    whole = setup(context, dry_run=dry_run, confirm=confirm, restore=restoring)
    if not (dry_run and (ran or whole.plan.stages)):
        _require_restored(access, request, flags if source == own else ())
        if not ran:
            note = "The cluster had been restored before, so its data was not changed."
            whole = with_notes(whole, note, *whole.plan.notes)
    return whole if dry_run else _with_first_backups(context, whole)


def _require_restored(access: ClusterAccess, request: str, flags: tuple[str, ...]) -> None:
    """Raise Refused unless this very request has created the cluster.

    flags: those of `restore` for the same target; empty if it cannot restore that.
    """
    read = Command(("cat", str(paths.RESTORE_REQUEST)), user="postgres")
    nodes = (access.reach.container(n.name) for n in access.whole(patient=True).answering)
    texts = (each.run(read, timeout_s=DOCKER_S, check=False).stdout for each in nodes)
    if (recorded := next(filter(None, texts), "")) == request:
        return
    lives = list_repository(access).lives
    earlier = [life.life for life in lives if not life.present and life.first is not None]
    # Advise a restore only for a cluster that stands in for a lost one.
    is_new = recorded or not any(life.present and life.parent for life in lives)
    chosen = () if any(f.startswith("--life") for f in flags) else earlier[-1:]
    words = (*flags, "--in-place", *(f"--life={each}" for each in chosen))
    restore = Remedy(Advice("restore", tuple(map(shlex.quote, words))))
    how = f"restored as {recorded}" if recorded else "and was not created by this command"
    raise Refused(
        f"The cluster already exists on these hosts, {how}. Nothing was restored.",
        next=restore if flags and earlier and is_new else "",
    )


def _create_from_backup(
    context: Context, name: str | None, target: RecoveryTarget, request: str, *, dry_run: bool
) -> Outcome:
    access, source = context.access, name or context.access.topology.cluster
    is_copy = source != access.topology.cluster
    # The nodes of an interrupted run may be the ones that are writing.
    resumes = access.whole(patient=True).primary is not None
    if not (is_copy or dry_run or resumes):
        _require_lost(context)
    origin = restore.find_backup_of_cluster(access, source, target)
    require_same_major(origin, target.typed)
    keys = None if name else restore.keys_of_lost_cluster(access, origin)
    origin = replace(origin, before="" if is_copy else origin.before, request=request)
    why = "--from restores no keys" if name else restore.NO_KEYS
    return restore.recreate(context, origin, keys, why, dry_run, None)


def _require_lost(context: Context) -> None:
    """Raise Refused if the cluster is still running."""
    cluster = context.access.topology.cluster
    if is_still_running(context.access, cluster, context.listener.said):
        raise Refused(
            f"{cluster} is still running on other hosts. Applications could not tell the two "
            "clusters apart.",
            details=(
                "For a drill, use a new env file with the same BACKUP_ variables, and setup "
                f"--from backup:{cluster}",
                "To replace the running cluster, shut its hosts down first.",
            ),
            unchanged=True,
        )


def _has_own_backup(access: ClusterAccess) -> bool:
    found = list_repository(access)
    began = next((life.began for life in found.lives if life.present), time.time())
    return any(each.began >= began for each in found.backups)


def _with_first_backups(context: Context, whole: Outcome) -> Outcome:
    """Take a full backup into each repository that has none of this life.

    The repository that the data did not come from may be lost, so its failure is only a note.
    """
    access, plan, notes = context.access, whole.plan, list(whole.plan.notes)
    source = access.provision.repository
    for number in sorted(repositories(context.settings), key=lambda each: each != source):
        with access.using_repository(number):
            try:
                if _has_own_backup(access):
                    continue
                taken = take_backup(context, "full", dry_run=False)
            except (Failed, Refused) as error:
                if number == source:
                    error.details += ("The cluster is restored and running.", *notes)
                    raise
                notes.append(
                    rename_variables(f"BACKUP_REPO got no backup. {error.message}", number)
                )
                continue
        whole, notes = combine_outcomes(whole, taken), [*notes, *taken.plan.notes]
    return replace(whole, plan=replace(whole.plan, title=plan.title, notes=tuple(notes)))
