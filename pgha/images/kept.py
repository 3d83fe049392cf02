"""Keeps images on a host that no node uses at present, so that a cluster can return to them.

Each has a tag, which survives `docker system prune`, and a container that is never started, which
survives `docker image prune --all`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection

from pgha.commands import docker
from pgha.commands.docker_output import ImageInfo, parse_inspect, parse_ps
from pgha.hosts.engine import find_image
from pgha.hosts.host import Host
from pgha.limits import DOCKER_S
from pgha.provision.pre_upgrade import as_repository_name

KEPT_LABEL = "io.pgha.kept"


def image_key(image: ImageInfo) -> str:
    """Return a short name for an image that, unlike its ID, is the same on every host."""
    return hashlib.sha256(f"{image.content} {image.created[:19]}".encode()).hexdigest()[:12]


def _repository(cluster: str) -> str:
    return f"localhost/pgha-kept/{as_repository_name(cluster)}"


def _holder(cluster: str, key: str) -> str:
    return f"{cluster}-kept-{key}"


def keep(host: Host, cluster: str, image_id: str, key: str) -> None:
    """Keep an image under its key."""
    tag, holder = f"{_repository(cluster)}:{key}", _holder(cluster, key)
    labels = {docker.HELPER_LABEL: cluster, KEPT_LABEL: cluster}
    host.run(docker.image_tag(image_id, tag), timeout_s=DOCKER_S)
    if not _held_image(host, holder):
        host.run(docker.hold_image(tag, holder, labels), timeout_s=DOCKER_S)


def find_kept(host: Host, cluster: str, key: str) -> str:
    """Return the ID of a kept image; "" if the host no longer has it."""
    tagged = find_image(host, f"{_repository(cluster)}:{key}")
    return tagged.id if tagged else _held_image(host, _holder(cluster, key))


def _held_image(host: Host, holder: str) -> str:
    found = parse_inspect(host.run(docker.inspect(holder), timeout_s=DOCKER_S, check=False).stdout)
    return found[holder].image_id if holder in found else ""


def release_all(host: Host, cluster: str, but: Collection[str]) -> None:
    """Stop keeping the cluster's images, except those with these keys."""
    holders = parse_ps(host.run(docker.ps({KEPT_LABEL: cluster}), timeout_s=DOCKER_S).stdout)
    if names := [each.name for each in holders if each.name.rpartition("-")[2] not in but]:
        host.run(docker.remove(*names), timeout_s=DOCKER_S)
    tags = host.run(docker.image_tags(_repository(cluster)), timeout_s=DOCKER_S).stdout.split()
    if unused := [each for each in tags if each.rpartition(":")[2] not in but]:
        # Docker refuses to remove the last tag of an image that another container uses.
        host.run(docker.image_remove("--no-prune", *unused), timeout_s=DOCKER_S, check=False)
