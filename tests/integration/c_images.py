"""Builds images for tests, such as those that compile pgha's C code differently from a node's."""

import hashlib
import shutil
from pathlib import Path

from tests.client.engine import docker

HERE = Path(__file__).parent
BUILD_S = 2400.0
LABEL = "io.pgha.test.inputs"


def build(tag, context, *options, **arguments):
    options += tuple(f"--build-arg={name}={value}" for name, value in arguments.items())
    docker("build", "-q", "-t", tag, *options, str(context), timeout_s=BUILD_S)


def build_once(tag, context, files, **arguments):
    """Build an image that later runs keep using until these files or the arguments change.

    Docker's own cache would install all packages again whenever the base image has been rebuilt.
    """
    inputs = [
        (str(file.relative_to(context)), hashlib.sha256(file.read_bytes()).hexdigest())
        for file in sorted(files)
    ]
    label = f"{LABEL}={hashlib.sha256(repr((inputs, arguments)).encode()).hexdigest()}"
    if not docker("image", "ls", "-q", f"--filter=label={label}", tag).strip():
        build(tag, context, f"--label={label}", **arguments)


def c_context(folder, directory):
    """Copy a folder with a Dockerfile, and pgha's C sources; return the build context."""
    context = shutil.copytree(HERE / folder, directory / folder)
    for program in ("pgpool", "pgbouncer", "compile"):
        shutil.copytree(HERE.parents[1] / "templates" / program, context / program)
    return context
