"""`build`, `init`, `start`, `stop`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from invoke.context import Context

from pgha.errors import Usage
from pgha.tasks.passwords import secret_from
from pgha.tasks.session import How, Work, changes
from pgha.tasks.task import cluster_task

if TYPE_CHECKING:
    from pgha.cluster.cluster import Cluster
    from pgha.operations.execute import Outcome

BACKUP = "backup:"


@cluster_task("build", help={"fresh": "Build it anew, with the newest packages."})
def build(
    c: Context,
    env: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
    fresh: bool = False,
) -> Work:
    """Build the image and bring it to every host.

    With DOCKER_HUB_IMAGE=true and a DOCKER_HUB_IMAGE_NAME of your own it is pulled instead.
    An image that is up to date stays as it is,
    unless you ask for a fresh one. `apply` brings it to the nodes.
    """
    return changes(lambda cluster, how: cluster.build(fresh=fresh, dry_run=how.dry_run))


@cluster_task(
    "init",
    help={
        "force": "Move what is there aside, with a time stamp; nothing is deleted.",
        "from": "Copy the roles and databases of this server: postgresql://USER@HOST:PORT/. "
        "backup:CLUSTER takes what BACKUP_REPO has of another cluster.",
        "follow": "Make the nodes standbys of that server, while its applications go on.",
        "take-over": "After --follow: get that server's last writes, and become the cluster.",
        "password-file": "Read that server's password from this file (-: standard input).",
        "life": "With backup:CLUSTER: which of its lives, if several ran side by side.",
        "accept-loss": "With backup:CLUSTER: if WAL is damaged, take the last moment before it.",
    },
)
def init(
    c: Context,
    env: str | None = None,
    force: bool = False,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
    from_: str | None = None,
    password_file: str | None = None,
    follow: bool = False,
    take_over: bool = False,
    life: str | None = None,
    accept_loss: bool = False,
) -> Work:
    """Create the cluster: networks, data, replication, Pgpool-II.

    First it looks for everything that is in the way. If it finds any, nothing is changed.
    -f moves data and configuration of an earlier cluster aside; it refuses while any node runs.
    """
    no_server = from_ is None or from_.startswith(BACKUP)
    if no_server and password_file is not None:
        raise Usage("--password-file is the password of the server that --from names.")
    if no_server and (follow or take_over):
        raise Usage("--follow and --take-over need a server: --from postgresql://USER@HOST:PORT/.")
    if take_over and (follow or force):
        raise Usage("--take-over comes after --follow, in a command of its own and without -f.")
    if (life or accept_loss) and not (from_ or "").startswith(BACKUP):
        raise Usage("--life and --accept-loss go with --from backup:CLUSTER.")
    if from_ == BACKUP:
        raise Usage("--from backup:CLUSTER needs the other cluster's COMPOSE_PROJECT_NAME.")

    def work(cluster: Cluster, how: How) -> Outcome:
        if from_ is None:
            return cluster.init(force=force, dry_run=how.dry_run, confirm=how.confirm)
        if no_server:
            name = from_.removeprefix(BACKUP)
            return cluster.init_from_backup(
                name, force=force, dry_run=how.dry_run, life=life, accept_loss=accept_loss
            )
        password = secret_from(None, password_file, dry_run=how.dry_run) if password_file else None
        if follow:
            return cluster.follow_server(from_, password, force=force, dry_run=how.dry_run)
        if take_over:
            return cluster.take_over(from_, password, dry_run=how.dry_run, confirm=how.confirm)
        return cluster.init_from(
            from_, password, force=force, dry_run=how.dry_run, confirm=how.confirm
        )

    return changes(work)


@cluster_task("start")
def start(
    c: Context,
    env: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
) -> Work:
    """Start the cluster, the last primary first.

    The nodes themselves know which one that was; if it is not certain, this command refuses.
    """
    return changes(lambda cluster, how: cluster.start(dry_run=how.dry_run))


@cluster_task("stop")
def stop(
    c: Context,
    env: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
) -> Work:
    """Stop the cluster: the primary first, then its followers.

    The primary is stopped with a checkpoint, and when it is down the others have all of its WAL.
    """
    return changes(lambda cluster, how: cluster.stop(dry_run=how.dry_run))
