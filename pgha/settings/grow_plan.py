"""The env file edits that `grow` makes, and the steps it leaves to the operator.

No I/O.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from pgha.messages.errors import Usage
from pgha.settings.destination import Destination
from pgha.settings.new_file import host_count_warnings
from pgha.settings.replace_node import new_node_name
from pgha.settings.topology import ANYWHERE, Topology, published_addresses
from pgha.settings.variables import ALL_NODE_PREFIXES, Mode, Settings, node_prefixes


def grow_edits(settings: Settings, hosts: Sequence[Destination]) -> dict[str, str]:
    """Return the variables that add a node on each of these new hosts.

    Raises Usage.

    As with `new`, the last host runs the witness if the cluster will have three or more nodes and
    has no witness yet.
    """
    used, found = node_prefixes(settings), dict[str, str]()
    if len(used) + len(hosts) > len(ALL_NODE_PREFIXES):
        raise Usage("Too many hosts: the limit is six data nodes and a witness.")
    added = [prefix for prefix in ALL_NODE_PREFIXES if prefix not in used][: len(hosts)]
    if added and "WITNESS" not in used and len(used) + len(added) >= 3:
        added[-1] = "WITNESS"
    names = list[str]()
    for prefix, host in zip(added, hosts, strict=True):
        names.append(new_node_name(settings, host, names))
        found[f"{prefix}_NODE"] = names[-1]
        # Overwrite any _SSH line left over from a removed node.
        if host != Destination(names[-1]) or getattr(settings, f"{prefix.lower()}_ssh"):
            found[f"{prefix}_SSH"] = str(host)
    if added and _publishes_address_per_node(settings):
        # Use the first node's address as a placeholder until the new hosts report theirs.
        known = dict(zip(used, settings.publish, strict=True))
        after = (prefix for prefix in ALL_NODE_PREFIXES if prefix in (*used, *added))
        found["PUBLISH"] = ",".join(known.get(prefix, settings.publish[0]) for prefix in after)
    return found


def _publishes_address_per_node(settings: Settings) -> bool:
    is_own = any(
        not at.is_interface and at.address != ANYWHERE for at in published_addresses(settings)
    )
    return len(settings.publish) > 1 or (is_own and settings.mode is Mode.HA)


def follow_up_steps(settings: Settings, topology: Topology, names: Sequence[str]) -> Iterator[str]:
    """Yield the changes needed outside the cluster for applications to survive a failover."""
    if topology.swarm:
        yield from host_count_warnings(len(topology.nodes))
    yield f"URLs with the host name {settings.public_name or topology.alias} stay valid."
    if settings.public_name:
        addresses = " and ".join(topology.node(name).public_host for name in names)
        yield f"Add DNS A records for {settings.public_name} pointing to {addresses}."
    elif settings.publish:
        yield "URLs with host addresses need the new hosts to survive a host failure: inv dsn"
    if settings.monitor_publish:
        yield "Regenerate each proxy's files, and restart it: inv proxy --write DIR"
