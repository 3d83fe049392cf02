"""Checks that a new image supports the databases before `apply` rolls it out to any node."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial

from pgha.cluster.connections import ClusterAccess
from pgha.commands import docker
from pgha.commands.base import Command
from pgha.images.inputs import added_packages, is_pulled
from pgha.limits import DOCKER_S
from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.operations.apply import image_contents
from pgha.operations.apply.image_contents import ImageContents
from pgha.operations.apply.image_release import ignored_variables
from pgha.programs.sending import program
from pgha.protocol import old_images, paths
from pgha.protocol.contents import Inventory
from pgha.protocol.releases import FIRST, Release
from pgha.protocol.report import parse_json
from pgha.provision.actual import ActualNode
from pgha.provision.contents import read_inventory
from pgha.status.extensions import Requirement, image_requirements
from pgha.status.state import ClusterState


def check_image(
    access: ClusterAccess, state: ClusterState, now: Mapping[str, ActualNode]
) -> tuple[str, ...]:
    """Return notes on pending extension updates. Raises Refused if the image breaks a database."""
    current = now.get(state.primary.name) if state.primary else None
    current = current or next((each for each in now.values() if each.image), None)
    # Pick one node for each distinct new image.
    new = {a.newest: name for name, a in now.items() if a.newest and a.newest != a.image}
    if current is None or not new:
        return ()
    inventory = Inventory()
    if state.primary is not None:
        inventory = read_inventory(access.reach, access.provision, state.primary.name)
    required, notes = tuple(image_requirements(inventory)), list[str]()
    had = _read_image_contents(
        access, current.name, "" if state.primary else current.image, required
    )
    for image, name in new.items():
        has = _read_image_contents(access, name, image, required)
        image_contents.require_compatible_image(required, had, has)
        if state.primary is None:
            why, advice = "the cluster is stopped", inv("start").then(inv("apply"))
            image_contents.require_nothing_removed(why, advice, had, has)
        for database in (d for d in inventory.databases if d.valid and not d.is_inspected):
            reason = database.error or "it allows no connections"
            why = f"it could not inspect database {database.name} ({reason})"
            image_contents.require_nothing_removed(why, "make that database accessible", had, has)
        notes += image_contents.extension_update_notes(inventory, required, has)
    return tuple(dict.fromkeys(notes))


def _read_image_contents(
    access: ClusterAccess, name: str, image: str, required: Sequence[Requirement]
) -> ImageContents:
    """Check which requirements an image meets, using a helper container on the node's host.

    If `image` is empty, check the node's own container, in which an operator may have installed
    packages.
    """
    words = (*program("requirements.py"), str(access.settings.postgres_version))
    stdin = json.dumps([(each.kind, each.name, each.version) for each in required]).encode()
    return parse_json(_run_in_image(access, name, image, words, stdin), ImageContents)


def _run_in_image(
    access: ClusterAccess, name: str, image: str, words: tuple[str, ...], stdin: bytes = b""
) -> str:
    helper = replace(access.provision, image=image)
    command = (
        helper.run_helper(words, user="postgres", stdin=stdin)
        if image
        else docker.exec_in(access.topology.node(name).container, Command(words, stdin, "postgres"))
    )
    return access.reach.host(name).run(command, timeout_s=DOCKER_S).stdout


def image_release(access: ClusterAccess, name: str, image: str = "") -> Release:
    """Return the release of an image on the node's host, or else of its running container."""
    words = (*program("image_release.sh"), str(paths.RELEASE), *old_images.MARKERS)
    return old_images.release_of(_run_in_image(access, name, image, words).split())


def require_supported_settings(access: ClusterAccess, now: Mapping[str, ActualNode]) -> None:
    """Raise Refused if the image that the nodes will run would ignore a variable."""
    settings, has_checks = access.settings, bool(access.provision.restore_checks)
    ignored_by = partial(ignored_variables, settings, has_checks=has_checks)
    for image, node in {each.newest: each for each in now.values() if each.newest}.items():
        other = "" if node.runs and node.image == image else image
        ignored = ignored_by(FIRST) and ignored_by(image_release(access, node.name, other))
        # Otherwise the packages are part of the image's name, or of somebody else's image.
        if settings.docker_hub_image and not is_pulled(settings) and added_packages(settings):
            query = ("dpkg-query", "--show", "--showformat=${Package} ${Provides} ")
            has = _run_in_image(access, node.name, other, query).replace(",", " ").split()
            ignored += [p for p in added_packages(settings) if re.split("[=/:]", p)[0] not in has]
        if ignored:
            raise Refused(
                f"The image on {node.name}'s host has no support for {', '.join(ignored)}.",
                next=inv("build").then(inv("apply")),
                unchanged=True,
            )
