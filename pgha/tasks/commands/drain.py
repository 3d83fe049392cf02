"""The commands `drain` and `reboot`, for host maintenance without stopping the cluster."""

from __future__ import annotations

from invoke.context import Context

from pgha.messages.errors import Usage
from pgha.tasks.session import Work, run_operation
from pgha.tasks.task import Group, cluster_task


@cluster_task(
    "drain",
    group=Group.OPERATE,
    examples={
        "drain db2 --reason 'new disk' -e prod": "Take db2 out of service.",
        "drain db2 --end -e prod": "Return db2 to service.",
    },
    help={
        "node": "The node to take out of service or return to service.",
        "reason TEXT": "A note for other operators, shown by `status`.",
        "end": "Return the node to service.",
    },
)
def drain(
    c: Context,
    node: str,
    env: str | None = None,
    reason: str = "",
    end: bool = False,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
) -> Work:
    """Take a node out for maintenance, or bring it back.

    Switches over if the node is the primary, and stops its services until --end, even across
    reboots. No alert is sent. Refuses if the cluster would stop accepting writes.
    """
    if end and reason:
        raise Usage("--reason cannot be used with --end.")
    if end:
        return run_operation(lambda cluster, how: cluster.end_drain(node, dry_run=how.dry_run))
    return run_operation(
        lambda cluster, how: cluster.drain(
            node, reason=reason, dry_run=how.dry_run, confirm=how.confirm
        )
    )


@cluster_task(
    "reboot",
    group=Group.OPERATE,
    examples={"reboot -e prod": "Reboot every host, for example after a kernel update."},
    help={"cancel": "Cancel an interrupted reboot, skipping the remaining hosts."},
)
def reboot(
    c: Context,
    env: str | None = None,
    cancel: bool = False,
    dry_run: bool = False,
    yes: bool = False,
    json: bool = False,
) -> Work:
    """Reboot the hosts one by one, ending with the primary.

    Drains each node in turn, with a single switchover. Requires systemd, and root or sudo. Asks for
    confirmation. If interrupted, run it again to continue with the remaining hosts.
    """
    if cancel:
        return run_operation(lambda cluster, how: cluster.cancel_reboot(dry_run=how.dry_run))
    return run_operation(
        lambda cluster, how: cluster.reboot(dry_run=how.dry_run, confirm=how.confirm)
    )
