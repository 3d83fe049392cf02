"""Value types for a cluster's nodes: their names, hosts, addresses and directories.

Both the operator's side and the nodes import this module, since the rules of `status` run on both.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum, StrEnum

from pgha.messages.errors import Usage

# The host of all nodes in single mode. No node can have this name.
LOCAL_HOST = "localhost"
# The port on the backend network at which the nodes' monitors query one another.
PEER_PORT = 5438


class Rights(StrEnum):
    """What the operator's account on a host may do without sudo.

    ROOT: everything.
    DOCKER: use Docker.
    NONE: not even that.
    """

    ROOT = "root"
    DOCKER = "docker"
    NONE = "none"


class Kind(Enum):
    """Whether a node has data or is the witness.

    Unlike its role, this never changes.
    """

    DATA = "data"
    WITNESS = "witness"


@dataclass(frozen=True)
class Volumes:
    """A node's directories on its host; docs/internals/node.md lists their mount points."""

    etc_pgpool: str
    etc_ssh: str
    root_ssh: str
    postgres_ssh: str
    postgres_archive: str
    postgres_data: str | None

    def all(self) -> tuple[str, ...]:
        """Return all of the node's directories; a witness has no data directory."""
        required = (self.etc_pgpool, self.etc_ssh, self.root_ssh)
        wal = (self.postgres_ssh, self.postgres_archive)
        return (*required, *wal, *((self.postgres_data,) if self.postgres_data else ()))


# The offset between the published ports of nodes that share a host address.
PORT_OFFSET = 100


@dataclass(frozen=True)
class Outside:
    """The address at which clients outside Docker reach a node.

    address: an address or interface name of the node's host; ANYWHERE for all of its addresses.
    shift: how much higher the published ports are than the ports in the container.
    unknown: the reason why the host could not resolve the interface name in `address`.
    name: with ANYWHERE, the host's name or address from MASTER_SSH or its equivalent; "" if the
        host has the node's name.
    """

    address: str
    shift: int = 0
    unknown: str = ""
    name: str = ""

    @property
    def is_interface(self) -> bool:
        """Whether `address` is an interface name like `eth1`, which only the host can resolve."""
        return not self.address[0].isdigit()


ANYWHERE = "0.0.0.0"


@dataclass(frozen=True)
class Node:
    """One node of the cluster: a container on a Docker host.

    name: the node's name.
    kind: whether it is a data node or the witness.
    host: the name of its Docker host, as `ssh.machines` finds it; "localhost" in single mode.
    address: its IP address on the backend network.
    container: the name of its container.
    volumes: its directories on the host.
    slot: the name of its replication slot on the primary.
    outside: its published address; None if only containers can reach it.
    pooler: the name of its PgBouncer container; "" if it has none.
    ssh: the HOST[:PORT] by which its host is reached; "" if that is the host's name.
    """

    name: str
    kind: Kind
    host: str
    address: str
    container: str
    volumes: Volumes
    slot: str
    outside: Outside | None = None
    pooler: str = ""
    ssh: str = field(default="", compare=False)

    @property
    def carries_data(self) -> bool:
        """Whether the node has a database, and so can be the primary or a standby."""
        return self.kind is Kind.DATA

    @property
    def public_host(self) -> str:
        """The name or address to which clients outside Docker connect."""
        at = self.outside or Outside(ANYWHERE)
        return (at.name or self.host) if at.address == ANYWHERE else at.address


@dataclass(frozen=True)
class Topology:
    """The cluster's nodes and networks, as configured.

    cluster: the cluster's name.
    nodes: all nodes, the witness included.
    home: the node to which `failback` moves the primary.
    quorum_commit: whether a commit waits until a majority of the nodes has it on disk.
    backend_network: the name of the Docker network between the nodes.
    backend_subnet: the subnet of that network.
    frontend_network: the name of the Docker network for applications.
    frontend_subnet: the subnet of that network.
    alias: the host name at which applications on the frontend network reach Pgpool-II.
    read_balance: whether Pgpool-II routes reads to standbys; otherwise only to the primary.
    swarm: whether the networks are Docker Swarm overlays that span several hosts.
    known_as: further names and addresses that all nodes share, from TLS_NAMES and PUBLIC_NAME.
    prefer: the nodes to promote first, in order, from PREFER.
    never_primary: the nodes that must never be promoted, from NEVER_PRIMARY.
    local_proxy: whether each host has a proxy, from LOCAL_PROXY.
    """

    cluster: str
    nodes: tuple[Node, ...]
    home: str
    quorum_commit: bool
    backend_network: str
    backend_subnet: str
    frontend_network: str
    frontend_subnet: str
    alias: str
    read_balance: bool = False
    swarm: bool = False
    known_as: tuple[str, ...] = ()
    prefer: tuple[str, ...] = ()
    never_primary: tuple[str, ...] = ()
    local_proxy: bool = False

    def priority(self, name: str) -> int:
        """Return a node's failover priority; a node with a higher number is promoted first.

        With PREFER=a,b it is 2 for a, 1 for b and 0 for any other name. It is -1 for a node in
        NEVER_PRIMARY.

        name: the node's name.
        """
        if name in self.never_primary:
            return -1
        return len(self.prefer) - self.prefer.index(name) if name in self.prefer else 0

    @property
    def networks(self) -> tuple[tuple[str, str], ...]:
        """The name and subnet of each Docker network, the backend network first."""
        return (
            (self.backend_network, self.backend_subnet),
            (self.frontend_network, self.frontend_subnet),
        )

    @property
    def apps_network(self) -> str:
        """The name of each host's own Docker network, on which `alias` is that host's proxy."""
        return f"{self.cluster}-apps"

    @property
    def pooler_alias(self) -> str:
        """The host name at which applications reach every PgBouncer."""
        return f"{self.alias}-pooler"

    @property
    def has_one_node(self) -> bool:
        """Whether the cluster consists of a single node."""
        return len(self.nodes) == 1

    @property
    def majority(self) -> int:
        """The smallest majority of all nodes, the witness included: 2 of 3, but also 2 of 2."""
        return len(self.nodes) // 2 + 1

    @property
    def acknowledgements(self) -> int:
        """How many other nodes a commit waits for: the `ANY n` of synchronous_standby_names."""
        return self.majority - 1 if self.quorum_commit else 0

    def machine(self, host: str) -> str:
        """Return the name by which a host is reached. After a recovery, it is not the node's."""
        return next((node.ssh for node in self.nodes if node.host == host and node.ssh), host)

    @property
    def names(self) -> tuple[str, ...]:
        """The names of all nodes, in the configured order."""
        return tuple(each.name for each in self.nodes)

    @property
    def data_nodes(self) -> tuple[Node, ...]:
        """The nodes that have a database, that is, all except the witness."""
        return tuple(each for each in self.nodes if each.kind is Kind.DATA)

    @property
    def witness(self) -> Node | None:
        """The witness; None if the cluster has none."""
        return next((each for each in self.nodes if each.kind is Kind.WITNESS), None)

    @property
    def hosts(self) -> tuple[str, ...]:
        """The nodes' hosts without duplicates, in the order of the nodes."""
        return tuple(dict.fromkeys(each.host for each in self.nodes))

    def node(self, name: str) -> Node:
        """Return the node with the given name.

        name: the node's name.

        Raises Usage, listing the valid names, if there is no such node.
        """
        for each in self.nodes:
            if each.name == name:
                return each
        raise Usage(
            f"There is no node {name!r} in {self.cluster}: its nodes are {', '.join(self.names)}."
        )

    def others(self, name: str) -> tuple[Node, ...]:
        """Return all nodes except one.

        name: the name of the node to omit.

        Raises Usage, listing the valid names, if there is no such node.
        """
        this = self.node(name)
        return tuple(each for each in self.nodes if each is not this)
