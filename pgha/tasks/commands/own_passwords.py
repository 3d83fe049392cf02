"""`passwords`, for the cluster's own roles."""

from __future__ import annotations

from invoke.context import Context

from pgha.tasks.session import Work, changes
from pgha.tasks.task import cluster_task


@cluster_task("passwords")
def passwords(
    c: Context,
    env: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
) -> Work:
    """Replace the cluster's passwords that are still the default.

    POSTGRES_PASSWORD, REPLICATION_PASSWORD and PCP_PASSWORD get random values in the env file if
    they are still the default. If the cluster exists, it gets the passwords of the file, also those
    that you have changed there yourself.
    """
    return changes(lambda cluster, how: cluster.passwords(dry_run=how.dry_run))
