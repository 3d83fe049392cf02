"""Describes the backup that `restore` found, and the steps that restore it.

Does no I/O.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from pgha.commands import docker
from pgha.commands.base import Command, Secret
from pgha.commands.lsn import format_lsn
from pgha.limits import RESTORE_S
from pgha.messages.advice import inv
from pgha.messages.errors import PghaError, Refused
from pgha.operations.conditions import Condition, has_data
from pgha.operations.plan import Run, Step, step_on_running_node
from pgha.protocol import old_images, paths, verbs
from pgha.protocol.calls import Job
from pgha.protocol.old_images import OldImage
from pgha.protocol.recovery import RecoveryTarget, missing_wal_message
from pgha.provision.backups import backup_directory
from pgha.provision.container import Provision
from pgha.provision.files import File, prepare_call
from pgha.settings.repositories import repositories
from pgha.status.backups import format_utc_time
from pgha.status.listing import Listing, describe_life

ACCEPT_LOSS_FLAG = "--accept-loss"


@dataclass(frozen=True)
class Origin:
    """The backup and WAL from which a cluster's data is restored.

    stanza: the pgBackRest stanza of the backup history whose WAL is replayed.
    label: the label of the backup.
    timeline: the timeline on which that history's WAL ends.
    term: the term, and so the timeline, in which the restored data continues.
    until: the requested recovery target.
    least: unused.
    older: unused.
    end: the LSN at which that history's WAL ends; 0 if unknown.
    stop: the LSN of the last record to replay; with None, the node searches for `until` itself.
    moment: the time that the restored data represents.
    lost: the missing WAL segment because of which that time is before `until`, or "".
    size_bytes: the size of the restored data.
    before: the stanza of this cluster's backup history until now; "" for a copy.
    accepts_loss: whether the operator accepts a restore that ends at a gap in the WAL.
    remark: a note for the operator about the restored time, or "".
    major: PostgreSQL's major version if the target lies before an upgrade; else 0.
    request: the arguments of `setup --to`, which the node keeps to recognize a repetition.
    """

    stanza: str
    label: str
    timeline: int
    term: int
    until: RecoveryTarget
    least: int = 0
    older: tuple[str, ...] = ()
    end: int = 0
    stop: int | None = None
    moment: str = ""
    lost: str = ""
    size_bytes: int = 0
    before: str = ""
    accepts_loss: bool = False
    remark: str = ""
    major: int = 0
    request: str = ""

    @property
    def notes(self) -> tuple[str, ...]:
        """The notes for the restore's plan: `remark`, if there is one."""
        return (self.remark,) if self.remark else ()

    @property
    def words(self) -> str:
        """A description for messages, in the form "CLUSTER as of TARGET"."""
        cluster = self.stanza.partition(".")[0]
        return f"{cluster} as of {self.moment if self.lost else self.until}"


def parse_origin(found: Mapping[str, Any], until: RecoveryTarget, *, term: int) -> Origin:
    """Parse the `found` part of the verb `repository`'s output.

    term: the highest term that any node knows.
    """
    term = max(term, int(found["timeline"])) + 1
    return Origin(**found, term=term, until=until, accepts_loss=until.accepts_loss)


def require_complete_wal(source: Origin, *, nodes_run: bool) -> None:
    """Raise Refused if the WAL ends before the recovery target, without --accept-loss."""
    if source.lost and not source.accepts_loss:
        error = Refused(missing_wal_message(source.lost, source.moment), unchanged=True)
        advise_on_loss(error, nodes_run=nodes_run)
        raise error


def has_later_commits(other: Origin, found: Origin, *, at_backup: bool) -> bool:
    """Tell whether `latest` in another repository has commits that `found` lacks.

    at_backup: `other` ends with its backup, which may only have been taken a little later.
    """
    if other.stanza != found.stanza:
        return other.moment.rstrip("Z") > found.moment.rstrip("Z")
    known_to = found.end - 1 if at_backup and not found.lost else found.stop or 0
    return (other.timeline, other.stop or 0) > (found.timeline, known_to)


def require_same_major(source: Origin, to: str) -> None:
    """Raise Refused if the backup is of another major version than the cluster."""
    if source.major:
        raise Refused(
            f"The data as of {source.until} predates an upgrade, and can only be restored into a "
            f"PostgreSQL {source.major} cluster.",
            next=inv("restore", to=shlex.quote(to), into="before-upgrade"),
            unchanged=True,
        )


def advise_on_loss(error: PghaError, *, nodes_run: bool) -> None:
    """Add advice about a gap in the WAL to the error.

    A running node may still have the missing segment. Otherwise the only option is to accept the
    loss.
    """
    error.details += (
        f"{ACCEPT_LOSS_FLAG} restores up to the gap in the WAL and discards all later changes.",
    )
    if nodes_run:
        error.next = inv("backups", verify=True)
    else:
        error.again = (ACCEPT_LOSS_FLAG,)


def repository_refusal(
    refused: Mapping[str, str], listing: Listing, until: RecoveryTarget
) -> Refused:
    """Return the error for the `refused` part of the verb `repository`'s output.

    The error also says what can be restored.
    """
    code, row = refused["code"], listing.row
    lives = tuple(map(describe_life, listing.lives))
    details = (
        *lives,
        "Each init, restore or upgrade starts a new set of backups, called a backup history. "
        "Select one of those above with --life ID.",
    )
    if code in ("which-life", "no-life"):
        return Refused(refused["error"], details=details if lives else ())
    details = details if len(lives) > 1 else ()
    if code == "no-backup":
        others = any(life.first is not None for life in listing.lives)
        return Refused(refused["error"], next="" if others else inv("backup"), details=details)
    message = refused["error"]
    if old_images.predates_before_targets(until, message):
        why = old_images.describe("The Docker image", "for `before:XID` targets")
        return OldImage(why, next=inv("build"))
    if code == "outside" and row.restores_from is not None and row.shipped_to is not None:
        span = f"{format_utc_time(row.restores_from)} to {format_utc_time(row.shipped_to)}"
        message = f"Cannot restore to {until}. The recovery window is {span}."
    if code == "outside" and (at := until.timestamp):
        nearest = sorted(listing.points, key=lambda point: abs(point.ended - at))[:2]
        details += tuple(
            f"A single backup is kept from {format_utc_time(each.ended)}: backup:{each.label}"
            for each in nearest
        )
    return Refused(message, next=inv("backups"), details=details)


def stage_restore_step(provision: Provision, name: str, source: Origin, *, quiet: bool) -> Step:
    """Return the step that unpacks and replays a backup beside the node's untouched data.

    quiet: disable subscriptions and scheduled jobs in the restored data.
    """
    node, password = provision.topology.node(name), provision.settings.postgres_password
    stop = source.until if source.stop is None else RecoveryTarget("lsn", format_lsn(source.stop))
    stop, end = replace(stop, accepts_loss=source.accepts_loss), (source.timeline, source.end)
    call = verbs.Stage(
        source.stanza,
        stop,
        source.term,
        password,
        *end,
        quiet,
        source.until.typed,
        provision.repository,
    )
    # The helper's VOLUME is an empty directory inside the node's volume: see
    # `pgha.node.backup.replay`.
    place = f"{node.volumes.postgres_data}/{paths.RESTORING.name}"
    mounts = (
        docker.Mount(node.volumes.etc_pgpool, str(paths.CONFIG.parent)),
        docker.Mount(place, str(paths.VOLUME)),
        *(
            m
            for m in provision.mounts(node)
            if m.target == str(paths.REPOSITORIES[provision.repository].mount)
        ),
    )
    make = Command(("mkdir", "--mode=700", str(paths.RESTORING)), user="postgres")
    record = prepare_call(
        (), [File(str(paths.RESTORE_REQUEST), Secret(source.request))], None
    ).command("root")
    commands = (
        *unstage_commands(provision, name),
        docker.exec_in(node.container, make),
        *[docker.exec_in(node.container, record)] * bool(source.request),
        repository_helper_command(provision, name, call, mounts),
    )
    action = Run(commands, each_s=RESTORE_S, answers=True)
    return step_on_running_node(f"Restore {source.words}, on {name}", name, action)


def unstage_commands(provision: Provision, name: str) -> tuple[Command, ...]:
    """Return the commands that end a replay left by an interrupted run, and remove its files."""
    container = provision.topology.node(name).container
    remove = Command(("rm", "-rf", str(paths.RESTORING)), user="postgres")
    return docker.remove(f"{container}-restore", force=True), docker.exec_in(container, remove)


def swap_data_step(
    provision: Provision,
    name: str,
    source: Origin,
    needs: Condition,
    *,
    ends: bool = False,
    unmarked: bool = False,
) -> Step:
    """Return the step that makes the staged data the node's, starting a new backup history.

    ends: the previous backup history was stopped for this restore.
    unmarked: the nodes' image predates backup histories, so they continue in the same stanza.
    """
    call = verbs.Swap(source.term, source.before, ends, cut=bool(source.lost), unmarked=unmarked)
    action = helper_action(provision, name, call)
    return Step(f"Put the restored data in place on {name}", name, needs, action, has_data(name))


def helper_action(provision: Provision, name: str, call: Job) -> Run:
    """Return the action that runs a verb of the newest image on the node's volumes."""
    uploads_to = paths.REPOSITORIES if isinstance(call, verbs.ShipRest) else ()
    mounts = provision.mounts(provision.topology.node(name), repositories=uploads_to)
    command = repository_helper_command(provision, name, call, mounts)
    return Run((command,), each_s=RESTORE_S, answers=True)


def repository_helper_command(
    provision: Provision,
    name: str,
    call: Job,
    mounts: tuple[docker.Mount, ...],
    job: str = "restore",
) -> Command:
    """Return the command that runs a verb in a helper container with access to the backups.

    The container is named `<node's container>-<job>`.
    """
    container = provision.topology.node(name).container
    is_local = all(map(backup_directory, repositories(provision.settings).values()))
    is_local = is_local and bool(provision.settings.backup_repo)
    return provision.run_helper(
        call.words,
        name=f"{container}-{job}",
        mounts=mounts,
        user="postgres",
        # The storage's host name may resolve only on the node's own networks.
        network="none" if is_local else f"container:{container}",
        stdin=call.stdin,
    )
