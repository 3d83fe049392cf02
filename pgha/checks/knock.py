"""Has hosts knock at one another's ports before a Swarm needs them; nothing is changed."""

from __future__ import annotations

import json
from dataclasses import replace
from functools import partial

from pgha.checks.ports import Doorbell, doorbells
from pgha.checks.site import PortFacts, Site
from pgha.commands.base import Command
from pgha.errors import CommandFailed
from pgha.hosts.host import Host
from pgha.hosts.reach import Reach
from pgha.limits import HELPER_S, PORTS_S
from pgha.programs.sending import program
from pgha.provision.container import Provision
from pgha.waiting import at_once


def look_at_ports(reach: Reach, provision: Provision, site: Site, *, bare: bool = False) -> Site:
    """The same site, with what each host found out; unchanged where nothing is to be looked at.

    A helper container on each host, all at once: it listens and knocks. bare: the hosts' own
    Python does, since they have no image yet.
    """
    bells = doorbells(site, provision)
    if not bells:
        return site
    node = {n.host: n.name for n in provision.topology.nodes}

    jobs = {
        b.host: partial(_knock, reach.host(node[b.host]), provision, b, bells, bare) for b in bells
    }
    found = dict[str, PortFacts]()
    for host, answer in at_once(jobs, timeout_s=PORTS_S + HELPER_S + 1).items():
        if not isinstance(answer, PortFacts):
            answer.message = f"Could not check the Swarm ports of {host}: {answer.message}"
            raise answer
        found[host] = answer
    return Site(tuple(replace(h, ports=found.get(h.name)) for h in site.hosts))


def _knock(
    host: Host, provision: Provision, bell: Doorbell, bells: tuple[Doorbell, ...], bare: bool
) -> PortFacts:
    request = {
        "name": bell.host,
        "listen": bell.ports if bell.listens else (),
        "peers": [
            {"name": o.host, "address": o.address, "ports": o.ports, "listens": o.listens}
            for o in bells
            if o is not bell
        ],
        "limit_s": PORTS_S,
    }
    cluster = provision.topology.cluster
    command = provision.run_helper(
        program("ports.py"),
        # It takes the ports that it looks at.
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
            f"Internal error: the port check on {bell.host} returned unexpected output.", status=0
        ) from error
