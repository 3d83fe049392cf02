"""Finds obstacles to `init` or to a new node before `setup` installs or builds anything."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from pgha.checks.networks import network_obstacles
from pgha.checks.port_probe import probe_swarm_ports
from pgha.checks.publishing import publish_obstacles, unresolved_interface_obstacles
from pgha.checks.site import HostFacts, Site
from pgha.checks.survey import survey, with_links
from pgha.checks.system import System
from pgha.commands.docker_output import EngineInfo
from pgha.hosts.reach import Reach
from pgha.provision.container import Provision
from pgha.provision.own_certificates import require_valid_user_certificates

# Disk space for Docker's packages, the image and an empty database; BUILD_MB adds the build stages.
NODE_MB, BUILD_MB = 1500, 3000
IMAGE_FILES = 20_000  # The image has about 13,000.
_TO_BE_INSTALLED = EngineInfo("", "", "", "", 0, 0, "", "")


def survey_before_setup(reach: Reach, provision: Provision, systems: Sequence[System]) -> Site:
    """Survey the hosts, describing a host without Docker as if it had a fresh installation."""
    first = {node.host: reach.host(node.name) for node in provision.topology.nodes}
    seen = {host.name: host for host in survey(reach, provision, ports=False).hosts}
    for name in (system.host for system in systems if system.engine is None):
        seen[name] = with_links(HostFacts(name, engine=_TO_BE_INSTALLED), first[name])
    return Site(tuple(seen.values()))


def early_obstacles(
    reach: Reach, provision: Provision, systems: Sequence[System], site: Site, *, ports: bool
) -> tuple[str, ...]:
    """Return one sentence for each obstacle that can be found before `setup`.

    ports: whether to test Swarm's ports between the hosts, if all have Python.

    Raises Usage if TLS_FILES would not work.
    """
    require_valid_user_certificates(provision.settings, provision.topology)
    found = (*publish_obstacles(provision.settings), *system_obstacles(site, provision, systems))
    if ports and all({"python3", "ip"} <= system.programs for system in systems):
        ready = Site(tuple(replace(host, image=True) for host in site.hosts))
        site = probe_swarm_ports(reach, provision, ready, bare=True)
    return (*found, *network_obstacles(site, provision))


def system_obstacles(site: Site, provision: Provision, systems: Sequence[System]) -> Iterator[str]:
    """Yield the obstacles in CPU architectures, disk space, and PUBLISH addresses."""
    if len({system.machine for system in systems}) > 1:
        kinds = ", ".join(f"{system.host} is {system.machine}" for system in systems)
        yield f"The hosts have different CPU architectures, which is not supported: {kinds}."
    builder = None if any(host.image for host in site.hosts) else systems[0]
    for system, facts in zip(systems, site.hosts, strict=True):
        needed_mb = 0 if facts.image else BUILD_MB if system is builder else NODE_MB
        usual_place = system.engine is None or system.engine.root_dir == "/var/lib/docker"
        if usual_place and system.free_mb is not None and system.free_mb < needed_mb:
            yield (
                f"{system.host} has {system.free_mb} MB of free disk space for /var/lib/docker, and"
                f" needs {needed_mb} MB."
            )
        elif usual_place and needed_mb and (lack := system.inodes.shortage(IMAGE_FILES)):
            yield f"{system.host}: /var/lib/docker: {lack}"
        nodes = (node for node in provision.topology.nodes if node.host == system.host)
        for node in (each for each in nodes if each.container not in dict(facts.containers)):
            yield from unresolved_interface_obstacles((node,) if "ip" in system.programs else ())
