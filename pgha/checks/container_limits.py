"""Tries what a container gets from a host's engine, even before the host has an image."""

from __future__ import annotations

from pgha.commands.base import Command
from pgha.commands.docker import HELPER_LABEL
from pgha.errors import Failed
from pgha.hosts.host import Host
from pgha.limits import DOCKER_S
from pgha.programs.sending import program
from pgha.protocol.container_limits import ContainerLimits


def look_at_limits(host: Host, cluster: str, image: str = "") -> ContainerLimits:
    """Raises Failed if no container would run, Unreachable."""
    words = (*program("container_limits.sh"), image, f"{HELPER_LABEL}={cluster}")
    answer = host.run(Command(words), timeout_s=DOCKER_S, check=False)
    if (found := parse_limits(answer.stdout)) is None:
        why = " ".join(answer.stderr.split()).rstrip(".") or "the test container printed nothing"
        raise Failed(f"Could not check the limits of containers: {why}.")
    return found


def parse_limits(text: str) -> ContainerLimits | None:
    """Read lines such as `open files=1024` and `processes=max`."""
    pairs = [line.partition("=")[::2] for line in text.splitlines()]

    def least(name: str) -> int | None:
        return min((int(v) for key, v in pairs if key == name and v.isdecimal()), default=None)

    if (signals := least("signals")) is None:
        return None
    return ContainerLimits(least("open files"), least("processes"), bool(signals))
