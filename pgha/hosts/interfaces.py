"""Finds the addresses of the interfaces that PUBLISH names."""

from __future__ import annotations

import re
from dataclasses import replace

from pgha.commands.base import Command
from pgha.errors import PghaError
from pgha.hosts.reach import Reach
from pgha.limits import PATIENT_S, SURVEY_S
from pgha.settings.topology import Node, Topology
from pgha.waiting import at_once

# Some systems have it where only root looks.
_ASK = Command(("sh", "-c", 'PATH="$PATH:/usr/sbin:/sbin" exec ip -o -4 address show'))
_LINE = re.compile(r"^\d+:\s+([^\s@]+)\S*\s+inet\s+([\d.]+)", re.MULTILINE)


def with_addresses(reach: Reach, topology: Topology) -> Topology:
    """The same with each interface's address in its place, or with the reason why there is none."""
    jobs = {
        node.name: lambda node=node: reach.host(node.name).run(_ASK, timeout_s=SURVEY_S).stdout
        for node in topology.nodes
        if node.outside and node.outside.is_interface
    }
    told = at_once(jobs, timeout_s=SURVEY_S + PATIENT_S)
    nodes = (located(n, told[n.name]) if n.name in told else n for n in topology.nodes)
    return replace(topology, nodes=tuple(nodes))


def located(node: Node, told: str | PghaError) -> Node:
    """told: what `ip address` says on its host. Of several addresses the first one counts. Pure."""
    assert node.outside is not None
    name = node.outside.address
    if isinstance(told, PghaError):
        why = f"Could not get the address of {name} on {node.host}: {told.message}"
    elif name in (found := dict(reversed(_LINE.findall(told)))):
        return replace(node, outside=replace(node.outside, address=found[name], unknown=""))
    else:
        why = f"{node.host} has no IPv4 interface {name} (it has {', '.join(sorted(found))})."
    return replace(node, outside=replace(node.outside, unknown=why))
