"""A host's Docker engine: what it says of itself, or in a sentence why it says nothing."""

from __future__ import annotations

from pgha.commands import docker
from pgha.commands.docker_answers import EngineInfo, ImageInfo, parse_images, parse_info
from pgha.errors import Refused, Unreachable
from pgha.hosts.host import NOT_FOUND, Host

ENGINE_S = 20.0
INSPECT_S = 20.0


class NoEngine(Unreachable):
    """The host answers, and has no engine that does."""


def ask_engine(host: Host, *, timeout_s: float) -> EngineInfo:
    """Raises NoEngine where its `docker` program or its engine is not there, else Unreachable."""
    told = host.run(docker.info(), timeout_s=timeout_s, check=False)
    if told.status == NOT_FOUND:
        raise NoEngine("Docker is not installed.", next="inv setup")
    engine = parse_info(told.stdout) if told.status == 0 else None
    if engine is None:
        why = " ".join(told.stderr.split())
        raise NoEngine(f"Docker is not responding{f': {why}' if why else '.'}", next="docker info")
    return engine


def engine_of(host: Host) -> EngineInfo:
    """The host's engine. Raises Refused where none answers."""
    try:
        return ask_engine(host, timeout_s=ENGINE_S)
    except NoEngine as error:
        raise Refused(
            f"Docker is not responding on {host.name}.", next=error.next, details=(error.message,)
        ) from error


def image_of(host: Host, name: str) -> ImageInfo | None:
    """The image of this name; None where the (living) engine has none."""
    answer = host.run(docker.image_inspect(name), timeout_s=INSPECT_S, check=False)
    images = parse_images(answer.stdout)
    return images[0] if images else None
