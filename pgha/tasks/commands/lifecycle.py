"""The commands `setup`, `build`, `init`, `start` and `stop`."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from invoke.context import Context

from pgha.messages.errors import Usage
from pgha.tasks.passwords import read_password
from pgha.tasks.session import RunOptions, Work, run_operation
from pgha.tasks.task import Group, cluster_task

if TYPE_CHECKING:
    from pgha.cluster.cluster import Cluster
    from pgha.commands.base import Secret
    from pgha.operations.execute import Outcome

BACKUP_PREFIX = "backup:"
COPY_HELP = {
    "follow": "Keep replicating from the source, as `move.start --physical` does.",
    "password-file FILE": "Read the source's password from this file (-: standard input).",
    "database NAME": "Copy only this database. Repeatable.",
    "schema NAME": "Copy only this schema of each database. Repeatable.",
    "jobs N": "How many tables or indexes to copy at once. Default: one for each CPU, up to 4.",
    "trial": "Copy while the source stays in use, and print the downtime to expect. The next copy "
    "replaces this one.",
    "trust-owners": "Allow functions owned by non-superusers to run as superuser during the "
    "copy (in constraints, indexes or generated columns). Use only if you trust their owners.",
}


def _require_server(source: str | None, **flags: object) -> None:
    """Raise Usage if one of these flags is given without a source server."""
    if source is None or source.startswith(BACKUP_PREFIX):
        for name in (name for name, value in flags.items() if value):
            flag = name.replace("_", "-")
            raise Usage(f"--{flag} needs a server: --from postgresql://USER@HOST:PORT/.")


def parse_jobs(text: str | int | None) -> int:
    if text is not None and not (str(text).isdecimal() and int(text)):
        raise Usage("--jobs must be a positive number.")
    return int(text or 0)


def source_password(file: str | None) -> Secret | None:
    # Even a dry run connects to the source.
    return read_password(None, file, dry_run=False) if file else None


@cluster_task(
    "setup",
    group=Group.SETUP,
    examples={
        "setup -e prod": "Install Docker, build the image, create the cluster and systemd units.",
        "setup --to latest -e prod": "Recover the cluster on new hosts, from its backups.",
        "setup --dry-run -e prod": "Check the hosts, and show what is missing.",
        "setup --from postgresql://app@old/ --password-file pw -e prod": "Also copy a server.",
    },
    repeatable=("database", "schema"),
    help={
        "from SOURCE": "Copy the roles and databases of the server postgresql://USER@HOST:PORT/. "
        "With backup:CLUSTER, restore another cluster's backups, as for a practice recovery.",
        "to TARGET": "Recover the lost cluster from its backups: latest, or any target of "
        "`restore`.",
        "life ID": "With --to: which backup history to restore.",
        "accept-loss": "With --to: if WAL is missing or damaged, restore up to the gap.",
        **COPY_HELP,
    },
)
def setup(
    c: Context,
    env: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
    from_: str | None = None,
    password_file: str | None = None,
    follow: bool = False,
    database: list[str] | None = None,
    schema: list[str] | None = None,
    jobs: str | None = None,
    trial: bool = False,
    trust_owners: bool = False,
    to: str | None = None,
    life: str | None = None,
    accept_loss: bool = False,
    repo: str | None = None,
) -> Work:
    """Turn fresh hosts into a cluster that starts at boot.

    Checks every host, and asks before it installs Docker from the packages of Debian or Ubuntu;
    that needs root or sudo. Then it runs `build`, `init` and `units` as needed. An existing cluster
    is started if it is stopped. If the env file lists other nodes, `setup` runs `apply`. With
    --from, it inspects the source server before it installs anything.
    """
    _require_server(from_, password_file=password_file, follow=follow, trust_owners=trust_owners)
    _require_server(from_, database=database, schema=schema, jobs=jobs, trial=trial)
    count, is_copy = parse_jobs(jobs), (from_ or "").startswith(BACKUP_PREFIX)
    if to and from_ and not is_copy:
        raise Usage("--to restores a backup, so it cannot be used with a server in --from.")
    if (life or accept_loss or repo) and not (to or is_copy):
        raise Usage("--life, --accept-loss and --repo are restore options. Add --to latest.")

    def work(cluster: Cluster, how: RunOptions) -> Outcome:
        if to or is_copy:
            return cluster.setup_from_backup(
                to or "latest",
                name=from_ and from_.removeprefix(BACKUP_PREFIX),
                life=life,
                accept_loss=accept_loss,
                dry_run=how.dry_run,
                confirm=how.confirm,
            )
        if from_ is None:
            return cluster.setup(dry_run=how.dry_run, confirm=how.confirm)
        return cluster.setup_from(
            from_,
            source_password(password_file),
            follow=follow,
            databases=database or (),
            schemas=schema or (),
            jobs=count,
            trial=trial,
            trust_owners=trust_owners,
            dry_run=how.dry_run,
            confirm=how.confirm,
        )

    return run_operation(work)


@cluster_task(
    "build",
    group=Group.SETUP,
    examples={
        "build -e prod": "Build the image if it is out of date.",
        "build --fresh -e prod": "Rebuild with the newest packages; deploy the image with `apply`.",
    },
    help={
        "fresh": "Rebuild the image with the latest packages.",
        "retry": "Forget which images were rejected.",
    },
)
def build(
    c: Context,
    env: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
    fresh: bool = False,
    retry: bool = False,
) -> Work:
    """Build the Docker image and copy it to every host.

    An up-to-date image is not rebuilt unless you use --fresh. With DOCKER_HUB_IMAGE=true and a
    DOCKER_HUB_IMAGE_NAME of your own, the image is pulled instead. Running nodes keep their image
    until `apply`. For security updates, use `update`.
    """
    return run_operation(
        lambda cluster, how: cluster.build(fresh=fresh, retry=retry, dry_run=how.dry_run)
    )


@cluster_task(
    "init",
    group=Group.SETUP,
    examples={
        "init -e prod": "Create an empty cluster.",
        "init --from postgresql://admin@old:5432/ --password-file pw -e prod": (
            "Create a cluster from a copy of another server."
        ),
    },
    repeatable=("database", "schema"),
    help={
        "force": "Move an earlier cluster's data and configuration aside, with a timestamp;"
        " nothing is deleted. Refused while a node is running.",
        "from SOURCE": "Copy the roles and databases of the server postgresql://USER@HOST:PORT/. "
        "With backup:CLUSTER, restore that cluster's backups from BACKUP_REPO.",
        **COPY_HELP,
        "take-over": "An alias of `move.finish`.",
        "abandon": "An alias of `move.cancel`.",
        "life ID": "With --from backup:CLUSTER: which backup history to restore. `backups` "
        "lists the IDs.",
        "accept-loss": "With --from backup:CLUSTER: if WAL is damaged, restore up to the damage.",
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
    trust_owners: bool = False,
    database: list[str] | None = None,
    schema: list[str] | None = None,
    jobs: str | None = None,
    trial: bool = False,
    abandon: bool = False,
    repo: str | None = None,
) -> Work:
    """Create the cluster and start it.

    Creates networks, data directories, replication and Pgpool-II. It checks every host first, and
    changes nothing if a check fails.
    """
    no_server = from_ is None or from_.startswith(BACKUP_PREFIX)
    _require_server(from_, password_file=password_file, follow=follow, take_over=take_over)
    _require_server(from_, trust_owners=trust_owners, abandon=abandon)
    _require_server(from_, database=database, schema=schema, jobs=jobs, trial=trial)
    count = parse_jobs(jobs)
    if abandon and (follow or take_over or force or trial):
        raise Usage("--abandon is a separate step. Run it with --from alone.")
    if trial and (follow or take_over):
        raise Usage("--trial measures a copy by dump. Omit it with --follow and --take-over.")
    if take_over and (follow or force):
        raise Usage("--take-over is a separate, later step. Run it without --force or --follow.")
    if (life or accept_loss) and not (from_ or "").startswith(BACKUP_PREFIX):
        raise Usage("--life and --accept-loss are restore options. Add --from backup:CLUSTER.")
    if from_ == BACKUP_PREFIX:
        raise Usage(
            "In --from backup:CLUSTER, CLUSTER must be the source cluster's name (its "
            "COMPOSE_PROJECT_NAME)."
        )

    def work(cluster: Cluster, how: RunOptions) -> Outcome:
        if from_ is None:
            return cluster.init(force=force, dry_run=how.dry_run, confirm=how.confirm)
        if no_server:
            name = from_.removeprefix(BACKUP_PREFIX)
            return cluster.init_from_backup(
                name, force=force, dry_run=how.dry_run, life=life, accept_loss=accept_loss
            )
        password = source_password(password_file)
        if abandon:
            return cluster.abandon_move(from_, password, dry_run=how.dry_run)
        if take_over:
            return cluster.take_over(
                from_, password, trust_owners=trust_owners, dry_run=how.dry_run, confirm=how.confirm
            )
        copy = cluster.follow_server if follow else partial(cluster.init_from, trial=trial)
        return copy(
            from_,
            password,
            trust_owners=trust_owners,
            force=force,
            dry_run=how.dry_run,
            confirm=how.confirm,
            databases=database or (),
            schemas=schema or (),
            jobs=count,
        )

    return run_operation(work)


@cluster_task("start", group=Group.OPERATE, examples={"start -e prod": "Start every node."})
def start(
    c: Context, env: str | None = None, dry_run: bool = False, yes: bool = False, json: bool = False
) -> Work:
    """Start a stopped cluster.

    The most recent primary starts first. The command refuses if the nodes cannot determine which
    node that was.
    """
    return run_operation(lambda cluster, how: cluster.start(dry_run=how.dry_run))


@cluster_task(
    "stop", group=Group.OPERATE, examples={"stop -e prod": "Stop every node; the data is kept."}
)
def stop(
    c: Context, env: str | None = None, dry_run: bool = False, yes: bool = False, json: bool = False
) -> Work:
    """Stop the cluster cleanly.

    The primary stops first, with a checkpoint, so that the other nodes have all of its WAL.
    """
    return run_operation(lambda cluster, how: cluster.stop(dry_run=how.dry_run))
