"""Reads the sessions and containers that a change may lock out."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from ipaddress import IPv4Address
from typing import Any

from pgha.checks.survey import all_containers
from pgha.cluster.connections import ClusterAccess
from pgha.commands import docker, session
from pgha.commands.base import Command
from pgha.commands.docker_output import ContainerInfo
from pgha.messages.errors import Failed, PghaError
from pgha.messages.program_output import error_text
from pgha.operations.effects import Effect
from pgha.operations.lockouts import Barrier, Client, lockouts, unchecked_warning
from pgha.programs.sending import program
from pgha.protocol import paths
from pgha.provision.container import CLUSTER_LABEL, Provision
from pgha.provision.local_proxy import PROXY_LABEL
from pgha.provision.trusted import without_gateway
from pgha.settings.proxy import application_hosts
from pgha.status.state import ClusterState, ContainerStatus
from pgha.time_scale import scaled
from pgha.waiting import Deadline, at_once

LOOK_S = scaled(20.0)


def read_lockouts(
    access: ClusterAccess,
    state: ClusterState,
    barriers: Iterable[Barrier],
    hosts: Iterable[str] = (),
) -> tuple[Effect, ...]:
    """Return whom the barriers stop. What cannot be read causes only a warning.

    hosts: those to read besides the hosts that the settings name.
    """
    if not (barriers := tuple(barriers)):
        return ()
    away = {n.host: n.error for n in state.nodes if n.container is ContainerStatus.UNKNOWN}
    names = {*access.topology.hosts, *application_hosts(access.settings), *hosts} - {*away}
    jobs: dict[tuple[bool, str], Callable[[], Any]] = {
        (False, name): partial(all_containers, access.host(name)) for name in sorted(names)
    }
    for node in (n for n in state.nodes if n.container is ContainerStatus.RUNNING):
        jobs[True, node.name] = partial(_read_sessions, access, node.name)
    containers, sessions = dict[str, Any](), dict[str, Any]()
    for (is_node, name), answer in at_once(jobs, timeout_s=LOOK_S).items():
        if isinstance(answer, PghaError):
            away[name] = answer.message
        else:
            (sessions if is_node else containers)[name] = answer
    found = lockouts(barriers, find_clients(access.provision, sessions, containers))
    return (*found, unchecked_warning(away)) if away else found


def _read_sessions(access: ClusterAccess, name: str) -> Any:
    words = session.privileged(*program("clients.py"), str(paths.NODE), str(paths.POOLER))
    command = docker.exec_in(access.topology.node(name).container, Command(words, user="postgres"))
    answer = access.reach.host(name).answer(command, Deadline(LOOK_S))
    try:
        return json.loads(answer.stdout)
    except ValueError:
        raise Failed(error_text(answer.stderr)) from None


def find_clients(
    provision: Provision,
    sessions: Mapping[str, Any],
    containers: Mapping[str, Mapping[str, ContainerInfo]],
) -> Iterator[Client]:
    """Yield the sessions and running containers that are not the cluster's own. Pure.

    sessions: the output of programs/clients.py, by node.
    containers: by host and name.
    """
    topology, settings = provision.topology, provision.settings
    own, proxies = {node.address for node in topology.nodes}, dict[str, str]()
    origins = dict[str, str]()
    for host, each in ((h, c) for h in containers for c in containers[h].values() if c.running):
        address, label = each.addresses.get(topology.frontend_network, ""), f"{each.name} on {host}"
        if each.labels.get(CLUSTER_LABEL) != topology.cluster:
            origins[address] = label
            if CLUSTER_LABEL not in each.labels:
                yield from (Client(f"the container {label}", host, net) for net in each.addresses)
        elif PROXY_LABEL in each.labels:
            origins[address] = label
            proxies[address] = host if each.name.endswith("-proxy") else each.name
        else:
            own.add(address)
    inside = [part for _, subnet in topology.networks for part in without_gateway(subnet)]
    for node, found in sessions.items():
        for server, role, database, application, address, tls in found["sessions"]:
            ip = IPv4Address(address)
            is_probe = ip.is_loopback and role == settings.postgres_user
            if address in own or is_probe or role == settings.replication_user:
                continue
            label = f"role {role} in {database or 'replication'}"
            label += f' as "{application}"' * bool(application)
            yield Client(
                f"{label} from {origins.get(address, address)}",
                proxies.get(address, ""),
                server=server,
                node=node,
                role=role,
                address=address,
                tls=tls,
                is_outside=not (ip.is_loopback or any(ip in each for each in inside)),
                gateway=found["gateway"],
                database=database or "",
            )
