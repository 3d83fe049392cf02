"""Says what a finished image lacks: a security fix, pgvector or the commit module."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from pgha.checks.updates import missing_fix_note
from pgha.commands import docker
from pgha.commands.base import Command
from pgha.images.inputs import image_name
from pgha.programs.sending import program
from pgha.protocol.versions import Program
from pgha.settings.load import Settings
from pgha.status.advisories import describe_vulnerable


def versions_command(settings: Settings) -> Command:
    return docker.run_helper(image_name(settings), program("versions.sh"), labels={})


def image_warnings(programs: Sequence[Program], settings: Settings) -> Iterator[str]:
    """Yield the warnings about an image that has these programs."""
    names = {each.name for each in programs}
    if describe_vulnerable(programs):
        yield missing_fix_note(programs, settings)
    if "pgvector" not in names:
        yield "The image has no pgvector, because its package repositories have none."
    if "pgha_commit" not in names and settings.commit_module:
        yield "The image has no commit module (docs/reference/images.md)."
