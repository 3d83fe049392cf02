"""`pause` and `resume`: suspend automatic failover, and enable it again."""

from __future__ import annotations

from datetime import timedelta
from functools import partial

from pgha.cluster.context import Context
from pgha.operations import policies
from pgha.operations.execute import Outcome
from pgha.operations.maintenance import pause as planning


def pause(context: Context, duration: str | timedelta, reason: str, *, dry_run: bool) -> Outcome:
    """Pause automatic failover.

    Raises Usage for an invalid duration, before contacting any host.
    """
    for_s, line = planning.parse_pause_duration(duration), planning.normalize_reason(reason)
    plan = partial(planning.pause, for_s=for_s, by=context.by, reason=line)
    return context.changing.change(policies.PAUSE, plan, dry_run=dry_run, hold=False)


def resume(context: Context, *, dry_run: bool) -> Outcome:
    """End a pause of automatic failover."""
    return context.changing.change(policies.RESUME, planning.resume, dry_run=dry_run, hold=False)
