"""`upgrade`: the next major version of PostgreSQL."""

from __future__ import annotations

from invoke.context import Context

from pgha.errors import Usage
from pgha.tasks.session import Work, changes
from pgha.tasks.task import Group, cluster_task


@cluster_task(
    "upgrade",
    group=Group.OPERATE,
    examples={
        "upgrade --rehearse -e prod": "Find out whether it works, and how long clients would wait.",
        "upgrade -e prod": "Upgrade to the POSTGRES_VERSION of the env file.",
    },
    help={
        "rehearse": "Upgrade a copy while clients work, and end there.",
        "by-dump": "Dump and restore all data, where links cannot work. Clients wait for that.",
        "back": "Return to the version before. It asks if writes would be lost.",
        "trust-owners": "Continue although constraints, indexes or generated columns may "
        "run code of other roles as the superuser.",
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

    Set POSTGRES_VERSION and type `inv build` first. It rehearses, says how long clients will wait,
    and asks. Until clients are let in again, a failure returns to the old version by itself.
    """
    if back and (rehearse or by_dump):
        raise Usage("--back does not go with --rehearse or --by-dump.")
    if back:
        return changes(
            lambda cluster, how: cluster.undo_upgrade(dry_run=how.dry_run, confirm=how.confirm)
        )
    return changes(
        lambda cluster, how: cluster.upgrade(
            rehearse=rehearse,
            by_dump=by_dump,
            trust_owners=trust_owners,
            dry_run=how.dry_run,
            confirm=how.confirm,
        )
    )
