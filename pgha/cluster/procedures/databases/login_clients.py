"""Names the clients that use a login, at PostgreSQL, Pgpool-II, the poolers and the proxies."""

from __future__ import annotations

import json
from collections.abc import Collection
from dataclasses import replace
from functools import partial

from pgha.checks.survey import all_containers
from pgha.cluster.context import Context
from pgha.cluster.procedures.databases.catalog import query_value
from pgha.cluster.procedures.drill.sessions import read_sessions
from pgha.cluster.proxy_survey import survey_proxies
from pgha.limits import DOCKER_S, SQL_S
from pgha.operations.databases.login_clients import Sighting, name_clients, watch_sql
from pgha.operations.databases.psql import Psql
from pgha.operations.databases.rotate import Clients
from pgha.provision.local_proxy import PROXY_LABEL
from pgha.waiting import run_all_or_raise, waiting_for


def read_clients(context: Context, psql: Psql, logins: Collection[str]) -> Clients:
    """Return the clients of each login. Raises PghaError if a node or a proxy cannot be read."""
    if not logins:
        return {}
    access, topology = context.access, context.access.topology
    watches = {
        node.name: partial(query_value, context, replace(psql, node=node), watch_sql(logins))
        for node in topology.data_nodes
    }
    with waiting_for(f"the clients of {', '.join(logins)} to show"):
        watched = run_all_or_raise(watches, timeout_s=SQL_S)
        proxies = survey_proxies(access) if context.settings.local_proxy else None
        traced = [session.client for session in read_sessions(access, proxies).sessions]
    seen = [Sighting(*row) for answer in watched.values() for row in json.loads(answer)]
    origins = {node.address: f"a client of Pgpool-II on {node.name}" for node in topology.nodes}
    poolers, own = set[str](), {node.container for node in topology.nodes}
    jobs = {host: partial(all_containers, access.host(host)) for host in topology.hosts if seen}
    for host, containers in run_all_or_raise(jobs, timeout_s=DOCKER_S).items():
        for each in containers.values():
            if not (address := each.addresses.get(topology.frontend_network)):
                continue
            if any(each.name == node.pooler for node in topology.nodes):
                poolers.add(address)
            is_relay = address in poolers or each.name in own or PROXY_LABEL in each.labels
            origins[address] = f"{'a client of ' * is_relay}{each.name} on {host}"
    return name_clients(logins, traced, seen, origins, poolers)
