"""`apply`, `restart`: the whole cluster changes, node by node."""

from __future__ import annotations

from invoke.context import Context

from pgha.tasks.session import Work, changes
from pgha.tasks.task import cluster_task


@cluster_task("apply")
def apply(
    c: Context,
    env: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
) -> Work:
    """Make the cluster what its env file says.

    Settings, passwords, a new image: what differs is changed, node by node, the primary last.
    --dry-run shows each change and what it costs.
    """
    return changes(lambda cluster, how: cluster.apply(dry_run=how.dry_run, confirm=how.confirm))


@cluster_task("restart", help={"node": "The node to restart (else every node in turn)."})
def restart(
    c: Context,
    env: str | None = None,
    node: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
) -> Work:
    """Restart the nodes in turn, the primary last.

    Before the primary is restarted, a standby takes over from it.
    """
    return changes(
        lambda cluster, how: cluster.restart(node, dry_run=how.dry_run, confirm=how.confirm)
    )
