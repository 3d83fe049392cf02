"""The facts that the survey collects about the hosts before `init`, as immutable values."""

from __future__ import annotations

from dataclasses import dataclass, field

from pgha.commands.docker_output import EngineInfo, NetworkInfo
from pgha.commands.swarm_output import SwarmNode
from pgha.protocol.disk_space import Inodes
from pgha.settings.topology import Node


@dataclass(frozen=True)
class VolumeFacts:
    """The state of a volume's directory before `init`.

    entries: the names in the directory.
    problem: why the directory is unusable; "" if it is usable.
    initialising: whether an earlier `init` was interrupted here.
    forced: whether that `init` was run with -f, to move existing data aside.
    cluster: the cluster named in its node.json; "" if it has none.
    """

    path: str
    entries: tuple[str, ...]
    problem: str
    initialising: bool
    total_bytes: int
    free_bytes: int
    forced: bool = False
    cluster: str = ""
    inodes: Inodes = field(default_factory=Inodes)


@dataclass(frozen=True)
class PortFacts:
    """One host's results of the port probe.

    Ports are written like `2377/tcp`, and IP protocol 50 as `esp`.
    taken: the ports that another process already uses on this host; `esp` if it needs root.
    answered: the (peer, port) pairs that replied to this host's probes.
    heard: the (peer, port) pairs whose probes arrived at this host.
    """

    taken: tuple[str, ...] = ()
    answered: tuple[tuple[str, str], ...] = ()
    heard: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True)
class HostFacts:
    """The surveyed facts about one host.

    error: why the host could not be surveyed; "" if it was.
    image: whether the host has the node image.
    containers: (name, cluster label) of every container; the label is "" if it has none.
    in_use: (container, host directory) for each mount of a running container that is neither this
        cluster's nor a pgha helper.
    addresses: each interface with its address, such as `eth0 192.168.56.11/24`.
    swarm_nodes: all members of its Swarm, if the host is a manager.
    asks: (container, network name, network ID) for each network that this cluster's containers
        attach to when they start.
    ports: the results of the port probe; None if it was not run.
    esp: whether its kernel can encrypt an overlay network; None if unknown.
    locale: whether its image has POSTGRES_LOCALE, if that is a C library locale.
    not_offered: (`192.168.56.11:5432`, reason) for each PUBLISH endpoint that is unavailable.
    mounted: (container, host directory) for each mount of every container.
    mtus: (interface, MTU) pairs.
    """

    name: str
    error: str = ""
    engine: EngineInfo | None = None
    image: bool = False
    containers: tuple[tuple[str, str], ...] = ()
    in_use: tuple[tuple[str, str], ...] = ()
    networks: tuple[NetworkInfo, ...] = ()
    volumes: tuple[VolumeFacts, ...] = ()
    routes: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    swarm_nodes: tuple[SwarmNode, ...] = ()
    asks: tuple[tuple[str, str, str], ...] = ()
    ports: PortFacts | None = None
    esp: bool | None = None
    locale: bool = True
    not_offered: tuple[tuple[str, str], ...] = ()
    mounted: tuple[tuple[str, str], ...] = ()
    mtus: tuple[tuple[str, int], ...] = ()

    def volume(self, path: str) -> VolumeFacts | None:
        return next((v for v in self.volumes if v.path == path), None)

    def count_other_clusters(self, cluster: str) -> int:
        """Return the number of other pgha clusters that have containers on this host."""
        return len({theirs for _, theirs in self.containers} - {"", cluster})

    beside = count_other_clusters  # Its name in earlier releases.

    def memory_for(self, cluster: str) -> int:
        """Return a new cluster's equal share of this host's memory, in bytes.

        The clusters that are already on the host keep their memory settings.
        """
        sharing = 1 + self.count_other_clusters(cluster)
        return self.engine.memory_bytes // sharing if self.engine else 0


@dataclass(frozen=True)
class Site:
    """The surveyed facts about all hosts of a cluster.

    mistakes: PostgreSQL's errors about the user's server settings; empty if not checked.
    """

    hosts: tuple[HostFacts, ...]
    mistakes: tuple[str, ...] = ()

    def of(self, node: Node) -> HostFacts:
        return next(h for h in self.hosts if h.name == node.host)
