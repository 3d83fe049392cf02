"""Finds the image from before a major upgrade on a host, after a cleanup may have untagged it."""

from __future__ import annotations

from pgha.commands import docker
from pgha.commands.docker_output import parse_inspect
from pgha.hosts.engine import find_image
from pgha.hosts.host import Host
from pgha.limits import DOCKER_S
from pgha.protocol.topology import Node
from pgha.provision.container import Provision
from pgha.provision.pre_upgrade import ROLLBACK_MAJOR_LABEL, holder_name, pre_upgrade_image


def ensure_earlier_image(
    host: Host, provision: Provision, node: Node, major: int, *, dry_run: bool = False
) -> bool:
    """Give the image of PostgreSQL `major` its pre-upgrade name, and tell whether it exists.

    A cleanup removes all but one tag even of an image that is in use. If the image itself is gone,
    the env file's image takes its place, provided that it has that version.
    """
    name = pre_upgrade_image(provision.topology.cluster, major)
    if find_image(host, name):
        return True
    said = host.run(docker.inspect(holder_name(node.container)), timeout_s=DOCKER_S, check=False)
    holders = parse_inspect(said.stdout).values()
    found = [c.image_id for c in holders if c.labels.get(ROLLBACK_MAJOR_LABEL) == str(major)]
    if provision.settings.postgres_version == major and find_image(host, provision.image):
        found.append(provision.image)
    if found and not dry_run:
        host.run(docker.image_tag(found[0], name), timeout_s=DOCKER_S)
    return bool(found)
