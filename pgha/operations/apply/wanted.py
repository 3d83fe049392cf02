"""Computes a node's required container and files from its settings and host.

Does no I/O.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from types import MappingProxyType

from pgha.checks.drift import MAX_CLUSTERS_PER_HOST
from pgha.commands.base import Secret
from pgha.operations.apply import monitoring
from pgha.protocol import paths
from pgha.provision.actual import ActualNode, desired_container_options
from pgha.provision.certificate_updates import FILES as CERTIFICATES
from pgha.provision.container import Provision
from pgha.provision.derived import DERIVED_FILES, derived_files
from pgha.provision.files import APPLIED_COPIES, KNOWN_HOSTS, File, node_sizing, pooler_ca_file
from pgha.provision.pooler import CA
from pgha.settings.topology import Node

# The files that are read to learn a node's actual state.
VERSION_FILE = str(paths.DATA / "PG_VERSION")
PASSWORDS_BEGUN_FILE = str(paths.PASSWORDS_BEGUN)
FILES_TO_READ = (
    *DERIVED_FILES,
    *APPLIED_COPIES.values(),
    KNOWN_HOSTS,
    VERSION_FILE,
    PASSWORDS_BEGUN_FILE,
    str(paths.ROTATION),
    monitoring.FILE,
    *CERTIFICATES,
    CA,
)
_BUFFERS = re.compile(r"^shared_buffers = (\d+)MB$", re.MULTILINE)


@dataclass(frozen=True)
class DesiredNode:
    """The state of a node that its settings require.

    made: the container's options.
    mounts: directories in the container → directories on the host.
    written: the node's files.
    """

    made: Mapping[str, str]
    mounts: Mapping[str, str]
    written: tuple[File, ...]

    @cached_property
    def files(self) -> dict[str, str]:
        """The files' contents, by path."""
        return {file.path: file.content.reveal() for file in self.written}


def desired_nodes(
    provision: Provision,
    now: Mapping[str, ActualNode],
    certificates: Mapping[str, tuple[File, ...]] = MappingProxyType({}),
) -> dict[str, DesiredNode]:
    """Return the required state of every node, keeping its share of its host's memory.

    certificates: new certificate files for the nodes that need them.
    """
    memory = _memory_shares(provision, now)
    return {
        node.name: DesiredNode(
            desired_container_options(provision, node),
            {mount.target: mount.source for mount in provision.mounts(node)},
            (
                # Certificates are written first, so that they exist when a file that names them is
                # read.
                *certificates.get(node.name, ()),
                *pooler_ca_file(node, _future_ca(now[node.name], certificates.get(node.name, ()))),
                *derived_files(provision, node, memory),
                *monitoring.wanted_file(provision, now[node.name].files.get(monitoring.FILE)),
                *_updated_known_hosts(node, now[node.name], provision),
            ),
        )
        for node in provision.topology.nodes
    }


def _future_ca(now: ActualNode, new: tuple[File, ...]) -> str:
    """Return the CA certificate that a node will have; "" if none."""
    files = {**now.files, **{file.path: file.content.reveal() for file in new}}
    return files.get(str(paths.AUTHORITY), "")


def _memory_shares(provision: Provision, now: Mapping[str, ActualNode]) -> dict[str, int]:
    """Return this cluster's share of each host's memory, in bytes.

    The third cluster on a host was sized for a third of its memory, and keeps that share when other
    clusters are added or removed.
    """
    whole = {node.host: now[node.name].memory_bytes for node in provision.topology.nodes}
    if provision.settings.memory_mb:
        return whole
    node = provision.topology.data_nodes[0]
    has = _BUFFERS.search(now[node.name].applied(str(paths.POSTGRESQL_CONF)))
    for clusters in range(1, MAX_CLUSTERS_PER_HOST + 1):
        part = {host: memory // clusters for host, memory in whole.items()}
        if has and node_sizing(provision, node, part).shared_buffers_mb == int(has[1]):
            return part
    return whole


def _updated_known_hosts(node: Node, now: ActualNode, provision: Provision) -> tuple[File, ...]:
    """Return the node's known_hosts file, updated to the other nodes' new addresses."""
    known, own = now.files.get(KNOWN_HOSTS), now.files.get(str(paths.NODE))
    if known is None or own is None:
        return ()
    there = {member["address"]: member["name"] for member in json.loads(own)["nodes"]}
    names = {n.name: n.address for n in provision.topology.nodes}

    def moved(line: str) -> str:
        address, _, key = line.partition(" ")
        return f"{names.get(there.get(address, ''), address)} {key}"

    text = "".join(f"{moved(line)}\n" for line in known.splitlines())
    return (File(KNOWN_HOSTS, Secret(text), mode="0644"),)


Wanted = DesiredNode  # Its name in earlier releases.
