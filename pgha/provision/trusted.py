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


def without_gateway(subnet: str) -> list[IPv4Network]:
    """Return the parts of a network that hold all its addresses but the gateway's."""
    return sorted(IPv4Network(subnet).address_exclude(IPv4Network(gateway(subnet))))


def plain_sources(topology: Topology) -> tuple[str, ...]:
    """Return the nodes' addresses, and the applications' network without its gateway, as CIDRs."""
    rest = without_gateway(topology.frontend_subnet)
    return (*(f"{node.address}/32" for node in topology.nodes), *map(str, rest))
