"""Generates the random steps of a test scenario (a story) from a seed."""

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


# WAL replay stops if one of these settings is lower than on the primary that wrote the WAL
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
# Steps that are quick or have many variants are chosen more often. All other kinds have weight 1.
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
    """One step of a story.

    variant: one of the kind's VARIANTS.
    share: a number in [0, 1) that selects a value known only at run time, such as a time within the
        recoverable range.
    """

    kind: Kind
    variant: str = ""
    share: float = 0.5

    def __str__(self) -> str:
        return f"{self.kind.value} ({self.variant})" if self.variant else self.kind.value


@dataclass(frozen=True)
class Story:
    """A named sequence of steps, followed by a final restore.

    share: a number in [0, 1) that selects the final restore's time within the recoverable range.
    restores_ends: also restore to both ends of that range.
    is_brief: leave out what the other stories repeat: the full wait for a lost cluster's silence,
        the copy after a repair, and the restore within the range.
    """

    name: str
    steps: tuple[Step, ...]
    share: float = 0.5
    restores_ends: bool = True
    is_brief: bool = False


def generate_story(seed: int) -> Story:
    """Return the story for a seed; the same seed always gives the same story."""
    dice = random.Random(seed)
    kinds = dice.choices(list(Kind), [WEIGHTS.get(kind, 1) for kind in Kind], k=STEPS)
    steps = (Step(kind, dice.choice(VARIANTS.get(kind, ("",))), dice.random()) for kind in kinds)
    return Story(f"seed-{seed:02}", tuple(steps), dice.random())
