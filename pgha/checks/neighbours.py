"""Finds the other clusters on a cluster's hosts, and the ports and names that are taken there."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial

from pgha.checks.survey import all_containers
from pgha.commands.base import Command
from pgha.commands.docker_output import ContainerInfo
from pgha.hosts.host import Host
from pgha.limits import DOCKER_S
from pgha.messages.errors import PghaError
from pgha.provision.container import CLUSTER_LABEL, Provision
from pgha.provision.local_proxy import PROXY, container_name
from pgha.settings.proxy import HOST, local_ports
from pgha.settings.topology import ANYWHERE
from pgha.waiting import at_once

# Stands for the gateway's address, which is not known before the host joins the Swarm.
_SWARM_ADDRESS = "swarm"
_EVERY_ADDRESS = ("", "*", "[::]", ANYWHERE)


@dataclass(frozen=True)
class Tenants:
    """What runs on a host.

    listens: the address and port of each listening TCP socket.
    """

    containers: tuple[ContainerInfo, ...] = ()
    listens: tuple[tuple[str, int], ...] = ()

    def other_clusters(self, cluster: str) -> list[str]:
        """Return the other clusters that have a container here, if only a proxy."""
        return sorted({c.labels.get(CLUSTER_LABEL, cluster) for c in self.containers} - {cluster})


def fetch_tenants(host: Callable[[str], Host], names: Iterable[str]) -> dict[str, Tenants]:
    """Read the hosts that respond. The commands' other checks report those that do not."""
    jobs = {name: partial(_fetch_tenants, host, name) for name in names}
    answers = at_once(jobs, timeout_s=DOCKER_S)
    return {name: each for name, each in answers.items() if not isinstance(each, PghaError)}


def _fetch_tenants(find: Callable[[str], Host], name: str) -> Tenants:
    host = find(name)
    script = "command -v docker > /dev/null && echo docker; ss -Hltn"
    said = host.run(Command(("sh", "-c", script)), timeout_s=DOCKER_S, check=False).stdout
    rows = [line.split() for line in said.splitlines()]
    sockets = (row[3].rpartition(":") for row in rows if len(row) > 3)
    return Tenants(
        tuple(all_containers(host).values()) if ["docker"] in rows else (),
        tuple((at.partition("%")[0], int(port)) for at, _, port in sockets if port.isdecimal()),
    )


def describe_neighbours(hosts: Mapping[str, Tenants], cluster: str) -> str:
    """Return the other clusters, as in "shop (on db1, db2) and blog (on db2)"; "" for none."""
    found = dict[str, list[str]]()
    for host, tenants in hosts.items():
        for other in tenants.other_clusters(cluster):
            found.setdefault(other, []).append(host)
    return " and ".join(f"{other} (on {', '.join(where)})" for other, where in found.items())


def conflicts(provision: Provision, hosts: Mapping[str, Tenants]) -> tuple[str, ...]:
    """Return a sentence, with the variable to set, for each port or name that is taken."""
    return (*_port_conflicts(provision, hosts), *_name_conflicts(provision, hosts))


def _wanted_ports(provision: Provision, host: str) -> Iterator[tuple[str, str, int]]:
    """Yield the variable, address and port of everything that the cluster publishes on a host."""
    settings, nodes = provision.settings, [n for n in provision.topology.nodes if n.host == host]
    variables = {
        getattr(settings, name.lower()): name
        for name in ("MONITOR_PORT", "POOLER_PORT", "PGPORT", "PGPOOL_PORT")
    }
    for node in (n for n in nodes if n.outside and not n.outside.is_interface):
        pooler = provision.pooler(node).published if node.pooler else ()
        for address, outer, inner in (*provision.published(node), *pooler):
            yield variables[inner], address, outer
    if settings.local_proxy and settings.app_hosts and any(n.carries_data for n in nodes):
        yield "APP_GATEWAY_PORT", _SWARM_ADDRESS, settings.app_gateway_port
    if settings.local_proxy and settings.local_proxy_port:
        for number in range(len(local_ports(settings))):
            yield "LOCAL_PROXY_PORT", HOST, settings.local_proxy_port + number


def _overlap(wanted: str, bound: str) -> bool:
    if wanted == _SWARM_ADDRESS:
        return not bound.startswith(("127.", "["))
    return bound in (wanted, *_EVERY_ADDRESS) or (wanted == ANYWHERE and "[" not in bound)


def _port_holder(tenants: Tenants, cluster: str, address: str, port: int) -> str:
    """Return who keeps the cluster from publishing a port; "" if nobody does.

    A stopped container does not count, so that a new cluster can succeed a stopped one.
    """
    holders = [
        each
        for each in tenants.containers
        if each.state in ("running", "paused")
        and any(taken == port and _overlap(address, at) for at, taken in each.published)
    ]
    if holders:
        is_ours = any(each.labels.get(CLUSTER_LABEL) == cluster for each in holders)
        return "" if is_ours else _owner(holders[0])
    listens = any(taken == port and _overlap(address, at) for at, taken in tenants.listens)
    return "another program" * listens


def _owner(container: ContainerInfo) -> str:
    cluster = container.labels.get(CLUSTER_LABEL)
    return f"the cluster {cluster}" if cluster else f"the container {container.name}"


def _port_conflicts(provision: Provision, hosts: Mapping[str, Tenants]) -> Iterator[str]:
    wanted = [(host, *each) for host in hosts for each in _wanted_ports(provision, host)]
    found = dict[str, tuple[int, str, list[str]]]()
    for host, variable, address, port in wanted:
        if holder := _port_holder(hosts[host], provision.topology.cluster, address, port):
            first, first_holder, where = found.setdefault(variable, (port, holder, []))
            where += [host] * ((first, first_holder) == (port, holder))
    taken = {port for *_, port in wanted}
    for tenants in hosts.values():
        bound = (each for container in tenants.containers for each in container.published)
        taken |= {port for _, port in (*tenants.listens, *bound)}
    for variable, (port, holder, where) in found.items():
        now = getattr(provision.settings, variable.lower())
        ports = {port for _, name, _, port in wanted if name == variable}
        # Steps of ten keep a proxy's three ports, and the numbers, recognizable.
        steps = (*range(10, 65533 - max(ports), 10), *range(-10, 1024 - now, -10))
        step = next(s for s in steps if not taken & {each + s for each in ports})
        taken |= {each + step for each in ports}
        yield (
            f"Port {port} is already in use on {', '.join(where)}, by {holder}. "
            f"Set {variable}={now + step}, which is free."
        )


def _name_conflicts(provision: Provision, hosts: Mapping[str, Tenants]) -> Iterator[str]:
    """Yield a sentence if the proxy would share its name, and so its clients, with a container.

    Once the proxy has the name, `status` reports the other container instead.
    """
    topology, network = provision.topology, provision.settings.local_proxy_network
    if not (provision.settings.local_proxy and network):
        return
    proxy, taken, found = container_name(provision, PROXY), set[str](), dict[str, list[str]]()
    for host, tenants in hosts.items():
        names = {
            each.name: {each.name, *each.aliases[network]}
            for each in tenants.containers
            if network in each.aliases
        }
        taken.update(*names.values())
        if topology.alias in names.pop(proxy, ()):
            continue
        for each in tenants.containers:
            # Another cluster's stopped proxy returns with its name.
            counts = each.running or CLUSTER_LABEL in each.labels
            if counts and topology.alias in names.get(each.name, ()):
                found.setdefault(_owner(each), []).append(host)
    for owner, where in found.items():
        yield (
            f"The name {topology.alias} is already in use in the network {network} on "
            f"{', '.join(where)}, by {owner}. Set PGPOOL_ALIAS={_free_alias(taken)}, which is free."
        )


def _free_alias(taken: Collection[str]) -> str:
    return next(f"db{n}" for n in range(2, len(taken) + 3) if f"db{n}" not in taken)
