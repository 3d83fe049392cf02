"""Builds or pulls the node image on one Docker host."""

from __future__ import annotations

import threading
import time
from dataclasses import dataclass
from functools import partial

from pgha.commands import docker
from pgha.commands.base import Command
from pgha.commands.docker_output import ImageInfo
from pgha.hosts.engine import find_image, require_engine
from pgha.hosts.host import Host
from pgha.hosts.local import LocalHost
from pgha.hosts.relay import OnProgress, StallTimeouts, ignore_progress, relay
from pgha.hosts.root import RootAccess
from pgha.images.base import (
    Report,
    build_base_locally,
    build_base_on_host,
    mmdebstrap_command,
    remote_base_command,
    require_same_architecture,
    run_with_progress,
)
from pgha.images.durability import sync_or_discard_on_host
from pgha.images.inputs import (
    BASE_LABEL,
    BASE_NAME,
    BUILD_LABEL,
    STABLE,
    Build,
    base_name,
    base_suite,
    build_inputs,
    image_name,
    is_pulled,
    node_files,
)
from pgha.limits import IMAGE_S, STALLED_S
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Failed, PghaError, Unreachable
from pgha.provision.container import Provision
from pgha.settings.load import Settings
from pgha.waiting import IdleDeadline


@dataclass(frozen=True)
class BuildResult:
    """The result of building or pulling the image on one host.

    image: the image's name.
    changed: whether the image differs from the one that the host had before.
    seconds: the total duration.
    """

    image: str
    image_id: str
    changed: bool
    seconds: float


def docker_timeouts(settings: Settings, over: threading.Event | None = None) -> IdleDeadline:
    """Return the timeouts for a Docker command that builds or transfers an image.

    over: an event that cancels the command.
    """
    return IdleDeadline(settings.compose_http_timeout, IMAGE_S, over or threading.Event())


def transfer_timeouts(settings: Settings) -> StallTimeouts:
    """Return the idle timeouts for an image transfer over pgha's own connections."""
    docker_s = float(settings.compose_http_timeout)
    return StallTimeouts(min(STALLED_S, docker_s), docker_s)


def build_commands(
    settings: Settings,
    base: ImageInfo | None,
    *,
    fresh: bool = False,
    base_builder: RootAccess | None = None,
    previous: ImageInfo | None = None,
) -> tuple[Command, ...]:
    """Return the commands that `build` runs if it has to build the image.

    base: the base image that the host already has.
    fresh: do not use the build cache.
    base_builder: as in `build`.
    previous: the image that the build replaces.

    `base.tar` in the commands is a placeholder for a temporary file.
    """
    inputs = build_inputs(settings, node_files())
    labels = _build_labels(inputs, base) if base is not None else {BUILD_LABEL: inputs.digest}
    first = () if base is not None else _base_commands(settings, base_builder)
    return (*first, _build_command(settings, inputs, labels, previous, fresh))


def _build_command(
    settings: Settings,
    inputs: Build,
    labels: dict[str, str],
    previous: ImageInfo | None,
    fresh: bool,
) -> Command:
    """Return the `docker build` command.

    It may reuse the previous image's compiled programs, unless that image may have been pulled.
    """
    reuse = previous is not None and not settings.docker_hub_image
    arguments = [f"PREVIOUS={inputs.tag}"] if reuse else []
    if not settings.commit_module:
        arguments.append("COMMIT_MODULE=off")
    return docker.build(
        inputs.context, inputs.tag, labels=labels, cached=not fresh, arguments=arguments
    )


def _base_commands(settings: Settings, base_builder: RootAccess | None) -> tuple[Command, ...]:
    name = base_name(settings)
    if settings.base_image:
        return (docker.pull(name),)
    if base_builder is not None:
        return (remote_base_command(base_builder, name, base_suite(settings)),)
    make = mmdebstrap_command(base_suite(settings), "base.tar")
    return make, docker.import_image(b"", name)


def _build_labels(inputs: Build, base: ImageInfo) -> dict[str, str]:
    """Return the labels that record an image's build inputs and base image."""
    return {BUILD_LABEL: inputs.digest, BASE_LABEL: base.id}


def build(
    host: Host,
    settings: Settings,
    report: Report,
    *,
    fresh: bool = False,
    moved: OnProgress = ignore_progress,
    base_builder: RootAccess | None = None,
) -> BuildResult:
    """Ensure that the host has the image; do nothing if its image is up to date.

    fresh: download the base image and the packages again.
    moved: called with the progress of the base image's transfer.
    base_builder: root access to the host, if the host builds the base image.

    Raises Refused if Docker does not respond or no base image can be built, and Failed if a step
    fails.
    """
    started = time.monotonic()
    require_engine(host)
    if is_pulled(settings):
        before, after = _pull_published(host, settings, report)
    else:
        base = ensure_base(
            host, settings, report, fresh=fresh, moved=moved, base_builder=base_builder
        )
        before, after = _build_node_image(host, settings, report, base, fresh)
    changed = before is None or before.id != after.id
    return BuildResult(image_name(settings), after.id, changed, time.monotonic() - started)


def require_image(host: Host, name: str) -> ImageInfo:
    image = find_image(host, name)
    if image is None:
        raise Failed(f"{host.name} has no image {name}, although Docker reported success.")
    return image


def copy_image(source: Host, target: Host, provision: Provision, moved: OnProgress) -> None:
    """Copy the cluster's image to `target`, unless that has an intact copy. Raises Failed."""
    cluster = provision.topology.cluster
    sync_or_discard = partial(sync_or_discard_on_host, target, cluster, provision.image)
    sync_or_discard()
    has = find_image(target, provision.image)
    if has and has.content == require_image(source, provision.image).content:
        return
    # An interrupted copy may have left damaged layers, which the first attempt reuses.
    for _ in range(2):
        _stream_image(source, target, provision, moved)
        if not sync_or_discard():
            return
    raise Failed(f"The image was damaged again on {target.name}.", next=inv("build", fresh=True))


def _stream_image(source: Host, target: Host, provision: Provision, moved: OnProgress) -> None:
    results = list[float | PghaError]()
    relay(
        (source, docker.save(provision.image)),
        {target: docker.load()},
        transfer_timeouts(provision.settings),
        moved,
        lambda _, result: results.append(result),
    )
    for error in (each for each in results if isinstance(each, PghaError)):
        raise error


def _pull_published(
    host: Host, settings: Settings, report: Report
) -> tuple[ImageInfo | None, ImageInfo]:
    name = image_name(settings)
    before = find_image(host, name)
    report(f"Pull {name}")
    failed = f"{name} could not be pulled"
    try:
        run_with_progress(host, docker.pull(name), report, failed, docker_timeouts(settings))
    except Failed as failure:
        raise pull_error(host.name, name, failure) from failure
    return before, require_image(host, name)


def pull_error(host: str, name: str, failure: Failed) -> Failed:
    """Return the error for a published image that cannot be pulled."""
    return Failed(
        f"The published image {name} could not be pulled on {host}. "
        "Set DOCKER_HUB_IMAGE=false to build it instead.",
        next=Remedy("DOCKER_HUB_IMAGE=false ", inv("build")),
        details=failure_details(failure),
    )


def failure_details(failure: Failed) -> tuple[str, ...]:
    """Return a failed program's last output, preceded by the error message if it timed out."""
    if isinstance(failure, Unreachable):
        return (failure.message, *failure.details)
    return failure.details


def _build_node_image(
    host: Host, settings: Settings, report: Report, base: ImageInfo, fresh: bool
) -> tuple[ImageInfo | None, ImageInfo]:
    """Build the image unless it is up to date, and return the previous and the current image."""
    inputs = build_inputs(settings, node_files())
    before = find_image(host, inputs.tag)
    labels = _build_labels(inputs, base)
    current = before is not None and labels.items() <= before.labels.items()
    if before is not None and current and not fresh:
        report(f"{inputs.tag} is up to date")
        return before, before
    report(f"Build {inputs.tag} from {inputs.base}")
    command = _build_command(settings, inputs, labels, before, fresh)
    failed = f"{inputs.tag} could not be built"
    run_with_progress(host, command, report, failed, docker_timeouts(settings))
    return before, require_image(host, inputs.tag)


def ensure_default_base(report: Report) -> None:
    """Build the default base image on this machine if it is missing.

    `bin/demo` calls this while pip is still installing.
    """
    host, name = LocalHost(), f"{BASE_NAME}:{STABLE}"
    if find_image(host, name) is None:
        require_same_architecture(host.name, require_engine(host).architecture, STABLE)
        build_base_locally(
            host, name, STABLE, report, host, StallTimeouts(STALLED_S, STALLED_S), ignore_progress
        )


def ensure_base(
    host: Host,
    settings: Settings,
    report: Report,
    *,
    local: Host | None = None,
    fresh: bool = False,
    moved: OnProgress = ignore_progress,
    base_builder: RootAccess | None = None,
) -> ImageInfo:
    """Return the host's base image, pulling or building it first if necessary.

    BASE_IMAGE is pulled. Without it, the base is built by `base_builder` or on this machine. Raises
    Refused if this machine cannot build a base that runs on the host, and Failed if a step fails.
    """
    name = base_name(settings)
    present = find_image(host, name)
    if present is not None and (not fresh or settings.base_image):
        return present
    if settings.base_image:
        report(f"Pull {name}")
        failed = f"{name} could not be pulled"
        try:
            run_with_progress(host, docker.pull(name), report, failed, docker_timeouts(settings))
        except Failed as failure:
            raise Failed(
                f"BASE_IMAGE={name} is not on {host.name} and could not be pulled. Choose a "
                "different image, or leave BASE_IMAGE empty to build a base image.",
                details=failure_details(failure),
            ) from failure
    elif base_builder is not None:
        build_base_on_host(host, base_builder, name, base_suite(settings), report)
    else:
        suite, limits = base_suite(settings), transfer_timeouts(settings)
        require_same_architecture(host.name, require_engine(host).architecture, suite)
        build_base_locally(host, name, suite, report, local or LocalHost(), limits, moved)
    return require_image(host, name)
