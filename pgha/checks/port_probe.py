"""Probes Swarm's ports between the hosts before they join a Swarm, changing nothing."""

from __future__ import annotations

import json
from dataclasses import replace
from functools import partial

from pgha.checks.ports import ProbeTarget, probe_request, probe_targets
from pgha.checks.site import PortFacts, Site
from pgha.commands.base import Command
from pgha.hosts.host import Host
from pgha.hosts.reach import Reach
from pgha.limits import HELPER_S, PORTS_S
from pgha.messages.errors import CommandFailed
from pgha.programs.sending import program
from pgha.provision.container import Provision
from pgha.waiting import at_once


def probe_swarm_ports(
    reach: Reach, provision: Provision, site: Site, *, bare: bool = False
) -> Site:
    """Return the site with each host's port probe results, or unchanged if none are needed.

    A helper container on each host listens on the ports and probes its peers, all in parallel.

    bare: whether to use the hosts' own Python, because they have no image yet.
    """
    targets = probe_targets(site, provision)
    if not targets:
        return site
    node = {n.host: n.name for n in provision.topology.nodes}

    jobs = {
        b.host: partial(_run_port_probe, reach.host(node[b.host]), provision, b, targets, bare)
        for b in targets
    }
    found = dict[str, PortFacts]()
    for host, answer in at_once(jobs, timeout_s=PORTS_S + HELPER_S + 1).items():
        if not isinstance(answer, PortFacts):
            answer.message = f"Could not check the Swarm ports of {host}: {answer.message}"
            raise answer
        found[host] = answer
    return Site(tuple(replace(h, ports=found.get(h.name)) for h in site.hosts))


def _run_port_probe(
    host: Host,
    provision: Provision,
    target: ProbeTarget,
    targets: tuple[ProbeTarget, ...],
    bare: bool,
) -> PortFacts:
    request = {**probe_request(target, targets), "limit_s": PORTS_S}
    cluster = provision.topology.cluster
    command = provision.run_helper(
        program("ports.py"),
        # A fixed name, because the helper binds the ports that it tests.
        name=f"{cluster}-ports",
        network="host",
        stdin=json.dumps(request),
    )
    if bare:
        command = Command(program("ports.py"), json.dumps(request))
    answer = host.run(command, timeout_s=PORTS_S + HELPER_S)
    try:
        document = json.loads(answer.stdout)
        return PortFacts(
            taken=tuple(document["taken"]),
            answered=tuple((peer, port) for peer, port in document["answered"]),
            heard=tuple((peer, port) for peer, port in document["heard"]),
        )
    except (ValueError, KeyError, TypeError) as error:
        raise CommandFailed(
            f"Internal error: the port check on {target.host} returned unexpected output.", status=0
        ) from error
