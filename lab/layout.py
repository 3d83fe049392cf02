"""The names, addresses and files of a lab.

Pure.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

from pgha.messages.errors import Refused, Usage

# The largest lab has a primary, a standby, a witness, and STANDBY_2 to STANDBY_5.
MIN_HOSTS, MAX_HOSTS = 2, 7
USER = "ops"
REGISTRY_PORT = 5000

LAB_LABEL = "io.pgha.lab"
HOST_LABEL = "io.pgha.lab.host"
ROOT_LABEL = "io.pgha.lab.root"
REGISTRY, STRANGER = "registry", "stranger"
# RFC 2544: neither private nor routed on the internet. A rented lab's public network is part of it.
PUBLIC = IPv4Network("198.18.0.0/16")
PRIVATE_MTU = 1450
SHARED = "/shared"

_NAME = re.compile(r"[a-z0-9][a-z0-9-]{0,39}")
# Subnets for the hosts' own engines: one /24 per host for docker0, and one /20 for networks without
# an explicit subnet. None of a host's networks may overlap the lab's.
_BRIDGES = IPv4Network("172.28.0.0/16")
_POOLS = IPv4Network("172.29.0.0/16")
# A cluster's networks. They can be the same in each lab, since only its own hosts see them.
BACKEND = IPv4Network("10.77.0.0/24")
FRONTEND = IPv4Network("10.77.1.0/24")

_REGISTRY_NUMBER, _FIRST_NUMBER, _STRANGER_NUMBER = 5, 11, 66


@dataclass(frozen=True)
class LabHost:
    """A host of the lab.

    bridge: the address of its engine's docker0.
    pool: the range from which its engine allocates subnets.
    """

    number: int
    name: str
    container: str
    address: IPv4Address
    bridge: str
    pool: IPv4Network


@dataclass(frozen=True)
class Layout:
    """The intended layout of a lab.

    root: the checkout that it belongs to.
    subnet: its network, a /24.
    size: the number of hosts.
    """

    name: str
    root: Path
    subnet: IPv4Network
    size: int

    @property
    def places(self) -> tuple[LabHost, ...]:
        """The lab's hosts, in order."""
        return tuple(map(self._place, range(self.size)))

    @property
    def rented(self) -> bool:
        """Whether the lab's hosts emulate rented servers with public addresses."""
        return self.subnet.subnet_of(PUBLIC)

    @property
    def stranger(self) -> IPv4Address:
        return self.subnet[_STRANGER_NUMBER]

    def private(self, address: IPv4Address) -> IPv4Address:
        """Return the private counterpart of a rented lab's public address."""
        return IPv4Address(bytes((10, 198)) + address.packed[2:])

    @property
    def registry_container(self) -> str:
        return f"{self.name}-{REGISTRY}"

    @property
    def registry_address(self) -> IPv4Address:
        return self.subnet[_REGISTRY_NUMBER]

    @property
    def registry(self) -> str:
        """The registry's address:port, as used in image names and the engine's configuration."""
        return f"{self.registry_address}:{REGISTRY_PORT}"

    @property
    def files(self) -> Files:
        return Files(self.root, self.name)

    def _place(self, number: int) -> LabHost:
        name = f"node-{number}"
        return LabHost(
            number=number,
            name=name,
            container=f"{self.name}-{name}",
            address=self.subnet[_FIRST_NUMBER + number],
            bridge=f"{_BRIDGES[256 * number + 1]}/24",
            pool=list(_POOLS.subnets(new_prefix=20))[number],
        )


@dataclass(frozen=True)
class Files:
    """The paths of a lab's files."""

    root: Path
    name: str

    @property
    def folder(self) -> Path:
        """The directory for all of the lab's files except the env file."""
        return self.root / "build" / "lab" / self.name

    @property
    def env(self) -> Path:
        """The env file that `-e NAME` selects."""
        return self.root / "env" / f"{self.name}.env"

    @property
    def store(self) -> Path:
        """The directory of docker-machine's store."""
        return self.folder / "machine"

    @property
    def shared(self) -> Path:
        """The directory that every host mounts at SHARED, like one NFS export."""
        return self.folder / "shared"

    @property
    def known_hosts(self) -> Path:
        return self.folder / "known_hosts"

    @property
    def ssh_config(self) -> Path:
        """The file for the user's `~/.ssh/config` to include, so that `ssh node-0` works."""
        return self.folder / "ssh_config"

    @property
    def key(self) -> Path:
        """The private SSH key with which the user logs in to the hosts."""
        return self.folder / "ssh" / "id_ed25519"

    def host_key(self, host: str) -> Path:
        """Return the path of a host's SSH host key."""
        return self.folder / "ssh" / f"host-{host}"

    def delay_log(self, host: str) -> Path:
        """Return the log file of the process that delays packets to a host."""
        return self.folder / f"delay-{host}.log"

    def config(self, host: str) -> Path:
        """Return the path of a host's configuration in docker-machine's store."""
        return self.store / "machines" / host / "config.json"


def host_number(host: str) -> int:
    """Return the number in a host's name, such as 2 for `node-2`."""
    return int(host.rpartition("-")[2])


def validate_name(name: str) -> str:
    """Return a lab's name if it is valid as a prefix of container and file names.

    Raises Usage.
    """
    if not _NAME.fullmatch(name):
        raise Usage(
            f"{name!r} is no name for a lab: lower-case letters, digits and '-' were expected,"
            " 40 at most, with a letter or a digit first."
        )
    return name


def validate_size(size: int) -> int:
    """Return the number of hosts if a lab can have that many.

    Raises Usage.
    """
    if not MIN_HOSTS <= size <= MAX_HOSTS:
        raise Usage(f"A lab has {MIN_HOSTS} to {MAX_HOSTS} hosts, not {size}.")
    return size


def _candidate_subnets() -> Iterable[IPv4Network]:
    for block in ("172.30.0.0/16", "172.31.0.0/16", "192.168.128.0/17"):
        yield from IPv4Network(block).subnets(new_prefix=24)


def free_subnet(taken: Iterable[IPv4Network], *, rented: bool = False) -> IPv4Network:
    """Return a /24 that overlaps none of the subnets in `taken`.

    Raises Refused if none is left.
    """
    others = tuple(taken)
    for candidate in PUBLIC.subnets(new_prefix=24) if rented else _candidate_subnets():
        if not any(candidate.overlaps(other) for other in others):
            return candidate
    raise Refused(
        "No network is free for the lab: 172.30.0.0/15 and 192.168.128.0/17 are taken.",
        next="docker network ls",
    )
