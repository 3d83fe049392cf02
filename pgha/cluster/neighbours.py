"""Asks a cluster's hosts, application hosts included, about what else runs there."""

from __future__ import annotations

from collections.abc import Collection

from pgha.checks.neighbours import conflicts, describe_neighbours, fetch_tenants
from pgha.cluster.connections import ClusterAccess
from pgha.messages.advice import AGAIN
from pgha.messages.errors import Refused
from pgha.settings.proxy import application_hosts


def find_conflicts(access: ClusterAccess, away: Collection[str] = ()) -> tuple[str, ...]:
    """Return a sentence for each port or name that the settings need and somebody else has.

    away: the hosts that are known to be unreachable.
    """
    settings = access.settings
    shares = settings.app_hosts or settings.local_proxy_port or settings.local_proxy_network
    if not (settings.publish or (settings.local_proxy and shares)):
        return ()
    hosts = (*access.topology.hosts, *(application_hosts(settings) if settings.local_proxy else ()))
    return conflicts(
        access.provision, fetch_tenants(access.host, (h for h in hosts if h not in away))
    )


def require_no_conflicts(access: ClusterAccess, away: Collection[str] = ()) -> None:
    """Raise Refused with what `find_conflicts` returns."""
    if found := find_conflicts(access, away):
        message = "The env file asks for ports or names that are taken."
        raise Refused(message, details=found, next=AGAIN, unchanged=True)


def find_neighbours(access: ClusterAccess) -> str:
    """Return the other clusters on the database hosts, for a message; "" if there are none."""
    hosts = fetch_tenants(access.host, access.topology.hosts)
    return describe_neighbours(hosts, access.topology.cluster)
