"""The values that `restore --to` accepts."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pgha.messages.errors import Usage
from pgha.operations.restore import times
from pgha.operations.restore.recovery_target import interpretation_note, parse_target
from pgha.protocol.recovery import format_exact_time

NOW = datetime(2026, 12, 21, 12, 0, 0, 500000, tzinfo=UTC)


@pytest.mark.parametrize(
    "text", ["2026-12-21 10:30:00Z", "2026-12-21T11:30+01:00", "2026-12-21 10:30:00+00"]
)
def test_equal_times_in_different_zones_give_the_same_target(text: str) -> None:
    assert parse_target(text).at == datetime(2026, 12, 21, 10, 30, tzinfo=UTC)


def test_a_time_without_a_zone_is_refused_with_a_hint() -> None:
    with pytest.raises(Usage, match="Add Z for UTC"):
        parse_target("2026-12-21 10:30:00")
    with pytest.raises(Usage, match="Invalid recovery target"):
        parse_target("yesterday")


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
def test_latest_lsn_xid_and_restore_point_targets_are_parsed(
    text: str, kind: str, value: str, words: str
) -> None:
    found = parse_target(text)
    assert (found.kind, found.value, str(found)) == (kind, value, words)


@pytest.mark.parametrize("text", ["xid:", "xid:eight", "point:", f"point:{64 * 'x'}"])
def test_an_invalid_xid_or_restore_point_is_refused(text: str) -> None:
    with pytest.raises(Usage):
        parse_target(text)


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("2026-12-21 11:30:00.123456+01", "2026-12-21 10:30:00.123456Z"),
        ("2026-12-21 16:00:00+05:30", "2026-12-21 10:30:00Z"),
        (" 2026-12-21 16:00:00 +05:30\n", "2026-12-21 10:30:00Z"),
        ("2026-12-21 07:30:00.123 -03", "2026-12-21 10:30:00.123000Z"),
        ("2026-12-21 07:00:00-0330", "2026-12-21 10:30:00Z"),
        ("2026-12-21 11:30:00.123 CET", "2026-12-21 10:30:00.123000Z"),
        ("2026-12-21 10:30:00.123 UTC", "2026-12-21 10:30:00.123000Z"),
        ("2026-12-21 05:30 est", "2026-12-21 10:30:00Z"),
        ("2026-07-21 11:30:00 CET", "2026-07-21 10:30:00Z"),
        ("2026-07-21 12:30:00 Europe/Berlin", "2026-07-21 10:30:00Z"),
        ("2026-12-21 07:30:00 america/argentina/buenos_aires", "2026-12-21 10:30:00Z"),
        ("2026-10-25 02:30:00 CEST", "2026-10-25 00:30:00Z"),
        ("2026-10-25 02:30:00 CET", "2026-10-25 01:30:00Z"),
        ("12/21/2026 11:30:00.12 CET", "2026-12-21 10:30:00.120000Z"),
        ("21/12/2026 11:30:00 CET", "2026-12-21 10:30:00Z"),
        ("12/12/2026 11:30:00 CET", "2026-12-12 10:30:00Z"),
        ("03.12.2026 11:30:00 CET", "2026-12-03 10:30:00Z"),
        ("Mon Dec 21 11:30:00.5 2026 CET", "2026-12-21 10:30:00.500000Z"),
        ("Mon 21 Dec 11:30:00 2026 CET", "2026-12-21 10:30:00Z"),
        ("Thu Dec  3 10:30:00 UTC 2026", "2026-12-03 10:30:00Z"),
        ("20261221T103000Z", "2026-12-21 10:30:00Z"),
        ("2026-12-21T10:30:00.123456789Z", "2026-12-21 10:30:00.123456Z"),
        ("10 minutes ago", "2026-12-21 11:50:00Z"),
        ("2 hours 5 minutes ago", "2026-12-21 09:55:00Z"),
        ("1 day, 1 hour and 30 secs ago", "2026-12-20 10:59:30Z"),
        ("1h30m ago", "2026-12-21 10:30:00Z"),
        ("1.5 hours ago", "2026-12-21 10:30:00Z"),
        ("An hour ago", "2026-12-21 11:00:00Z"),
    ],
)
def test_times_in_common_output_formats_and_relative_times_are_parsed(
    text: str, meant: str
) -> None:
    assert str(parse_target(text, NOW)) == meant


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("2026-12-21 11:30:00 IST", {"2026-12-21 06:00:00Z", "2026-12-21 09:30:00Z"}),
        (
            "2026-12-21 11:30:00 CST",
            {"2026-12-21 03:30:00Z", "2026-12-21 16:30:00Z", "2026-12-21 17:30:00Z"},
        ),
        ("2026-10-25 02:30:00 Europe/Berlin", {"2026-10-25 00:30:00Z", "2026-10-25 01:30:00Z"}),
        ("2026-03-29 02:30:00 Europe/Berlin", {"2026-03-29 00:30:00Z", "2026-03-29 01:30:00Z"}),
        ("03/04/2026 10:30:00 UTC", {"2026-03-04 10:30:00Z", "2026-04-03 10:30:00Z"}),
        ("2026-12-21 11:30:00.000000 UTC+2", {"2026-12-21 09:30:00Z", "2026-12-21 13:30:00Z"}),
    ],
)
def test_an_ambiguous_time_is_refused_and_each_meaning_is_offered(
    text: str, meant: set[str]
) -> None:
    with pytest.raises(Usage) as refusal:
        parse_target(text)
    offered = re.findall(r"'(.*?)'", " ".join((refusal.value.message, *refusal.value.details)))
    assert {str(parse_target(each)) for each in offered} == meant


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("2026-12-21", "has no time zone"),
        ("21.12.2026 11:30:00", "has no time zone"),
        ("2026-12-21 11:30:00 CEST", "Unknown time zone CEST for 2026-12-21"),
        ("2026-12-21 11:30:00.123456 MEZ", "Unknown time zone MEZ"),
        ("2026-12-21 11:30:00 Europe/Bonn", "Unknown time zone Europe/Bonn"),
        ("2026-12-21 11:30:00 PM", "Unknown time zone PM"),
        ("2026-02-30 11:30:00Z", "is out of range"),
        ("13/13/2026 11:30:00Z", "is out of range"),
        ("2026-12-21 11:30:00+25", "is out of range"),
        ("0001-01-01 00:00:00+01", "is out of range"),
        ("99999999999 weeks ago", "is out of range"),
        ("2 months ago", "Invalid relative time"),
        ("-5 minutes ago", "Invalid relative time"),
        ("1,5 hours ago", "Invalid relative time"),
        ("ago", "Invalid relative time"),
        ("", "Invalid recovery target"),
    ],
)
def test_an_invalid_time_is_refused_with_the_reason(text: str, why: str) -> None:
    with pytest.raises(Usage, match=why):
        parse_target(text, NOW)


def test_without_a_tz_database_offsets_work_and_zone_names_suggest_tzdata(monkeypatch) -> None:
    monkeypatch.setattr(times, "_time_zones_by_name", dict)
    assert parse_target("2026-12-21 11:30:00+01").at == parse_target("2026-12-21 10:30:00 UTC").at
    with pytest.raises(Usage, match="pip install tzdata"):
        parse_target("2026-12-21 11:30:00 CET")


@given(
    st.datetimes(datetime(2024, 1, 1), datetime(2030, 1, 1)),
    st.sampled_from(["Europe/Berlin", "Europe/Dublin", "Asia/Kathmandu", "America/Chicago"]),
)
def test_a_log_timestamp_is_parsed_correctly_or_offered_as_a_choice(naive, zone) -> None:
    local = naive.replace(tzinfo=UTC).astimezone(ZoneInfo(zone))
    try:
        read = [parse_target(local.strftime("%Y-%m-%d %H:%M:%S.%f %Z"))]
    except Usage as refusal:
        read = [parse_target(line.split("'")[1]) for line in refusal.details]
    assert format_exact_time(local) in map(str, read)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("2026-12-21 11:30 CET", "'2026-12-21 11:30 CET' is interpreted as 2026-12-21 10:30:00Z."),
        (
            "1h ago",
            "'1h ago' is interpreted as 2026-12-21 11:00:00Z, based on this machine's clock.",
        ),
        ("2026-12-21 10:30:00Z", ""),
        ("latest", ""),
        ("xid:812", ""),
    ],
)
def test_the_interpretation_of_a_time_is_shown_unless_it_repeats_the_input(
    text: str, said: str
) -> None:
    assert interpretation_note(text, parse_target(text, NOW)) == said
