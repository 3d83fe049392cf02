"""Decides which Swarm ports to probe between the hosts, and evaluates the results.

No I/O.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import combinations

from pgha.checks.site import HostFacts, Site
from pgha.checks.swarm import SWARM_PORT, swarm_obstacles, swarm_plan
from pgha.programs.ports import ESP
from pgha.provision.container import Provision

# See Docker's manual, "Getting started with Swarm mode", "Open protocols and ports between the
# hosts".
GOSSIP = ("7946/tcp", "7946/udp")
# Only this mount keeps a leftover network's namespace alive. Docker must be stopped to unmount it.
FREE_THE_DATA_PORT = "systemctl stop docker; umount /run/docker/netns/1-*; systemctl start docker"


@dataclass(frozen=True)
class ProbeTarget:
    """The ports at which the other hosts must be able to reach one host.

    ports: the ports to probe, such as `7946/udp`.
    listens: whether pgha's helper listens on them during the probe. Otherwise Docker does, and UDP
        ports cannot be tested.
    esp: whether IP protocol 50 is probed too.
    """

    host: str
    address: str
    ports: tuple[str, ...]
    listens: bool
    esp: bool = False


def probe_targets(site: Site, provision: Provision) -> tuple[ProbeTarget, ...]:
    """Return the ports to probe on each host; nothing if the Swarm's addresses are unknown."""
    if not provision.topology.swarm or len(site.hosts) < 2:
        return ()
    if any(h.engine is None or not h.image for h in site.hosts):
        return ()
    if swarm_obstacles(site, provision):
        return ()
    plan = swarm_plan(site, provision)
    joining = {j.host: j for j in plan.joining}
    data = f"{_data_port(site, plan.head)}/udp"
    found = []
    for facts in site.hosts:
        swarm = facts.engine.swarm if facts.engine else None
        assert swarm is not None
        if swarm.state == "active":
            port = swarm.remotes.get(swarm.node, f":{SWARM_PORT}").rpartition(":")[2]
            manage = (f"{port}/tcp",) if swarm.manager else ()
            found.append(ProbeTarget(facts.name, swarm.address, (*manage, GOSSIP[0]), False))
            continue
        joins = joining.get(facts.name)
        manage = (f"{SWARM_PORT}/tcp",) if joins is None or joins.manager else ()
        address = joins.address if joins else plan.address
        found.append(ProbeTarget(facts.name, address, (*manage, *GOSSIP, data), True))
    return tuple(replace(each, esp=_must_probe_esp(site, provision)) for each in found)


def _must_probe_esp(site: Site, provision: Provision) -> bool:
    """Tell whether a node is about to join an encrypted network.

    Between existing nodes, their heartbeats already show whether ESP passes.
    """
    existing = {name for host in site.hosts for name, _ in host.containers}
    is_new = any(node.container not in existing for node in provision.topology.nodes)
    return provision.settings.backend_encryption and is_new


def probe_request(target: ProbeTarget, targets: Sequence[ProbeTarget]) -> dict[str, object]:
    """Return the arguments of programs/ports.py on one host. It probes ESP on the later hosts."""
    esp, at = (ESP,) * target.esp, targets.index(target)
    return {
        "name": target.host,
        "listen": (*(target.ports if target.listens else ()), *esp),
        "peers": [
            {
                "name": other.host,
                "address": other.address,
                "ports": (*other.ports, *(esp if index > at else ())),
                "listens": other.listens,
            }
            for index, other in enumerate(targets)
            if index != at
        ],
    }


def port_obstacles(site: Site, provision: Provision) -> Iterator[str]:
    """Yield a sentence for each port conflict and each host that cannot reach another's ports."""
    facts = {h.name: h for h in site.hosts if h.ports is not None}
    targets = [target for target in probe_targets(site, provision) if target.host in facts]
    is_filtered = False
    for target in targets:
        yield from _ports_in_use(facts[target.host], target)
        for other in targets:
            missing = _unreachable_ports(facts[other.host], facts[target.host], target)
            if other is not target and missing:
                is_filtered = True
                yield (
                    f"{other.host} cannot reach {' and '.join(missing)} on {target.host} "
                    f"({target.address}). Allow this traffic in the firewalls between them."
                )
    yield from _esp_obstacles(facts, [each for each in targets if each.esp], is_filtered)


def _esp_obstacles(
    facts: Mapping[str, HostFacts], targets: Sequence[ProbeTarget], is_filtered: bool
) -> Iterator[str]:
    """Yield a sentence for each pair of hosts between which IP protocol 50 does not pass.

    is_filtered: a firewall blocks some port. Then a pair that could not be probed gets one too.
    """
    for first, second in combinations(targets, 2):
        sender, receiver = facts[first.host].ports, facts[second.host].ports
        assert sender is not None
        assert receiver is not None
        is_untested = ESP in (*sender.taken, *receiver.taken)
        if (second.host, ESP) in sender.answered or (is_untested and not is_filtered):
            continue
        yield (
            f"BACKEND_ENCRYPTION=on needs IP protocol 50 (ESP), which "
            f"{'may also be' if is_untested else 'is'} blocked between {first.host} and "
            f"{second.host}. Allow it in both directions. With ufw, run as root on {first.host}: "
            f"ufw allow proto esp from {second.address}, and on {second.host}: "
            f"ufw allow proto esp from {first.address}"
        )


def _ports_in_use(host: HostFacts, target: ProbeTarget) -> Iterator[str]:
    """Yield a sentence, with its remedy, for Swarm ports that are already in use on a host.

    Docker listens on all the ports except the last, the data port. The kernel holds that one for
    networks left over from an earlier Swarm, and restarting Docker does not release it.
    """
    assert host.ports is not None
    if not target.listens:
        return
    *listening, data = target.ports
    taken = " and ".join(port for port in listening if port in host.ports.taken)
    if taken:
        yield (
            f"{target.host} is not in a Swarm, but is using {taken}. Docker can hold ports "
            "after leaving a Swarm. To release them, run systemctl restart docker on "
            f"{target.host}."
        )
    if data in host.ports.taken:
        yield (
            f"{target.host} is not in a Swarm, but has {data} in use, either by a program or by "
            "networks left over from an earlier Swarm. To remove such networks, reboot, or run on "
            f"{target.host} as root: {FREE_THE_DATA_PORT}"
        )


def _unreachable_ports(prober: HostFacts, host: HostFacts, target: ProbeTarget) -> tuple[str, ...]:
    """Return the target's ports that `prober` could not reach.

    A probe that arrived counts even without a reply, because a reply takes the same path back.
    """
    assert prober.ports is not None
    assert host.ports is not None
    return tuple(
        port
        for port in target.ports
        if port not in host.ports.taken
        and (target.host, port) not in prober.ports.answered
        and (prober.name, port) not in host.ports.heard
    )


def _data_port(site: Site, head: str) -> int:
    engine = next(h for h in site.hosts if h.name == head).engine
    return engine.swarm.data_port if engine else 4789
