"""Finds obstacles to creating or using a cluster's Docker networks."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator
from dataclasses import replace
from ipaddress import IPv4Network

from pgha.checks.addresses import link_mtu
from pgha.checks.findings import warning
from pgha.checks.ports import port_obstacles
from pgha.checks.site import HostFacts, Site
from pgha.checks.swarm import swarm_obstacles
from pgha.commands.docker_output import NetworkInfo
from pgha.messages.advice import Remedy, inv
from pgha.messages.problem import Problem
from pgha.provision.container import Provision
from pgha.settings.new_file import POOL


def network_obstacles(site: Site, provision: Provision) -> tuple[str, ...]:
    """Return a sentence for each obstacle to creating the networks or using the existing ones."""
    found = list[str]()
    if provision.topology.swarm:
        found += swarm_obstacles(site, provision)
        found += port_obstacles(site, provision)
        if provision.settings.backend_encryption:
            found += (_missing_esp_message(h.name) for h in site.hosts if h.esp is False)
    for facts in site.hosts:
        for name, subnet in provision.topology.networks:
            found += _subnet_obstacles(facts, provision, name, subnet)
    return (*found, *_free_subnet_advice(site, provision))


def _free_subnet_advice(site: Site, provision: Provision) -> Iterator[str]:
    """Yield the variable and a free value for each subnet that overlaps with a foreign one."""
    wanted = dict(provision.topology.networks)
    networks = [network for host in site.hosts for network in host.networks]
    own = {subnet for each in networks if each.name in wanted for subnet in each.subnets}
    routes = {route.split()[0] for host in site.hosts for route in host.routes} - own
    foreign = routes.union(*(each.subnets for each in networks if each.name not in wanted))
    taken = [IPv4Network(each, strict=False) for each in foreign if ":" not in each]
    used = [*taken, *(IPv4Network(each) for each in (*own, *wanted.values()) if ":" not in each)]
    for variable in ("POSTGRES_BACKEND_SUBNET", "POSTGRES_FRONTEND_SUBNET"):
        subnet = getattr(provision.settings, variable.lower())
        unused = (each for each in POOL.subnets(new_prefix=24) if not any(map(each.overlaps, used)))
        if any(map(subnet.overlaps, taken)) and (free := next(unused, None)):
            used.append(free)
            yield f"Set {variable}={free}, which is free."


def check_mtu(site: Site, provision: Provision) -> Iterator[Problem]:
    """Warn if the overlay networks have a larger MTU than the link between the hosts."""
    link, ours = (
        link_mtu(site, provision.settings.swarm_interface),
        dict(provision.topology.networks),
    )
    assumed = max((n.mtu for h in site.hosts for n in h.networks if n.name in ours), default=link)
    if assumed > link:
        message = (
            f"The cluster's networks assume an MTU of {assumed}, but the MTU between the hosts is "
            f"{link}. Queries that return large results can hang."
        )
        remedy = Remedy(
            "Recreate them, with downtime: ", inv("destroy"), " (it keeps the data)"
        ).then(inv("setup"))
        yield warning("networks", None, message, remedy)


def _missing_esp_message(host: str) -> str:
    # Without ESP, Docker sends nothing between the hosts and reports this only in its log.
    return f"{host}'s kernel is missing ESP (CONFIG_INET_ESP), required by BACKEND_ENCRYPTION=on."


def new_subnet_obstacles(site: Site, provision: Provision) -> tuple[str, ...]:
    """Return the obstacles to changed subnets, ignoring the cluster's current networks."""
    found, wanted = list[str](), dict(provision.topology.networks)
    for facts in site.hosts:
        ours = [network for network in facts.networks if network.name in wanted]
        freed = {subnet for network in ours for subnet in network.subnets}
        others = replace(
            facts,
            networks=tuple(network for network in facts.networks if network not in ours),
            routes=tuple(route for route in facts.routes if route.split()[0] not in freed),
        )
        for name in (each.name for each in ours if each.subnets != (wanted[each.name],)):
            found += _subnet_obstacles(others, provision, name, wanted[name])
    return (*found, *(_free_subnet_advice(site, provision) if found else ()))


def _subnet_obstacles(
    facts: HostFacts, provision: Provision, name: str, subnet: str
) -> Iterator[str]:
    wanted = IPv4Network(subnet)
    existing = next((n for n in facts.networks if n.name == name), None)
    if existing is not None:
        yield from _existing_network_obstacles(facts, provision, existing, subnet)
    for network in facts.networks:
        others = (IPv4Network(s, strict=False) for s in network.subnets if ":" not in s)
        if network is not existing and any(wanted.overlaps(other) for other in others):
            taken = f"network {network.name} ({' and '.join(network.subnets)})"
            whose = "Swarm's" if network.name == "ingress" else "the"
            yield f"On {facts.name}, the network {name} ({subnet}) overlaps with {whose} {taken}."
    if existing is not None:
        return  # Skip the route check: the existing network's own route would match.
    named = {s for network in facts.networks for s in network.subnets}
    for route in facts.routes:
        destination, interface = route.split()
        if destination not in named and wanted.overlaps(ipaddress.ip_network(destination)):
            taken = f"{facts.name}'s route to {destination} via {interface}"
            yield f"{subnet} ({name}) overlaps with {taken}."


def _existing_network_obstacles(
    facts: HostFacts, provision: Provision, network: NetworkInfo, subnet: str
) -> Iterator[str]:
    topology, name = provision.topology, network.name
    if network.subnets != (subnet,):
        has = " and ".join(network.subnets) or "no subnet"
        yield f"The network {name} exists on {facts.name} with {has}, not {subnet}."
    driver = "overlay" if topology.swarm else "bridge"
    encrypted = provision.settings.backend_encryption and name == topology.backend_network
    if network.driver != driver:
        yield f"The network {name} on {facts.name} uses the {network.driver} driver, not {driver}."
    elif topology.swarm and not network.attachable:
        yield f"The network {name} was created without --attachable, so containers cannot join it."
    elif topology.swarm and encrypted and not network.encrypted:
        yield f"The network {name} exists without encryption, but BACKEND_ENCRYPTION is on."
