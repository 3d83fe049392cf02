"""Runs a module of tests/undo in the node image."""

from __future__ import annotations

from contextlib import contextmanager

from tests.client.engine import docker
from tests.integration.image import IMAGE, PREFIX
from tests.integration.real_cluster import LIMIT_S, ROOT


def _options():
    options = ("--rm", "--network=none", "--user=postgres", "--tmpfs=/tmp", "--workdir=/src")
    mounts = (f"--volume={ROOT / name}:/src/{name}:ro" for name in ("tests", "bench"))
    # The image's own copy of pgha: the checkout's package refuses the image's Python.
    return (*options, *mounts, "--env=PYTHONPATH=/usr/lib/pgha")


def run_module_in_image(module, *arguments):
    python = ("--entrypoint=python3", IMAGE, "-B", "-m", module, *map(str, arguments))
    return docker("run", *_options(), *python, timeout_s=LIMIT_S)


@contextmanager
def module_runner():
    """Yield a function like `run_module_in_image`, whose runs share `initdb` and compiled code."""
    name, cache = f"{PREFIX}-undo-modules", "--env=PYTHONPYCACHEPREFIX=/tmp/compiled"
    sleep = ("--entrypoint=sleep", IMAGE, "infinity")
    docker("run", "-d", "--init", f"--name={name}", cache, *_options(), *sleep)

    def run(module, *arguments):
        return docker(
            "exec", name, "python3", "-m", module, *map(str, arguments), timeout_s=LIMIT_S
        )

    try:
        yield run
    finally:
        docker("rm", "-f", name)
