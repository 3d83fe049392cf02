"""Finds out what an image contains, and whether its programs start."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, replace

from pgha.commands.base import Command
from pgha.hosts.host import Host, Result, raise_for_status
from pgha.images.inputs import BUILD_LABEL
from pgha.images.kept import image_key
from pgha.images.on_host import require_image
from pgha.limits import DOCKER_S, PROGRAMS_START_S
from pgha.messages.program_output import error_text
from pgha.programs.sending import program
from pgha.provision.container import Provision

# The exit codes of `docker run` for a failure of Docker itself, and of timeout(1).
_DOCKER_FAILED, _TIMED_OUT = 125, 124


@dataclass(frozen=True)
class ImageFacts:
    """An image on one host.

    key: as `image_key` returns it.
    inputs: the digest of what pgha built it from; "" if pgha did not.
    packages: the version of each source package; empty if they cannot be read.
    """

    id: str
    key: str
    inputs: str
    packages: Mapping[str, str]

    @property
    def digest(self) -> str:
        """A value that is the same for another build of the same packages."""
        text = repr((self.inputs, sorted(self.packages.items())))
        return hashlib.sha256(text.encode()).hexdigest()[:12]


def examine(host: Host, provision: Provision, image: str) -> ImageFacts:
    """Read an image, given by its name or ID. Raises Failed if the host lacks it."""
    found = require_image(host, image)
    command = replace(provision, image=found.id).run_helper(program("image_packages.sh"))
    rows = (line.split() for line in _run(host, command, DOCKER_S).stdout.splitlines())
    packages = {row[0]: row[1] for row in rows if len(row) == 2}
    return ImageFacts(found.id, image_key(found), found.labels.get(BUILD_LABEL, ""), packages)


def start_failure(host: Host, provision: Provision, image: str) -> str:
    """Return a sentence on the program that does not start in an image; "" if all do."""
    version = str(provision.settings.postgres_version)
    words = ("timeout", f"{PROGRAMS_START_S:.0f}", *program("start_programs.sh"), version)
    command = replace(provision, image=image).run_helper(words, user="postgres")
    done = _run(host, command, PROGRAMS_START_S + DOCKER_S)
    if done.status == _TIMED_OUT:
        return f"The new image's programs did not start within {PROGRAMS_START_S:.0f} s."
    name, _, output = done.stdout.partition("\n")
    why = error_text(output or done.stderr).rstrip(".")
    text = f"{name or 'A shell'} does not start in the new image{': ' * bool(why)}{why}."
    return text if done.status else ""


def _run(host: Host, command: Command, limit_s: float) -> Result:
    done = host.run(command, timeout_s=limit_s, check=False)
    if done.status == _DOCKER_FAILED:
        raise_for_status(host.name, command, done)
    return done
