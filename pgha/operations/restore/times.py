"""Parses a time as psql or the server log prints it, or as `10 minutes ago`.

A restore to the wrong hour looks like a correct one, so an ambiguous text is refused with both of
its meanings. Zones and their abbreviations come only from the tz database.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta, timezone
from functools import cache
from zoneinfo import ZoneInfo, available_timezones

from pgha.messages.errors import Usage

EXAMPLES = "'2026-12-21 10:30:00Z', '2026-12-21 11:30:00+01:00' or '10 minutes ago'"

_MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_CLOCK = r"(?P<hour>\d\d?):(?P<minute>\d\d)(?::(?P<second>\d\d)(?:[.,](?P<fraction>\d+))?)?"
_ZONE = r" ?(?P<zone>[+-][\d:]+|[a-z][\w/+:-]*)?"
_YEAR, _DAY, _MONTH = r"(?P<year>\d{4})", r"(?P<day>\d\d?)", rf"(?P<month>{'|'.join(_MONTHS)})"
_WEEKDAY = r"(?:mon|tue|wed|thu|fri|sat|sun)"
# PostgreSQL 17, "Date/Time Output": the styles ISO, German, SQL and Postgres (in both orders); and
# what date(1) prints.
_STYLES = (
    rf"{_YEAR}-(?P<month>\d\d)-{_DAY}[ T]{_CLOCK}{_ZONE}",
    rf"{_DAY}\.(?P<month>\d\d?)\.{_YEAR} {_CLOCK}{_ZONE}",
    rf"(?P<first>\d\d?)/(?P<then>\d\d?)/{_YEAR} {_CLOCK}{_ZONE}",
    rf"{_WEEKDAY} {_MONTH} {_DAY} {_CLOCK} {_YEAR}{_ZONE}",
    rf"{_WEEKDAY} {_DAY} {_MONTH} {_CLOCK} {_YEAR}{_ZONE}",
    rf"{_WEEKDAY} {_MONTH} {_DAY} {_CLOCK}{_ZONE} {_YEAR}",
)
# `fromisoformat` parses the other forms of ISO 8601. Never give it a zone name: it reads `….123456
# MEZ` as UTC.
_ISO = r"[\dTW:.,+ -]+Z?"
_OFFSET = r"([+-])(\d\d?)(?::?([0-5]\d)(?::?([0-5]\d))?)?"
_UNITS_S = {
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), 1),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60),
    **dict.fromkeys(("h", "hr", "hrs", "hour", "hours"), 3600),
    **dict.fromkeys(("d", "day", "days"), 86400),
    **dict.fromkeys(("w", "week", "weeks"), 7 * 86400),
}
_AMOUNT = r"(\d+(?:\.\d+)?|an? ) ?([a-z]+)"


def parse_time(text: str, now: datetime) -> datetime | None:
    """Parse a time into a datetime with a fixed offset; None if the text is not a time.

    `2026-12-21 11:30:00.123 CET` is 11:30:00.123+01:00. Raises Usage for a time that has no zone,
    is ambiguous, or does not exist.
    """
    text = " ".join(text.split())
    try:
        found = _parse_relative(now, text) if is_relative(text) else _parse_absolute(text)
        if found is not None:
            found.astimezone(UTC)  # This may overflow in the years 1 and 9999.
    except (ValueError, OverflowError) as error:
        raise Usage(f"Time {text!r} is out of range. Examples: {EXAMPLES}.") from error
    return found


def is_relative(text: str) -> bool:
    return text.lower().split()[-1:] == ["ago"]


def duration_s(text: str) -> float | None:
    """Return 5400 for `1h30m` or `1 hour, 30 minutes`; None if the text is not a duration."""
    amounts = re.sub(r",| and ", " ", text.lower())
    parts = re.findall(_AMOUNT, amounts)
    if (
        not parts
        or re.sub(_AMOUNT, "", amounts).strip()
        or any(u not in _UNITS_S for _, u in parts)
    ):
        return None
    return sum((1 if n[0] == "a" else float(n)) * _UNITS_S[unit] for n, unit in parts)


def _parse_relative(now: datetime, text: str) -> datetime:
    """Parse a text such as `2 hours ago`, counting back from the last whole second.

    A day has 24 hours, even across a daylight saving change.
    """
    seconds = duration_s(text.lower().removesuffix("ago"))
    if seconds is None:
        raise Usage(
            f"Invalid relative time {text!r}. Use seconds, minutes, hours, days or weeks, as in '2 "
            "hours 5 minutes ago'."
        )
    return now.astimezone(UTC).replace(microsecond=0) - timedelta(seconds=seconds)


def _parse_absolute(text: str) -> datetime | None:
    matches = (re.fullmatch(style, text, re.IGNORECASE | re.ASCII) for style in _STYLES)
    if match := next(filter(None, matches), None):
        if not match["zone"]:
            raise _missing_zone_error(text)
        times = [_in_zone(text, wall, match["zone"]) for wall in _wall_clock_times(match)]
        if len(times) > 1:
            raise _ambiguity_error(f"The order of day and month in {text} is ambiguous", times)
        return times[0]
    if not re.fullmatch(_ISO, text, re.ASCII) or not re.match(r"\d{4}-?(W|\d\d-?\d\d)", text):
        return None
    found = datetime.fromisoformat(text)
    if found.tzinfo is None:
        raise _missing_zone_error(text)
    return found


def _missing_zone_error(text: str) -> Usage:
    return Usage(
        f"{text} has no time zone. Add Z for UTC, or the zone, as in '2026-12-21 11:30:00+01:00' "
        "or '2026-12-21 11:30:00 Europe/Berlin'."
    )


def _wall_clock_times(match: re.Match[str]) -> list[datetime]:
    """Return the matched wall-clock time; two times for `03/04/2026`.

    Raises ValueError.
    """
    part = match.groupdict()
    if "first" in part:
        first, then = int(part["first"]), int(part["then"])
        dates = sorted({d for d in ((first, then), (then, first)) if d[0] <= 12}) or [(first, then)]
    else:
        name = part["month"].lower()
        dates = [(_MONTHS.index(name) + 1 if name in _MONTHS else int(name), int(part["day"]))]
    hour, minute, second = (int(part[name] or 0) for name in ("hour", "minute", "second"))
    micro = int((part["fraction"] or "").ljust(6, "0")[:6])
    return [datetime(int(part["year"]), m, d, hour, minute, second, micro) for m, d in dates]


def _ambiguity_error(why: str, times: Iterable[datetime]) -> Usage:
    return Usage(f"{why}. Use {' or '.join(map(_quote_time, times))}.")


def _quote_time(time: datetime) -> str:
    return f"'{time.isoformat(sep=' ')}'"


def _in_zone(text: str, wall: datetime, zone: str) -> datetime:
    if zone.upper() in ("Z", "UTC", "GMT"):
        return wall.replace(tzinfo=UTC)
    if zone[0] in "+-":
        return _with_offset(wall, _parse_offset(zone))
    if posix := re.fullmatch(r"(?:UTC|GMT)([+-][\d:]+)", zone, re.IGNORECASE):
        # PostgreSQL 17, "POSIX Time Zone Specifications".
        offset = _parse_offset(posix[1])
        why = f"{zone} is ambiguous because PostgreSQL inverts its sign (POSIX convention)"
        raise _ambiguity_error(why, (_with_offset(wall, offset), _with_offset(wall, -offset)))
    # As in PostgreSQL, an abbreviation takes precedence over a zone name: CET is +01:00 in July
    # too.
    if zone.isalpha() and (meant := _resolve_abbreviation(wall, zone.upper())):
        if len(meant) > 1:
            details = tuple(f"{_quote_time(time)} for {name}" for time, name in meant.items())
            message = f"{zone} matches {len(meant)} time zones. Give the time with its UTC offset."
            raise Usage(message, details=details)
        return next(iter(meant))
    if zone.lower() in _time_zones_by_name():
        return _in_named_zone(text, wall, _time_zones_by_name()[zone.lower()])
    if not _time_zones_by_name():
        raise Usage(f"No time zone database found to look up {zone}. Run: pip install tzdata")
    raise Usage(
        f"Unknown time zone {zone} for {wall.date()}. Use an offset such as +01:00, or a name such "
        "as Europe/Berlin."
    )


def _parse_offset(text: str) -> timedelta:
    """Parse a UTC offset such as `+01`, `-0330` or `+05:30`.

    Raises ValueError.
    """
    match = re.fullmatch(_OFFSET, text)
    if match is None:
        raise ValueError(text)
    hours, minutes, seconds = (int(part or 0) for part in match.groups()[1:])
    return int(f"{match[1]}1") * timedelta(hours=hours, minutes=minutes, seconds=seconds)


def _with_offset(wall: datetime, offset: timedelta | None) -> datetime:
    return wall.replace(tzinfo=timezone(offset or timedelta()), fold=0)


def _in_named_zone(text: str, wall: datetime, zone: ZoneInfo) -> datetime:
    earlier, later = (
        _with_offset(wall, wall.replace(tzinfo=zone, fold=f).utcoffset()) for f in (0, 1)
    )
    if earlier < later:
        raise _ambiguity_error(
            f"{text} is ambiguous because the clocks went back", (earlier, later)
        )
    if earlier > later:
        raise _ambiguity_error(
            f"{text} does not exist because the clocks went forward", (later, earlier)
        )
    return earlier


def _resolve_abbreviation(wall: datetime, abbreviation: str) -> dict[datetime, str]:
    """Return each instant that the time and abbreviation can mean, with an example zone."""
    meant = dict[datetime, list[str]]()
    for zone in _time_zones_by_name().values():
        for local in (wall.replace(tzinfo=zone, fold=fold) for fold in (0, 1)):
            if (local.tzname() or "").upper() == abbreviation:
                meant.setdefault(_with_offset(wall, local.utcoffset()), []).append(zone.key)
    return {time: min(names, key=_zone_sort_key) for time, names in sorted(meant.items())}


def _zone_sort_key(name: str) -> tuple[bool, str]:
    """Return a sort key that prefers well-known cities among zones with the same offset."""
    cities = ("Chicago", "Los_Angeles", "Shanghai", "Kolkata", "Jerusalem", "Dublin")
    return name.rpartition("/")[2] not in cities, name


@cache
def _time_zones_by_name() -> dict[str, ZoneInfo]:
    """Return all time zones, by lowercase name."""
    return {name.lower(): ZoneInfo(name) for name in available_timezones() - {"localtime"}}
