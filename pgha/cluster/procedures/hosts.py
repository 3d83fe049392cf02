"""`build` and `units`: what the hosts need beside the nodes' containers."""

from __future__ import annotations

from pgha.cluster.context import Context
from pgha.images.build import build
from pgha.operations.execute import Outcome
from pgha.operations.units import units


def build_image(context: Context, *, fresh: bool, dry_run: bool) -> Outcome:
    """Give every host the image, under the lock."""
    access, changing = context.access, context.changing
    access.admit()
    with changing.locked("build", dry_run=dry_run):
        listener = changing.guarded()
        return build(access.reach, access.settings, access.topology, listener, dry_run, fresh=fresh)


def install_units(context: Context, *, remove: bool, dry_run: bool) -> Outcome:
    """Install or remove the systemd units, under the lock."""
    access, changing = context.access, context.changing
    access.admit()
    with changing.locked("units", dry_run=dry_run):
        listener = changing.guarded()
        return units(
            access.reach, access.provision, access.world, listener, remove=remove, dry_run=dry_run
        )
