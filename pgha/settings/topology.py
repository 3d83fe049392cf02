"""Derives the cluster's nodes, with their hosts and names, from `Settings`.

The nodes are a list of any length. The current primary is never configured: it is observed. No I/O.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Iterator
from dataclasses import replace

from pgha.protocol.topology import ANYWHERE as ANYWHERE
from pgha.protocol.topology import LOCAL_HOST as LOCAL_HOST
from pgha.protocol.topology import PORT_OFFSET as PORT_OFFSET
from pgha.protocol.topology import Kind as Kind
from pgha.protocol.topology import Node as Node
from pgha.protocol.topology import Outside as Outside
from pgha.protocol.topology import Topology as Topology
from pgha.protocol.topology import Volumes as Volumes
from pgha.settings.variables import (
    Mode,
    Settings,
    SynchronousMode,
    node_prefixes,
    ssh_destinations,
    used_volumes,
)

# PostgreSQL 17, "Replication Slots": a name has lowercase letters, digits and underscores, and is
# truncated to NAMEDATALEN - 1.
_MAX_SLOT = 63


def topology(settings: Settings) -> Topology:
    """Return the topology that the settings describe."""
    nodes = tuple(_build_nodes(settings))
    # With two nodes, a synchronous commit would block whenever the other node is down. Three nodes
    # can elect a new primary without the lost one, so that node must not hold the only copy of a
    # commit.
    auto = settings.synchronous_mode is SynchronousMode.AUTO and len(nodes) > 2
    return Topology(
        cluster=settings.compose_project_name,
        nodes=nodes,
        home=settings.master_node,
        quorum_commit=auto or settings.synchronous_mode is SynchronousMode.ON,
        backend_network=f"{settings.compose_project_name}-backend",
        backend_subnet=str(settings.postgres_backend_subnet),
        frontend_network=f"{settings.compose_project_name}-frontend",
        frontend_subnet=str(settings.postgres_frontend_subnet),
        alias=settings.pgpool_alias,
        read_balance=settings.read_balance,
        swarm=settings.mode is Mode.HA,
        known_as=(*settings.tls_names, *filter(None, (settings.public_name,))),
        prefer=settings.prefer,
        never_primary=settings.never_primary,
        local_proxy=settings.local_proxy,
    )


def _build_nodes(settings: Settings) -> Iterator[Node]:
    slots: set[str] = set()
    outside = iter(published_addresses(settings))
    for prefix in node_prefixes(settings):
        name = str(getattr(settings, f"{prefix.lower()}_node"))
        slot = slot_name(name, slots)
        slots.add(slot)
        container = f"{settings.compose_project_name}-{name}"
        ssh = str(replace(getattr(settings, f"{prefix.lower()}_ssh"), user=""))
        yield Node(
            name=name,
            kind=Kind.WITNESS if prefix == "WITNESS" else Kind.DATA,
            host=LOCAL_HOST if settings.mode is Mode.SINGLE else name,
            address=str(getattr(settings, f"{prefix.lower()}_ip")),
            container=container,
            volumes=_node_volumes(settings, prefix),
            slot=slot,
            outside=next(outside, None),
            pooler=f"{container}-pooler" if settings.pooler_port and prefix != "WITNESS" else "",
            ssh=ssh if settings.mode is not Mode.SINGLE and ssh != name else "",
        )


def published_addresses(settings: Settings) -> Iterator[Outside]:
    """Yield each node's published address, in node order; nothing if PUBLISH is empty."""
    if not settings.publish:
        return
    found = (
        settings.publish
        if len(settings.publish) > 1
        else settings.publish * len(node_prefixes(settings))
    )
    for index, (address, prefix) in enumerate(zip(found, node_prefixes(settings), strict=False)):
        earlier = found[:index].count(address) if settings.mode is Mode.SINGLE else 0
        name = _public_host_name(settings, prefix) if address == ANYWHERE else ""
        yield Outside(address, PORT_OFFSET * earlier, name=name)


def _public_host_name(settings: Settings, prefix: str) -> str:
    """Return the node's SSH host for `Outside.name`, or "" if it adds nothing or is unusable.

    An IPv6 address is unusable, because ports are published only for IPv4.
    """
    node = str(getattr(settings, f"{prefix.lower()}_node"))
    host = ssh_destinations(settings)[node].host
    return "" if settings.mode is Mode.SINGLE or host == node or ":" in host else host


def _node_volumes(settings: Settings, prefix: str) -> Volumes:
    paths = used_volumes(settings)[prefix]

    def path(end: str) -> str:
        return paths[f"{prefix}_VOLUME_{end}"]

    return Volumes(
        etc_pgpool=path("ETC_PGPOOL"),
        etc_ssh=path("ETC_SSH"),
        root_ssh=path("ROOT_SSH"),
        postgres_ssh=path("POSTGRES_SSH"),
        postgres_archive=path("POSTGRES_ARCHIVE"),
        postgres_data=paths.get(f"{prefix}_VOLUME_POSTGRES_DATA"),
    )


def slot_name(node: str, taken: set[str] | frozenset[str] = frozenset()) -> str:
    """Return a replication slot name for a node that is not in `taken`.

    `node-0` becomes `node_0`. If the conversion loses information (capitals, '_', '.'), a checksum
    is appended, so that the result depends only on the node's name and not on the order of the
    nodes.
    """
    plain = re.sub(r"[^a-z0-9_]", "_", node.lower())
    slot = plain if re.fullmatch(r"[a-z0-9-]{1,63}", node) else ""
    salt = 0
    while not slot or slot in taken:
        end = f"_{zlib.crc32(node.encode(), salt):08x}"
        slot = plain[: _MAX_SLOT - len(end)] + end
        salt += 1
    return slot
