"""The releases of pgha, by which variables and verbs say which images know them."""

from __future__ import annotations

import re
from typing import NamedTuple


class Release(NamedTuple):
    """A version of pgha. A later one compares as greater."""

    major: int
    minor: int
    patch: int = 0

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}.{self.patch}"


# The first two releases both call themselves 0.1.0. V0_1 is the second, which added backups.
FIRST = Release(0, 0)
V0_1, V0_2, V0_3, V0_4, V0_5, V0_6, V0_7 = (Release(0, minor) for minor in range(1, 8))


def parse_release(text: str) -> Release | None:
    """Parse a version; return None if the text is not one.

    >>> parse_release("0.7.0.dev1"), parse_release("")
    (Release(major=0, minor=7, patch=0), None)
    """
    found = re.match(r"(\d+)\.(\d+)\.(\d+)", text)
    return Release(*map(int, found.groups())) if found else None
