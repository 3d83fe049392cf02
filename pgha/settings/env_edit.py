"""Sets variables in an env file, preserving its comments, encoding and line endings.

No I/O.
"""

from __future__ import annotations

import io
import re
from collections.abc import Mapping

from pgha.messages.plain_text import decode_text, encode_like
from pgha.settings.envfile import parse_assignments, quote_value

_LINE_END = re.compile(r"\r\n|\n|\r")
_PREFIX = re.compile(r"\s*(?:export[^\S\r\n]+)?")
# Up to the end of a quoted value, in which `#` begins no comment.
_QUOTED = re.compile(r"""(?s)[^=]*=[^\S\r\n]*(?:'(?:\\'|[^'])*'|"(?:\\"|[^"])*")""")
_SUFFIX = re.compile(r"(?:[^\S\r\n]+#[^\r\n]*)?(?:\r\n|\n|\r)?\Z")


def set_variables(data: bytes, values: Mapping[str, str]) -> bytes:
    """Return the file's contents with these variables set.

    Raises NoText.
    """
    text = decode_text(data)
    for name, value in values.items():
        text = _set_variable(text, name, f"{name}={quote_value(value)}")
    return encode_like(data, text)


def _set_variable(text: str, name: str, setting: str) -> str:
    """Return the text with the variable's last assignment replaced by `setting`.

    If there is no assignment, the new one goes after the comment that shows the default (as in
    env/default.env), or at the end.
    """
    # dotenv's `set_key` is unsuitable: it drops `export` and the comment, and changes every line
    # ending.
    from dotenv.parser import parse_stream

    found = _LINE_END.search(text)
    end = found[0] if found else "\n"
    # Each statement includes the blank lines above it and its line ending.
    parts = [each.original.string for each in parse_stream(io.StringIO(text, newline=""))]
    set_in = [
        n for n, part in enumerate(parts) if any(a.name == name for a in parse_assignments(part)[0])
    ]
    if set_in:
        parts[set_in[-1]] = _replace_assignment(parts[set_in[-1]], setting)
        return "".join(parts)
    shown_in = [n for n, part in enumerate(parts, 1) if re.match(rf"\s*#\s*{name}\s*=", part)]
    at = shown_in[-1] if shown_in else len(parts)
    if at and not parts[at - 1].endswith(("\r", "\n")):
        parts[at - 1] += end
    return "".join((*parts[:at], setting + end, *parts[at:]))


def _replace_assignment(statement: str, setting: str) -> str:
    """Replace an assignment, keeping its prefix, trailing comment and line ending."""
    quoted = _QUOTED.match(statement)
    before, behind = (
        _PREFIX.match(statement),
        _SUFFIX.search(statement, quoted.end() if quoted else 0),
    )
    # Both patterns also match the empty string.
    assert before is not None
    assert behind is not None
    name, _, value = setting.partition("=")
    # Without the quotes, a password before a comment would cause a warning that it is truncated.
    if quoted and "#" in behind[0] and not value.startswith(("'", '"')):
        setting = f"{name}='{value}'"
    return before[0] + setting + behind[0]
