"""The commands `backup`, `restore` and `backups`."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from invoke.context import Context

from pgha.messages.errors import Failed, Usage
from pgha.tasks.session import RunOptions, Session, TaskResult, Work, run_operation
from pgha.tasks.task import Group, cluster_task

if TYPE_CHECKING:
    from pgha.cluster.cluster import Cluster
    from pgha.operations.execute import Outcome

LIFE_HELP = (
    "The ID of the backup history to restore from, as listed by `backups`. Each init, restore or "
    "upgrade starts a new history."
)
ACCEPT_LOSS_HELP = "If WAL is missing or damaged, restore up to the gap."


@cluster_task(
    "backup",
    group=Group.BACKUPS,
    examples={
        "backup -e prod": "Take a backup; pgha chooses full or incremental.",
        "backup --full -e prod": "Take a full backup.",
    },
    help={
        "full": "Take a full backup, even if an incremental one would do.",
        "incremental": "Copy only what changed, even if a full backup is due.",
        "cancel": "End the running backup.",
        "keep": "Take a full backup that does not expire until it is released.",
        "release LABEL": "Let a backup that was taken with --keep expire. Takes no backup.",
        "expire": "First confirm a lower retention, and delete the backups that it does not keep "
        "or that are dated in the future. Asks.",
        "repo N": "Use only BACKUP_REPO (1) or BACKUP_2_REPO (2). Default: both in turn.",
    },
)
def backup(
    c: Context,
    env: str | None = None,
    full: bool = False,
    incremental: bool = False,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
    cancel: bool = False,
    keep: bool = False,
    release: str | None = None,
    repo: str | None = None,
    expire: bool = False,
) -> Work:
    """Take a backup now, from a standby if there is one.

    The backup is full if the last full one is older than a week, otherwise incremental. Ctrl-C
    stops only this command; the node finishes the backup.
    """
    if full and incremental:
        raise Usage("--full and --incremental cannot be used together.")
    if cancel and (full or incremental):
        raise Usage("--cancel cannot be used with --full or --incremental.")
    if (cancel and keep) or (release and (cancel or keep or full or incremental)):
        raise Usage("--cancel and --release take no backup, so omit the other flags.")
    if expire and (full or incremental or cancel or keep or release):
        raise Usage("--expire can be used only with --repo.")
    if expire:
        return run_operation(
            lambda it, how: it.expire_backups(dry_run=how.dry_run, confirm=how.confirm)
        )
    if release:
        return run_operation(lambda it, how: it.release_backup(release, dry_run=how.dry_run))
    if cancel:
        return run_operation(lambda cluster, how: cluster.cancel_backup(dry_run=how.dry_run))
    kind = "full" if full else "incr" if incremental else "due"
    return run_operation(lambda cluster, how: cluster.backup(kind, keep=keep, dry_run=how.dry_run))


@cluster_task(
    "restore",
    group=Group.BACKUPS,
    examples={
        "restore --to '10 minutes ago' --into prod-copy -e prod": (
            "Restore the data as it was 10 minutes ago into a new cluster named prod-copy."
        ),
        "restore --to '2026-12-21 10:30:00Z' --in-place -e prod": (
            "Roll this cluster back to 10:30 UTC on 21 December 2026."
        ),
        "restore --rehearse -e prod": "Test the newest backup.",
    },
    help={
        "to TARGET": "The point to restore to: a time such as '2026-12-21 10:30:00Z' or '10 "
        "minutes ago', latest, an LSN, xid:NUMBER (up to and including that transaction ID), "
        "before:NUMBER (just before that transaction ID), point:NAME (a named restore point) or "
        "backup:LABEL (the end of that backup).",
        "into NAME": "The new cluster's name; select it later with -e NAME.",
        "replace": "With --into: overwrite a cluster that an earlier restore created. pgha stops "
        "it and moves its data aside.",
        "one-node": "With --into: create a single-node cluster, for staging or to test a "
        "migration.",
        "rehearse": "Test that the newest backup can be restored; nothing changes.",
        "in-place": "Restore into the existing cluster. Its current data is moved aside.",
        "life ID": LIFE_HELP,
        "accept-loss": ACCEPT_LOSS_HELP,
        "delete-old-data": "With --in-place: delete the existing data if disk space is too low.",
    },
)
def restore(
    c: Context,
    env: str | None = None,
    to: str | None = None,
    into: str | None = None,
    in_place: bool = False,
    rehearse: bool = False,
    replace: bool = False,
    life: str | None = None,
    accept_loss: bool = False,
    delete_old_data: bool = False,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
    one_node: bool = False,
    repo: str | None = None,
) -> Work:
    """Restore the data to an earlier point in time.

    Point-in-time recovery from the backups. --into creates a new cluster alongside this one, with
    its own containers, networks, directories and backups; this cluster does not change. --in-place
    replaces this cluster's data.
    """
    if one_node and into is None:
        raise Usage("--one-node requires --into NAME.")
    if rehearse and not (
        to or into or in_place or replace or life or accept_loss or delete_old_data
    ):
        return run_operation(lambda cluster, how: cluster.rehearse(dry_run=how.dry_run))
    if rehearse:
        raise Usage("--rehearse tests the latest backup and accepts no other restore flags.")
    if not to or (into is None) != in_place:
        raise Usage("Specify a recovery target with --to, and either --into NAME or --in-place.")
    if in_place and replace:
        raise Usage("--replace cannot be used with --in-place, only with --into.")
    if delete_old_data and not in_place:
        raise Usage("--delete-old-data requires --in-place.")

    def work(cluster: Cluster, how: RunOptions) -> Outcome:
        method = (
            partial(cluster.restore_in_place, to, delete_old_data=delete_old_data)
            if in_place
            else partial(cluster.restore, to, into or "", replace=replace, one_node=one_node)
        )
        return method(life=life, accept_loss=accept_loss, dry_run=how.dry_run, confirm=how.confirm)

    return run_operation(work)


@cluster_task(
    "backups",
    group=Group.BACKUPS,
    examples={
        "backups -e prod": "List the backups.",
        "backups --verify -e prod": "Check the archived WAL.",
    },
    help={
        "key": "Print the public key to authorize on the SFTP server; contacts no host.",
        "life ID": "List an earlier set of backups (backup history). Each init, restore or "
        "upgrade starts a new set; run without this flag to see the IDs.",
        "verify": "Read all archived WAL, and repair it from the nodes; exit code 1 if damage "
        "remains.",
    },
)
def backups(
    c: Context,
    env: str | None = None,
    key: bool = False,
    json: bool = False,
    life: str | None = None,
    verify: bool = False,
    repo: str | None = None,
) -> Work:
    """List the backups and the time span that they cover.

    You can restore to any second between the two times in the last line. The command works even if
    all nodes are lost.

    A "life" is the backup history from one `init`, restore or major upgrade to the next.
    """
    if sum((key, bool(life), verify)) > 1:
        raise Usage("Use only one of --key, --life and --verify.")
    return _print_sftp_key if key else partial(_list_backups, life=life, verify=verify)


def _print_sftp_key(session: Session) -> str:
    with session.cluster() as cluster:
        key = cluster.backup_login()
    session.printer.text("key", key)
    return key


def _list_backups(session: Session, *, life: str | None, verify: bool) -> TaskResult:
    with session.cluster(slow=True) as cluster:
        found = cluster.backups(life=life, verify=verify)
    session.printer.backups(found)
    if verify and not session.printer.caller.as_json:
        read = "No node has a copy of the damaged WAL." if found.faults else "All WAL is readable."
        session.printer.say(read)
    unusable = bool(found.incomplete) and not found.backups
    if unusable and not session.printer.caller.as_json:
        session.printer.say("Next: inv backup --full")
    return TaskResult(found, Failed.exit_code if verify and (found.faults or unusable) else 0)
