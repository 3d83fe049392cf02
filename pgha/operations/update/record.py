"""The changes to the record of updates."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

from pgha.protocol.updates import RETURN, Rejection, UpdateRecord

# Older rejections concern packages that no mirror serves any more.
_MOST_REJECTIONS = 10
_MOST_CHARACTERS = 400
ON_REQUEST = "An operator ran `update --back`."


def find_rejection(record: UpdateRecord, key: str, packages: str) -> Rejection | None:
    """Return the rejection of an image, or of another build of the same packages."""
    return next((r for r in record.rejected if r.image == key or r.packages == packages), None)


def describe_rejection(found: Rejection) -> str:
    day = datetime.fromtimestamp(found.at, UTC)
    return f"The new image was rejected on {day:%Y-%m-%d}. {found.reason}"


def with_rejection(record: UpdateRecord, new: Rejection) -> UpdateRecord:
    others = (each for each in record.rejected if each.image != new.image)
    new = replace(new, reason=shortened(new.reason))
    return replace(record, rejected=(*others, new)[-_MOST_REJECTIONS:])


def shortened(reason: str) -> str:
    """Return a reason as one line that fits into every report of a node."""
    line = " ".join(reason.split())
    return line if len(line) <= _MOST_CHARACTERS else f"{line[: _MOST_CHARACTERS - 1]}…"


def ended(record: UpdateRecord) -> UpdateRecord:
    """Return the record without an unfinished update."""
    return replace(record, phase="", origin="", is_tested=False, baseline=None)


def after_rollout(record: UpdateRecord, old_key: str, old_name: str, new_key: str) -> UpdateRecord:
    """Return the record once all nodes have a new image."""
    record = replace(ended(record), candidate="", went_back="")
    return replace(record, previous=old_key, previous_name=old_name, successor=new_key)


def returning_on_request(record: UpdateRecord) -> UpdateRecord:
    """Return the record with which `update --back` begins."""
    origin, is_tested = record.origin or record.previous, record.is_tested or not record.phase
    return replace(record, phase=RETURN, origin=origin, is_tested=is_tested, went_back=ON_REQUEST)


def has_gone_back(record: UpdateRecord) -> bool:
    """Tell whether `update --back` has nothing to do. Typed twice, it must not go back twice."""
    is_done = record.went_back == ON_REQUEST or (record.went_back and not record.previous)
    return bool(is_done) and not record.phase


def after_return(record: UpdateRecord) -> UpdateRecord:
    """Return the record once all nodes have the image `origin` again."""
    if record.previous != record.origin:
        return ended(record)
    return replace(ended(record), previous="", previous_name="", successor="")


def images_to_keep(record: UpdateRecord) -> set[str]:
    """Return the keys of the ways back, and of the image to finish or to retry."""
    return {record.origin, record.previous, record.candidate} - {""}
