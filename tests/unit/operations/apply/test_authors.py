"""`apply` reads from the journal who set a value, also one that is or was empty."""

from datetime import UTC, datetime

import pytest

from pgha.history.journal import By, Entry
from pgha.operations.apply.authors import journal_text, with_authors
from pgha.operations.change import Change, Cost
from pgha.operations.plan import Plan


def changing(now, will_be):
    return Plan("Apply", changes=(Change("BACKUP_AT", now, will_be, Cost.RELOAD, ("node-0",)),))


def test_the_journal_shows_an_empty_value_as_the_plan_does():
    assert journal_text(changing("", "02:30")) == "Apply: BACKUP_AT from - to 02:30"
    assert journal_text(changing("02:30", "")) == "Apply: BACKUP_AT from 02:30 to -"


@pytest.mark.parametrize(("old", "new"), [("", "02:30"), ("02:30", ""), ("01:00", "02:30")])
@pytest.mark.parametrize("written_by", ["this release", "0.6.0"])
def test_setting_a_colleagues_value_back_needs_confirmation(old, new, written_by):
    text = journal_text(changing(old, new))
    if written_by == "0.6.0":
        text = f"Apply: BACKUP_AT from {old} to {new}"
    at, by = datetime(2027, 1, 1, tzinfo=UTC), By.of("ann@laptop: apply")
    entries = [Entry("node-0", 0, at, by, event="applied", fields={"text": text})]
    (effect,) = with_authors(changing(new, old), entries, "bob@desk").effects
    assert f"ann@laptop set BACKUP_AT to {new or '-'} on 2027-01-01" in effect.message
    assert not with_authors(changing(new, "04:00"), entries, "bob@desk").effects
