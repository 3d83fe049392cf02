"""Reads the guarantees page's table of bounds, against which simulations and fault tests check."""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path

PAGE = Path(__file__).parents[1] / "docs/reference/guarantees.md"
# The rows, by the words with which each begins.
FOLLOWER_LOST = "A standby or the witness"
POSTGRES_EXITS = "The primary's PostgreSQL exits"
CONTAINER_DIES = "The primary's container"
SILENT = "The primary's host"
NOT_SERVING = "The primary's PostgreSQL hangs"
ANY_HISTORY = "A majority was lost"
STALLS = "Meanwhile, a follower stalls"
HOLE = "Meanwhile, a voter's WAL"

_TERM = re.compile(r"([\d.]+)? ?(T|S|s)")


@cache
def _rows() -> list[list[str]]:
    section = PAGE.read_text().partition("\n## Time until writes resume\n")[2].partition("\n## ")[0]
    lines = [line for line in section.splitlines() if line.startswith("|")]
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in lines[2:]]


def bound_s(fault: str, timeout_s: float, *, patient: bool = False, stall_s: float = 0.0) -> float:
    """Return the value of a cell such as `3 T + 4 s`."""
    (row,) = (row for row in _rows() if row[0].startswith(fault))
    terms = (_TERM.fullmatch(term.strip()) for term in row[1 + patient].strip("+").split("+"))
    units = {"T": timeout_s, "S": stall_s, "s": 1.0}
    return sum(float(term[1] or 1) * units[term[2]] for term in terms)
