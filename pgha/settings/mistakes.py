"""Locates configuration errors, masks their secrets, and combines them into one Usage."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from pgha.messages.errors import Usage
from pgha.settings.fields import EXTRA_STANDBYS
from pgha.settings.variables import BY_NAME, VARIABLES

# Shown in messages instead of a file name if a value comes from the environment.
ENVIRONMENT = "environment"
COMMAND = "SECRETS_COMMAND"
# The pseudo line number of a value that SECRETS_COMMAND printed.
SECRETS_COMMAND_LINE = -1

# Matches the variables of an additional standby, with any number.
_NUMBERED = re.compile(r"STANDBY_([0-9]{1,9})_(NODE|SSH|IP|VOLUME_\w+)")


@dataclass(frozen=True)
class SourcedValue:
    """A variable's value and its source.

    text: the value as written.
    value: the value with `${…}` expanded; None if expansion failed.
    line: the line in the file; 0 for the process environment, SECRETS_COMMAND_LINE for that
        command's output, or None for a default.
    """

    text: str
    value: str | None
    line: int | None


@dataclass(frozen=True)
class Mistake:
    """One configuration error.

    line: the error's location, as in `SourcedValue.line`.
    text: the message.
    """

    line: int | None
    text: str


class Mask:
    """Formats variables for messages, hiding passwords even if they are in the wrong variable."""

    def __init__(self, given: Mapping[str, SourcedValue]) -> None:
        self._given = given
        hidden = (given[each.name] for each in VARIABLES if each.masked)
        self._secrets = {
            text
            for each in hidden
            if each.line is not None
            for text in (each.text, each.value or "")
            if len(text) >= 3
        }

    def shown(self, name: str) -> str:
        """Format a variable as `NAME=value`, or only `NAME` if it is a secret.

        A default value is marked "(default)".
        """
        given = self._given[name]
        if BY_NAME[name].masked or given.line == SECRETS_COMMAND_LINE:
            return name
        # Show only the first line: any others come from an unclosed quote.
        shown = re.split(r"[\x00-\x1f\x7f]", given.text, maxsplit=1)[0][:80]
        if "PASSWORD" in given.text.upper() or any(each in given.text for each in self._secrets):
            shown = "***"
        elif shown != given.text:
            shown += "…"
        # The process environment may contain bytes that are not valid UTF-8.
        shown = shown.encode(errors="backslashreplace").decode()
        return f"{name}={shown}" + (" (default)" if given.line is None else "")


def location_to_report(lines: Iterable[int | None]) -> int | None:
    """Return the location to report: the environment, SECRETS_COMMAND, or else the last line."""
    places = [line for line in lines if line is not None]
    return next(
        (each for each in (0, SECRETS_COMMAND_LINE) if each in places), max(places, default=None)
    )


def did_you_mean(name: str) -> str:
    """Return a "; did you mean …?" suffix for an unknown variable name, or ""."""
    import difflib

    numbered = _NUMBERED.fullmatch(name.upper())
    if numbered and name.upper() not in BY_NAME and f"STANDBY_{numbered[2]}" in BY_NAME:
        first, *_, last = (f"STANDBY_{number}_{numbered[2]}" for number in EXTRA_STANDBYS)
        low = int(numbered[1]) < EXTRA_STANDBYS[0]
        return f"; did you mean {f'STANDBY_{numbered[2]}' if low else f'one of {first} to {last}'}?"
    found = difflib.get_close_matches(name.upper(), BY_NAME, n=1, cutoff=0.7)
    return f"; did you mean {found[0]}?" if found else ""


def is_misspelled_variable(name: str) -> bool:
    """Tell whether an environment variable's name is clearly a misspelled pgha variable.

    Only long names with a single typo count, because PGUSER, POSTGRES_DB and POSTGRES_PASSWORD_FILE
    belong to other programs.
    """
    if not re.fullmatch(r"[A-Z_][A-Z0-9_]{7,}", name):
        return False
    if re.match(r"(MASTER|STANDBY|WITNESS)_VOLUME_", name) or _NUMBERED.fullmatch(name):
        return True
    # These variables were added later, and a shell that has MASTER_SSL or SECRET_COMMAND must keep
    # working.
    later = (COMMAND, "MASTER_SSH", "STANDBY_SSH", "WITNESS_SSH", "LEAVING_SSH")
    return any(differs_by_one_typo(name, known) for known in BY_NAME if known not in later)


def differs_by_one_typo(one: str, other: str) -> bool:
    """Tell whether two names differ by one missing, extra or wrong character, or by one swap."""
    if abs(len(one) - len(other)) > 1 or one == other:
        return False
    start = 0
    while one[start : start + 1] == other[start : start + 1]:
        start += 1
    a, b = one[start:], other[start:]
    swapped = a[:2] == b[:2][::-1] and a[2:] == b[2:]
    return swapped or a[1:] == b[1:] or a[1:] == b or a == b[1:]


def format_location(line: int | None, source: str) -> str:
    """Format a `SourcedValue.line` for a message.

    source: the env file's name.
    """
    return {None: source, 0: ENVIRONMENT, SECRETS_COMMAND_LINE: COMMAND}.get(
        line, f"{source}:{line}"
    )


def usage_error(mistakes: Iterable[Mistake], source: str) -> Usage:
    """Combine all errors into one Usage, with the file's errors first, in line order."""
    beside: dict[int | None, str] = {
        0: "the environment",
        SECRETS_COMMAND_LINE: f"the output of {COMMAND}",
    }
    ordered = sorted(mistakes, key=lambda each: (each.line in beside, each.line or 0))
    where = dict.fromkeys(beside.get(each.line, source) for each in ordered)
    count = "One error" if len(ordered) == 1 else f"{len(ordered)} errors"
    return Usage(
        f"{count} in {' and in '.join(where)}; no host was contacted.",
        details=tuple(f"{format_location(each.line, source)}: {each.text}" for each in ordered),
    )
