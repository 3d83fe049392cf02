"""Decides which backups and WAL a retention deletes.

Pure. A full backup that has left the continuous range is first marked as thinned, and is then
offered only as a single point. Deletions come after all marks, so they can stop anywhere.
"""

from __future__ import annotations

import re
import time
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass

from pgha.protocol.recovery import Backup

DAY_S = 86_400
_DAYS = re.compile(r"^repo1-retention-full=(\d+)$", re.MULTILINE)
_RULES = re.compile(r"^# pgha keeps: monthly=(\d+) yearly=(\d+) expire-lives=(\d)$", re.MULTILINE)


@dataclass(frozen=True)
class Retention:
    """BACKUP_KEEP, BACKUP_KEEP_MONTHLY, BACKUP_KEEP_YEARLY and BACKUP_EXPIRE_LIVES."""

    days: int
    monthly: int = 0
    yearly: int = 0
    expire_lives: bool = False

    @property
    def has_rules(self) -> bool:
        """True if pgBackRest's own retention cannot express it."""
        return self != Retention(self.days)

    @property
    def comment(self) -> str:
        """The line of pgbackrest.conf that has the rules."""
        rules = f"monthly={self.monthly} yearly={self.yearly} expire-lives={self.expire_lives:d}"
        return f"# pgha keeps: {rules}"

    def __str__(self) -> str:
        rules = {"KEEP": self.days, "KEEP_MONTHLY": self.monthly, "KEEP_YEARLY": self.yearly}
        words = [f"BACKUP_{name}={value}" for name, value in rules.items() if value]
        return " ".join(words + ["BACKUP_EXPIRE_LIVES=on"] * self.expire_lives)

    def longer_of(self, other: Retention) -> Retention:
        """Return the retention that keeps what either of the two keeps."""
        return Retention(
            max(self.days, other.days),
            max(self.monthly, other.monthly),
            max(self.yearly, other.yearly),
            self.expire_lives and other.expire_lives,
        )

    @classmethod
    def in_config(cls, text: str) -> Retention | None:
        """Parse the text of pgbackrest.conf; None if it has no retention."""
        days, rules = _DAYS.search(text), _RULES.search(text)
        monthly, yearly, lives = map(int, rules.groups() if rules else (0, 0, 0))
        return cls(int(days[1]), monthly, yearly, bool(lives)) if days else None


@dataclass(frozen=True)
class StoredLife:
    """The backups in one stanza.

    active_at: when its cluster last reported that it was running.
    backups: all backups that pgBackRest lists, oldest first.
    damaged: the labels of those that are known to lack files or WAL.
    """

    stanza: str
    active_at: float
    backups: tuple[Backup, ...]
    damaged: tuple[str, ...] = ()

    @property
    def fulls(self) -> list[Backup]:
        return [each for each in self.backups if each.kind == "full"]


@dataclass(frozen=True)
class Expiry:
    """What to do in one stanza, in the order of the fields.

    thin: the full backups to mark as thinned.
    remove: the backups to delete, newest first.
    continuous: how many of the newest full backups keep all their WAL; 0 deletes the stanza.
    """

    stanza: str
    thin: tuple[Backup, ...]
    remove: tuple[Backup, ...]
    continuous: int


def plan_expiry(
    lives: Sequence[StoredLife], present: str, retention: Retention, now: float
) -> list[Expiry]:
    """Return the work that is due in the stanza `present`, and in those of ended lives."""
    cutoff = now - retention.days * DAY_S
    own = next((life for life in lives if life.stanza == present), None)
    if own is None or not own.fulls:
        return []
    others = [life for life in lives if life is not own]
    base = _newest_full_before(own, cutoff)
    # Without a base the range may need an ancestor's backups, and so may another running cluster.
    in_use = base is None or any(life.active_at > cutoff for life in others)
    ended = others if retention.expire_lives and not in_use else []
    kept = {*_kept_backups((own, *ended), retention, now)}
    first = base or next((each for each in own.fulls if not each.thinned), None)
    plans = [_expiry_before(own, first, kept)] if first and (base or first != own.fulls[0]) else []
    for life in ended:
        # pgBackRest keeps the WAL after the last full backup, so that backup stays with the others.
        last = life.fulls[-1] if kept.intersection(life.fulls) else None
        plans.append(_expiry_before(life, last, kept))
    return plans


def _newest_full_before(life: StoredLife, cutoff: float) -> Backup | None:
    usable = (each for each in life.fulls if not each.thinned and each.label not in life.damaged)
    return max((b for b in usable if b.ended <= cutoff), key=lambda b: b.ended, default=None)


def _expiry_before(life: StoredLife, first: Backup | None, kept: Collection[Backup]) -> Expiry:
    """Return the work that makes the continuous range begin with `first`; None: no range."""
    older = life.backups[: life.backups.index(first)] if first else life.backups
    thin = tuple(each for each in older if each.kind == "full" and not each.thinned)
    remove = tuple(each for each in reversed(older) if each not in kept)
    return Expiry(life.stanza, thin, remove, sum(each not in older for each in life.fulls))


def _kept_backups(
    lives: Sequence[StoredLife], retention: Retention, now: float
) -> Iterator[Backup]:
    """Yield the pinned backups, and the first full backup of the last months and years.

    Only periods that have a backup count, so a pause in the backups deletes nothing. Each life has
    its own first backup, so a drill's does not displace the cluster's. Nor does one that is dated
    after `now`, which is kept. A damaged one may yet be repaired, so it stays beside the first
    intact one.
    """
    yield from (each for life in lives for each in life.fulls if each.pinned or each.ended > now)
    for pattern, count in (("%Y-%m", retention.monthly), ("%Y", retention.yearly)):
        firsts = dict[tuple[str, str, bool], Backup]()
        for life in lives:
            for each in sorted(life.fulls, key=lambda b: b.ended):
                period = time.strftime(pattern, time.gmtime(each.ended))
                if (
                    period <= time.strftime(pattern, time.gmtime(now))
                    and (period, life.stanza, True) not in firsts
                ):
                    intact = not each.failed and each.label not in life.damaged
                    firsts.setdefault((period, life.stanza, intact), each)
        periods = sorted({period for period, *_ in firsts}, reverse=True)[:count]
        yield from (each for (period, *_), each in firsts.items() if period in periods)


def newly_deleted(
    lives: Sequence[StoredLife], present: str, before: Retention, after: Retention, now: float
) -> list[Backup]:
    """Return the full backups that `after` deletes but `before` keeps, oldest first."""

    def deleted(retention: Retention) -> set[Backup]:
        return {b for plan in plan_expiry(lives, present, retention, now) for b in plan.remove}

    found = (each for each in deleted(after) - deleted(before) if each.kind == "full")
    return sorted(found, key=lambda each: each.ended)
