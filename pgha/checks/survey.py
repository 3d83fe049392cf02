"""Surveys all hosts in parallel for anything that could be an obstacle to `init`."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from pgha.checks.port_probe import probe_swarm_ports
from pgha.checks.site import HostFacts, Site, VolumeFacts
from pgha.checks.swarm import swarm_problem
from pgha.commands import docker, swarm
from pgha.commands.docker_output import (
    ContainerInfo,
    NetworkInfo,
    parse_images,
    parse_inspect,
    parse_network_list,
    parse_networks,
)
from pgha.commands.swarm_output import SwarmNode, parse_swarm_nodes, with_details
from pgha.hosts.engine import fetch_engine_info
from pgha.hosts.host import Host
from pgha.hosts.links import fetch_links
from pgha.hosts.reach import Reach
from pgha.limits import DOCKER_S, SURVEY_S
from pgha.messages.errors import CommandFailed, PghaError
from pgha.messages.program_output import error_text
from pgha.programs.sending import program
from pgha.protocol import verbs
from pgha.protocol.paths import CONFIG, NODE
from pgha.protocol.report import from_json
from pgha.provision.backups import backup_directories
from pgha.provision.container import CLUSTER_LABEL, HELPER_LABEL, Provision
from pgha.settings.topology import Node
from pgha.waiting import at_once


def survey(
    reach: Reach, provision: Provision, *, ports: bool = True, repository: bool = False
) -> Site:
    """Survey every host, changing nothing; a host's failure is recorded in its `error`.

    ports: whether to probe Swarm's ports between the hosts too, if the cluster uses Swarm.
    repository: whether to inspect BACKUP_REPO's directory too. Storage that hangs then delays the
        whole survey.
    """
    topology = provision.topology
    first = {n.host: n for n in reversed(topology.nodes)}
    more = tuple(backup_directories(provision.settings).values()) if repository else ()
    jobs = {h: (lambda h=h: _survey_host(reach, provision, first[h], more)) for h in topology.hosts}
    site = _build_site(at_once(jobs, timeout_s=SURVEY_S + DOCKER_S))
    return probe_swarm_ports(reach, provision, site) if ports else site


def survey_networks(reach: Reach, provision: Provision) -> Site:
    """Survey only each host's Docker engine and networks, and which networks the nodes use."""
    topology = provision.topology
    first = {n.host: n for n in reversed(topology.nodes)}

    def survey_host_networks(node: Node) -> HostFacts:
        host = reach.host(node.name)
        engine = fetch_engine_info(host, timeout_s=DOCKER_S)
        if topology.swarm and swarm_problem(node.host, engine.swarm):
            return HostFacts(node.host, error="Cannot list networks: this host's Swarm is down.")
        listed = _fetch_swarm_nodes(host) if engine.swarm.manager else ()
        containers = [n.container for n in topology.nodes if n.host == node.host]
        facts = HostFacts(
            node.host,
            engine=engine,
            networks=all_networks(host),
            swarm_nodes=listed,
            asks=tuple(_attached_networks(host, containers)),
        )
        return with_links(facts, host) if topology.swarm else facts

    jobs = {h: (lambda h=h: survey_host_networks(first[h])) for h in topology.hosts}
    return _build_site(at_once(jobs, timeout_s=DOCKER_S))


def with_links(facts: HostFacts, host: Host) -> HostFacts:
    """Return the facts with the host's addresses, routes and MTUs added."""
    seen = fetch_links(host)
    return replace(facts, addresses=seen.addresses, routes=seen.routes, mtus=(*seen.mtus.items(),))


def _build_site(answers: Mapping[str, HostFacts | PghaError]) -> Site:
    return Site(
        tuple(
            HostFacts(name, error=_with_cause(answer)) if isinstance(answer, PghaError) else answer
            for name, answer in answers.items()
        )
    )


def _with_cause(error: PghaError) -> str:
    """Return the error as one line, with the message of the program that failed."""
    cause = error_text(error.stderr) if isinstance(error, CommandFailed) else ""
    return f"{error.in_full} {cause}".rstrip()


def _survey_host(
    reach: Reach, provision: Provision, node: Node, extra_paths: tuple[str, ...]
) -> HostFacts:
    host = reach.host(node.name)
    engine = fetch_engine_info(host, timeout_s=DOCKER_S)
    if provision.topology.swarm and swarm_problem(node.host, engine.swarm):
        # A Swarm without a manager quorum answers no queries, and Docker may hang waiting for it.
        return HostFacts(node.host, engine=engine, image=True)
    present = host.run(docker.image_inspect(provision.image), timeout_s=DOCKER_S, check=False)
    image = bool(parse_images(present.stdout)) if present.status == 0 else False
    containers, cluster = all_containers(host), provision.topology.cluster
    facts = HostFacts(
        node.host,
        engine=engine,
        image=image,
        containers=tuple((name, c.labels.get(CLUSTER_LABEL, "")) for name, c in containers.items()),
        in_use=tuple(_mounts_in_use(containers.values(), cluster)),
        mounted=tuple((name, path) for name, c in containers.items() for path in c.mounts.values()),
        networks=all_networks(host),
        swarm_nodes=_fetch_swarm_nodes(host) if engine.swarm.manager else (),
    )
    facts = with_links(facts, host) if provision.topology.swarm else facts
    return _with_directories(host, provision, node, facts, extra_paths) if image else facts


def all_containers(host: Host) -> Mapping[str, ContainerInfo]:
    """Return all containers on a host by name, since any of them could cause a name conflict."""
    names = host.run(docker.container_names(), timeout_s=DOCKER_S).stdout.split()
    if not names:
        return {}
    answer = host.run(docker.inspect(*names), timeout_s=DOCKER_S, check=False)
    return parse_inspect(answer.stdout)


def _attached_networks(host: Host, names: Iterable[str]) -> Iterator[tuple[str, str, str]]:
    """Yield (container, network name, network ID) for each named container that exists."""
    answer = host.run(docker.inspect(*names), timeout_s=DOCKER_S, check=False)
    for container in parse_inspect(answer.stdout).values():
        yield from ((container.name, name, id) for name, id in container.networks.items())


def _mounts_in_use(containers: Iterable[ContainerInfo], cluster: str) -> Iterator[tuple[str, str]]:
    """Yield (container, host directory) for the mounts of unrelated running containers."""
    for container in containers:
        ours = container.labels.get(CLUSTER_LABEL) == cluster or HELPER_LABEL in container.labels
        if container.state in ("running", "paused", "restarting") and not ours:
            yield from ((container.name, source) for source in container.mounts.values())


def all_networks(host: Host) -> tuple[NetworkInfo, ...]:
    names = parse_network_list(host.run(docker.network_list(), timeout_s=DOCKER_S).stdout)
    answer = host.run(docker.network_inspect(*names), timeout_s=DOCKER_S, check=False)
    return tuple(parse_networks(answer.stdout).values())


def _fetch_swarm_nodes(host: Host) -> tuple[SwarmNode, ...]:
    nodes = parse_swarm_nodes(host.run(swarm.nodes(), timeout_s=DOCKER_S, check=False).stdout)
    if not nodes:
        return ()
    details = host.run(swarm.inspect(*(n.id for n in nodes)), timeout_s=DOCKER_S, check=False)
    return with_details(nodes, details.stdout)


def _with_directories(
    host: Host, provision: Provision, node: Node, facts: HostFacts, extra_paths: tuple[str, ...]
) -> HostFacts:
    """Add the state of the host's volumes, routes and addresses, using a read-only helper.

    extra_paths: other directories to inspect.
    """
    nodes = [n for n in provision.topology.nodes if n.host == node.host]
    paths = [*(path for n in nodes for path in n.volumes.all()), *extra_paths]
    known = [n for n in nodes if n.outside and not n.outside.is_interface]
    endpoints = [endpoint for n in known for endpoint in provision.published_endpoints(n)]
    call = verbs.Survey("/host", paths, provision.libc_locale, endpoints)
    command = provision.run_helper(
        call.words,
        mounts=(docker.Mount("/", "/host", read_only=True),),
        network="host",
        stdin=call.stdin,
    )
    answer = host.run(command, timeout_s=SURVEY_S)
    try:
        document = call.result(json.loads(answer.stdout))
        volumes = tuple(from_json(each, VolumeFacts) for each in document["volumes"])
        routes, addresses = tuple(document["routes"]), tuple(document["addresses"])
        esp, locale = document["esp"], bool(document.get("locale", True))
        not_offered = tuple(document.get("not_offered", {}).items())
    except (ValueError, KeyError, TypeError) as error:
        raise CommandFailed(
            f"The host check on {node.host} returned unexpected output. If the host lost power "
            "recently, its image may be damaged; inv build replaces a damaged image.",
            status=0,
        ) from error
    volumes = _with_cluster_names(host, provision, volumes)
    facts = replace(facts, volumes=volumes, routes=routes, addresses=addresses, esp=esp)
    return replace(facts, locale=locale, not_offered=not_offered)


def _with_cluster_names(
    host: Host, provision: Provision, volumes: tuple[VolumeFacts, ...]
) -> tuple[VolumeFacts, ...]:
    """Return the volumes with the cluster name from each one's node.json, if it has one."""
    places = {v.path: f"/seen/{n}" for n, v in enumerate(volumes) if CONFIG.name in v.entries}
    if not places:
        return volumes
    files = (f"{place}/{CONFIG.name}/{NODE.name}" for place in places.values())
    command = provision.run_helper(
        (*program("cluster_names.py"), *files),
        mounts=tuple(docker.Mount(a, b, read_only=True) for a, b in places.items()),
    )
    named = dict(zip(places, json.loads(host.run(command, timeout_s=SURVEY_S).stdout), strict=True))
    return tuple(replace(v, cluster=named.get(v.path, "")) for v in volumes)
