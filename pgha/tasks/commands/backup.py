"""`backup`, `backups`: the database as it was at any second."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from invoke.context import Context

from pgha.errors import Failed, Usage
from pgha.tasks.session import How, Session, Work, changes
from pgha.tasks.task import cluster_task

if TYPE_CHECKING:
    from pgha.cluster.cluster import Cluster
    from pgha.operations.execute import Outcome

LIFE = "Which of the lives that `backups` lists, if not the present one."
ACCEPT_LOSS = "If WAL is missing or damaged, restore the last moment before it."


@cluster_task(
    "backup",
    help={
        "full": "Copy everything, also where an incremental backup would do.",
        "incremental": "Copy what changed, also where a full backup is due.",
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
) -> Work:
    """Make a backup now, of a standby if there is one.

    It is a full one if the last full backup is older than a week, else an incremental one. Ctrl-C
    ends this command; the node goes on with the backup.
    """
    if full and incremental:
        raise Usage("A backup is full or incremental: use one of the two flags.")
    kind = "full" if full else "incr" if incremental else "due"
    return changes(lambda cluster, how: cluster.backup(kind, dry_run=how.dry_run))


@cluster_task(
    "restore",
    help={
        "to": "A time with its zone, such as '2026-12-21 10:30:00Z', or '10 minutes ago'; or"
        " latest, an LSN, xid:NUMBER or point:NAME.",
        "into": "The new cluster's name; its commands then take -e NAME.",
        "replace": "With --into: stop the earlier copy of that name, move its data aside, and"
        " restore anew.",
        "rehearse": "Try whether the newest backup can be restored; nothing changes.",
        "in-place": "Restore this cluster itself, with its present data moved aside.",
        "life": LIFE,
        "accept-loss": ACCEPT_LOSS,
        "delete-old-data": "With --in-place: delete the present data if there is no room for both.",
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
) -> Work:
    """Make a new cluster from the backups, as this one was.

    It runs beside this one, with containers, networks and directories of its own, and its backups
    go on under its own name. Nothing of this cluster changes, unless you say --in-place.
    """
    if rehearse and not (
        to or into or in_place or replace or life or accept_loss or delete_old_data
    ):
        return changes(lambda cluster, how: cluster.rehearse(dry_run=how.dry_run))
    if rehearse:
        raise Usage("--rehearse tries the newest backup, and takes no other flag of a restore.")
    if not to or (into is None) != in_place:
        raise Usage(
            "Say which time (--to), and what the new cluster is called (--into), or --in-place."
        )
    if in_place and replace:
        raise Usage("--replace is for a copy that --into made, and does not go with --in-place.")
    if delete_old_data and not in_place:
        raise Usage("--delete-old-data makes room for --in-place; a copy deletes nothing.")

    def work(cluster: Cluster, how: How) -> Outcome:
        method = (
            partial(cluster.restore_in_place, to, delete_old_data=delete_old_data)
            if in_place
            else partial(cluster.restore, to, into or "", replace=replace)
        )
        return method(life=life, accept_loss=accept_loss, dry_run=how.dry_run, confirm=how.confirm)

    return changes(work)


@cluster_task(
    "backups",
    help={
        "key": "Print the key that an SFTP server has to let in; no host is contacted.",
        "life": "Show the backups of that life, and not of the present one.",
        "verify": "Read all WAL back, and repair it from the nodes; exit 1 if some stays damaged.",
    },
)
def backups(
    c: Context,
    env: str | None = None,
    key: bool = False,
    json: bool = False,
    life: str | None = None,
    verify: bool = False,
) -> Work:
    """List the backups, and what time can be restored.

    Any second between the two times in the last line can be. It also works when no node is left.
    """
    if sum((key, bool(life), verify)) > 1:
        raise Usage("Use one of --key, --life and --verify.")
    return _key if key else partial(_backups, life=life, verify=verify)


def _key(session: Session) -> int:
    with session.cluster() as cluster:
        session.printer.text("key", cluster.backup_login())
    return 0


def _backups(session: Session, *, life: str | None, verify: bool) -> int:
    with session.cluster() as cluster:
        found = cluster.backups(life=life, verify=verify)
    session.printer.backups(found)
    if verify and not session.printer.caller.as_json:
        read = "Some WAL stays damaged: no node has it." if found.faults else "All WAL can be read."
        session.printer.say(read)
    return Failed.exit_code if verify and found.faults else 0
