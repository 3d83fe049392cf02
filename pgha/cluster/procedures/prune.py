"""`prune`: what was moved aside, and old images."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta

from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context


@dataclass(frozen=True)
class Pruned:
    """What there is, and what was removed."""


def prune(
    context: Context, older_than: str | timedelta | None, *, dry_run: bool, confirm: Confirm | None
) -> Pruned:
    raise NotImplementedError
