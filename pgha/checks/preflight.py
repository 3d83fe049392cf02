"""Finds the obstacles to `init`, and describes each in a sentence.

Does no I/O.
"""

from __future__ import annotations

import os.path
from collections.abc import Iterable, Iterator

from pgha.checks.networks import network_obstacles
from pgha.checks.publishing import publish_obstacles, unresolved_interface_obstacles
from pgha.checks.site import HostFacts, Site
from pgha.messages.advice import Remedy, inv
from pgha.messages.problem import on_host
from pgha.protocol import paths
from pgha.provision.container import Provision
from pgha.settings.topology import Node
from pgha.status.state import NOT_RUNNING, ClusterState

# A new cluster takes about 40 MB, and each WAL segment 16 MB. With less free space than this, the
# disk would fill up on the first day.
DATA_FREE_BYTES = 512 * 1024 * 1024
OTHER_FREE_BYTES = 64 * 1024 * 1024

_STOP_FIRST = Remedy(". Stop it first: ", inv("stop"))


def removes_an_obstacle(command: Remedy, obstacles: Iterable[str]) -> bool:
    """Tell whether one of the obstacles advises this command."""
    return any(command.command in Remedy(each).commands for each in obstacles)


def init_obstacles(
    state: ClusterState, site: Site, provision: Provision, *, force: bool
) -> tuple[str, ...]:
    """Return a sentence for each obstacle to `init`; nothing if it can start.

    force: whether to ignore this cluster's own data and stopped containers, which are then moved
        aside and re-created. Those of other clusters are always obstacles.
    """
    found = [
        *publish_obstacles(provision.settings),
        *unresolved_interface_obstacles(provision.topology.nodes),
    ]
    for facts in site.hosts:
        found.extend(_host_obstacles(facts, provision))
    found.extend(network_obstacles(site, provision))
    for node in provision.topology.nodes:
        facts = site.of(node)
        if not facts.error and facts.image:
            found.extend(_node_obstacles(state, facts, provision, node, force))
    return (*found, *site.mistakes)


def node_rebuild_obstacles(
    state: ClusterState, site: Site, provision: Provision, node: Node
) -> tuple[str, ...]:
    """Return a sentence for each obstacle to re-creating one node."""
    facts = site.of(node)
    found = [*_host_obstacles(facts, provision), *network_obstacles(site, provision)]
    found.extend(unresolved_interface_obstacles((node,)))
    if facts.image:
        found.extend(_node_obstacles(state, facts, provision, node, force=True))
    return tuple(found)


def is_init_interrupted(site: Site, node: Node) -> bool:
    """Tell whether an earlier `init` started on this node but did not finish."""
    volume = site.of(node).volume(node.volumes.etc_pgpool)
    return volume is not None and volume.initialising


def was_init_forced(site: Site, node: Node) -> bool:
    """Tell whether the interrupted `init` on this node was run with -f."""
    volume = site.of(node).volume(node.volumes.etc_pgpool)
    return volume is not None and volume.forced


def has_database(site: Site, node: Node) -> bool:
    """Tell whether a node has a data directory, which is never present in a partial state."""
    path = node.volumes.postgres_data
    volume = site.of(node).volume(path) if path else None
    return volume is not None and paths.DATA.name in volume.entries


def non_empty_volumes(site: Site, node: Node) -> tuple[str, ...]:
    """Return the paths of the node's volumes that are not empty."""
    seen = ((path, site.of(node).volume(path)) for path in node.volumes.all())
    return tuple(path for path, volume in seen if volume is not None and volume.entries)


def may_have_served(state: ClusterState, site: Site, node: Node) -> bool:
    """Tell whether clients may have written to a node's database despite an interrupted `init`.

    That is possible if the node was assigned a term, or if it sends no report.
    """
    report = state.node(node.name).report
    return has_database(site, node) and (report is None or report.assignment.term > 0)


def foreign_directory_obstacles(facts: HostFacts, node: Node, cluster: str) -> Iterator[str]:
    """Yield a sentence for each other cluster, running or not, with files in the node's volumes."""
    owners = {
        path: _other_owning_cluster(facts, node, path, cluster) for path in node.volumes.all()
    }
    for other in dict.fromkeys(filter(None, owners.values())):
        where = format_directories(tuple(path for path, owner in owners.items() if owner == other))
        yield (
            f"On {facts.name}, the cluster {other} already has its files in {where}. Give "
            f"{cluster} "
            "a different VOLUME_ROOT or, if you meant that cluster, set "
            f"COMPOSE_PROJECT_NAME={other}."
        )


def _other_owning_cluster(facts: HostFacts, node: Node, path: str, cluster: str) -> str:
    """Return the name of another cluster whose files are in a directory, or "" if none."""
    volume, etc = facts.volume(path), facts.volume(node.volumes.etc_pgpool)
    if volume is None or not volume.entries:
        return ""
    labels = dict(facts.containers)
    mounting = {labels.get(name, "") for name, used in facts.mounted if used == path} - {""}
    named = volume.cluster or (etc.cluster if etc else "")
    if named == cluster and (volume.cluster or cluster in mounting):
        return ""
    if others := mounting - {cluster}:
        return min(others)
    # Earlier releases could start a cluster under a new name while node.json kept the old one.
    return "" if cluster in (named, *mounting) else named


def belongs_to_cluster(site: Site, node: Node, cluster: str) -> bool:
    """Tell whether the node's container or node.json belongs to the named cluster."""
    facts = site.of(node)
    etc = facts.volume(node.volumes.etc_pgpool)
    return cluster in (dict(facts.containers).get(node.container), etc.cluster if etc else "")


def format_directories(paths: tuple[str, ...]) -> str:
    """Format directories for a message, naming their common parent only once."""
    if len(paths) == 1:
        return paths[0]
    above = os.path.commonpath(paths)
    if above == "/":
        return ", ".join(paths)
    return f"{above} (subdirectories {', '.join(os.path.relpath(path, above) for path in paths)})"


def format_aside_directories(paths: tuple[str, ...], stamp: str) -> str:
    """Format the `aside/` paths to which the contents of these directories were moved."""
    above = os.path.commonpath(paths)
    if len(paths) == 1 or above == "/":
        return ", ".join(f"{path}/aside/{stamp}" for path in paths)
    names = ", ".join(os.path.relpath(path, above) for path in paths)
    return f"{above}/DIR/aside/{stamp}, where DIR is each of: {names}"


def _host_obstacles(facts: HostFacts, provision: Provision) -> Iterator[str]:
    if facts.error:
        yield f"{facts.name}: {facts.error}"
        return
    if facts.engine is not None and facts.engine.required_version:
        needed = facts.engine.required_version
        yield f"{facts.name} has Docker {facts.engine.version}; {needed} or later is required."
    if not facts.image:
        yield Remedy(f"{facts.name} has no image {provision.image}. Run ", inv("build"))
    elif not facts.locale:
        name = provision.libc_locale
        yield Remedy(f"The image on {facts.name} has no locale {name}: set LOCALES={name}").then(
            inv("build")
        )


def _node_obstacles(
    state: ClusterState, facts: HostFacts, provision: Provision, node: Node, force: bool
) -> Iterator[str]:
    yield from _container_obstacles(state, facts, provision, node, force)
    yield from _volume_in_use_obstacles(facts, node)
    yield from foreign_directory_obstacles(facts, node, provision.topology.cluster)
    yield from _volume_obstacles(facts, node, force)
    if node.container not in dict(facts.containers):
        for endpoint, why in facts.not_offered:
            if endpoint in provision.published_endpoints(node):
                yield f"Cannot publish {endpoint} on {facts.name}: {why}."


def _container_obstacles(
    state: ClusterState, facts: HostFacts, provision: Provision, node: Node, force: bool
) -> Iterator[str]:
    owner = dict(facts.containers).get(node.container)
    if owner is None:
        return
    if owner != provision.topology.cluster:
        yield f"Container {node.container} on {facts.name} does not belong to this cluster."
    elif is_init_interrupted(Site((facts,)), node):
        runs = state.node(node.name).container not in NOT_RUNNING
        if force and runs and may_have_served(state, Site((facts,)), node):
            yield Remedy(
                f"{node.name} is running and may have served clients, although its init was "
                "interrupted (",
                inv("init"),
                " completes it)",
                _STOP_FIRST,
            )
    elif state.node(node.name).container not in NOT_RUNNING:
        yield Remedy(f"{node.name}'s container is running", _STOP_FIRST if force else ".")
    elif not force:
        yield f"{node.name}'s container already exists on {facts.name} (stopped)."


def _volume_in_use_obstacles(facts: HostFacts, node: Node) -> Iterator[str]:
    """Yield a sentence for each running container that mounts a volume or a path inside it.

    This is an obstacle even with -f, which would move the files while they are in use. A container
    that mounts a parent directory is ignored, because it may only be reading.
    """
    for path in node.volumes.all():
        for name in dict.fromkeys(
            name for name, used in facts.in_use if used == path or used.startswith(f"{path}/")
        ):
            yield (
                f"{node.name}: {path} on {facts.name} is in use by running container {name}. Each "
                "cluster needs its own VOLUME_ROOT."
            )


def _volume_obstacles(facts: HostFacts, node: Node, force: bool) -> Iterator[str]:
    volumes = [v for v in map(facts.volume, node.volumes.all()) if v is not None]
    for volume in volumes:
        if volume.problem:
            yield f"{node.name}: {volume.path} on {facts.name}: {volume.problem}."
    held = tuple(v.path for v in volumes if v.entries)
    if held and not force and not is_init_interrupted(Site((facts,)), node):
        yield f"{on_host(node.name, facts.name)} already has data in {format_directories(held)}."
    for volume in volumes:
        is_data = volume.path == node.volumes.postgres_data
        wanted = DATA_FREE_BYTES if is_data else OTHER_FREE_BYTES
        if volume.free_bytes < wanted:
            megabytes = volume.free_bytes // (1024 * 1024)
            yield (
                f"{node.name}: {volume.path} on {facts.name} has {megabytes} MB of free space, "
                f"but needs {wanted // (1024 * 1024)} MB."
            )
        elif lack := volume.inodes.shortage():
            yield f"{node.name}: {volume.path} on {facts.name}: {lack}"
