"""Tests resolving an interface name in PUBLISH to an address."""

from __future__ import annotations

import pytest

from pgha.checks.publishing import unresolved_interface_obstacles
from pgha.hosts.interfaces import resolve_interface
from pgha.messages.errors import Unreachable, Usage
from pgha.provision.certificates import certificate_names
from tests.unit.builders import provision_of

IP_OUTPUT = """1: lo    inet 127.0.0.1/8 scope host lo\\       valid_lft forever
3: eth1@if9    inet 192.168.56.11/24 brd 192.168.56.255 scope global eth1
3: eth1@if9    inet 192.168.56.99/24 scope global secondary eth1
4: tun0    inet 10.8.0.6 peer 10.8.0.5/32 scope global tun0
"""


@pytest.mark.parametrize(("name", "address"), [("eth1", "192.168.56.11"), ("tun0", "10.8.0.6")])
def test_published_ports_and_certificates_use_the_first_address_of_the_interface(name, address):
    made = provision_of(f"MODE=ha\nPUBLISH={name}")
    node = resolve_interface(made.topology.nodes[0], IP_OUTPUT)
    assert made.published_endpoints(node) == (f"{address}:5432", f"{address}:5433")
    assert address in certificate_names(made.topology, node)
    assert unresolved_interface_obstacles((node,)) == ()


@pytest.mark.parametrize(
    ("told", "said"),
    [(IP_OUTPUT, "it has eth1, lo, tun0"), (Unreachable("No route."), "No route.")],
)
def test_unresolved_interface_is_reported_once_with_the_reason(told, said):
    nodes = provision_of("PUBLISH=eth").topology.nodes
    (line,) = unresolved_interface_obstacles(resolve_interface(node, told) for node in nodes)
    assert said in line


@pytest.mark.parametrize("value", ["on", "localhost", "192.168.56", "eth1;ls", "eth1,,eth1"])
def test_publish_value_that_is_neither_address_nor_interface_is_rejected(value):
    with pytest.raises(Usage):
        provision_of(f"PUBLISH={value}")
