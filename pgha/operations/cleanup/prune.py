"""Plans `prune`: which entries of `aside/` and which old images may be deleted.

Does no I/O.
"""

from __future__ import annotations

import os.path
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from pgha.checks.inventory import Inventory, directory_command
from pgha.commands import docker
from pgha.commands.docker_output import ImageInfo
from pgha.limits import DIRECTORIES_S
from pgha.messages.shown import format_size
from pgha.operations.cleanup.ownership import (
    deletion_obstacles,
    is_within,
    nodes_on,
    owned_volumes,
    repositories,
)
from pgha.operations.plan import Plan, Run, Step, stages, unchecked_step
from pgha.programs.directory_program import STAMP
from pgha.protocol import paths
from pgha.protocol.report import Role
from pgha.provision.container import Provision
from pgha.provision.pre_upgrade import ROLLBACK_STAMP_LABEL
from pgha.settings.topology import Node

ASIDE, IMAGE = "aside", "image"
# For each volume, its entries as (path, size in bytes, time of the last inode change).
Entries = Mapping[str, Sequence[tuple[str, int, float]]]


@dataclass(frozen=True)
class Leftover:
    """An entry of an `aside/` directory, or an old image, that `prune` has found.

    host: the host that has it.
    kind: "aside" or "image".
    name: the entry's path, or the image's ID.
    size_bytes: its size.
    since: when the entry was moved aside, or the image was built.
    kept: the reason why it must not be removed now, or "" if it may be.
    """

    host: str
    kind: str
    name: str
    size_bytes: int
    since: datetime
    kept: str = ""

    def as_dict(self) -> dict[str, object]:
        """Return the leftover as a JSON-compatible dict."""
        return {
            "host": self.host,
            "kind": self.kind,
            "name": self.name,
            "bytes": self.size_bytes,
            "since": self.since.isoformat(timespec="seconds"),
            "kept": self.kept or None,
        }


def own_volumes(found: Inventory, provision: Provision) -> tuple[str, ...]:
    """Return the volumes on a host that certainly belong to this cluster alone."""
    nodes = (
        n for n in nodes_on(found, provision) if not any(deletion_obstacles(found, n, provision))
    )
    return tuple(
        path for n in nodes for path in owned_volumes(found, n, provision.topology.cluster)
    )


def aside_leftovers(found: Inventory, provision: Provision, entries: Entries) -> Iterator[Leftover]:
    """Yield the entries in the `aside/` directories of the nodes on a host."""
    untouchable = (*repositories(found, provision), *found.mounts)
    for node in nodes_on(found, provision):
        for volume in node.volumes.all():
            for path, size_bytes, changed in entries.get(volume, ()):
                kept = _reason_to_keep(found, node, volume)
                if any(is_within(each, path) for each in untouchable):
                    kept = "it contains a repository or a mount point"
                yield Leftover(
                    found.host, ASIDE, path, size_bytes, _moved_aside_at(path, changed), kept
                )


def _moved_aside_at(path: str, changed: float) -> datetime:
    """Return the time in a name such as `20261221T103000Z`, or else the time of the rename."""
    stamp = STAMP.search(os.path.basename(path))
    try:
        return datetime.strptime(stamp[1] if stamp else "", "%Y%m%dT%H%M%S").replace(tzinfo=UTC)
    except ValueError:
        return datetime.fromtimestamp(changed, UTC)


def _reason_to_keep(found: Inventory, node: Node, volume: str) -> str:
    """Return the reason why a volume's old files must be kept, or "".

    Missing disk space for a new copy is no reason: `prune` exists to free that space.
    """
    etc = found.directory(node.volumes.etc_pgpool)
    if etc.initialising:
        return f"{node.name} is not fully initialized"
    if node.volumes.postgres_data is None:
        return ""
    data = found.directory(node.volumes.postgres_data)
    if paths.DATA.name not in data.entries:
        return f"it may be {node.name}'s only data, since its data directory is missing"
    if data.staged:
        return f"a restore on {node.name} is not finished"
    rewinds = {paths.REWINDING.name, paths.REWOUND_WAL.name} & {*data.entries}
    if volume == node.volumes.postgres_archive and (rewinds or etc.role == Role.FENCED.value):
        return f"pg_rewind on {node.name} may still need this WAL"
    return ""


def old_images(found: Inventory, images: Sequence[ImageInfo], named: str) -> Iterator[Leftover]:
    """Yield pgha's images on a host, except the one that the settings name.

    A tagged image is marked as kept: another cluster may use it, even without a container now.
    """
    for image in (each for each in images if named not in each.tags):
        user = next((c.name for c in found.containers if c.image_id == image.id), "")
        kept = f"the container {user} uses it" if user else ""
        kept = kept or (f"a cluster may use its tag {image.tags[0]}" if image.tags else "")
        built = datetime.fromisoformat(image.created).astimezone(UTC)
        yield Leftover(found.host, IMAGE, image.id, image.size_bytes, built, kept)


def format_total_size(leftovers: Sequence[Leftover]) -> str:
    """Return the formatted total size.

    Images share layers, so removing them may free less.
    """
    size = format_size(sum(each.size_bytes for each in leftovers))
    return f"up to {size}" if any(each.kind == IMAGE for each in leftovers) else size


def prune(due: Sequence[Leftover], hosts: Sequence[Inventory], cluster: str) -> Plan:
    """Plan the removal of the leftovers in `due`."""
    steps = dict[str, list[Step]]({ASIDE: [], IMAGE: []})
    for host in hosts:
        here = [each for each in due if each.host == host.host]
        if old := [each.name for each in here if each.kind == ASIDE]:
            # Without the data from before an upgrade, its image need not be held any more.
            stamps = {os.path.basename(path) for path in old}
            holders = (c for c in host.of(cluster) if c.labels.get(ROLLBACK_STAMP_LABEL) in stamps)
            remove = directory_command(host.image, cluster, "remove", paths=old)
            run = Run((remove, *(docker.remove(each.name) for each in holders)), DIRECTORIES_S)
            title = f"Delete the old data in the aside/ directories on {host.host}"
            steps[ASIDE].append(unchecked_step(title, host.node, run))
        if old := [each.name for each in here if each.kind == IMAGE]:
            run, title = Run((docker.image_remove(*old),)), f"Remove old images on {host.host}"
            steps[IMAGE].append(unchecked_step(title, host.node, run))
    counted = {kind: sum(each.kind == kind for each in due) for kind in steps}
    return Plan(
        f"Delete old data directories and images of {cluster}",
        stages(*map(tuple, steps.values())),
        loses=(
            f"This permanently deletes {format_total_size(due)} (old data directories: "
            f"{counted[ASIDE]}, "
            f"images: {counted[IMAGE]})."
        ),
    )
