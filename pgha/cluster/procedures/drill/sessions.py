"""Reads the sessions of the user's clients from the nodes, the proxies and Docker."""

from __future__ import annotations

import json
import time
from collections.abc import Iterable, Mapping
from functools import partial
from typing import Any

from pgha.checks.survey import all_containers
from pgha.cluster.connections import ClusterAccess
from pgha.commands import docker, session
from pgha.commands.base import Command
from pgha.commands.docker_output import ContainerInfo
from pgha.limits import DOCKER_S
from pgha.operations.drill.clients import (
    Hop,
    Listing,
    Routes,
    original_clients,
    removed_containers,
    trace_sessions,
)
from pgha.operations.drill.plan import DATABASE
from pgha.operations.drill.verdict import Exit, Sample
from pgha.operations.local_proxies import Proxies
from pgha.programs.sending import program
from pgha.protocol import paths
from pgha.protocol.topology import Node
from pgha.provision.local_proxy import GATEWAY, PROXY
from pgha.waiting import run_all_or_raise, waiting_for


def read_sessions(
    access: ClusterAccess, proxies: Proxies | None, but: str = "", *, watch_s: float = 0.0
) -> Sample:
    """Return the sessions of all clients. Raises Failed.

    but: a node that is cut off. Only its pooler, which has its own container, is read.
    watch_s: how long to watch them first, to see when they run statements.
    """
    script = program("drill_sessions.py", "load/__init__.py", "load/libpq.py")
    words = session.privileged(*script, str(paths.NODE), str(paths.POOLER), f"{watch_s:g}")
    limit_s, begun = DOCKER_S + watch_s, time.monotonic()

    def read(node: Node) -> tuple[Listing, Any]:
        only = ["pooler"] * (node.name == but)
        found = _run(access, node.host, node.container, *words, *only, limit_s=limit_s)
        return Listing(time.monotonic(), found["sessions"]), found["hops"]

    jobs = {node.name: partial(read, node) for node in access.topology.nodes}
    with waiting_for("the nodes to list their clients' sessions"):
        nodes = run_all_or_raise(jobs, timeout_s=limit_s)
    listings = {name: listing for name, (listing, _) in nodes.items()}
    if all(row["role"] == DATABASE for each in listings.values() for row in each.rows):
        return Sample(begun + watch_s, ())
    pgpool = {(at, port): Hop(b, *to) for _, hops in nodes.values() for b, at, port, *to in hops}
    sessions = trace_sessions(listings, _read_routes(access, proxies, pgpool))
    return Sample(min(each.at for each in listings.values()), tuple(sessions))


def read_exits(
    access: ClusterAccess, proxies: Proxies | None, origins: Iterable[str]
) -> dict[str, Exit]:
    """Return how each stopped container has exited, by "NAME on HOST". Raises Failed.

    origins: those of the known clients, whose containers may have been removed since.
    """
    found = _list_containers(access, proxies)
    names = {host: [each.name for each in listed.values()] for host, listed in found.items()}
    return dict.fromkeys(removed_containers(origins, names), Exit(None)) | {
        f"{each.name} on {host}": Exit(each.exit_code, each.state == "restarting")
        for host, containers in found.items()
        for each in containers.values()
        if each.state in ("exited", "restarting")
    }


def _list_containers(
    access: ClusterAccess, proxies: Proxies | None
) -> dict[str, Mapping[str, ContainerInfo]]:
    hosts = {*access.topology.hosts, *(each.name for each in (proxies.hosts if proxies else ()))}
    jobs = {host: partial(all_containers, access.host(host)) for host in hosts}
    return run_all_or_raise(jobs, timeout_s=DOCKER_S)


def _read_routes(
    access: ClusterAccess, proxies: Proxies | None, pgpool: Mapping[tuple[str, int], Hop]
) -> Routes:
    topology, found = access.topology, proxies.hosts if proxies else []
    places = {(h.name, kind): h.containers[kind].name for h in found for kind in h.states}
    script = program("drill_hops.py")
    jobs = {key: partial(_run, access, key[0], name, *script) for key, name in places.items()}
    listed = run_all_or_raise(jobs, timeout_s=DOCKER_S)
    hops = {
        key: original_clients({port: Hop(b, *to) for b, port, *to in rows})
        for key, rows in listed.items()
    }
    own = {node.address: node.name for node in topology.nodes}
    ours = {name: node.name for node in topology.nodes for name in (node.container, node.pooler)}
    relays, names = dict[str, tuple[str, Mapping[int, Hop]]](), dict[tuple[str, str], str]()
    for host, containers in _list_containers(access, proxies).items():
        for each in (c for c in containers.values() if c.running):
            names |= {(host, address): each.name for address in each.addresses.values()}
            if address := each.addresses.get(topology.frontend_network):
                names["", address] = f"{each.name} on {host}"
                own |= {address: ours[each.name]} if each.name in ours else {}
                for kind in (k for k in (PROXY, GATEWAY) if places.get((host, k)) == each.name):
                    relays[address] = host, hops[host, kind]
    admitted = (p for h in found if GATEWAY in h.states for p in h.states[GATEWAY].config.clients)
    gateways = {p.fingerprint: (p.name, hops.get((p.name, PROXY), {})) for p in admitted}
    return Routes(own, pgpool, relays, gateways, names)


def _run(
    access: ClusterAccess, host: str, container: str, *words: str, limit_s: float = DOCKER_S
) -> Any:
    command = docker.exec_in(container, Command(words, user="postgres"))
    return json.loads(access.host(host).run(command, timeout_s=limit_s).stdout)
