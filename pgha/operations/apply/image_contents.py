"""Checks that a new image has everything that the databases use.

Does no I/O.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Refused
from pgha.messages.shown import format_list
from pgha.protocol.contents import Extension, Inventory
from pgha.status.contents import psql_command_line
from pgha.status.extensions import (
    EXTENSION,
    LIBRARY,
    LOCALE,
    Requirement,
    pending_extension_updates,
)


@dataclass(frozen=True)
class RequirementResult:
    """The result of checking one requirement, such as an extension, against an image."""

    error: str = ""  # For example `is missing`; empty if the image meets the requirement.
    version: str = ""  # An extension's default version.
    package: str = ""


@dataclass(frozen=True)
class ImageContents:
    """The output of `pgha/programs/requirements.py`."""

    answers: tuple[RequirementResult, ...] = ()  # In the order of the requirements.
    # All of the image's extensions, each with its package.
    extensions: tuple[tuple[str, str], ...] = ()


def require_compatible_image(
    required: Sequence[Requirement], now: ImageContents, new: ImageContents
) -> None:
    """Raise Refused if the new image fails a requirement that the current one meets."""
    rows = zip(required, now.answers, new.answers, strict=True)
    broken = [(need, had, has) for need, had, has in rows if has.error and not had.error]
    # Omit the libraries of a missing extension: they would only repeat that error.
    named = {
        (need.database, f"extension {need.name}") for need, *_ in broken if need.kind == EXTENSION
    }
    broken = [row for row in broken if (row[0].database, row[0].used_by) not in named]
    if broken:
        variables = sorted(
            {"LOCALES" if n.kind == LOCALE else "EXTENSIONS or EXTRA_PACKAGES" for n, *_ in broken}
        )
        raise Refused(
            "The new image lacks something that a database uses.",
            details=tuple(dict.fromkeys(_describe_unmet_requirement(*row) for row in broken)),
            next=Remedy(f"add it to {' and '.join(variables)}")
            .then(inv("build"))
            .then(inv("apply")),
            unchanged=True,
        )


def _describe_unmet_requirement(
    need: Requirement, had: RequirementResult, has: RequirementResult
) -> str:
    who = f"Database {need.database}" if need.database else "Every database"
    what = f"{need.kind} {need.name} {need.version}".strip()
    if need.kind == LIBRARY:
        what += f" for {need.used_by}"
    package = f" from the package {had.package}" if had.package else ""
    return f"{who} uses the {what}{package}. In the new image it {has.error}."


def require_nothing_removed(why: str, advice: str, now: ImageContents, new: ImageContents) -> None:
    """Raise Refused if the new image drops any extension.

    Use this if the databases cannot be inspected.

    why: a clause that explains why they cannot.
    """
    kept = dict(new.extensions)
    removed = [(name, package) for name, package in now.extensions if name not in kept]
    if removed:
        names = [f"{name} ({package})" if package else name for name, package in removed]
        raise Refused(
            f"The new image lacks extensions that may be in use: {format_list(names)}. pgha cannot "
            f"check that, because {why}.",
            next=Remedy("keep their packages in EXTRA_PACKAGES, or ", advice),
            unchanged=True,
        )


def extension_update_notes(
    inventory: Inventory, required: Sequence[Requirement], new: ImageContents
) -> Iterator[str]:
    """Yield the commands that update extensions to the new image's versions."""
    rows = zip(required, new.answers, strict=True)
    newest = (Extension(r.name, a.version) for r, a in rows if r.kind == EXTENSION and not a.error)
    for database, statements in pending_extension_updates(inventory, newest):
        yield (
            f"The new image has newer versions of extensions in database {database}. Once all "
            f"nodes have it, run: {psql_command_line(database, statements)}"
        )
