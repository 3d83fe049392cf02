"""Plans `restore --into`: create a restored copy, finish an interrupted one, or replace one.

Only a restored copy is ever stopped or moved aside. The step that prepares a copy's directories
leaves a marker in them, an empty file whose name the host survey reports. An env file proves
nothing, because users copy and edit env files. `init -f` moves the marker aside with everything
else, so the cluster that it creates is not a copy. Does no I/O.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from dataclasses import dataclass, replace
from ipaddress import IPv4Network
from pathlib import PurePosixPath

from pgha.checks.preflight import (
    format_directories,
    is_init_interrupted,
    may_have_served,
    non_empty_volumes,
)
from pgha.checks.site import Site
from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.messages.problem import on_host
from pgha.operations.create.init import init
from pgha.operations.plan import Plan, stages
from pgha.operations.restore.staging import Origin
from pgha.operations.startstop import stop
from pgha.provision.container import Provision
from pgha.provision.keys import ClusterSecrets
from pgha.settings.topology import Node, Topology
from pgha.status.state import ClusterState, ContainerStatus, NodeState

ANOTHER_NAME = "Use --into with an unused cluster name."


class CopyExists(Refused):
    """A restored copy with this name exists, and --replace was not given."""


@dataclass(frozen=True)
class CopyRequest:
    """The arguments of `restore --into`.

    original: the cluster whose backups are restored.
    target: the recovery target as it was typed, by which a repeated command is recognized.
    replace: whether an earlier copy may be replaced.
    """

    original: str
    target: str
    replace: bool = False


def restore_copy(
    state: ClusterState,
    site: Site,
    provision: Provision,
    cluster_secrets: ClusterSecrets,
    *,
    request: CopyRequest,
    origin: Origin,
) -> Plan:
    """Plan the restored copy that `provision` describes.

    Raises CopyExists if an earlier copy may not be replaced, and Refused if another cluster has the
    name or `init` finds obstacles.
    """
    topology = provision.topology
    require_copy_or_nothing(site, provision, request.original)
    mark = copy_marker_prefix(request.original, topology) + _digest(request.target)
    cluster_secrets = replace(cluster_secrets, copy_mark=mark)
    begun = [n for n in topology.nodes if is_init_interrupted(site, n)]
    served = [n for n in begun if may_have_served(state, site, n)]
    if served:
        # Clients may have written to the interrupted copy, so it is finished as it is, and only by
        # the same command.
        goes_on = all(mark in _config_volume_entries(site, n) for n in served)
    else:
        goes_on = all(n in begun or not non_empty_volumes(site, n) for n in topology.nodes)
    if goes_on:
        return init(state, site, provision, cluster_secrets, source=origin)
    if not request.replace:
        raise CopyExists(
            f"{topology.cluster} already exists as a restored copy of {request.original}.",
            details=("Add --replace to stop that cluster, move its data aside and restore again.",),
            unchanged=True,
        )
    return _plan_copy_replacement(state, site, provision, cluster_secrets, origin)


def _plan_copy_replacement(
    state: ClusterState,
    site: Site,
    provision: Provision,
    cluster_secrets: ClusterSecrets,
    origin: Origin,
) -> Plan:
    """Plan `stop` and `init -f` together, so that nothing is stopped if `init` would refuse."""
    name = provision.topology.cluster
    for node in state.nodes:
        if node.container in (ContainerStatus.PAUSED, ContainerStatus.UNKNOWN):
            raise Refused(
                f"Cannot replace the cluster '{name}', because its node {node.name} cannot be "
                f"stopped: {node.silence}.",
                next=inv("status"),
                unchanged=True,
            )
    stopped = state.with_nodes(*(_as_stopped(n) for n in state.nodes))
    made = init(
        stopped, _without_init_markers(site), provision, cluster_secrets, force=True, source=origin
    )
    return Plan(
        f"Replace the cluster '{name}' with a new restore of {origin.words}",
        stages(*stop(state).stages, *made.stages),
        loses=f"The existing copy '{name}' will be stopped and its data moved aside. Changes made "
        "to it will not be in the new copy.",
        notes=made.notes,
    )


def _as_stopped(node: NodeState) -> NodeState:
    container = ContainerStatus.STOPPED if node.running else node.container
    return replace(node, container=container, report=None, pooler=False)


def _without_init_markers(site: Site) -> Site:
    """Return the site with any interrupted restore hidden, so that `init` starts over.

    Otherwise `init` would finish the interrupted restore.
    """
    hosts = (
        replace(h, volumes=tuple(replace(v, initialising=False, forced=False) for v in h.volumes))
        for h in site.hosts
    )
    return replace(site, hosts=tuple(hosts))


def copy_marker_prefix(original: str, topology: Topology) -> str:
    """Return the prefix of a copy's marker file, such as `copy-of-prod.5f1c09d2a7e4.`.

    A digest of the recovery target follows it. The prefix is valid only for this cluster name and
    these directories, so an env file that was edited to name another cluster's directories finds no
    marker.
    """
    places = sorted(f"{n.host}:{PurePosixPath(p)}" for n in topology.nodes for p in n.volumes.all())
    return f"copy-of-{original}.{_digest(topology.cluster, *places)}."


def _digest(*words: str) -> str:
    return hashlib.sha256("\0".join(words).encode(errors="replace")).hexdigest()[:12]


def _config_volume_entries(site: Site, node: Node) -> tuple[str, ...]:
    volume = site.of(node).volume(node.volumes.etc_pgpool)
    return volume.entries if volume else ()


def require_copy_or_nothing(site: Site, provision: Provision, original: str) -> None:
    """Raise Refused unless the hosts have nothing of this cluster, or a copy of `original`."""
    topology = provision.topology
    for host in site.hosts:
        if host.error:
            raise Refused(
                f"Cannot inspect {host.name}.",
                next=inv("doctor"),
                details=(host.error,),
                unchanged=True,
            )
        if not host.image:
            message = f"{host.name} has no image {provision.image}."
            raise Refused(message, next=inv("build"), unchanged=True)
    # One marker is enough, because a node that `recovery` has rebuilt has none.
    begin = copy_marker_prefix(original, topology)
    marked = any(
        entry.startswith(begin) for n in topology.nodes for entry in _config_volume_entries(site, n)
    )
    look = _foreign_container_findings if marked else _existing_resources
    if found := tuple(line for node in topology.nodes for line in look(site, node)):
        raise Refused(
            f"A cluster named '{topology.cluster}' already exists, and was not restored from "
            f"{original}. Only restored copies can be replaced.",
            details=(*found, ANOTHER_NAME),
            unchanged=True,
        )


def _existing_resources(site: Site, node: Node) -> Iterator[str]:
    if node.container in dict(site.of(node).containers):
        yield f"The container {node.container} already exists on {node.host}."
    if paths := non_empty_volumes(site, node):
        yield f"{on_host(node.name, node.host)} already has data in {format_directories(paths)}."


def _foreign_container_findings(site: Site, node: Node) -> Iterator[str]:
    """Yield a finding if the node's container does not mount the copy's directories.

    Another cluster may have taken the copy's name since the restore.
    """
    sources = [path for name, path in site.of(node).mounted if name == node.container]
    # Docker Desktop adds its own prefix to a host directory.
    ours = str(PurePosixPath(node.volumes.etc_pgpool))
    if sources and not any(str(PurePosixPath(path)).endswith(ours) for path in sources):
        yield f"The container {node.container} on {node.host} belongs to a different cluster."


def require_no_conflicts(original: Topology, copy: Topology, file: str) -> None:
    """Raise Refused if the copy's name, subnets or directories conflict with the original's.

    Only clusters that share a host can conflict.
    """
    if not set(original.hosts) & set(copy.hosts):
        return
    if shared := tuple(dict.fromkeys(_conflicts_with_original(original, copy))):
        raise Refused(
            f"{file} conflicts with the cluster {original.cluster}.",
            details=(*shared, f"Correct {file}, or use --into with an unused cluster name."),
            unchanged=True,
        )


def _conflicts_with_original(original: Topology, copy: Topology) -> Iterator[str]:
    if copy.cluster == original.cluster:
        yield f"Both have COMPOSE_PROJECT_NAME={copy.cluster}."
    for _, subnet in copy.networks:
        if any(IPv4Network(subnet).overlaps(IPv4Network(s)) for _, s in original.networks):
            yield f"{subnet} overlaps with a subnet of {original.cluster}."
    for node in copy.nodes:
        theirs = [p for n in original.nodes if n.host == node.host for p in n.volumes.all()]
        if both := tuple(
            p for p in node.volumes.all() if any(_paths_overlap(p, t) for t in theirs)
        ):
            yield (
                f"On {node.host}, the cluster {original.cluster} already uses "
                f"{format_directories(both)}."
            )


def _paths_overlap(one: str, other: str) -> bool:
    return PurePosixPath(one).is_relative_to(other) or PurePosixPath(other).is_relative_to(one)
