"""`backup --expire`: confirm the env file's retention, and delete what it does not keep."""

from __future__ import annotations

import time
from dataclasses import replace

from pgha.cluster.changing import Confirm
from pgha.cluster.connections import ClusterAccess
from pgha.cluster.context import Context
from pgha.cluster.procedures.backup.backups import in_each_repository, list_backups, take_backup
from pgha.cluster.procedures.configuration.image_check import image_release
from pgha.commands.base import Command
from pgha.limits import DOCKER_S
from pgha.messages.advice import AGAIN, Remedy, inv
from pgha.messages.errors import Refused, declined
from pgha.messages.repositories import rename_variables
from pgha.operations.apply.image_release import GUARDED_RETENTION
from pgha.operations.execute import Outcome
from pgha.protocol import old_images
from pgha.protocol.expiry import Retention, plan_expiry
from pgha.protocol.old_images import OldImage
from pgha.protocol.report import CLOCK_SKEW_S
from pgha.provision.backups import repository
from pgha.status.listing import Listing, describe_backups


def expire_backups(context: Context, *, dry_run: bool, confirm: Confirm | None) -> Outcome:
    """See `Cluster.expire_backups`."""
    access = context.access

    def expire() -> Outcome:
        planned = take_backup(context, "due", dry_run=True)
        _require_able_node(access, next(planned.plan.steps).node)
        wanted = repository(access.provision.repository_settings).retention
        found = list_backups(context, None, verify=False)
        loses = _describe_deletions(found, access.topology.cluster, wanted, time.time())
        plan = replace(planned.plan, loses=rename_variables(loses, access.provision.repository))
        if dry_run:
            return replace(planned, plan=plan)
        if not (confirm and confirm(plan)):
            raise declined(plan.loses)
        done = take_backup(context, "due", dry_run=False, confirm=str(wanted))
        return replace(done, plan=replace(done.plan, loses=plan.loses))

    return in_each_repository(context, expire)


def _describe_deletions(found: Listing, cluster: str, wanted: Retention, now: float) -> str:
    present = found.present_stanza(cluster)
    plans = plan_expiry(found.stored, present, wanted, now)
    old = [each for plan in plans for each in plan.remove if each.kind == "full"]
    own = (each for life in found.stored if life.stanza == present for each in life.backups)
    text = f"From now on, BACKUP_REPO keeps only {wanted}."
    if old:
        text += f" These full backups are deleted: {describe_backups(old)}."
    if future := [each for each in own if each.ended > now + CLOCK_SKEW_S]:
        text += f" These are dated in the future, and are deleted: {describe_backups(future)}."
    return text


def _require_able_node(access: ClusterAccess, name: str) -> None:
    """Raise Refused unless the node would delete the backups that this machine lists."""
    if image_release(access, name) < GUARDED_RETENTION:
        message = old_images.describe(f"The image of {name}", "for --expire")
        raise OldImage(message, next=inv("build").then(inv("apply")), unchanged=True)
    clock = access.reach.container(name).run(Command(("date", "+%s")), timeout_s=DOCKER_S)
    if (difference_s := abs(int(clock.stdout) - time.time())) > CLOCK_SKEW_S:
        message = f"The clocks of {name} and this machine differ by {difference_s:.0f} s."
        raise Refused(message, next=Remedy("correct the wrong one").then(AGAIN), unchanged=True)
