"""`restore`: find a recovery target in the repository, restore in place, and report the result."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Any

from pgha.checks.site import Site
from pgha.cluster import repository
from pgha.cluster.lost_cluster import is_still_running, read_descriptions
from pgha.cluster.procedures.backup.restore_points import repeated_name_remark
from pgha.cluster.procedures.backup.restored_passwords import read_primary, with_restored_passwords
from pgha.cluster.procedures.provision.create import CreationPlanner, create_with_planner
from pgha.cluster.repository import is_cluster_lost
from pgha.cluster.rotation_guard import require_current_env_file
from pgha.cluster.verbs import VerbError
from pgha.commands.base import Command
from pgha.limits import DOCKER_S
from pgha.messages.advice import inv
from pgha.messages.errors import Failed, PghaError, Refused, Unreachable
from pgha.messages.repositories import location_variable
from pgha.operations import policies
from pgha.operations.create.init import init
from pgha.operations.execute import Outcome, after_steps, combine_outcomes, with_notes
from pgha.operations.plan import Plan
from pgha.operations.restore import in_place as plans
from pgha.operations.restore import staging
from pgha.operations.restore.recovery_target import (
    interpretation_note,
    parse_target,
    target_as_text,
)
from pgha.operations.restore.staging import Origin
from pgha.protocol import lineage, paths, verbs
from pgha.protocol.old_images import OldImage
from pgha.protocol.recovery import RecoveryTarget, format_exact_time
from pgha.provision.container import Provision
from pgha.provision.keys import ClusterSecrets, with_recovered_keys
from pgha.status.listing import parse_listing

if TYPE_CHECKING:
    from pgha.cluster.changing import ChangeRunner, Confirm
    from pgha.cluster.connections import ClusterAccess
    from pgha.cluster.context import Context
    from pgha.protocol.report import Backups
    from pgha.status.state import ClusterState

NoteCallback = Callable[[str], None]
# If the target time is at least this long before the end of the restorable range, no WAL is
# archived first. The margin is needed because that end is by the archiving node's clock, which may
# lag or be wrong.
ARCHIVED_MARGIN_S = 600.0
NO_KEYS = "The repository has no keys of the lost cluster"


def restore_in_place(
    context: Context,
    to: str | datetime,
    *,
    life: str | None,
    accept_loss: bool,
    deletes: bool,
    dry_run: bool,
    confirm: Confirm | None,
) -> Outcome:
    """Restore the cluster to a recovery target, creating its nodes again if none is left."""
    access, said = context.access, context.listener.said
    target = parse_recovery_target(
        access.topology.cluster, target_as_text(to), life, accept_loss, said
    )
    with _lock_for_restore(context, dry_run):
        found = find_own_backup(access, target, said, dry_run=dry_run)
        staging.require_same_major(found, target_as_text(to))
        if is_cluster_lost(state := access.whole(patient=True)):
            keys, why = keys_of_lost_cluster(access, found), NO_KEYS
            if keys and not dry_run and is_still_running(access, access.topology.cluster, said):
                keys, why = None, "The original cluster is still running"
            return recreate(context, found, keys, why, dry_run, confirm)
        before = None if dry_run else read_primary(context, state)
        made = in_place(
            access, context.changing, found, deletes=deletes, dry_run=dry_run, confirm=confirm
        )
        done = finish_restore(access, made, dry_run=dry_run)
        return with_restored_passwords(context, before, done)


def keys_of_lost_cluster(access: ClusterAccess, origin: Origin) -> Mapping[str, str] | None:
    """Return the keys that the cluster's clients depend on, if the repository has them."""
    if not access.provision.repository_settings.backup_key:
        return None
    try:
        lives = read_descriptions(access, access.topology.cluster).get("descriptions", {})
    except OldImage:
        return None
    # Clients have the CA file of the last life, even if the target is in an earlier one.
    described = (lives.get(each, {}).get("keys") for each in (origin.before, origin.stanza))
    return next(filter(None, described), None)


def recreate(
    context: Context,
    origin: Origin,
    keys: Mapping[str, str] | None,
    why_new: str,
    dry_run: bool,
    confirm: Confirm | None,
) -> Outcome:
    """Create the nodes from a backup, with the lost cluster's `keys` or else with new ones."""

    def plan_creation(
        state: ClusterState, site: Site, provision: Provision, secrets: ClusterSecrets
    ) -> Plan:
        if keys:
            secrets = with_recovered_keys(secrets, keys, provision.settings, provision.topology)
        return init(state, site, provision, secrets, source=origin)

    made = create_from_backup(context, plan_creation, dry_run, confirm)
    note = (
        "Applications keep their passwords and their CA file. Their address: inv dsn. If the "
        "lost hosts were broken into, the intruder has that CA's key: inv rotate --ca"
        if keys
        else f"{why_new}, so the certificate authority is new. For logins without TLS, re-enter "
        "the passwords: inv user.passwords"
    )
    return with_notes(made, *made.plan.notes, note)


def _lock_for_restore(context: Context, dry_run: bool) -> contextlib.AbstractContextManager[None]:
    """Hold one lock across all phases, so that other operators see the restore as one command."""
    return contextlib.nullcontext() if dry_run else context.changing.locked_for_all("restore")


def init_from_backup(
    context: Context, name: str, *, life: str | None, accept_loss: bool, force: bool, dry_run: bool
) -> Outcome:
    """Create the cluster from the latest state of the cluster `name` in the repository."""
    context.access.ensure_docker_access()
    target = parse_recovery_target(name, "latest", life, accept_loss, context.listener.said)
    found = replace(find_backup_of_cluster(context.access, name, target), before="")
    staging.require_same_major(found, "latest")
    made = create_from_backup(context, partial(init, force=force, source=found), dry_run, None)
    note = "To let clients log in to Pgpool-II without TLS, re-enter passwords: inv user.passwords"
    return with_notes(made, *made.plan.notes, note)


def create_from_backup(
    context: Context,
    plan_creation: CreationPlanner,
    dry_run: bool,
    confirm: Confirm | None,
    *,
    nodes_run: bool = False,
) -> Outcome:
    """Create nodes with the data of a backup.

    nodes_run: the cluster that took the backup still has running nodes.
    """
    with _lock_for_restore(context, dry_run), advise_on_replay_errors(nodes_run=nodes_run):
        made = create_with_planner(context, plan_creation, dry_run, confirm)
    return finish_restore(context.access, made, dry_run=dry_run)


def parse_recovery_target(
    cluster: str, to: str, life: str | None, accepts_loss: bool, tell: NoteCallback
) -> RecoveryTarget:
    """Build the recovery target from the flags, and report how a time was interpreted.

    Raises Usage for an invalid target, and Refused for a time in the future.
    """
    until = parse_target(to)
    if until.at is not None and until.at.timestamp() > time.time():
        raise Refused(f"The recovery target {to} is in the future.")
    if said := interpretation_note(to, until):
        tell(said)
    chosen = lineage.stanza_name(cluster, life) if life else ""
    return replace(until, chosen=chosen, accepts_loss=accepts_loss)


def find_own_backup(
    access: ClusterAccess,
    target: RecoveryTarget,
    tell: NoteCallback,
    *,
    dry_run: bool,
    tolerates_gaps: bool = False,
) -> Origin:
    """Find a recovery target in this cluster's backups.

    Running nodes archive their newest WAL first; a dry run only assumes that they would.
    tolerates_gaps: accept gaps in the WAL, but only in older WAL.
    Raises Refused or Failed.
    """
    access.ensure_docker_access()
    state = access.whole(patient=True)
    found = _locate_own_target(access, state, target, tell, dry_run, tolerates_gaps)
    if target.kind != "name" or target.label:
        return found
    remark = found.remark or repeated_name_remark(access, state, target.value)
    if remark and not dry_run:
        # A plan's notes are printed only after it has run.
        tell(f"Warning: {remark}")
    return replace(found, remark=remark)


def _locate_own_target(
    access: ClusterAccess,
    state: ClusterState,
    target: RecoveryTarget,
    tell: NoteCallback,
    dry_run: bool,
    tolerates_gaps: bool,
) -> Origin:
    cluster = access.topology.cluster
    if is_cluster_lost(state):
        return find_backup_of_cluster(access, cluster, target)
    row, _ = repository.read_archive_state(access, state)
    present, end = repository.current_stanza(cluster, row), None
    ours = target.chosen in ("", present)
    if row is None and not target.kind:
        tell("Cannot check that recent writes are backed up: no node reported its WAL position.")
    if row is not None and ours and not dry_run:
        end = _archive_wal_for_target(access, state, row, target, tell)
    target = replace(target, accepts_loss=target.accepts_loss or tolerates_gaps)
    timeline, lsn = end or (0, 0)
    current = end is not None or (dry_run and row is not None)
    ask = partial(verbs.Repository, cluster, present=present, current=current, finds=True)
    if dry_run and ours and _may_need_unarchived_wal(state, target):
        with contextlib.suppress(Refused):
            return _locate_in_repository(access, state, ask(target))
        tell(
            f"The archived WAL does not reach {target} yet. Without --dry-run, the latest WAL is "
            "archived first."
        )
        latest = replace(target, kind="", value="")
        return replace(_locate_in_repository(access, state, ask(latest)), until=target)
    return _locate_in_repository(access, state, ask(target, timeline=timeline, end=lsn or None))


def find_backup_of_cluster(access: ClusterAccess, cluster: str, target: RecoveryTarget) -> Origin:
    """Find a recovery target in the backups of a cluster that has no reachable nodes.

    Raises Refused or Failed.
    """
    if not access.settings.backup_repo:
        raise Refused("BACKUP_REPO is empty: there is nothing to restore from.")
    return _locate_in_repository(
        access, access.whole(patient=True), verbs.Repository(cluster, target, finds=True)
    )


def _locate_in_repository(
    access: ClusterAccess, state: ClusterState, request: verbs.Repository
) -> Origin:
    compares = bool(access.settings.backup_2_repo) and not request.until.kind
    # Read the other repository first, because a running cluster keeps adding to both.
    other = _locate_in_other(access, state, request) if compares and not request.current else {}
    document = repository.query_repository(access, state, request)
    if "found" not in document:
        error = staging.repository_refusal(
            document["refused"], parse_listing(document), request.until
        )
        if request.until.label and access.settings.backup_2_repo:
            error.details += (repository.OTHER_REPOSITORY_HINT,)
        if "found" in other:
            error.details += (f"It can be restored with --repo {3 - access.provision.repository}.",)
        raise error
    found = staging.parse_origin(document["found"], request.until, term=state.term)
    if compares and found.lost and not other:
        other = _locate_in_other(access, state, request)
    found = replace(found, remark=found.remark or _require_latest(access, found, other))
    staging.require_complete_wal(found, nodes_run=bool(request.present))
    return found


def _locate_in_other(
    access: ClusterAccess, state: ClusterState, request: verbs.Repository
) -> Mapping[str, Any]:
    """Locate the target in the repository that is not selected, or return the `error`."""
    same = verbs.Repository(request.cluster, request.until, request.present, finds=True)
    try:
        with access.using_repository(3 - access.provision.repository):
            return repository.query_repository(access, state, same)
    except (Failed, Refused) as error:
        return {"error": error.message}


def _require_latest(access: ClusterAccess, found: Origin, other: Mapping[str, Any]) -> str:
    """Raise Refused if the other repository has later commits, unless the operator has chosen.

    Return a warning if it has or may have them.
    """
    number = 3 - access.provision.repository
    name = location_variable(number)
    if "found" not in other:
        refused = other.get("refused") or {}
        why = other.get("error") or (refused.get("code") == "which-life" and refused["error"])
        return f"{name} may have later commits, but could not be compared. {why}" if why else ""
    later = staging.parse_origin(other["found"], found.until, term=0)
    if not staging.has_later_commits(later, found, at_backup=other.get("at_backup", True)):
        return ""
    message = (
        f"{name} (--repo {number}) has data until {later.moment}, this one until {found.moment}."
    )
    if access.only_repository:
        return message
    error = Refused(message, details=("To restore the older data, add --repo 1.",), unchanged=True)
    error.again = ("--repo", str(number))
    raise error


def _may_need_unarchived_wal(state: ClusterState, until: RecoveryTarget) -> bool:
    reach = max((node.log_end[1] for node in state.nodes if node.log_end), default=0)
    return bool(reach) and (until.is_searched or (until.lsn is not None and until.lsn <= reach))


def _archive_wal_for_target(
    access: ClusterAccess,
    state: ClusterState,
    row: Backups,
    target: RecoveryTarget,
    tell: NoteCallback,
) -> tuple[int, int] | None:
    """Archive the newest WAL, and return the timeline and LSN at which the archive then ends.

    Returns None if nothing was archived and the target can be restored without that.
    Raises Refused if the target needs the newest WAL and the upload fails.
    """
    at = target.at
    has_it = at is not None and at.timestamp() <= (row.shipped_to or 0.0)
    # Nodes from before backup histories were introduced do not record how far they have archived.
    if at is not None and at.timestamp() < (row.shipped_to or 0.0) - ARCHIVED_MARGIN_S and row.life:
        return None
    try:
        if state.primary is None:
            return repository.archive_partial_segment(access, state)
        tell("Uploading the latest WAL to the repository first.")
        return repository.archive_newest_wal(access, state, state.primary.name)
    except Failed as error:
        # Such older nodes report no restorable range if the stanza holds another database's
        # backups.
        foreign = row.life is None and row.restores_from is None
        needs_it = target.kind in ("", "time") and not has_it
        if (needs_it and not target.accepts_loss) or foreign:
            other = f"Try the other repository first: --repo {3 - access.provision.repository}."
            raise Refused(
                "Could not upload the latest WAL to the repository.",
                next=inv("backups"),
                details=(
                    error.message,
                    *[other] * bool(access.settings.backup_2_repo),
                    f"Use an earlier time or --to latest {staging.ACCEPT_LOSS_FLAG}.",
                ),
                unchanged=True,
            ) from error
        tell(f"The latest WAL is not in the repository: {error.message}")
        return None


def in_place(
    access: ClusterAccess,
    changing: ChangeRunner,
    source: Origin,
    *,
    deletes: bool,
    dry_run: bool,
    confirm: Confirm | None,
) -> Outcome:
    """Restore a cluster that still has nodes: stage the data beside the current data, then swap."""
    source = replace(source, term=source.term + plans.SPARE_TERMS)
    require_current_env_file(access, state := access.whole(patient=True))
    where = plans.choose_layout(state, source, deletes=deletes)
    prepare = partial(plans.plan_staging, provision=access.provision, source=source, where=where)
    swap = partial(plans.plan_swap, provision=access.provision, source=source, where=where)
    tidied = partial(_unstage_on_error, access, "" if dry_run else where.node)
    with advise_on_replay_errors(nodes_run=True), tidied(KeyboardInterrupt):
        made = changing.change(
            policies.RESTORE, prepare, dry_run=dry_run, confirm=confirm, hold=False
        )
    with after_steps(made.done), tidied(Refused):
        whole = combine_outcomes(made, changing.change(policies.RESTORE, swap, dry_run=dry_run))
    return replace(whole, plan=replace(whole.plan, loses=made.plan.loses, changes=None))


@contextlib.contextmanager
def _unstage_on_error(
    access: ClusterAccess, name: str, kind: type[BaseException]
) -> Iterator[None]:
    """Remove the staged restore from the node `name` if the block raises `kind`.

    Otherwise WAL replay could run on for hours, and the staged data could fill the disk.
    """
    try:
        yield
    except kind:
        # If the host is unreachable, the next restore removes the staged data.
        with contextlib.suppress(Unreachable):
            for command in staging.unstage_commands(access.provision, name) if name else ():
                access.reach.host(name).run(command, timeout_s=DOCKER_S, check=False)
        raise


@contextlib.contextmanager
def advise_on_replay_errors(*, nodes_run: bool) -> Iterator[None]:
    """Add advice to the error if WAL replay meets a damaged segment or fails."""
    try:
        yield
    except VerbError as error:
        if error.code == "loss":
            staging.advise_on_loss(error, nodes_run=nodes_run)
        elif error.code == "restore":
            error.details += (
                f"See PostgreSQL's log of the restore, {paths.RESTORE_LOG} on {error.node}, if it "
                "exists.",
            )
        raise


def finish_restore(access: ClusterAccess, outcome: Outcome, *, dry_run: bool) -> Outcome:
    """Archive the restored cluster's first WAL, and add notes on what was restored."""
    state, first = outcome.state, list[str]()
    if not dry_run and state.primary is not None and state.primary.report is not None:
        name, last = state.primary.name, state.primary.report.restored_to
        first.append(
            "The last restored transaction is from "
            f"{format_exact_time(datetime.fromisoformat(last))}."
            if last
            else "No transactions were replayed after the backup."
        )
        read = Command(("cat", str(paths.RESTORE_NOTES)), user="postgres")
        said = access.reach.container(name).run(read, timeout_s=DOCKER_S, check=False)
        first += said.stdout.splitlines()
        try:
            repository.archive_newest_wal(access, state, name)
            # Archive once more: the other nodes started after an already completed segment.
            repository.archive_wal(access, name)
        except PghaError as error:
            first.append(f"The cluster's new WAL is not in the repository yet: {error.message}")
    return with_notes(outcome, *first, *outcome.plan.notes)


is_lost = is_cluster_lost  # Its name in earlier releases.
