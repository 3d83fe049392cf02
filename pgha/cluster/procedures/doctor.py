"""`doctor`: examine the hosts and the nodes."""

from __future__ import annotations

from dataclasses import replace

from pgha.checks.doctor import checkup
from pgha.checks.examine import examine
from pgha.checks.findings import Checkup
from pgha.cluster.context import Context
from pgha.cluster.env_source import exposures


def doctor(context: Context) -> Checkup:
    """Gather the facts, and judge them."""
    access = context.access
    access.admit()
    provision = context.located()
    facts = examine(access.reach, provision, access.whole(patient=True))
    return checkup(replace(facts, exposures=tuple(exposures(context.settings, context.source))))
