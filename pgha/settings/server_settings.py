"""Parses the user's file of PostgreSQL settings, in postgresql.conf syntax.

No I/O.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from types import MappingProxyType

from pgha.messages.errors import Usage
from pgha.protocol.restore_checks import RestoreCheck
from pgha.protocol.server_guards import INTEGER_SETTINGS, parse_integer, rejection_reason
from pgha.settings.extensions import KNOWN
from pgha.settings.mistakes import Mistake, usage_error

_NEWLINE = re.compile(r"\r\n|\n|\r")
# Treat invisible characters as whitespace. PostgreSQL reads a non-breaking space as a letter, and
# the user could not see why the line is rejected.
_SPACE = "[\\s\u200b\ufeff]*"
# The tokens are defined in src/backend/utils/misc/guc-file.l.
_NAME = re.compile(rf"{_SPACE}(?P<name>[^\W\d]\w*(?:\.[^\W\d]\w*)?){_SPACE}=?{_SPACE}")
_VALUE = re.compile(r"'(?P<quoted>(?:[^'\\]|\\.|'')*)'|(?P<bare>[+-]?[\w.][\w.:/+-]*)")
_END = re.compile(rf"{_SPACE}(?:#.*)?")
_ESCAPE = re.compile(rb"''|\\([0-7]{1,3}|.)", re.DOTALL)
_CONTROL = dict(zip(b"bfnrt", (b"\b", b"\f", b"\n", b"\r", b"\t"), strict=True))
_INCLUDES = ("include", "include_dir", "include_if_exists")
_PRELOAD = "shared_preload_libraries"
# The value of shared_preload_libraries in templates/postgresql.conf.j2.
_DEFAULT_PRELOAD = "pg_stat_statements"


@dataclass(frozen=True)
class ServerSettings:
    """The PostgreSQL settings that the user has configured for a cluster.

    text: the text installed on the nodes: one `name = 'value'` line per setting, in file order.
    values: each setting's value, keyed by its lowercase name.
    lines: each setting's line number in the user's file.
    name: the name of the user's file, as shown in messages.
    restore_checks: the SQL checks from the file NAME.checks.sql beside the env file.
    checks_error: why that file is invalid. This must not keep a failover from running.
    """

    text: str = ""
    values: Mapping[str, str] = field(default_factory=dict, compare=False)
    lines: Mapping[str, int] = field(default_factory=dict, compare=False)
    name: str = field(default="", compare=False)
    restore_checks: tuple[RestoreCheck, ...] = ()
    checks_error: Usage | None = field(default=None, compare=False)

    def require_valid_checks(self) -> None:
        """Raise Usage if the file of SQL checks is invalid."""
        if self.checks_error is not None:
            raise self.checks_error

    def number(self, name: str, default: int) -> int:
        """Return the value of a setting that is an integer without a unit.

        name: the setting's lowercase name.
        default: the value to return if the setting is unset or not such an integer.
        """
        found = parse_integer(self.values.get(name, ""))
        return default if found is None else found


NO_SERVER_SETTINGS = ServerSettings()


def parse(text: str, name: str) -> ServerSettings:
    """Parse a file of PostgreSQL settings.

    The last value of a repeated setting wins.

    name: the file's name for error messages.

    Raises Usage with every error in its details.
    """
    from pgha.commands.postgres import quote_setting

    values, lines = dict[str, str](), dict[str, int]()
    mistakes: list[Mistake] = []
    for number, line in enumerate(_NEWLINE.split(text.removeprefix("\ufeff")), start=1):
        if _END.fullmatch(line):
            continue
        try:
            setting, value = _parse_line(line)
        except ValueError as error:
            mistakes.append(Mistake(number, str(error)))
            continue
        for known in (values, lines):
            known.pop(setting, None)
        values[setting], lines[setting] = value, number
    for setting, value in values.items():
        if why := rejection_reason(setting, value):
            mistakes.append(Mistake(lines[setting], f"{setting}: {why}"))
        elif setting in INTEGER_SETTINGS:
            values[setting] = str(parse_integer(value))
    if mistakes:
        raise usage_error(mistakes, name)
    written = "".join(f"{key} = {quote_setting(value)}\n" for key, value in values.items())
    return ServerSettings(written, MappingProxyType(values), MappingProxyType(lines), name)


def with_extension_settings(server: ServerSettings, names: Iterable[str]) -> ServerSettings:
    """Add the libraries and settings of these extensions to the user's PostgreSQL settings."""
    wanted = [KNOWN[name] for name in names]
    values = {k: v for each in wanted for k, v in each.settings.items() if k not in server.values}
    own = [each.strip() for each in server.values.get(_PRELOAD, _DEFAULT_PRELOAD).split(",")]
    if more := [each.preload for each in wanted if each.preload and each.preload not in own]:
        values[_PRELOAD] = ", ".join(filter(None, (*own, *sorted(more))))
    if not values:
        return server
    from pgha.commands.postgres import quote_setting

    lines = "".join(f"{name} = {quote_setting(value)}\n" for name, value in values.items())
    whole = parse(server.text + lines, server.name or "EXTENSIONS")
    return replace(server, text=whole.text, values=whole.values, name=whole.name)


def _parse_line(line: str) -> tuple[str, str]:
    """Return a line's setting name and value.

    Raises ValueError with a message that says what was expected and does not show the value.
    """
    match = _NAME.match(line)
    if match is None:
        raise ValueError("expected name = value")
    name = match["name"].lower()
    if name in _INCLUDES:
        raise ValueError(f"{name}: includes are not supported; put all settings in this file")
    value = _VALUE.match(line, match.end())
    if value is None:
        if line.startswith("'", match.end()):
            raise ValueError(f"{name}: missing closing quote")
        raise ValueError(f"{name}: expected a value, unquoted or in straight single quotes")
    if not _END.fullmatch(line, value.end()):
        raise ValueError(
            f"{name}: only a comment may follow the value; use single quotes around a value with"
            " spaces, commas or special characters"
        )
    return name, value["bare"] if value["quoted"] is None else _unquote(name, value["quoted"])


def _unquote(name: str, text: str) -> str:
    """Unescape the text between quotes.

    Escapes stand for bytes (GUC_scanstr in guc-file.l).
    """

    def plain(match: re.Match[bytes]) -> bytes:
        sign = match[1]
        if sign is None:
            return b"'"
        if sign.isdigit() and sign < b"8":
            return bytes([int(sign, 8) & 0xFF])
        return _CONTROL.get(sign[0], sign) if len(sign) == 1 else sign

    try:
        value = _ESCAPE.sub(plain, text.encode()).decode()
    except UnicodeDecodeError:
        raise ValueError(f"{name}: the value is not valid UTF-8") from None
    if "\n" in value or "\0" in value:
        raise ValueError(f"{name}: the value must not contain a newline or NUL")
    return value
