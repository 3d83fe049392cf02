"""Many roles with their passwords, as a file has them: `name password` a line. Pure."""

from __future__ import annotations

import re

from pgha.commands.base import Secret
from pgha.errors import Usage

MOST_TOLD = 10


def parse_roles(text: str) -> dict[str, Secret]:
    """The roles of a file, in its order.

    A line is a name, blanks, and the password, which goes on to the end of the line. A name that
    has blanks, a `"` or a `#` at its beginning stands in double quotes, `""` for one of its own.
    Empty lines and those that begin with `#` are passed over.

    Raises Usage that names the lines which are none, or name a role again with another password;
    never what stands in them.
    """
    found: dict[str, str] = {}
    wrong: list[str] = []
    for number, line in enumerate(text.splitlines(), 1):
        if not line.strip() or line.startswith("#"):
            continue
        name, password = _split(line)
        if not name or not password:
            wrong.append(f"line {number}: expected a role name and a password")
        elif found.setdefault(name, password) != password:
            wrong.append(f"line {number} repeats a role with a different password")
    if wrong:
        more = (f"and {len(wrong) - MOST_TOLD} more",) if len(wrong) > MOST_TOLD else ()
        raise Usage(
            "The list of roles is invalid.", details=(*wrong[:MOST_TOLD], *more), unchanged=True
        )
    if not found:
        raise Usage("The list contains no roles. Write a name and a password on each line.")
    return {name: Secret(password) for name, password in found.items()}


# A name, quoted or not; blanks; the rest of the line.
_LINE = re.compile(r'(?:"((?:[^"]|"")+)"|([^\s"]\S*))\s+(\S.*)')


def _split(line: str) -> tuple[str, str]:
    match = _LINE.fullmatch(line)
    if match is None:
        return "", ""
    quoted, plain, password = match.groups()
    return (quoted.replace('""', '"') if quoted else plain), password
