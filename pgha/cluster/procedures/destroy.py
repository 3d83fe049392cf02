"""`destroy`: remove a cluster."""

from __future__ import annotations

from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context
from pgha.operations.execute import Outcome


def destroy(context: Context, *, data: bool, dry_run: bool, confirm: Confirm | None) -> Outcome:
    raise NotImplementedError
