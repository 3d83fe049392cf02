"""The result of an update."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from pgha.messages.errors import Failed
from pgha.operations.execute import Outcome

# The source packages that a summary names, in this order.
_NAMES = {
    r"postgresql-\d+": "PostgreSQL",
    "pgpool2": "Pgpool-II",
    "pgbouncer": "PgBouncer",
    "haproxy": "HAProxy",
    "pgbackrest": "pgBackRest",
    "pgvector": "pgvector",
    "openssl": "OpenSSL",
    "openssh": "OpenSSH",
}
_MOST_NAMED = 3


@dataclass(frozen=True)
class PackageChange:
    """A source package whose version differs between two images.

    name: its name in Debian, such as `postgresql-17`.
    old: its version before; "" if it is new.
    new: its version afterwards; "" if it was removed.
    """

    name: str
    old: str
    new: str


@dataclass(frozen=True)
class Update:
    """The result of `Cluster.update`.

    outcome: the steps, and notes on what was not tested.
    packages: what has changed in the image. After a dry run, what the mirror offers.
    gap_s: the longest time for which writes stopped; None if the image was not replaced.
    clients_not_judged: the clients that had too little traffic to show whether they work.
    hosts: the hosts whose own packages were updated, or that were rebooted.
    """

    outcome: Outcome
    packages: tuple[PackageChange, ...] = ()
    gap_s: float | None = None
    clients_not_judged: tuple[str, ...] = ()
    hosts: tuple[str, ...] = ()

    def __str__(self) -> str:
        return str(self.outcome)


class UpdateReverted(Failed):
    """An update has failed, and all nodes, poolers and proxies have the old image again.

    Exit code 1.
    message: what has failed.
    next: the command to run next.
    details: further lines, such as the end of a node's log.
    unchanged: always false.
    """


def package_changes(old: Mapping[str, str], new: Mapping[str, str]) -> tuple[PackageChange, ...]:
    """Compare two images' versions, which are given by the packages' names."""
    found = (PackageChange(n, old.get(n, ""), new.get(n, "")) for n in sorted({*old, *new}))
    return tuple(each for each in found if each.old != each.new)


def describe_packages(changes: Sequence[PackageChange]) -> str:
    """Return a summary of the changes; "" if there are none.

    >>> describe_packages([PackageChange("zlib", "1", "2"), PackageChange("openssl", "3", "4")])
    'OpenSSL 3 → 4, and 1 other package'
    """
    known = [
        (title, each)
        for pattern, title in _NAMES.items()
        for each in changes
        if re.fullmatch(pattern, each.name)
    ]
    named = (known or [(each.name, each) for each in changes])[:_MOST_NAMED]
    parts = [f"{title} {each.old or '-'} → {each.new or '-'}" for title, each in named]
    if rest := len(changes) - len(named):
        parts.append(f"and {rest} other package{'s' * (rest > 1)}")
    return ", ".join(parts)
