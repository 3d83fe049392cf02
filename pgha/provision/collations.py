"""Compares the collation versions of databases with those of an image.

Another version of the C library or ICU may sort text differently. Indexes then miss rows and accept
duplicates (PostgreSQL 17, "Collation Versions").
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from pgha.commands import session
from pgha.commands.base import Command
from pgha.hosts.reach import Reach
from pgha.limits import DOCKER_S
from pgha.messages.errors import Refused
from pgha.programs.sending import program
from pgha.provision.container import Provision
from pgha.settings.load import Settings

LIBRARIES = {"c": "the C library", "i": "ICU"}


@dataclass(frozen=True)
class DatabaseCollation:
    """A collation that a database uses, as its default or in some columns.

    provider: `c` for the C library, or `i` for ICU.
    recorded: the collation version for which the indexes were built.
    actual: the collation version of the installed library.
    used: whether the database has any data that may be sorted with this collation.
    """

    database: str
    provider: str
    locale: str
    recorded: str
    actual: str
    used: bool = True


def collations_command(settings: Settings) -> Command:
    """Return the command that prints one line per collation in the primary's container."""
    words = (*program("collations.sh"), str(settings.pgport), settings.postgres_user)
    return Command(session.privileged(*words), user="postgres")


def parse_collations(text: str) -> tuple[DatabaseCollation, ...]:
    """Parse the output of `collations_command`.

    Raises ValueError.
    """
    return tuple(DatabaseCollation(*json.loads(line)) for line in text.splitlines())


def mismatched_databases(found: Iterable[DatabaseCollation]) -> tuple[str, ...]:
    """Return the databases whose indexes were built for another collation version."""
    return tuple(dict.fromkeys(each.database for each in found if each.recorded != each.actual))


def image_versions_command(provision: Provision, found: Iterable[DatabaseCollation]) -> Command:
    """Return the command that prints the image's version of each collation, in order.

    The command runs a helper container without volumes.
    """
    postgres = f"/usr/lib/postgresql/{provision.settings.postgres_version}/bin/postgres"
    asked = (each.provider + each.locale for each in found)
    return provision.run_helper(
        (*program("collation_versions.py"), postgres, *asked), user="postgres"
    )


def describe_version_changes(offered: Mapping[DatabaseCollation, str]) -> Iterator[str]:
    """Yield a message for each database that an image with these versions would sort differently.

    An existing mismatch that the image does not change is left for `doctor` to report.
    """
    for each, version in offered.items():
        if version not in (each.recorded, each.actual):
            library = LIBRARIES[each.provider]
            yield (
                f"{each.database} uses collation version {each.recorded} of {library} "
                f"({each.locale}), but the new image has {version}."
            )


def image_collation_versions(
    reach: Reach, provision: Provision, node: str, found: tuple[DatabaseCollation, ...]
) -> dict[DatabaseCollation, str]:
    """Return the version of each collation in the image on a node's host."""
    if not found:
        return {}
    answer = reach.host(node).run(image_versions_command(provision, found), timeout_s=DOCKER_S)
    return dict(zip(found, json.loads(answer.stdout), strict=True))


def collation_conflicts(reach: Reach, provision: Provision, primary: str) -> tuple[str, ...]:
    """Return a message for each database whose indexes the new image would misread."""
    result = reach.container(primary).run(
        collations_command(provision.settings), timeout_s=DOCKER_S
    )
    found = tuple(each for each in parse_collations(result.stdout) if each.used)
    return tuple(
        describe_version_changes(image_collation_versions(reach, provision, primary, found))
    )


def require_same_collations(reach: Reach, provision: Provision, primary: str) -> None:
    """Raise Refused if the new image's collation versions would invalidate existing indexes.

    Nothing is changed.
    """
    if lines := collation_conflicts(reach, provision, primary):
        raise Refused(
            "The new image has different collation versions, which can corrupt existing indexes.",
            next="see docs/reference/images.md on collation versions",
            details=lines,
            unchanged=True,
        )
