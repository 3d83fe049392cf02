"""Resolves the network interface names in PUBLISH to IPv4 addresses."""

from __future__ import annotations

import re
from dataclasses import replace

from pgha.commands.base import Command
from pgha.hosts.reach import Reach
from pgha.limits import PATIENT_S, SURVEY_S
from pgha.messages.errors import PghaError
from pgha.settings.topology import Node, Topology
from pgha.waiting import at_once

# Some systems install `ip` in a directory that is only on root's PATH.
_LIST_ADDRESSES = Command(("sh", "-c", 'PATH="$PATH:/usr/sbin:/sbin" exec ip -o -4 address show'))
_LINE = re.compile(r"^\d+:\s+([^\s@]+)\S*\s+inet\s+([\d.]+)", re.MULTILINE)


def resolve_interfaces(reach: Reach, topology: Topology) -> Topology:
    """Return the topology with each published interface name resolved to its address.

    If an interface cannot be resolved, its node records the reason.
    """
    jobs = {
        node.name: lambda node=node: (
            reach.host(node.name).run(_LIST_ADDRESSES, timeout_s=SURVEY_S).stdout
        )
        for node in topology.nodes
        if node.outside and node.outside.is_interface
    }
    answers = at_once(jobs, timeout_s=SURVEY_S + PATIENT_S)
    nodes = (
        resolve_interface(n, answers[n.name]) if n.name in answers else n for n in topology.nodes
    )
    return replace(topology, nodes=tuple(nodes))


def resolve_interface(node: Node, ip_output: str | PghaError) -> Node:
    """Return the node with its published interface name resolved to the first IPv4 address.

    ip_output: the output of `ip address` on the node's host, or the error from running it.
    """
    assert node.outside is not None
    name = node.outside.address
    if isinstance(ip_output, PghaError):
        why = f"Could not get the address of {name} on {node.host}: {ip_output.message}"
    elif name in (found := dict(reversed(_LINE.findall(ip_output)))):
        return replace(node, outside=replace(node.outside, address=found[name], unknown=""))
    else:
        why = f"{node.host} has no IPv4 interface {name} (it has {', '.join(sorted(found))})."
    return replace(node, outside=replace(node.outside, unknown=why))
