"""The repository's record of the retention in effect, which guards every deletion of backups.

Pure. A higher retention takes effect at once; a lower one after a confirmation, or after a week of
announcements. Only time in which the cluster kept this record counts, for that week and for the age
of a backup. So neither a clock that jumps nor a long shutdown deletes anything.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from pgha.protocol.expiry import DAY_S, Expiry, Retention, StoredLife, plan_expiry

NOTICE_S = 7 * DAY_S
# The record is updated this often, and a longer interval than MAX_STEP_S does not count.
UPDATE_EVERY_S, MAX_STEP_S = 1800.0, 7200.0
MAX_PERIODS = 1000
# The retention in effect if the last confirmed one is unknown.
KEEP_ALL = Retention(9_999_999)
Periods = tuple[tuple[float, float], ...]


@dataclass(frozen=True)
class RetentionRecord:
    """The contents of retention.json.

    confirmed: the retention in effect.
    running: the periods in which the cluster ran, in seconds since 1970, in order.
    lower: the configured retention, if it keeps less.
    announced_s: how long `lower` has been announced.
    """

    confirmed: Retention
    running: Periods
    lower: Retention | None = None
    announced_s: float = 0.0


def first_record(life: StoredLife, configured: Retention, now: float) -> RetentionRecord:
    """Return the record for a repository that has none, such as one of an earlier version.

    If `configured` would have deleted something at the last backup, a higher one was in effect.
    """
    last = min(now, max((each.ended for each in life.backups), default=now))
    deletes = any(
        plan.remove or plan.thin for plan in plan_expiry([life], life.stanza, configured, last)
    )
    return RetentionRecord(KEEP_ALL if deletes else configured, ((0.0, last),))


def raised(record: RetentionRecord, configured: Retention) -> RetentionRecord:
    """Return the record that also keeps what `configured` keeps."""
    higher = record.confirmed.longer_of(configured)
    return record if higher == record.confirmed else RetentionRecord(higher, record.running)


def advanced(
    record: RetentionRecord, configured: Retention, now: float, *, alerts_work: bool = True
) -> RetentionRecord:
    """Return the record after the uploading node has run with `configured` until `now`."""
    record = raised(record, configured)
    lower = None if record.confirmed == configured else configured
    is_current = any(begin <= now < end + UPDATE_EVERY_S for begin, end in record.running)
    if is_current and lower == record.lower:
        return record
    running, added_s = _extended(record.running, now)
    announced_s = record.announced_s + added_s * alerts_work if lower == record.lower else 0.0
    if lower is None or announced_s >= NOTICE_S:
        return RetentionRecord(configured, running)
    return RetentionRecord(record.confirmed, running, lower, announced_s)


def _extended(periods: Periods, now: float) -> tuple[Periods, float]:
    """Return the periods that include `now`, and the time that this has added."""
    *earlier, (begin, end) = [each for each in periods if each[0] <= now] or [(now, now)]
    continues = now - end <= MAX_STEP_S
    current = [(begin, max(end, now))] if continues else [(begin, end), (now, now)]
    found = [*earlier, *current, *(each for each in periods if each[0] > now)]
    if len(found) > MAX_PERIODS:
        found[:2] = [(found[0][0], found[1][1])]
    return tuple(found), max(0.0, now - end) * continues


def guarded_expiry(
    lives: Sequence[StoredLife], present: str, record: RetentionRecord, now: float
) -> list[Expiry]:
    """Return the deletions that the record permits."""
    kept_s = left_s = float(record.confirmed.days * DAY_S)
    for begin, end in reversed(record.running):
        length_s = max(0.0, min(end, now) - begin)
        if length_s >= left_s:
            return plan_expiry(lives, present, record.confirmed, min(end, now) - left_s + kept_s)
        left_s -= length_s
    return []
