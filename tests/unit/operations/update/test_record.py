"""Which images an update remembers, and which it keeps."""

from dataclasses import replace

from pgha.operations.update import record as records
from pgha.protocol.updates import RETURN, TRIAL, Rejection, UpdateRecord

UPDATED = records.after_rollout(UpdateRecord(), "january", "image:17", "february")


def test_a_rebuild_of_the_same_packages_counts_as_rejected():
    record = records.with_rejection(UPDATED, Rejection("march", "packages", 0.0, "It\ncrashed."))
    assert records.find_rejection(record, "rebuilt", "packages").reason == "It crashed."
    assert records.find_rejection(record, "march", "unreadable")
    assert records.find_rejection(record, "april", "newer") is None


def test_a_failed_update_keeps_the_earlier_way_back():
    failed = records.with_rejection(UPDATED, Rejection("march", "", 0.0, ""))
    failed = replace(failed, phase=RETURN, origin="february", candidate="march")
    assert records.images_to_keep(failed) == {"january", "february", "march"}
    assert records.images_to_keep(records.after_return(failed)) == {"january", "march"}


def test_going_back_uses_up_the_way_back():
    assert records.after_return(replace(UPDATED, phase=RETURN, origin="january")) == UpdateRecord()


def test_the_record_stays_small():
    record = UPDATED
    for number in range(50):
        record = records.with_rejection(record, Rejection(str(number), "", 0.0, "x" * 9999))
    assert len(repr(record)) < 6000
    assert record.rejected[-1].image == "49"


def test_a_later_update_ends_the_retry_of_an_earlier_image():
    failed = replace(UPDATED, candidate="march", went_back="It crashed.")
    assert records.images_to_keep(records.after_rollout(failed, "february", "", "april")) == {
        "february"
    }


def test_giving_up_an_update_twice_does_not_undo_the_one_before():
    unfinished = replace(UPDATED, phase=TRIAL, origin="february")
    assert not records.has_gone_back(unfinished)
    assert records.has_gone_back(records.after_return(records.returning_on_request(unfinished)))
    assert not records.has_gone_back(replace(UPDATED, went_back="It crashed."))
