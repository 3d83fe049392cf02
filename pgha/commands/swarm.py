"""Commands of Docker Swarm: making one, joining, its networks and labels. Nothing runs here.

A join token is a key to the Swarm: it goes from one host's output to another one's standard input,
and stands in a process list only while that host joins, since `docker swarm join` takes it no other
way. `xargs` puts what it reads behind the command's words.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from pgha.commands.base import Command

MANAGER, WORKER = "manager", "worker"
# For an overlay, it is the MTU of the link below: Docker subtracts VXLAN's header itself.
MTU_OPTION, ETHERNET_MTU = "com.docker.network.driver.mtu", 1500

# What begins so takes its last word from standard input.
FED = ("xargs", "docker")


def init(address: str, pool: str) -> Command:
    """A new Swarm of this host alone, whose own networks come out of `pool`.

    address: the one at which other hosts reach it.
    """
    words = ("--advertise-addr", address, "--default-addr-pool", pool)
    return Command(("docker", "swarm", "init", *words))


def join_token(role: str) -> Command:
    """Print the token with which hosts join as managers or as workers: a secret."""
    return Command(("docker", "swarm", "join-token", "--quiet", role))


def rotate_token(role: str) -> Command:
    """Another token, which it prints: the one before is of no use any more."""
    return Command(("docker", "swarm", "join-token", "--rotate", "--quiet", role))


def join(address: str, manager: str) -> Command:
    """Join the Swarm of `manager` (host:port); the token is read from standard input.

    address: the one at which other hosts reach this one.
    """
    return Command((*FED, "swarm", "join", "--advertise-addr", address, manager, "--token"))


def own_id() -> Command:
    """Print this engine's id in its Swarm."""
    return Command(("docker", "info", "--format", "{{.Swarm.NodeID}}"))


def own_state() -> Command:
    """What this engine's Swarm takes it for (`parse_own_state`); on a manager."""
    return Command(("docker", "node", "inspect", "--format", "{{json .}}", "self"))


def label(labels: Mapping[str, str]) -> Command:
    """Label the host whose id is read from standard input; on a manager."""
    added = (word for key, value in labels.items() for word in ("--label-add", f"{key}={value}"))
    return Command((*FED, "node", "update", *added))


def unlabel(node_id: str, keys: Sequence[str]) -> Command:
    """Take labels from a host, which must have them; on a manager."""
    removed = (word for key in keys for word in ("--label-rm", key))
    return Command(("docker", "node", "update", *removed, node_id))


def set_role(node_id: str, role: str) -> Command:
    """Promote or demote a member; on a manager."""
    return Command(("docker", "node", "update", "--role", role, node_id))


def remove(node_id: str) -> Command:
    """Remove a worker, free its containers' addresses, and revoke its certificate; on a manager."""
    return Command(("docker", "node", "rm", "--force", node_id))


def leave() -> Command:
    """Take this host out of its Swarm. It fails as long as the host is a manager."""
    return Command(("docker", "swarm", "leave"))


def node_ids() -> Command:
    """List the ids of the Swarm's hosts, one a line; on a manager."""
    return Command(("docker", "node", "ls", "--quiet"))


def inspect(*node_ids: str) -> Command:
    """Print all about these hosts (`parse_labels`); on a manager."""
    return Command(("docker", "node", "inspect", "--format", "{{json .}}", *node_ids))


def nodes() -> Command:
    """All hosts of the Swarm, one JSON object a line; on a manager, while there is a majority."""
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
    """A network over all hosts of the Swarm, which plain containers may join; on a manager.

    chosen: the part of the subnet out of which Docker takes addresses that nobody asked for.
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
