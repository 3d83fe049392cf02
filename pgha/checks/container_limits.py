"""Measures the resource limits that a host's Docker gives to containers, even without an image."""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial

from pgha.commands import docker
from pgha.commands.base import Command
from pgha.hosts.host import Host, Result
from pgha.limits import DOCKER_S
from pgha.messages.errors import Failed
from pgha.programs.sending import program
from pgha.protocol.container_limits import ContainerLimits

_UNCHECKED = "Could not check the limits of containers"
_SYSTEM = ("/bin", "/lib", "/lib64", "/usr")
_MAIN = "sleep 60 & kill -CONT $! || : > /denied; : > /done; wait"


def measure_container_limits(host: Host, cluster: str, image: str = "") -> ContainerLimits:
    """Start a test container and return the limits that apply inside it.

    Without `image`, the host's own shell is mounted into an empty image. Each Docker command is
    sent separately, because the user may need sudo for it. Raises Failed, Unreachable.
    """
    run = partial(host.run, timeout_s=DOCKER_S, check=False)
    options = ["--detach", "--rm", "--pull=never", "--network=none", "--entrypoint=/bin/sh"]
    options.append(f"--label={docker.HELPER_LABEL}={cluster}")
    with ExitStack() as cleanup:
        if not image:
            image = _stdout_or_raise(
                run(Command(("docker", "image", "import", "-"), stdin=bytes(1024)))
            )
            cleanup.callback(run, docker.image_remove(image))
            for each in run(Command(("ls", "-d", *_SYSTEM))).stdout.split():
                options.append(f"--mount=type=bind,source={each},target={each},readonly")
        container = _stdout_or_raise(run(Command(("docker", "run", *options, image, "-c", _MAIN))))
        cleanup.callback(run, docker.remove(container, force=True))
        report = Command(("docker", "exec", container, *program("container_limits.sh")))
        text = _stdout_or_raise(run(report))
    if (found := parse_limits(text)) is None:
        raise Failed(f"{_UNCHECKED}: the test container printed nothing.")
    return found


def _stdout_or_raise(answer: Result) -> str:
    if answer.status:
        raise Failed(f"{_UNCHECKED}: {' '.join(answer.stderr.split()).rstrip('.')}.")
    return answer.stdout.strip()


def parse_limits(text: str) -> ContainerLimits | None:
    """Parse lines such as `open files=1024` and `processes=max`."""
    pairs = [line.partition("=")[::2] for line in text.splitlines()]

    def least(name: str) -> int | None:
        return min((int(v) for key, v in pairs if key == name and v.isdecimal()), default=None)

    if (signals := least("signals")) is None:
        return None
    return ContainerLimits(least("open files"), least("processes"), bool(signals))
