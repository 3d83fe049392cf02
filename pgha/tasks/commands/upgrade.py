"""The command `upgrade`, which moves the cluster to the next major version of PostgreSQL."""

from __future__ import annotations

from invoke.context import Context

from pgha.messages.errors import Usage
from pgha.tasks.session import Work, run_operation
from pgha.tasks.task import Group, cluster_task


@cluster_task(
    "upgrade",
    group=Group.OPERATE,
    examples={
        "upgrade --rehearse -e prod": "Test the upgrade and estimate the downtime.",
        "upgrade -e prod": "Upgrade to the POSTGRES_VERSION set in the env file.",
    },
    help={
        "rehearse": "Only test the upgrade on a copy, while the cluster keeps serving clients.",
        "by-dump": "Dump and restore all data if pg_upgrade --link cannot work. Adds downtime.",
        "back": "Roll back to the previous version. Asks first if writes would be lost.",
        "trust-owners": "Allow functions owned by non-superusers to run as superuser during the "
        "upgrade (in constraints, indexes or generated columns). Use only if you trust their "
        "owners.",
    },
)
def upgrade(
    c: Context,
    env: str | None = None,
    rehearse: bool = False,
    by_dump: bool = False,
    back: bool = False,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
    trust_owners: bool = False,
) -> Work:
    """Upgrade PostgreSQL to the next major version.

    Set POSTGRES_VERSION and run `build` first. Tests the upgrade, estimates the downtime, and
    asks for confirmation. A failure before clients are readmitted is rolled back automatically.
    """
    if back and (rehearse or by_dump):
        raise Usage("--back reverts an upgrade and cannot be used with --rehearse or --by-dump.")
    if back:
        return run_operation(
            lambda cluster, how: cluster.undo_upgrade(dry_run=how.dry_run, confirm=how.confirm)
        )
    return run_operation(
        lambda cluster, how: cluster.upgrade(
            rehearse=rehearse,
            by_dump=by_dump,
            trust_owners=trust_owners,
            dry_run=how.dry_run,
            confirm=how.confirm,
        )
    )
