"""The env file edits that `replace` makes, and the steps it leaves to the operator.

No I/O.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import count

from pgha.messages.errors import Usage
from pgha.settings.destination import Destination
from pgha.settings.new_file import is_valid_node_name
from pgha.settings.resolution import default_address
from pgha.settings.topology import Node, topology
from pgha.settings.variables import ALL_NODE_PREFIXES, Settings, node_prefixes, ssh_destinations


def node_at(settings: Settings, host: Destination) -> str:
    """Return the name of the node that has this name or runs on this host, or ""."""
    ways, server = ssh_destinations(settings), replace(host, port=host.port or 22).server
    for name in topology(settings).names:
        if str(host) == name or replace(ways[name], port=ways[name].port or 22).server == server:
            return name
    return ""


def new_node_name(settings: Settings, host: Destination, others: Sequence[str] = ()) -> str:
    """Return a name for a new node: its host's name if possible, otherwise the next `node-N`.

    others: more names that are already taken.
    """
    taken = {name.casefold() for name in (*ssh_destinations(settings), *others)}
    if is_valid_node_name(host.host) and host.host.casefold() not in taken:
        return host.host
    numbers = (int(n) for name in taken if (n := name.removeprefix("node-")).isdecimal())
    return f"node-{max(len(taken) - 1, 0, *numbers) + 1}"


def replace_edits(settings: Settings, old: str, host: Destination) -> dict[str, str]:
    """Return the variables that replace the node `old` with one on `host`.

    Raises Usage.
    """
    if other := node_at(settings, host):
        raise Usage(f"Host {host} already runs node {other}. Specify a host outside the cluster.")
    prefix = node_prefixes(settings)[topology(settings).names.index(old)]
    name, way = new_node_name(settings, host), ssh_destinations(settings)[old]
    found = {f"{prefix}_NODE": name, **_new_address_variable(settings, prefix)}
    if host != Destination(name) or way != Destination(old):
        found[f"{prefix}_SSH"] = str(host)
    for variable, names in (("PREFER", settings.prefer), ("NEVER_PRIMARY", settings.never_primary)):
        if old in names:
            found[variable] = ",".join(name if each == old else each for each in names)
    return found | leaving_ssh_variable({**dict(settings.leaving_ssh), old: way})


def leaving_ssh_variable(ssh_destinations: Mapping[str, Destination]) -> dict[str, str]:
    return {"LEAVING_SSH": ",".join(f"{name}={way}" for name, way in ssh_destinations.items())}


def _new_address_variable(settings: Settings, prefix: str) -> dict[str, str]:
    """Return the variable that gives the replacement node a new IP address, if possible.

    With its own address, the new node can join before the old one leaves, and an old node that
    comes back receives no traffic. Docker allocates the subnet's upper half itself. If no address
    is free, or the cluster is at its maximum size, the old node leaves first.
    """
    subnet = settings.postgres_backend_subnet
    used = [getattr(settings, f"{each.lower()}_ip") for each in node_prefixes(settings)]
    reserved = {default_address(each, subnet) for each in ALL_NODE_PREFIXES}
    address = next(max(used) + n for n in count(1) if max(used) + n not in reserved)
    has_room = address < subnet[subnet.num_addresses // 2] and len(used) < len(ALL_NODE_PREFIXES)
    return {f"{prefix}_IP": str(address)} if has_room else {}


def follow_up_steps(settings: Settings, old: str, new: Node) -> Iterator[str]:
    """Yield the steps that update URLs, DNS records and files that still name the old host."""
    yield (
        f"Update every URL that lists {old} or its address; inv dsn prints the new host list. URLs "
        f"with the single name {settings.public_name or settings.pgpool_alias} stay valid."
    )
    if settings.local_proxy:
        yield f"If applications stay on {old}, add it to APP_HOSTS, then run inv apply."
    if new.outside and settings.public_name:
        yield f"In DNS, replace {old}'s address with {new.public_host} for {settings.public_name}."
    if settings.monitor_publish and new.carries_data:
        yield "Regenerate each proxy's files, and restart it: inv proxy --write DIR"
    if settings.monitor_port:
        yield f"If Prometheus scrapes {old}, point it to {new.name}."
