"""Finds the hosts' proxies that have lost contact with the data nodes. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from pgha.messages.advice import inv
from pgha.messages.problem import Problem
from pgha.protocol.topology import Kind
from pgha.status.drains import drained_nodes
from pgha.status.state import ClusterState


def proxy_problems(
    state: ClusterState, watched: Collection[str], contacts: Mapping[str, Collection[str]]
) -> Iterator[Problem]:
    """Yield a problem for each watched host whose proxy does not reach every running data node.

    contacts: for each node that reports them, the hosts whose proxies are in contact with it.
    """
    drained = drained_nodes(state)
    present = [node for node in state.answering if node.name not in drained]
    idle = {n.name for n in present if n.report and n.report.agent and not n.report.agent.running}
    witnesses = {n.name for n in present if n.kind is not Kind.DATA}
    nodes = [n.name for n in present if n.name in contacts.keys() - idle - witnesses]
    # A host that is down or drained is reported as a node, if at all.
    absent = set(state.topology.hosts) - {node.host for node in present}
    for host in sorted(set(watched) - absent):
        unreached = [name for name in nodes if host not in contacts[name]]
        if unreached and unreached == nodes:
            message = (
                f"The proxy on {host} is down or cut off from the nodes, so the applications "
                "there cannot connect."
            )
            yield Problem("proxy-down", host, message, inv("status"))
        elif unreached:
            message = f"The proxy on {host} does not reach {', '.join(unreached)}."
            yield Problem("proxy-cut-off", host, message, inv("status"))
