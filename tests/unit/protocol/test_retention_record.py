"""Two repositories under mistakes, older versions, wrong clocks and damage.

The oracle knows the true time. A backup that the last confirmed retention keeps may be deleted only
after a confirmation, or after a lower retention was announced for a week. One limit: a clock
that was ahead for BACKUP_KEEP days looks like a correct one after a long shutdown, and is believed.
"""

import json
import random
from dataclasses import replace

import pytest

from pgha.protocol.expiry import DAY_S, Retention, plan_expiry
from pgha.protocol.report import from_json, to_json
from pgha.protocol.retention_record import (
    KEEP_ALL,
    RetentionRecord,
    advanced,
    first_record,
    guarded_expiry,
)
from tests.unit.protocol.test_expiry import START, Stanza, daily_life, month_of, random_retention

TURNS_PER_DAY = 12


def promised(backups, retention, now):
    """Return the labels of the backups that a retention keeps, as the manual describes it."""
    cutoff = now - retention.days * DAY_S
    fulls = [b for b in backups if b.kind == "full"]
    base = max((b.ended for b in fulls if b.ended <= cutoff and not b.thinned), default=0)
    kept = {b.label for b in backups if b.pinned or (b.ended >= base and not b.thinned)}
    for size, count in ((2, retention.monthly), (1, retention.yearly)):
        for period in sorted({month_of(b)[:size] for b in fulls}, reverse=True)[:count]:
            kept.add(min(b.label for b in fulls if month_of(b)[:size] == period))
    return kept


class Repository:
    """A repository that an earlier version has filled, and what its operator has agreed to."""

    def __init__(self, rng, days, expiry):
        self.configured = self.agreed = random_retention(rng)
        self.own, self.expiry = daily_life(days, self.configured), expiry
        self.record = first_record(self.own.stored(), self.configured, START + days * DAY_S)
        self.damaged = set()
        self.announced, self.turns, self.deleted, self.days_ahead = None, 0, 0, 0

    def run(self, clock, *, alerts_work):
        self.record = advanced(self.record, self.configured, clock, alerts_work=alerts_work)
        self.agreed = self.agreed.longer_of(self.configured)
        self.turns = self.turns + alerts_work if self.announced == self.configured else 0
        if self.turns >= 7 * TURNS_PER_DAY:
            self.agreed = self.configured
        self.announced = self.record.lower

    def confirm(self, now):
        self.agreed, self.record = self.configured, RetentionRecord(self.configured, ((0.0, now),))
        self.own.backups = [b for b in self.own.backups if b.ended <= now]
        self.days_ahead = 0

    def back_up(self, day, error_days, *, expires):
        self.days_ahead += error_days > 0
        if any(b.ended >= START + (day + error_days) * DAY_S for b in self.own.backups):
            return  # pgBackRest refuses.
        self.own.back_up(day + error_days)
        if expires:
            self.expire(START + day * DAY_S, START + (day + error_days) * DAY_S)

    def expire(self, now, clock):
        now = clock if self.days_ahead > self.agreed.days else now
        dated = [b for b in self.own.backups if b.ended <= now]
        kept = promised(dated, self.agreed, now)
        intact = [b for b in dated if b.label.partition("_")[0] not in self.damaged]
        kept |= promised(intact, Retention(self.agreed.days), now)
        stored = replace(self.own.stored(), damaged=tuple(self.damaged))
        for plan in self.expiry(self, stored, clock):
            assert not kept & {b.label for b in plan.remove}, "a promised backup was deleted"
            self.deleted += len(plan.remove)
            list(self.own.steps(plan, {}))


def story(seed, expiry):
    rng = random.Random(seed)
    first, second = both = [Repository(rng, 100, expiry) for _ in range(2)]
    until, error_days = dict.fromkeys(("clock", "old image", "stopped", "no alerts"), 0), 0
    for day in range(100, 600):
        for name in (name for name in until if rng.random() < 0.008):
            until[name] = day + rng.choice((1, 3, 20))
            error_days = rng.choice((-9000, 30, 400, 4000)) if name == "clock" else error_days
        wrong, old, stopped, silent = (day < end for end in until.values())
        if rng.random() < 0.005:  # The two sets of variables are mixed up.
            first.configured, second.configured = second.configured, first.configured
        for each in () if stopped else both:
            if rng.random() < 0.02:  # Another env file is applied.
                each.configured = random_retention(rng)
            if rng.random() < 0.02 and each.own.backups:
                each.damaged.add(rng.choice(each.own.stored().fulls).label)
            if rng.random() < 0.02 and not (wrong or old):
                each.confirm(START + day * DAY_S)
            for turn in () if old else range(1 - TURNS_PER_DAY, 1):
                clock = START + (day + error_days * wrong) * DAY_S + turn * DAY_S // TURNS_PER_DAY
                each.run(clock, alerts_work=not silent)
            each.back_up(day, error_days * wrong, expires=not old)
    return both


@pytest.mark.parametrize("seed", range(16))
def test_no_promised_backup_is_deleted_without_a_confirmation_or_a_weeks_notice(seed):
    for each in story(seed, lambda it, life, clock: guarded_expiry([life], "0", it.record, clock)):
        assert each.deleted
        assert (
            from_json(json.loads(json.dumps(to_json(each.record))), RetentionRecord) == each.record
        )


@pytest.mark.parametrize("retention_of", [lambda it: it.configured, lambda it: it.record.confirmed])
def test_the_oracle_notices_an_expiry_that_trusts_the_env_file_or_the_clock(retention_of):
    with pytest.raises(AssertionError, match="a promised backup was deleted"):
        story(0, lambda it, life, clock: plan_expiry([life], "0", retention_of(it), clock))


def test_a_lower_retention_takes_effect_after_a_week():
    record, hours = first_record(Stanza("0").stored(), Retention(365), START), 0
    while (record := advanced(record, Retention(14), START + hours * 3600)).lower:
        hours += 1
    assert (hours, record.confirmed) == (7 * 24, Retention(14))


@pytest.mark.parametrize("before", [Retention(365), Retention(14, 12)])
def test_without_a_record_the_backups_show_that_a_higher_retention_was_in_effect(before):
    life, now = daily_life(100, before).stored(), START + 100 * DAY_S
    assert first_record(life, before, now).confirmed == before
    assert first_record(life, Retention(14), now).confirmed == KEEP_ALL
