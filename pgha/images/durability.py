"""Flushes a new image to disk, and detects an image that a power loss has damaged.

Docker syncs an image's name but not its files. After a power loss, it may list an image whose files
are empty, and reuse its layers instead of loading them again.
"""

from __future__ import annotations

from functools import partial

from pgha.commands import docker
from pgha.hosts.engine import find_image
from pgha.hosts.host import Host, raise_for_status
from pgha.hosts.reach import Reach
from pgha.limits import DOCKER_S, IMAGE_S
from pgha.messages.errors import PghaError
from pgha.settings.topology import Topology
from pgha.waiting import at_once

# For an intact image this prints only /usr; an emptied `find` would succeed and print nothing.
# Inside a container, `sync` reaches Docker's file system without root on the host.
_CHECK = (
    r"find /usr \( -path /usr -o -type f -empty "
    r"\( -name '*.so' -o -name '*.so.*' -o -name '*.pyc' -o -path '/usr/bin/*' \) \) -print"
    " && find /etc/passwd /etc/group -empty && sync -f /"
)
# Docker would look up a user's name in the image's /etc/passwd, which may be empty.
_ROOT_ID = "0"
# Marks a failure of Docker itself, which says nothing about an image that Docker can inspect.
_NOT_STARTED = "Error response from daemon"


def sync_or_discard(reach: Reach, topology: Topology, name: str) -> list[str]:
    """Flush the image to disk on each host, remove damaged copies, and return their hosts.

    An unreachable host is left for the caller's next step to report.
    """
    hosts = {node.host: reach.host(node.name) for node in topology.nodes}
    jobs = {
        key: partial(sync_or_discard_on_host, host, topology.cluster, name)
        for key, host in hosts.items()
    }
    answers = at_once(jobs, timeout_s=IMAGE_S)
    return [host for host, did in answers.items() if did and not isinstance(did, PghaError)]


def sync_or_discard_on_host(host: Host, cluster: str, name: str) -> bool:
    """Sync the image on a host, remove it if it is damaged, and tell whether it was removed.

    An image that a container uses was checked earlier, and is skipped. Raises Failed if the image
    cannot be checked or synced.
    """
    image = find_image(host, name)
    # Docker 20.10 does not sync a layer's links either. It then lists the image, but can neither
    # inspect nor start it.
    image_id = image.id if image else _listed_id(host, name)
    if not image_id or host.run(docker.containers_of(image_id), timeout_s=DOCKER_S).stdout.strip():
        return False
    labels = {docker.HELPER_LABEL: cluster}
    check = docker.run_helper(image_id, ("sh", "-c", _CHECK), labels=labels, user=_ROOT_ID)
    answer = host.run(check, timeout_s=IMAGE_S, check=False)
    not_started = answer.status == 125 or _NOT_STARTED in answer.stderr
    if answer.stdout.split() == ["/usr"] or (not_started and find_image(host, image_id)):
        raise_for_status(host.name, check, answer)
        return False
    host.run(docker.image_remove("--force", image_id), timeout_s=DOCKER_S)
    return True


def _listed_id(host: Host, name: str) -> str:
    """Return the ID that Docker's list of images has for this name, or ""."""
    return host.run(docker.image_id(name), timeout_s=DOCKER_S).stdout.strip()
