"""Remembers a cluster's previous and rejected images, for `build`, `apply` and `update`."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from pgha.commands import docker
from pgha.hosts.engine import find_image
from pgha.hosts.relay import ignore_progress
from pgha.images import kept
from pgha.images.examination import ImageFacts, examine, start_failure
from pgha.images.on_host import copy_image, require_image
from pgha.limits import DOCKER_S
from pgha.messages.advice import AGAIN, inv
from pgha.messages.errors import Failed, PghaError, Refused
from pgha.operations.update import record as records
from pgha.protocol import old_images
from pgha.protocol.report import to_json
from pgha.protocol.updates import Rejection, UpdateRecord
from pgha.protocol.verbs import RecordUpdate
from pgha.status.updates import latest_record
from pgha.waiting import at_once, run_all_or_raise

if TYPE_CHECKING:
    from pgha.cluster.connections import ClusterAccess
    from pgha.hosts.host import Host
    from pgha.hosts.relay import OnProgress
    from pgha.status.state import ClusterState, NodeState


class ImageRejected(Refused):
    """A new image must not be used.

    is_known: it was rejected earlier.
    """

    is_known = False


def save_record(access: ClusterAccess, by: str, record: UpdateRecord) -> UpdateRecord:
    """Store the record on every node that can, and return it with its new serial.

    Raises Failed if such nodes exist, but none has stored it.
    """
    state, nodes = access.whole(patient=True), access.world.nodes
    record = replace(record, serial=max(record.serial, latest_record(state).serial) + 1)
    arguments = {"document": json.dumps(to_json(record)), "by": by}
    jobs = {
        node.name: partial(nodes.ask, node.name, RecordUpdate.verb, arguments, timeout_s=DOCKER_S)
        for node in state.answering
        if old_images.knows(node.report, RecordUpdate)
    }
    answers = at_once(jobs, timeout_s=DOCKER_S)
    errors = [each for each in answers.values() if isinstance(each, PghaError)]
    if errors and len(errors) == len(answers):
        raise errors[0]
    return record


def on_each_host[T](
    access: ClusterAccess, job: Callable[[str, Host], T]
) -> dict[str, T | PghaError]:
    jobs = {name: partial(job, name, access.host(name)) for name in access.topology.hosts}
    return at_once(jobs, timeout_s=2 * DOCKER_S)


def keep_image(access: ClusterAccess, images: Mapping[str, str]) -> str:
    """Keep an image on the hosts that have it, and return its key. Raises a host's error.

    images: its ID or name, by host. The first host has it, and for others its ID may differ.
    """
    first, cluster = next(iter(images)), access.topology.cluster
    key = kept.image_key(require_image(access.host(first), images[first]))

    def keep(name: str) -> None:
        host = access.host(name)
        found = find_image(host, images.get(name, images[first]))
        if found and kept.image_key(found) == key:
            kept.keep(host, cluster, found.id, key)

    jobs = {name: partial(keep, name) for name in access.topology.hosts}
    run_all_or_raise(jobs, timeout_s=2 * DOCKER_S)
    return key


def keep_new_image(access: ClusterAccess, host: str) -> str:
    """Keep the image that has the cluster's image name on this host, and return its key."""
    return keep_image(access, dict.fromkeys((host, *access.topology.hosts), access.provision.image))


def images_by_host(nodes: Collection[NodeState]) -> dict[str, str]:
    return {node.host: node.image_id for node in nodes if node.image_id}


def find_kept_image(access: ClusterAccess, key: str) -> dict[str, str]:
    """Return a kept image's ID on each host that responds and has it."""
    found = on_each_host(access, lambda _, host: kept.find_kept(host, access.topology.cluster, key))
    return {name: each for name, each in found.items() if isinstance(each, str) and each}


def release_images(access: ClusterAccess, record: UpdateRecord) -> None:
    """Stop keeping the images that the record no longer needs. The next call retries a failure."""
    keys = records.images_to_keep(record)
    on_each_host(access, lambda _, host: kept.release_all(host, access.topology.cluster, keys))


def name_image(access: ClusterAccess, images: Mapping[str, str]) -> None:
    """Make the cluster's image name refer to this image, given by its ID on each host."""
    jobs = {
        name: partial(
            access.host(name).run,
            docker.image_tag(each, access.provision.image),
            timeout_s=DOCKER_S,
        )
        for name, each in images.items()
    }
    run_all_or_raise(jobs, timeout_s=DOCKER_S)


def spread_image(access: ClusterAccess, having: Collection[str], moved: OnProgress) -> None:
    """Copy the cluster's image from these hosts to the others."""
    source = access.host(next(iter(having)))
    for name in (each for each in access.topology.hosts if each not in having):
        copy_image(source, access.host(name), access.provision, moved)


def reference_node(state: ClusterState) -> NodeState | None:
    """Return the node whose image is known to work best: the primary, else any."""
    return next((n for n in (state.primary, *state.nodes) if n and n.image_id), None)


def restore_name(access: ClusterAccess, state: ClusterState) -> None:
    """Give the image's name back to the image that the primary runs, if that had this name."""
    node = reference_node(state)
    if node is None or not node.report or node.report.image != access.provision.image:
        return
    key = kept.image_key(require_image(access.host(node.host), node.image_id))

    def same_image(name: str, host: Host) -> str:
        ids = (node.image_id, *(n.image_id for n in state.nodes if n.host == name and n.image_id))
        found = filter(None, (find_image(host, each) for each in dict.fromkeys(ids)))
        return next((each.id for each in found if kept.image_key(each) == key), "")

    found = {n: e for n, e in on_each_host(access, same_image).items() if isinstance(e, str)}
    name_image(access, {name: each for name, each in found.items() if each})
    # A host that is about to join has only the image that it must not start.
    for name in (name for name, each in found.items() if not each):
        copy_image(access.host(node.host), access.host(name), access.provision, ignore_progress)


def require_usable_image(access: ClusterAccess, record: UpdateRecord, host: str) -> ImageFacts:
    """Return the new image on a host. Raises ImageRejected if it was rejected, or is broken."""
    provision = access.provision
    new = examine(access.host(host), provision, provision.image)
    if known := records.find_rejection(record, new.key, new.digest):
        error = ImageRejected(records.describe_rejection(known), next=inv("build", retry=True))
        error.is_known = True
        raise error
    if failure := start_failure(access.host(host), provision, new.id):
        raise ImageRejected(failure, next=inv("update"))
    return new


def rejection(new: ImageFacts, old: ImageFacts | None, reason: str) -> Rejection:
    """old: the image that the nodes keep, whose packages must stay usable."""
    packages = "" if old is None or old.digest == new.digest or not new.packages else new.digest
    return Rejection(new.key, packages, time.time(), reason)


def name_kept_image(access: ClusterAccess, key: str, moved: OnProgress) -> bool:
    """Give the cluster's image name to a kept image on every host; False if no host has it."""
    if found := find_kept_image(access, key):
        name_image(access, found)
        spread_image(access, found, moved)
    return bool(found)


def forget_rejections(access: ClusterAccess, by: str) -> None:
    """Forget which images were rejected. Raises Refused if no node is running."""
    state = access.whole(rest=True, patient=True)
    if not (record := latest_record(state)).rejected:
        return
    if not state.answering:
        message = "Only running nodes can forget a rejection."
        raise Refused(message, next=inv("start").then(AGAIN), unchanged=True)
    save_record(access, by, replace(record, rejected=()))


def lost_image_error() -> Failed:
    message = "No host has the previous image any more. A cleanup of Docker may have removed it."
    return Failed(message, next=inv("status"))
