"""Builds Docker Swarm commands for membership, labels and networks, without running them.

A join token is a key to the Swarm, so it is piped from one host's output to another host's standard
input. It appears in a process list only while that host joins, because `docker swarm join` accepts
it only as an argument, which `xargs` appends.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from pgha.commands.base import Command

MANAGER, WORKER = "manager", "worker"
# For an overlay network, the option is the MTU of the underlying link: Docker subtracts the VXLAN
# header itself.
MTU_OPTION, ETHERNET_MTU = "com.docker.network.driver.mtu", 1500

# The prefix of a docker command that reads its last argument from standard input.
ARGUMENT_FROM_STDIN = ("xargs", "docker")


def init(address: str, pool: str) -> Command:
    """Create a Swarm with this host as its only member.

    address: the address at which other hosts reach this one.
    pool: the address pool for the Swarm's own networks.
    """
    words = ("--advertise-addr", address, "--default-addr-pool", pool)
    return Command(("docker", "swarm", "init", *words))


def join_token(role: str) -> Command:
    """Print the secret token with which hosts join as managers or as workers."""
    return Command(("docker", "swarm", "join-token", "--quiet", role))


def rotate_token(role: str) -> Command:
    """Replace a join token and print the new one.

    The old token stops working.
    """
    return Command(("docker", "swarm", "join-token", "--rotate", "--quiet", role))


def join(address: str, manager: str) -> Command:
    """Join a Swarm, reading the join token from standard input.

    address: the address at which other hosts reach this one.
    manager: the host:port of one of the Swarm's managers.
    """
    return Command(
        (*ARGUMENT_FROM_STDIN, "swarm", "join", "--advertise-addr", address, manager, "--token")
    )


def own_id() -> Command:
    """Print this engine's Swarm node ID."""
    return Command(("docker", "info", "--format", "{{.Swarm.NodeID}}"))


def own_state() -> Command:
    """Inspect this engine's own Swarm node, for `parse_own_state`.

    Needs a manager.
    """
    return Command(("docker", "node", "inspect", "--format", "{{json .}}", "self"))


def label(labels: Mapping[str, str]) -> Command:
    """Add labels to the Swarm node whose ID is read from standard input.

    Needs a manager.
    """
    added = (word for key, value in labels.items() for word in ("--label-add", f"{key}={value}"))
    return Command((*ARGUMENT_FROM_STDIN, "node", "update", *added))


def unlabel(node_id: str, keys: Sequence[str]) -> Command:
    """Remove labels from a Swarm node, which must have them.

    Needs a manager.
    """
    removed = (word for key in keys for word in ("--label-rm", key))
    return Command(("docker", "node", "update", *removed, node_id))


def set_role(node_id: str, role: str) -> Command:
    """Promote or demote a Swarm node.

    Needs a manager.
    """
    return Command(("docker", "node", "update", "--role", role, node_id))


def remove(node_id: str) -> Command:
    """Remove a worker, free its containers' addresses, and revoke its certificate.

    Needs a manager.
    """
    return Command(("docker", "node", "rm", "--force", node_id))


def leave() -> Command:
    """Take this host out of its Swarm.

    The command fails while the host is a manager.
    """
    return Command(("docker", "swarm", "leave"))


def node_ids() -> Command:
    """List the IDs of the Swarm's nodes, one per line.

    Needs a manager.
    """
    return Command(("docker", "node", "ls", "--quiet"))


def inspect(*node_ids: str) -> Command:
    """Inspect Swarm nodes, for `parse_labels`.

    Needs a manager.
    """
    return Command(("docker", "node", "inspect", "--format", "{{json .}}", *node_ids))


def nodes() -> Command:
    """List the Swarm's nodes, one JSON object per line.

    Needs a manager with a majority.
    """
    return Command(("docker", "node", "ls", "--format", "{{json .}}"))


def overlay_create(
    name: str,
    subnet: str,
    labels: Mapping[str, str],
    *,
    encrypted: bool = False,
    chosen: str = "",
    mtu: int = ETHERNET_MTU,
) -> Command:
    """Create an overlay network that standalone containers may join.

    Needs a manager.
    chosen: the part of the subnet from which Docker assigns addresses automatically.
    """
    marks = (word for key, value in labels.items() for word in ("--label", f"{key}={value}"))
    return Command(
        (
            *("docker", "network", "create", "--driver", "overlay", "--attachable"),
            *(("--opt", "encrypted") if encrypted else ()),
            *(("--opt", f"{MTU_OPTION}={mtu}") if mtu != ETHERNET_MTU else ()),
            *("--subnet", subnet),
            *(("--ip-range", chosen) if chosen else ()),
            *marks,
            name,
        )
    )


def authority() -> Command:
    """Print the Swarm's CA, for `parse_authority`.

    Needs a manager.
    """
    return Command(("docker", "info", "--format", "{{json .Swarm.Cluster}}"))


def rotate_authority() -> Command:
    """Begin to replace the Swarm's CA. The managers finish that by themselves.

    Needs a manager.
    """
    return Command(("docker", "swarm", "ca", "--rotate", "--detach"))


def service_names() -> Command:
    """List the Swarm's services, one per line.

    Needs a manager.
    """
    return Command(("docker", "service", "ls", "--format", "{{.Name}}"))


def network_labels(key: str) -> Command:
    """List one label of each overlay network, one per line.

    Needs a manager.
    """
    form = f'{{{{.Label "{key}"}}}}'
    return Command(("docker", "network", "ls", "--filter", "driver=overlay", "--format", form))
