"""Brings a node's image about on a Docker host: built from `image_inputs`, or pulled."""

from __future__ import annotations

import threading
import time
from dataclasses import dataclass

from pgha.commands import docker
from pgha.commands.base import Command
from pgha.commands.docker_answers import ImageInfo
from pgha.errors import Failed, Unreachable
from pgha.hosts.engine import engine_of, image_of
from pgha.hosts.host import Host
from pgha.hosts.local import LocalHost
from pgha.hosts.relay import Moved, Silence, unmoved
from pgha.hosts.root import Root
from pgha.images.base import (
    Report,
    base_there_command,
    make_base,
    make_base_there,
    mmdebstrap_command,
    require_our_kind,
    run_watched,
)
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
from pgha.settings.load import Settings
from pgha.waiting import Patience


@dataclass(frozen=True)
class BuildResult:
    """image: its name; changed: whether it is another one than before; seconds: all of it."""

    image: str
    image_id: str
    changed: bool
    seconds: float


def patience(settings: Settings, over: threading.Event | None = None) -> Patience:
    """For a Docker command that moves or makes an image; `over` ends it early."""
    return Patience(settings.compose_http_timeout, IMAGE_S, over or threading.Event())


def silence(settings: Settings) -> Silence:
    """The same for an image that goes over our own connections."""
    docker_s = float(settings.compose_http_timeout)
    return Silence(min(STALLED_S, docker_s), docker_s)


def build_commands(
    settings: Settings,
    base: ImageInfo | None,
    *,
    fresh: bool = False,
    maker: Root | None = None,
    previous: ImageInfo | None = None,
) -> tuple[Command, ...]:
    """What `build` would run where it builds. base: the one that the host has. fresh: no step's
    earlier result is used. maker: as in `build`. previous: the image that it replaces.

    `base.tar` stands for a temporary file.
    """
    inputs = build_inputs(settings, node_files())
    labels = _labels(inputs, base) if base is not None else {BUILD_LABEL: inputs.digest}
    first = () if base is not None else _base_commands(settings, maker)
    return (*first, _build_command(settings, inputs, labels, previous, fresh))


def _build_command(
    settings: Settings,
    inputs: Build,
    labels: dict[str, str],
    previous: ImageInfo | None,
    fresh: bool,
) -> Command:
    """Offer the previous image's compiled programs for reuse, unless it may have been pulled."""
    reuse = previous is not None and not settings.docker_hub_image
    arguments = (f"PREVIOUS={inputs.tag}",) if reuse else ()
    return docker.build(
        inputs.context, inputs.tag, labels=labels, cached=not fresh, arguments=arguments
    )


def _base_commands(settings: Settings, maker: Root | None) -> tuple[Command, ...]:
    name = base_name(settings)
    if settings.base_image:
        return (docker.pull(name),)
    if maker is not None:
        return (base_there_command(maker, name, base_suite(settings)),)
    make = mmdebstrap_command(base_suite(settings), "base.tar")
    return make, docker.import_image(b"", name)


def _labels(inputs: Build, base: ImageInfo) -> dict[str, str]:
    """What an image says of what it was made from."""
    return {BUILD_LABEL: inputs.digest, BASE_LABEL: base.id}


def build(
    host: Host,
    settings: Settings,
    report: Report,
    *,
    fresh: bool = False,
    moved: Moved = unmoved,
    maker: Root | None = None,
) -> BuildResult:
    """See to it that the host's engine has the image; a no-op where it has what would be built.

    fresh: base and packages are fetched anew.
    moved: told how far a base is on its way. maker: root of the host, if that makes the base.
    Raises Refused where no engine answers or nothing can make a base, Failed on the way.
    """
    started = time.monotonic()
    engine_of(host)
    if is_pulled(settings):
        before, after = _pull_published(host, settings, report)
    else:
        base = ensure_base(host, settings, report, fresh=fresh, moved=moved, maker=maker)
        before, after = _build_ours(host, settings, report, base, fresh)
    changed = before is None or before.id != after.id
    return BuildResult(image_name(settings), after.id, changed, time.monotonic() - started)


def existing(host: Host, name: str) -> ImageInfo:
    image = image_of(host, name)
    if image is None:
        raise Failed(f"{host.name} has no image {name}, although Docker reported success.")
    return image


def _pull_published(
    host: Host, settings: Settings, report: Report
) -> tuple[ImageInfo | None, ImageInfo]:
    name = image_name(settings)
    before = image_of(host, name)
    report(f"Pull {name}")
    failed = f"{name} could not be pulled"
    try:
        run_watched(host, docker.pull(name), report, failed, patience(settings))
    except Failed as failure:
        raise unpublished(host.name, name, failure) from failure
    return before, existing(host, name)


def unpublished(host: str, name: str, failure: Failed) -> Failed:
    """The error where the published image cannot be pulled."""
    return Failed(
        f"The published image {name} could not be pulled on {host}. "
        "Set DOCKER_HUB_IMAGE=false to build it instead.",
        next="DOCKER_HUB_IMAGE=false inv build",
        details=told(failure),
    )


def told(failure: Failed) -> tuple[str, ...]:
    """The last lines of a program that failed; first, where it was ended at its limit, that."""
    if isinstance(failure, Unreachable):
        return (failure.message, *failure.details)
    return failure.details


def _build_ours(
    host: Host, settings: Settings, report: Report, base: ImageInfo, fresh: bool
) -> tuple[ImageInfo | None, ImageInfo]:
    """The image before, and after."""
    inputs = build_inputs(settings, node_files())
    before = image_of(host, inputs.tag)
    labels = _labels(inputs, base)
    current = before is not None and labels.items() <= before.labels.items()
    if before is not None and current and not fresh:
        report(f"{inputs.tag} is up to date")
        return before, before
    report(f"Build {inputs.tag} from {inputs.base}")
    command = _build_command(settings, inputs, labels, before, fresh)
    failed = f"{inputs.tag} could not be built"
    run_watched(host, command, report, failed, patience(settings))
    return before, existing(host, inputs.tag)


def ensure_default_base(report: Report) -> None:
    """Make this machine's default base if it is missing. `bin/demo` runs it before pip is done."""
    host, name = LocalHost(), f"{BASE_NAME}:{STABLE}"
    if image_of(host, name) is None:
        require_our_kind(host.name, engine_of(host).architecture, STABLE)
        make_base(host, name, STABLE, report, host, Silence(STALLED_S, STALLED_S), unmoved)


def ensure_base(
    host: Host,
    settings: Settings,
    report: Report,
    *,
    local: Host | None = None,
    fresh: bool = False,
    moved: Moved = unmoved,
    maker: Root | None = None,
) -> ImageInfo:
    """The base is there: pulled where the operator named one, else made by `maker`, or here.

    Raises Refused where nothing here can make one that runs there, Failed on the way.
    """
    name = base_name(settings)
    present = image_of(host, name)
    if present is not None and (not fresh or settings.base_image):
        return present
    if settings.base_image:
        report(f"Pull {name}")
        failed = f"{name} could not be pulled"
        try:
            run_watched(host, docker.pull(name), report, failed, patience(settings))
        except Failed as failure:
            raise Failed(
                f"BASE_IMAGE={name} is not on {host.name} and could not be pulled. Choose a "
                "different image, or leave BASE_IMAGE empty to build a base image.",
                details=told(failure),
            ) from failure
    elif maker is not None:
        make_base_there(host, maker, name, base_suite(settings), report)
    else:
        suite, limits = base_suite(settings), silence(settings)
        require_our_kind(host.name, engine_of(host).architecture, suite)
        make_base(host, name, suite, report, local or LocalHost(), limits, moved)
    return existing(host, name)
