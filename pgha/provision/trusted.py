"""The addresses from which a cluster with published ports takes connections without TLS. Pure."""

from __future__ import annotations

from ipaddress import IPv4Network

from pgha.settings.topology import Topology


def gateway(subnet: str) -> str:
    """Return Docker's own address in a network: 10.0.1.0/24 gives 10.0.1.1.

    A connection that Docker's proxy carries from a published port (loopback, a tunnel) has it as
    its source, whoever the client is.
    """
    return str(IPv4Network(subnet)[1])


def plain_sources(topology: Topology) -> tuple[str, ...]:
    """Return the nodes' addresses, and the applications' network without its gateway, as CIDRs."""
    frontend = topology.frontend_subnet
    rest = IPv4Network(frontend).address_exclude(IPv4Network(gateway(frontend)))
    return (*(f"{node.address}/32" for node in topology.nodes), *map(str, sorted(rest)))
