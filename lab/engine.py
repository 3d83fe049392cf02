"""Commands for this machine's Docker engine, and parsers for what it reports about a lab."""

from __future__ import annotations

import json
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network

from lab.image import IMAGE
from lab.layout import (
    HOST_LABEL,
    LAB_LABEL,
    PRIVATE_MTU,
    REGISTRY,
    ROOT_LABEL,
    SHARED,
    STRANGER,
    LabHost,
    Layout,
    host_number,
)
from pgha.commands import docker
from pgha.commands.base import Command
from pgha.commands.docker_json import get_text, parse_json_lines
from pgha.commands.docker_output import parse_info, parse_network_list, parse_networks
from pgha.commands.swarm import MTU_OPTION
from pgha.hosts.host import Host
from pgha.messages.errors import Refused

# Timeouts for a query to the engine, and for starting or removing hosts.
QUERY_TIMEOUT_S = 30.0
WORK_TIMEOUT_S = 180.0
# A host stops its containers cleanly, and each may take two minutes (STOP_TIMEOUT).
STOP_S = 150

# The options that a container needs to run systemd and dockerd. --privileged is avoided because an
# engine refuses it if the machine itself is missing a capability.
PRIVILEGE_OPTIONS = (
    *("--cap-add", "ALL", "--cap-drop", "SYS_RESOURCE"),
    *("--security-opt", "seccomp=unconfined", "--security-opt", "apparmor=unconfined"),
    *("--security-opt", "systempaths=unconfined", "--device-cgroup-rule", "a *:* rwm"),
    *("--cgroupns", "host", "--volume", "/sys/fs/cgroup:/sys/fs/cgroup:rw"),
    *("--tmpfs", "/run", "--tmpfs", "/run/lock", "--tmpfs", "/tmp", "--env", "container=docker"),
)

_PS_FORMAT = (
    '{"container":{{json .Names}},"state":{{json .State}},"networks":{{json .Networks}},'
    f'"host":{{{{json (.Label "{HOST_LABEL}")}}}},"root":{{{{json (.Label "{ROOT_LABEL}")}}}}}}'
)


@dataclass(frozen=True)
class LabContainer:
    """An existing container of a lab.

    state: Docker's state of the container.
    linked: it is connected to the lab's network.
    root: the checkout that the lab belongs to.
    """

    host: str
    container: str
    state: str
    linked: bool
    root: str


@dataclass(frozen=True)
class ExistingLab:
    """The existing parts of a lab.

    subnet: the subnet of its network; None if it has no network.
    """

    containers: tuple[LabContainer, ...]
    subnet: IPv4Network | None

    @property
    def exists(self) -> bool:
        return bool(self.containers) or self.subnet is not None

    @property
    def hosts(self) -> tuple[LabContainer, ...]:
        return tuple(seen for seen in self.containers if seen.host not in (REGISTRY, STRANGER))

    @property
    def size(self) -> int:
        """The number of hosts, by the highest host number, so gaps from removed hosts count."""
        return max((host_number(seen.host) + 1 for seen in self.hosts), default=0)

    def of(self, host: str) -> LabContainer | None:
        return next((seen for seen in self.containers if seen.host == host), None)


def require_engine(engine: Host) -> None:
    """Raise Refused if no Docker engine responds."""
    answer = engine.run(docker.info(), timeout_s=QUERY_TIMEOUT_S, check=False)
    if answer.status != 0 or parse_info(answer.stdout) is None:
        raise Refused("No Docker engine answers on this machine.", next="bin/have-docker")


def find(engine: Host, name: str) -> ExistingLab:
    """Return the existing containers and network of a lab, without changing anything."""
    ours = ("--filter", f"label={LAB_LABEL}={name}")
    words = ("docker", "ps", "--all", *ours, "--format", _PS_FORMAT)
    answer = engine.run(Command(words), timeout_s=QUERY_TIMEOUT_S).stdout
    networks = engine.run(
        Command(("docker", "network", "ls", *ours, "--format", "{{.Name}}")),
        timeout_s=QUERY_TIMEOUT_S,
    ).stdout.split()
    subnet = None
    if name in networks:
        inspected = engine.run(docker.network_inspect(name), timeout_s=QUERY_TIMEOUT_S).stdout
        subnet = IPv4Network(next(iter(parse_networks(inspected).values())).subnets[0])
    return ExistingLab(parse_containers(answer, name), subnet)


def parse_containers(text: str, name: str) -> tuple[LabContainer, ...]:
    """Parse `docker ps` output for the lab `name`, sorted by host with the registry last."""
    found = (
        LabContainer(
            host=get_text(each, "host"),
            container=get_text(each, "container"),
            state=get_text(each, "state"),
            linked=name in get_text(each, "networks").split(","),
            root=get_text(each, "root"),
        )
        for each in parse_json_lines(text)
    )
    return tuple(sorted(found, key=lambda seen: (seen.host == REGISTRY, seen.host)))


def used_subnets(engine: Host) -> tuple[IPv4Network, ...]:
    """Return the subnets that Docker's networks and this machine's routes use."""
    names = parse_network_list(engine.run(docker.network_list(), timeout_s=QUERY_TIMEOUT_S).stdout)
    # If a network has been removed meanwhile, the exit code is 1, but the others are still listed.
    inspected = engine.run(docker.network_inspect(*names), timeout_s=QUERY_TIMEOUT_S, check=False)
    subnets = [s for n in parse_networks(inspected.stdout).values() for s in n.subnets]
    routes = engine.run(
        Command(("ip", "-j", "-4", "route")), timeout_s=QUERY_TIMEOUT_S, check=False
    )
    if routes.status == 0:
        subnets += [r["dst"] for r in json.loads(routes.stdout or "[]") if r["dst"] != "default"]
    return tuple(IPv4Network(each, strict=False) for each in subnets if ":" not in each)


def _labels(layout: Layout, host: str) -> tuple[str, ...]:
    labels = {LAB_LABEL: layout.name, HOST_LABEL: host, ROOT_LABEL: str(layout.root)}
    return tuple(word for k, v in labels.items() for word in ("--label", f"{k}={v}"))


def create_network(layout: Layout) -> Command:
    """Return the command that creates the lab's network."""
    subnet, labels = str(layout.subnet), {LAB_LABEL: layout.name}
    return docker.network_create(layout.name, subnet, labels)


def create_private_network(layout: Layout) -> Command:
    """Return the command that creates the private network of a lab of rented servers.

    The network is internal, so that the default route stays public.
    """
    subnet = f"{layout.private(layout.subnet[0])}/24"
    options = ("--internal", "--subnet", subnet, "--opt", f"{MTU_OPTION}={PRIVATE_MTU}")
    label = ("--label", f"{LAB_LABEL}={layout.name}")
    return Command(("docker", "network", "create", *options, *label, f"{layout.name}-private"))


def create_stranger(layout: Layout, image: str) -> Command:
    """Return the command that creates an outsider's machine on a rented lab's public network."""
    return Command(
        (
            *("docker", "create", "--pull", "never", "--name", f"{layout.name}-{STRANGER}"),
            *(*_labels(layout, STRANGER), "--network", layout.name, "--ip", str(layout.stranger)),
            *("--init", "--stop-signal", "SIGTERM", image, "sleep", "infinity"),
        )
    )


def create_host(layout: Layout, place: LabHost, image: str = IMAGE) -> Command:
    """Return the command that creates a host's container, without starting it."""
    return Command(
        (
            *("docker", "create", "--pull", "never", "--name", place.container),
            *("--hostname", place.name, *_labels(layout, place.name)),
            *("--network", layout.name, "--ip", str(place.address)),
            *docker.Mount(str(layout.files.shared), SHARED, must_exist=False).words,
            *(*PRIVILEGE_OPTIONS, "--stop-timeout", str(STOP_S)),
            # A reboot ends the container with a signal, and Docker restarts it. After `docker kill`
            # it does not.
            *("--restart", "on-failure", image),
        )
    )


def create_registry(layout: Layout) -> Command:
    """Return the command that creates the registry's container, without starting it."""
    serve = ("docker-registry", "serve", "/etc/lab/registry.yml")
    return Command(
        (
            *("docker", "create", "--pull", "never", "--name", layout.registry_container),
            *("--hostname", REGISTRY, *_labels(layout, REGISTRY)),
            *("--network", layout.name, "--ip", str(layout.registry_address)),
            *("--init", "--stop-signal", "SIGTERM", "--restart", "no", IMAGE, *serve),
        )
    )


def put_files(container: str, archive: bytes) -> Command:
    """Return the command that unpacks a tar archive into a container, keeping its owners.

    The container need not be running.
    """
    return Command(("docker", "cp", "-", f"{container}:/"), stdin=archive)


def link(network: str, container: str, address: IPv4Address) -> Command:
    """Return the command that connects a container to a network at a given address."""
    return docker.network_connect(docker.Attachment(network, str(address)), container)
