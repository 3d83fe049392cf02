"""`build` and `units`: install the Docker image and the systemd units on the hosts."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from pgha.cluster.context import Context
from pgha.cluster.image_guard import review_built_image
from pgha.cluster.image_history import forget_rejections
from pgha.images.build import build, inspect_host_images
from pgha.images.durability import sync_or_discard
from pgha.images.inputs import image_name
from pgha.images.plan import join_names
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Failed
from pgha.operations.execute import Outcome, StepDone, with_notes
from pgha.operations.units import inspect_units, units
from pgha.provision.local_proxy import GATEWAY, container_name


def build_and_advise(context: Context, *, fresh: bool, retry: bool, dry_run: bool) -> Outcome:
    """Build the image, and advise `apply` if a node's container has another one."""
    if retry and not dry_run:
        context.access.ensure_docker_access()
        with context.changing.locked("build"):
            forget_rejections(context.access, f"{context.by}: build")
    outcome, access = build_image(context, fresh=fresh, dry_run=dry_run), context.access
    if dry_run:
        return outcome
    hosts = inspect_host_images(access.reach, access.settings, access.topology)
    built = {each.image.id for each in hosts if each.image}
    if not any(n.outdated or n.image_id not in ("", *built) for n in access.whole().nodes):
        return outcome
    note = Remedy("The nodes keep their old image until you run ", inv("apply"), ".")
    return with_notes(outcome, *outcome.plan.notes, note)


def build_image(context: Context, *, fresh: bool, dry_run: bool, keep: bool = False) -> Outcome:
    """Build or deliver the image on every host, unless the nodes must not get it."""
    context.access.ensure_docker_access()
    with context.changing.locked_for_all("build", dry_run=dry_run):
        outcome = deliver_image(context, fresh=fresh, dry_run=dry_run, keep=keep)
        notes = review_built_image(context, fresh=fresh) if outcome.done and not keep else ()
    return with_notes(outcome, *notes) if notes else outcome


def deliver_image(context: Context, *, fresh: bool, dry_run: bool, keep: bool = False) -> Outcome:
    """Build or deliver the image on every host, under the cluster's lock."""
    access, changing = context.access, context.changing
    access.ensure_docker_access()
    with changing.locked("build", dry_run=dry_run):
        listener = changing.guarded()
        settings, sudo = access.settings, access.credentials.sudo
        where = access.reach, settings, access.topology, listener, dry_run
        deliver = partial(build, *where, keep=keep, sudo=sudo)
        if not dry_run:
            discard_damaged_images(context)
        outcome = deliver(fresh=fresh)
        # An interrupted delivery may have left damaged layers, which this delivery then reused.
        if outcome.done and discard_damaged_images(context):
            outcome = deliver(fresh=False)
            if hosts := discard_damaged_images(context):
                why = f"The image was damaged again on {join_names(hosts)}."
                raise Failed(why, next=inv("build", fresh=True))
        return outcome


def discard_damaged_images(context: Context) -> list[str]:
    """Flush the image to disk on hosts that do not use it yet, and remove it if it is damaged.

    Returns the hosts on which it was damaged.
    """
    access = context.access
    hosts = sync_or_discard(access.reach, access.topology, image_name(access.settings))
    if hosts:
        context.listener.said(f"Removed a damaged image from {join_names(hosts)}.")
    return hosts


def install_units(context: Context, *, remove: bool, dry_run: bool) -> Outcome:
    """Install or remove the systemd units, under the lock."""
    access, changing = context.access, context.changing
    access.ensure_docker_access()
    with changing.locked("units", dry_run=dry_run):
        if access.can_ask_for_sudo:
            seen = inspect_units(access.reach, access.topology)
            access.ask_for_sudo(h.host for h in seen if h.booted and h.as_root is None)
        return change_units(context, None, remove=remove, dry_run=dry_run)


def update_installed_units(context: Context) -> tuple[StepDone, ...]:
    """Update the units that do not start the proxies yet."""
    access = context.access
    seen = inspect_units(access.reach, access.topology)
    mark = container_name(access.provision, GATEWAY)
    old = [h for h in seen if any(unit.text and mark not in unit.text for _, unit in h.units)]
    if not old:
        return ()
    access.ask_for_sudo(host.host for host in old if host.as_root is None)
    with context.changing.locked("apply"):
        return change_units(context, [host.host for host in old], remove=False, dry_run=False).done


def change_units(
    context: Context, hosts: Sequence[str] | None, *, remove: bool, dry_run: bool
) -> Outcome:
    """Install or remove the systemd units on these hosts (None: all).

    The caller holds the lock.
    """
    access = context.access
    return units(
        access.reach,
        access.provision,
        access.world,
        context.changing.guarded(),
        remove=remove,
        dry_run=dry_run,
        hosts=hosts,
        password=access.credentials.sudo,
    )
