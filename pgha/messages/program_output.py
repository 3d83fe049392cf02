"""Finds the error in a program's output, however long that is, for both halves of pgha.

Pure. The first error is the cause, since later ones follow from it. It may stand anywhere: pg_dump
prints it before a statement of any length, and a compiler after thousands of lines.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import islice, takewhile

# The prefixes of the errors of PostgreSQL and its programs, pgBackRest, Docker, Git, rsync and APT.
ERROR = re.compile(r"\b(?:[Ee]rror|ERROR|fatal|FATAL|PANIC): |Error response from daemon: |^E: ")
_MESSAGE = re.compile(rf"{ERROR.pattern}|\b(?:warning|WARNING|NOTICE|LOG): ")
# The further fields of an error. LINE and STATEMENT repeat a statement, which may hold a password.
_FIELD = re.compile(r"\b(?:DETAIL|HINT|CONTEXT|detail|hint|Command was): ")
# Docker's client appends "See 'docker --help'", and psql's verbose errors name a C source file.
_NOISE = re.compile(r"\s*$|(Run|See) '?docker .*--help'?|LOCATION:  ")
_SQLSTATE = re.compile(r"((?:ERROR|FATAL|PANIC):  )([0-9A-Z]{5}): (.*)")
_SECRET = re.compile(r"(?i)(password(?: +E?(?=')|\s*=\s*))(?:'(?:[^']|'')*'?|\S+)")

SHOWN_LINES, SHOWN_CHARACTERS = 8, 500
# Output up to this size is kept whole.
KEPT_BYTES = 128 * 1024
GAP = "…"


def error_lines(output: str) -> tuple[str, ...]:
    """Return a few short lines of output for an error's details: its errors, start and end."""
    lines = [line for line in output.splitlines() if not _NOISE.match(line)]
    return tuple(map(_shown, _excerpt(lines, head=2, tail=SHOWN_LINES - 2)))


def error_text(output: str) -> str:
    """Return the first error with its detail, hint and context as one line; else the last line.

    `ERROR:  42P01: no such table`, `LINE 1: …` and `HINT:  Look.` give
    `ERROR:  no such table (SQLSTATE 42P01) HINT: Look.`
    """
    lines = [line.strip() for line in output.splitlines() if not _NOISE.match(line)]
    first = next((at for at, line in enumerate(lines) if ERROR.search(line)), len(lines) - 1)
    message, *fields = [_shown(lines[at]) for at in _with_fields(lines, first)] or [""]
    return " ".join((message, *(" ".join(field.split()) for field in fields)))


def condensed(output: bytes) -> bytes:
    """Return a stream's output so far, cut down if it is long. More may be appended afterwards."""
    if len(output) <= KEPT_BYTES:
        return output
    lines = _excerpt(output.decode(errors="replace").split("\n"), head=10, tail=30)
    return "\n".join(_shortened(line, 2 * SHOWN_CHARACTERS) for line in lines).encode()


def _excerpt(lines: Sequence[str], *, head: int, tail: int) -> list[str]:
    """Return the first and last lines, and the first and last error; GAP stands for the rest."""
    errors = [at for at, line in enumerate(lines) if ERROR.search(line)]
    kept = {*range(head), *range(len(lines) - tail, len(lines))}
    for first in (*errors[:1], *errors[-1:]):
        kept.update(_with_fields(lines, first), (first + 1,))  # A message may have two lines.
    shown = (at for at in range(len(lines)) if at in kept or at - 1 in kept)
    return [lines[at] if at in kept else GAP for at in shown]


def _with_fields(lines: Sequence[str], first: int) -> list[int]:
    """Return the index of an error's line, and those of its fields before the next message."""
    later = range(first + 1, len(lines))
    own = takewhile(lambda at: _FIELD.search(lines[at]) or not _MESSAGE.search(lines[at]), later)
    fields = (at for at in own if _FIELD.search(lines[at]))
    return [first, *islice(fields, 5)] if lines else []


def _shown(line: str) -> str:
    line = _SQLSTATE.sub(r"\1\3 (SQLSTATE \2)", line)
    return _shortened(_SECRET.sub(r"\1***", line), SHOWN_CHARACTERS)


def _shortened(line: str, most: int) -> str:
    """Cut out the middle of a long line. Its end may have the reason, after a long name."""
    return line if len(line) <= most else line[: most * 3 // 4 - 1] + GAP + line[-(most // 4) :]
