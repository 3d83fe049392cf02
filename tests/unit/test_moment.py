"""What `restore --to` takes."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from pgha.errors import Usage
from pgha.operations.moment import moment_of


@pytest.mark.parametrize(
    "text", ["2026-12-21 10:30:00Z", "2026-12-21T11:30+01:00", "2026-12-21 10:30:00+00"]
)
def test_a_time_with_its_zone_is_one_moment(text: str) -> None:
    assert moment_of(text).at == datetime(2026, 12, 21, 10, 30, tzinfo=UTC)


def test_a_time_without_a_zone_is_refused_with_what_to_add() -> None:
    with pytest.raises(Usage, match="add Z for UTC"):
        moment_of("2026-12-21 10:30:00")
    with pytest.raises(Usage, match="is no time"):
        moment_of("yesterday")


@pytest.mark.parametrize(
    ("text", "kind", "value", "words"),
    [
        ("latest", "", "", "its last commit"),
        ("0/9", "lsn", "0/9", "LSN 0/9"),
        ("1a/002F", "lsn", "1A/2F", "LSN 1A/2F"),
        ("xid:812", "xid", "812", "transaction 812"),
        ("point:before 2.0", "name", "before 2.0", "the restore point before 2.0"),
    ],
)
def test_a_moment_has_other_names_than_its_time(
    text: str, kind: str, value: str, words: str
) -> None:
    found = moment_of(text)
    assert (found.kind, found.value, str(found)) == (kind, value, words)


@pytest.mark.parametrize("text", ["xid:", "xid:eight", "point:", f"point:{64 * 'x'}"])
def test_a_name_that_names_nothing_is_refused(text: str) -> None:
    with pytest.raises(Usage):
        moment_of(text)
