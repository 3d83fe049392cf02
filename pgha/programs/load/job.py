"""What the operator's side asks for, and what it gets back."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass

NEXT = "next: "
ACCEPT_FLAG = "--accept-no-footer"
LISTED = 20


@dataclass(frozen=True)
class Job:
    """target: the database to replace. staging: the new one, and the temporary role that loads.
    custodian: the role for objects that must not belong to a superuser. locale: the target's
    options of CREATE DATABASE. groups: for each of its groups, the SQL that grants its right.
    host, options: of the temporary role's session. scratch: a directory to unpack a tar file in.
    kind: `sql`, `custom` or `tar`. tail: the end of an SQL file, if it could be read in advance.
    """

    target: str
    staging: str
    owner: str
    custodian: str
    locale: str
    groups: dict[str, str]
    host: str
    options: str
    scratch: str
    kind: str
    gzipped: bool
    utf16: str
    accepts_no_footer: bool
    tail: str


class LoadError(Exception):
    """The dump cannot be loaded. remedy: what to run."""

    def __init__(self, message: str, remedy: str = "") -> None:
        super().__init__(f"{message}\n{NEXT}{remedy}" if remedy else message)


class Notes:
    """What was left out or changed, grouped by heading."""

    def __init__(self) -> None:
        self._items = defaultdict[str, dict[str, None]](dict)

    def add(self, heading: str, *items: str) -> None:
        for item in items:
            self._items[heading][" ".join(item.split())[:200]] = None

    def lines(self) -> list[str]:
        return [f"{heading}: {listed(items)}." for heading, items in self._items.items()]


def listed(items: Iterable[str]) -> str:
    found = list(items)
    return ", ".join(found[:LISTED]) + (
        f" and {len(found) - LISTED} more" if found[LISTED:] else ""
    )
