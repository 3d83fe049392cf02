"""Inspects a host's operating system before `setup`, which needs neither Docker nor root."""

from __future__ import annotations

from dataclasses import dataclass, field

from pgha.commands.base import Command, Secret
from pgha.commands.docker import info
from pgha.commands.docker_output import EngineInfo, parse_info
from pgha.hosts.host import Host
from pgha.hosts.root import RootAccess, find_root_access
from pgha.limits import DOCKER_S
from pgha.programs.sending import program
from pgha.protocol.disk_space import Inodes

_PROGRAMS = (
    *("apt-get", "sudo", "docker", "dockerd", "ip", "apparmor_parser"),
    *("mmdebstrap", "debootstrap", "nft", "python3"),
)


@dataclass(frozen=True)
class System:
    """The facts about one host's operating system.

    id, version, title: the distribution, from os-release(5).
    programs: which of the programs that `setup` uses are installed.
    booted: whether the host runs systemd.
    unfinished: the packages whose installation was interrupted.
    damaged: those of them that dpkg requires to be reinstalled.
    apt_holder: the program that holds apt's lock; "" if none does.
    root: the method of becoming root; None if the login user cannot.
    engine: the host's `docker info`; None if Docker does not respond to the login user.
    silence: the error output of `docker info`.
    machine: the CPU architecture.
    free_mb: the free disk space for Docker's images; None if unknown.
    inodes: the inodes of that disk.
    compose: whether `docker compose` works.
    docker_ce: whether the client is from Docker's own packages, not from the distribution's.
    """

    host: str
    id: str = ""
    version: str = ""
    title: str = ""
    user: str = ""
    groups: tuple[str, ...] = ()
    programs: frozenset[str] = frozenset()
    booted: bool = False
    apparmor: bool = False
    unfinished: frozenset[str] = frozenset()
    apt_holder: str = ""
    root: RootAccess | None = None
    engine: EngineInfo | None = None
    silence: str = ""
    machine: str = ""
    free_mb: int | None = None
    damaged: tuple[str, ...] = ()
    compose: bool = False
    docker_ce: bool = False
    inodes: Inodes = field(default_factory=Inodes)


def inspect_system(host: Host, name: str, password: Secret) -> System:
    """Inspect one host's operating system, changing nothing.

    Raises Unreachable.
    password: the sudo password.
    """
    output = host.run(Command((*program("system.sh"), *_PROGRAMS)), timeout_s=DOCKER_S).stdout
    pairs = [line.partition(" ")[::2] for line in output.splitlines()]
    one = dict(pairs)
    answer = host.run(info(), timeout_s=DOCKER_S, check=False)
    free_mb = int(one["free"]) // 1024 if one.get("free", "").isdecimal() else None
    files, free_files = map(int, one.get("inodes", "0 0").split())
    return System(
        name,
        id=one.get("id", ""),
        version=one.get("version", ""),
        title=one.get("title", ""),
        user=one.get("user", ""),
        groups=tuple(one.get("groups", "").split()),
        programs=frozenset(value for key, value in pairs if key == "program"),
        booted="booted" in one,
        compose="compose" in one,
        docker_ce="docker-ce" in one,
        apparmor=one.get("apparmor") == "Y",
        unfinished=frozenset(value for key, value in pairs if key == "unfinished"),
        damaged=tuple(value for key, value in pairs if key == "damaged"),
        apt_holder=one.get("apt", ""),
        root=find_root_access(host, password),
        engine=parse_info(answer.stdout) if answer.status == 0 else None,
        machine=one.get("machine", ""),
        free_mb=free_mb,
        inodes=Inodes.reported(files, free_files, (free_mb or 0) * 1024**2),
        silence=" ".join(answer.stderr.split()),
    )
