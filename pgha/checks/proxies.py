"""Finds proxies that could not reach the new primary after a failover.

Does no I/O.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from pgha.checks.findings import fine, warning, wrong
from pgha.checks.site import Site
from pgha.messages.advice import Remedy, inv
from pgha.messages.problem import Problem
from pgha.protocol.topology import Kind
from pgha.status.state import ClusterState, NodeState

_REMEDY = Remedy(
    "Run ",
    inv("proxy", write="proxy"),
    " again, and restart that proxy with the new files. If they are "
    "current, let ALLOW and your firewalls admit it (docs/reference/addresses.md).",
)


def check_proxies(state: ClusterState, site: Site) -> Iterator[Problem]:
    """Check that each proxy's health checks reach every node that can become the primary.

    A proxy is detected by its health checks.
    """
    if len(state.topology.hosts) > 1 and not state.topology.local_proxy:
        yield warning(
            "proxy",
            None,
            "A client of Pgpool-II can hang when any host is lost.",
            Remedy(
                "Set LOCAL_PROXY=on and run ",
                inv("apply"),
                ". Then move your applications to the network "
                f"{state.topology.apps_network}; their URLs stay the same.",
            ),
        )
    hosts = {
        line.split()[1].partition("/")[0]: host.name
        for host in site.hosts
        for line in host.addresses
    }
    nodes = (n for n in state.answering if n.kind is Kind.DATA)
    seen = {n.name: found for n in nodes if (found := _proxies_reaching(n, hosts)) is not None}
    candidates = [name for name in seen if name not in state.topology.never_primary]
    for proxy in sorted({each for found in seen.values() for each in found}):
        if unreached := [name for name in candidates if proxy not in seen[name]]:
            message = (
                f"The proxy on {proxy} does not reach {' or '.join(unreached)}. Its applications "
                "have no database while the primary is there."
            )
            yield wrong("proxy", None, message, _REMEDY)
        else:
            yield fine("proxy", None, f"The proxy on {proxy} reaches {' and '.join(candidates)}.")


def _proxies_reaching(node: NodeState, hosts: Mapping[str, str]) -> set[str] | None:
    """Return the proxies whose health checks reach a node, or None if the node does not report.

    A proxy on one of the cluster's hosts is identified by the host's name, because each node sees
    it at a different address.
    """
    monitor = node.report.monitor if node.report else None
    if monitor is None or monitor.balancers is None:
        return None
    names = {**hosts, monitor.gateway: node.host}
    return {names.get(address, address) for address in monitor.balancers}
