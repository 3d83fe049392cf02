"""Reads the proxies on the database hosts and the application hosts."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Collection, Mapping
from dataclasses import replace
from functools import partial

from pgha.cluster.connections import ClusterAccess
from pgha.commands import docker
from pgha.commands.base import Command
from pgha.commands.docker_output import parse_inspect
from pgha.hosts.engine import NoEngine, fetch_engine_info
from pgha.limits import DOCKER_S, PATIENT_S
from pgha.messages.errors import PghaError, Unreachable
from pgha.operations.local_proxies import Proxies, ProxyHost, Use
from pgha.protocol.proxy import ProxyState
from pgha.protocol.report import parse_json
from pgha.provision.local_proxy import GATEWAY, PROXY, PROXY_LABEL, container_name, control_command
from pgha.settings.proxy import application_hosts
from pgha.status.document import Status, with_proxy_faults
from pgha.status.state import ContainerStatus
from pgha.waiting import at_once

FIRST_REPLY_S = 2 * PATIENT_S


def survey_proxies(
    access: ClusterAccess,
    away: Collection[ProxyHost] = (),
    timeout_s: float = DOCKER_S,
    *,
    asks_swarm: bool = True,
) -> Proxies:
    """Read every host, and those that have left APP_HOSTS.

    away: the hosts that are known to be unreachable.
    asks_swarm: also read the networks and the engine's Swarm address, which a plan needs.
    """
    known = {each.name: each for each in away}
    read_host = partial(_read_host, access, asks_swarm=asks_swarm)

    def read(uses: Mapping[str, Use]) -> list[ProxyHost]:
        jobs = {n: partial(read_host, n, use) for n, use in uses.items() if n not in known}
        for name, each in at_once(jobs, timeout_s=timeout_s).items():
            if isinstance(each, PghaError):
                each = ProxyHost(name, uses[name], each, lacks_docker=isinstance(each, NoEngine))
            known[name] = each
        return [known[name] for name in uses]

    uses = dict.fromkeys(access.topology.hosts, Use.DATABASE)
    uses |= dict.fromkeys(application_hosts(access.settings), Use.APPLICATION)
    found = read(uses)
    admitted = (
        p.name for h in found if GATEWAY in h.states for p in h.states[GATEWAY].config.clients
    )
    return Proxies(
        access.provision, found + read({n: Use.FORMER for n in admitted if n not in uses})
    )


def _read_host(access: ClusterAccess, name: str, use: Use, *, asks_swarm: bool) -> ProxyHost:
    host = access.host(name)
    run = partial(host.run, timeout_s=DOCKER_S, check=False)
    # A lost host must not delay the command for as long as a busy one may take.
    host.run(Command(("true",)), timeout_s=FIRST_REPLY_S)
    listed = run(docker.network_list() if asks_swarm else docker.version())
    if listed.status:
        raise NoEngine(f"Docker is not responding on {name}.")
    networks = tuple(listed.stdout.split()) if asks_swarm else ()
    names = {kind: container_name(access.provision, kind) for kind in (PROXY, GATEWAY)}
    found = parse_inspect(run(docker.inspect(*names.values())).stdout)
    ours = {k: found[n] for k, n in names.items() if n in found and PROXY_LABEL in found[n].labels}
    states = dict[str, ProxyState]()
    for kind in (kind for kind, container in ours.items() if container.running):
        with contextlib.suppress(ValueError):  # It counts as down.
            states[kind] = parse_json(run(control_command(names[kind])).stdout, ProxyState)
    needs_engine = asks_swarm and access.settings.app_hosts
    engine = fetch_engine_info(host, timeout_s=DOCKER_S) if needs_engine else None
    others = _find_namesakes(access, name) if PROXY in states else ()
    return ProxyHost(name, use, None, ours, states, networks, engine, others)


def _find_namesakes(access: ClusterAccess, host: str) -> tuple[str, ...]:
    """Return the other containers to which Docker's DNS resolves the proxy's name."""
    run = partial(access.host(host).run, timeout_s=DOCKER_S, check=False)
    networks = {access.topology.apps_network, access.settings.local_proxy_network} - {""}
    filters = (f"--filter=network={each}" for each in networks)
    listed = run(Command(("docker", "ps", "--format={{.Names}}", *filters))).stdout.split()
    if not (others := set(listed) - {container_name(access.provision, PROXY)}):
        return ()
    columns = "--format={{.Name}} {{json .NetworkSettings.Networks}}"
    lines = run(Command(("docker", "container", "inspect", columns, *sorted(others)))).stdout
    return tuple(
        name
        for name, attached in (line[1:].split(" ", 1) for line in lines.splitlines() if line)
        for network, endpoint in json.loads(attached).items()
        if network in networks and access.topology.alias in (name, *(endpoint["Aliases"] or ()))
    )


def with_proxy_problems(access: ClusterAccess, status: Status) -> Status:
    """Add the proxies' problems to the status of a running cluster."""
    state = status.state
    if not (access.settings.local_proxy and state.answering):
        return status
    unknown = (n for n in state.nodes if n.container is ContainerStatus.UNKNOWN)
    away = [ProxyHost(n.host, Use.DATABASE, Unreachable(n.error)) for n in unknown]
    # A Swarm manager without a quorum waits for a leader before it lists its networks.
    has_quorum = 2 * len({each.name for each in away}) < len(access.topology.hosts)
    proxies = survey_proxies(access, away, DOCKER_S / 2, asks_swarm=has_quorum)
    found = (*proxies.unserved(), *proxies.problems(state), *proxies.skipped())
    status = with_proxy_faults(status, tuple(p for p in found if not p.is_news))
    problems = (*status.problems, *(p for p in found if p.is_news))
    return replace(status, problems=problems, proxies=tuple(proxies.statuses()))
