"""The commands `destroy` and `prune`, which delete a cluster or its old data."""

from __future__ import annotations

from typing import TYPE_CHECKING

from invoke.context import Context

from pgha.messages.errors import NOTHING_CHANGED
from pgha.messages.shown import format_size
from pgha.tasks.session import Session, TaskResult, Work, run_operation
from pgha.tasks.task import Group, cluster_task
from pgha.tasks.terminal import print_table, rich_console

if TYPE_CHECKING:
    from pgha.cluster.procedures.provision.prune import Pruned


@cluster_task(
    "destroy",
    group=Group.CLEAN_UP,
    examples={
        "destroy -e prod": "Remove containers, systemd units and networks, but keep the data.",
        "destroy --data -e prod": "Delete the data too.",
    },
    help={"data": "Also delete the nodes' directories; confirm by typing the cluster's name."},
)
def destroy(
    c: Context,
    env: str | None = None,
    data: bool = False,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
) -> Work:
    """Remove the cluster from its hosts.

    Asks before stopping a running cluster, and uploads the latest WAL to BACKUP_REPO first. Without
    --data, `setup` brings the same cluster back. The backups, the env file, the image and the Swarm
    are always kept, as is any network that another container uses.
    """
    return run_operation(
        lambda cluster, how: cluster.destroy(data=data, dry_run=how.dry_run, confirm=how.confirm)
    )


@cluster_task(
    "prune",
    group=Group.CLEAN_UP,
    examples={
        "prune -e prod": "Show the disk space used by old data and images.",
        "prune --older-than 30d -e prod": "Delete old data and images older than 30 days.",
    },
    help={"older-than AGE": "Minimum age of data and images to delete: 90min, 12h, 30d, 2w, 0d."},
)
def prune(
    c: Context,
    env: str | None = None,
    older_than: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
) -> Work:
    """Show or delete old data directories and old images.

    Without --older-than it only lists them. It keeps images that are tagged or used by a container,
    and the files of a node whose restore or recovery is not finished.
    """

    def work(session: Session) -> TaskResult:
        with session.cluster() as cluster:
            pruned = cluster.prune(
                older_than, dry_run=session.dry_run, confirm=session.options.confirm
            )
        session.printer.stop_progress()
        if session.printer.caller.as_json:
            document = pruned.as_dict()
            document["unseen"] = [session.printer.caller.typed(line) for line in pruned.unseen]
            session.printer.document({**document, "dry_run": session.dry_run})
        else:
            _print_prune_result(session, pruned, older_than)
        return TaskResult(pruned, 1 if pruned.unseen else 0)

    return work


def _print_prune_result(session: Session, pruned: Pruned, older_than: str | None) -> None:
    from pgha.operations.cleanup.prune import format_total_size

    if pruned.found:
        _print_leftovers(session, pruned)
    if not pruned.found:
        last = "Found no old data directories or images to delete."
    elif older_than is None:
        last = (
            f"Total: {format_total_size(pruned.found)}. To delete older items: inv prune "
            "--older-than 30d"
        )
    elif not pruned.removed:
        last = f"No unused data directories or images are older than {older_than}."
    elif session.dry_run:
        last = f"This would free {format_total_size(pruned.removed)}. {NOTHING_CHANGED}"
    else:
        last = f"Freed {format_total_size(pruned.removed)}."
    for line in (*pruned.unseen, last):
        session.printer.say(line)


def _print_leftovers(session: Session, pruned: Pruned) -> None:

    from pgha.operations.cleanup.prune import IMAGE

    rows = []
    gone = "would be deleted" if session.dry_run else "deleted"
    for each in pruned.found:
        what = (
            f"image {each.name.removeprefix('sha256:')[:12]}" if each.kind == IMAGE else each.name
        )
        fate = gone if each in pruned.removed else each.kept and f"kept: {each.kept}"
        words = (
            each.host,
            f"{each.since:%Y-%m-%d %H:%M}",
            format_size(each.size_bytes),
            what,
            fate,
        )
        rows.append(words)
    print_table(
        ("host", "since (UTC)", "size", "item", ""), rows, rich_console(session.printer.out)
    )
