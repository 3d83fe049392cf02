"""Parses a file of roles with one `name password` pair per line.

No I/O.
"""

from __future__ import annotations

import re

from pgha.commands.base import Secret
from pgha.messages.errors import Usage

MAX_REPORTED_ERRORS = 10


def parse_roles(text: str) -> dict[str, Secret]:
    """Return the passwords in a roles file, keyed by role, in file order.

    A line has a name, whitespace, and the password, which extends to the end of the line. A name
    that contains whitespace, or begins with `"` or `#`, goes in double quotes, with `""` for a
    literal quote. Empty lines and lines that begin with `#` are skipped.

    Raises Usage if a line is invalid or repeats a role with a different password. The error gives
    line numbers, never their contents.
    """
    found: dict[str, str] = {}
    wrong: list[str] = []
    for number, line in enumerate(text.splitlines(), 1):
        if not line.strip() or line.startswith("#"):
            continue
        name, password = _split_line(line)
        if not name or not password:
            wrong.append(f"line {number}: expected a role name and a password")
        elif found.setdefault(name, password) != password:
            wrong.append(f"line {number} repeats a role with a different password")
    if wrong:
        more = (
            (f"and {len(wrong) - MAX_REPORTED_ERRORS} more",)
            if len(wrong) > MAX_REPORTED_ERRORS
            else ()
        )
        raise Usage(
            "The list of roles is invalid.",
            details=(*wrong[:MAX_REPORTED_ERRORS], *more),
            unchanged=True,
        )
    if not found:
        raise Usage("The list contains no roles. Write a name and a password on each line.")
    return {name: Secret(password) for name, password in found.items()}


# A name with or without quotes, whitespace, and the rest of the line.
_LINE = re.compile(r'(?:"((?:[^"]|"")+)"|([^\s"]\S*))\s+(\S.*)')


def _split_line(line: str) -> tuple[str, str]:
    match = _LINE.fullmatch(line)
    if match is None:
        return "", ""
    quoted, plain, password = match.groups()
    return (quoted.replace('""', '"') if quoted else plain), password
