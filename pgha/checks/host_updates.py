"""Builds and evaluates the command that checks a host's own packages. No I/O."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from pgha.checks.findings import fine, warning
from pgha.commands.base import Command
from pgha.messages.advice import Remedy, inv
from pgha.messages.problem import Problem
from pgha.messages.shown import format_list
from pgha.programs.sending import program

CHECK = "host-updates"
_INSTALLS = re.compile(r"^Inst (\S+) (?:\[\S+\] )?\(\S+ (.*)\)", re.MULTILINE)
_DOCKER = re.compile(r"docker.*|containerd.*|runc")
_NO_DOCKER_UPGRADES = (
    'on each of them, add "docker", "containerd" and "runc" to '
    "Unattended-Upgrade::Package-Blacklist, and set Unattended-Upgrade::Automatic-Reboot to "
    '"false"; then leave both to '
)


@dataclass(frozen=True)
class HostUpdates:
    """The output of programs/host_updates.sh.

    is_current: the package lists were just downloaded.
    reboot: why the host needs a reboot; "" if it does not.
    automatic: what unattended-upgrades may do automatically, of `docker` and `reboot`.
    """

    has_apt: bool = False
    is_current: bool = False
    packages: tuple[str, ...] = ()
    security: tuple[str, ...] = ()
    reboot: str = ""
    automatic: tuple[str, ...] = ()

    @property
    def includes_docker(self) -> bool:
        return any(map(_DOCKER.fullmatch, self.packages))


def host_updates_command(*, download: bool) -> Command:
    """download: fetch the package lists into a temporary directory, which needs no root."""
    return Command((*program("host_updates.sh"), "download" * download))


def parse_host_updates(output: str) -> HostUpdates:
    lines, installs = output.splitlines(), _INSTALLS.findall(output)

    def values(key: str) -> list[str]:
        return [line.partition(" ")[2] for line in lines if line.startswith(f"{key} ")]

    return HostUpdates(
        "apt" in lines,
        "downloaded" in lines,
        tuple(name for name, _ in installs),
        tuple(name for name, origins in installs if "security" in origins.lower()),
        next(iter(values("reboot")), ""),
        tuple(values("automatic")),
    )


def check_host_updates(hosts: Mapping[str, HostUpdates]) -> Iterator[Problem]:
    """Yield the findings of `doctor`."""
    remedy = inv("update", hosts=True)
    for host, found in ((name, each) for name, each in hosts.items() if each.has_apt):
        lists = "" if found.is_current else ", by the package lists that it last downloaded"
        if found.security:
            names = format_list(found.security)
            yield warning(CHECK, host, f"Security updates are pending{lists}: {names}.", remedy)
        if found.reboot:
            yield warning(CHECK, host, f"It needs a reboot: {found.reboot}.", remedy)
        if not (found.security or found.reboot):
            yield fine(CHECK, host, f"No security updates and no reboot are pending{lists}.")
    if len(automatic := [name for name, each in hosts.items() if each.automatic]) > 1:
        message = (
            f"Automatic upgrades can restart Docker on {', '.join(automatic)} at the same time, "
            "which stops their nodes."
        )
        yield warning(CHECK, None, message, Remedy(_NO_DOCKER_UPGRADES, remedy))
