"""Queries a host's Docker engine, and explains the failure if it does not respond."""

from __future__ import annotations

from pgha.commands import docker
from pgha.commands.docker_output import EngineInfo, ImageInfo, parse_images, parse_info
from pgha.hosts.host import NOT_FOUND, Host
from pgha.messages.advice import inv
from pgha.messages.errors import Refused, Unreachable
from pgha.time_scale import scaled

ENGINE_S = scaled(20.0)
INSPECT_S = scaled(20.0)


class NoEngine(Unreachable):
    """The host is reachable, but Docker is not installed or not responding."""


def fetch_engine_info(host: Host, *, timeout_s: float) -> EngineInfo:
    """Return the host's `docker info`.

    Raises NoEngine if Docker is not installed or not responding, and Unreachable if the host is
    unreachable.
    """
    result = host.run(docker.info(), timeout_s=timeout_s, check=False)
    if result.status == NOT_FOUND:
        raise NoEngine("Docker is not installed.", next=inv("setup"))
    engine = parse_info(result.stdout) if result.status == 0 else None
    if engine is None:
        why = " ".join(result.stderr.split())
        raise NoEngine(f"Docker is not responding{f': {why}' if why else '.'}", next="docker info")
    return engine


def require_engine(host: Host) -> EngineInfo:
    """Return the host's `docker info`, raising Refused if Docker does not respond."""
    try:
        return fetch_engine_info(host, timeout_s=ENGINE_S)
    except NoEngine as error:
        raise Refused(
            f"Docker is not responding on {host.name}.", next=error.next, details=(error.message,)
        ) from error


def find_image(host: Host, name: str) -> ImageInfo | None:
    """Return the host's Docker image with this name, or None if there is none.

    Docker is assumed to be running.
    """
    answer = host.run(docker.image_inspect(name), timeout_s=INSPECT_S, check=False)
    images = parse_images(answer.stdout)
    return images[0] if images else None
