"""Draw the steps of a story from a seed. Pure."""

from __future__ import annotations

import random
from dataclasses import dataclass
from enum import Enum

SEEDS = range(1, 21)
STEPS = 10


class Kind(Enum):
    WRITE = "write"
    SWITCHOVER = "switchover"
    KILL = "kill"
    RAISE_LIMIT = "raise a limit"
    BACK_UP = "back up"
    RESTORE_BESIDE = "restore beside"
    RESTORE_IN_PLACE = "restore in place"
    LOSE_ALL = "restore after losing all"
    DRILL = "drill"
    INIT_ANEW = "init -f"
    REPOSITORY_AWAY = "repository away"
    DAMAGE = "damage a file"


# A replay stops if one of these is lower than it was on the primary that wrote the WAL
# (PostgreSQL 17, "Hot Standby", "Administrator's Overview").
LIMITS = (
    "max_connections",
    "max_locks_per_transaction",
    "max_prepared_transactions",
    "max_wal_senders",
    "max_worker_processes",
)
TARGETS = ("latest", "a time")
VARIANTS = {
    Kind.KILL: ("primary", "standby", "witness"),
    Kind.RAISE_LIMIT: LIMITS,
    Kind.BACK_UP: ("--full", "--incremental"),
    Kind.RESTORE_BESIDE: TARGETS,
    Kind.RESTORE_IN_PLACE: TARGETS,
    Kind.LOSE_ALL: TARGETS,
    Kind.REPOSITORY_AWAY: ("unreadable", "read-only"),
    Kind.DAMAGE: ("repaired", "beyond repair", "loss accepted", "hosts lost"),
}
# All others weigh 1. More often come the steps that take seconds, and those with many variants.
WEIGHTS = {
    Kind.WRITE: 3,
    Kind.BACK_UP: 3,
    Kind.SWITCHOVER: 2,
    Kind.KILL: 2,
    Kind.RAISE_LIMIT: 3,
    Kind.DAMAGE: 2,
}


@dataclass(frozen=True)
class Step:
    """variant: one of the kind's VARIANTS. share: from 0 to below 1; it picks what is known only
    when the step runs, such as a moment in the printed range."""

    kind: Kind
    variant: str = ""
    share: float = 0.5

    def __str__(self) -> str:
        return f"{self.kind.value} ({self.variant})" if self.variant else self.kind.value


@dataclass(frozen=True)
class Story:
    """share: picks the moment that is restored at the end, between the ends of the range."""

    name: str
    steps: tuple[Step, ...]
    share: float = 0.5


def draw(seed: int) -> Story:
    """Return the story of a seed; it is the same each time."""
    dice = random.Random(seed)
    kinds = dice.choices(list(Kind), [WEIGHTS.get(kind, 1) for kind in Kind], k=STEPS)
    steps = (Step(kind, dice.choice(VARIANTS.get(kind, ("",))), dice.random()) for kind in kinds)
    return Story(f"seed-{seed:02}", tuple(steps), dice.random())
