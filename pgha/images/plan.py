"""Plans `build`: which host builds the image, and how the others get it.

No I/O.
"""

from __future__ import annotations

import ipaddress
from dataclasses import dataclass, replace

from pgha.commands import docker
from pgha.commands.base import Command
from pgha.commands.docker_output import EngineInfo, ImageInfo
from pgha.images.inputs import BASE_LABEL, BUILD_LABEL, image_name
from pgha.messages.errors import PghaError, Refused
from pgha.operations.plan import Plan, Run, Stage, Step, stages, unchecked_step
from pgha.settings.topology import LOCAL_HOST
from pgha.settings.variables import ImageDistribution, Settings


@dataclass(frozen=True)
class HostImages:
    """The Docker engine and the images of one host.

    node: one of the nodes on this host.
    image: the node image, if the host has it.
    base: the base image on which the node image would be built, if the host has it.
    error: why the host could not be inspected.
    """

    host: str
    node: str
    engine: EngineInfo | None = None
    image: ImageInfo | None = None
    base: ImageInfo | None = None
    error: PghaError | None = None


@dataclass(frozen=True)
class Delivery:
    """The distribution of the image from one host to the others.

    source: the host that has the image or builds it.
    make: whether the source must build the image first.
    targets: the hosts that receive the image.
    unnamed: the hosts that have the image but still need it tagged.
    """

    source: HostImages
    make: bool
    targets: tuple[HostImages, ...]
    unnamed: tuple[HostImages, ...] = ()


def reachable_hosts(seen: tuple[HostImages, ...]) -> tuple[HostImages, ...]:
    """Return the hosts that could be inspected.

    Raises Refused if none responded, or if their CPU architectures differ.
    """
    found = tuple(each for each in seen if each.error is None)
    if not found:
        first, *others = (each.error for each in seen if each.error is not None)
        more = tuple(error.message for error in others)
        raise Refused(first.message, next=first.next, details=(*first.details, *more))
    kinds = {each.engine.architecture: each.host for each in found if each.engine}
    if len(kinds) > 1:
        listed = " and ".join(f"{host} is {kind}" for kind, host in kinds.items())
        # PostgreSQL 17, "Log-Shipping Standby Servers", "Planning".
        raise Refused(f"{listed}, but replication requires the same CPU architecture on all nodes.")
    return found


def plan_delivery(
    seen: tuple[HostImages, ...], digest: str | None, *, fresh: bool = False
) -> Delivery:
    """Decide which host provides the image and which hosts receive it.

    digest: the digest of the current build inputs; None accepts any image.
    fresh: treat all existing images as outdated.

    The source is the first host with an up-to-date image. If there is none, the image is built
    once, on the first host that has the base image, to avoid transferring the base. Raises Refused.
    """
    found = reachable_hosts(seen)
    bases = {each.base.id for each in found if each.base}
    having = [each for each in found if each.image and _is_up_to_date(each.image, digest, bases)]
    having = [] if fresh else having
    with_base = [each for each in found if each.base]
    source = next(iter((*having, *with_base, *found)))
    targets = (each for each in found if each is not source)
    if not having:
        return Delivery(source, True, tuple(targets))
    return Delivery(
        source, False, tuple(t for t in targets if not _is_same_image(t.image, source.image))
    )


def _is_up_to_date(image: ImageInfo, digest: str | None, bases: set[str]) -> bool:
    """Tell whether an image was built from these inputs and, if there are bases, on one of them."""
    if digest is None:
        return True
    if image.labels.get(BUILD_LABEL) != digest:
        return False
    return not bases or image.labels.get(BASE_LABEL) in bases


def _is_same_image(one: ImageInfo | None, other: ImageInfo | None) -> bool:
    return one is not None and other is not None and one.content == other.content


def with_unnamed(given: Delivery, hosts: set[str]) -> Delivery:
    """Return the delivery with these hosts, which already have the image, moved to `unnamed`."""
    return replace(
        given,
        targets=tuple(t for t in given.targets if t.host not in hosts),
        unnamed=tuple(t for t in given.targets if t.host in hosts),
    )


def build_plan(given: Delivery, making: tuple[Command, ...], settings: Settings) -> Plan:
    """Return the plan that carries out a delivery.

    making: the commands that build the image on the source host.
    """
    name, source, targets = image_name(settings), given.source, given.targets
    if not given.make and not targets and not given.unnamed:
        return Plan(f"The image {name} is up to date.")
    make = _host_step(f"Build the image {name} on {source.host}", source, *making)
    title = f"Build the image {name}" if given.make else f"Copy the image {name} to every host"
    sends_base = given.make and making[0].words[0] == "mmdebstrap" and source.host != LOCAL_HOST
    return Plan(
        title,
        stages(
            make if given.make else None,
            tuple(_tag_step(h, source, name) for h in given.unnamed),
            *(_transfer_stages(name, source, targets, settings) if targets else ()),
        ),
        notes=(f"This machine will build the base image and send it to {source.host}.",)
        if sends_base
        else (),
    )


def _tag_step(host: HostImages, source: HostImages, name: str) -> Step:
    assert source.image is not None
    return _host_step(
        f"Tag the image on {host.host}", host, docker.image_tag(source.image.id, name)
    )


def _transfer_stages(
    name: str, source: HostImages, targets: tuple[HostImages, ...], settings: Settings
) -> tuple[Stage, ...]:
    if settings.image_distribution is ImageDistribution.SSH:
        read = _host_step(f"Export the image on {source.host}", source, docker.save(name))
        loads = (_host_step(f"Load the image on {t.host}", t, docker.load()) for t in targets)
        return ((read, *loads),)
    there = registry_image_name(settings)
    push = _host_step(
        f"Push the image from {source.host} to {registry(settings)}",
        source,
        docker.image_tag(name, there),
        docker.push(there),
    )
    pulls = (
        _host_step(
            f"Pull the image on {t.host}", t, docker.pull(there), docker.image_tag(there, name)
        )
        for t in targets
    )
    return ((push,), tuple(pulls))


def pull_plan(seen: tuple[HostImages, ...], settings: Settings) -> Plan:
    """Return the plan that pulls the published image on every host.

    Raises Refused.

    The image is always pulled, because its tag may now refer to another image.
    """
    name = image_name(settings)
    pulls = (
        _host_step(f"Pull {name} on {h.host}", h, docker.pull(name)) for h in reachable_hosts(seen)
    )
    return Plan(f"Pull the image {name}", (tuple(pulls),))


def not_pulled_note(settings: Settings) -> tuple[str, ...]:
    """Return the note for an image that is built although DOCKER_HUB_IMAGE is true."""
    if not settings.docker_hub_image:
        return ()
    return (
        f"pgha builds the image because {settings.docker_hub_image_name} on Docker Hub is not an "
        "official image. To pull an image instead, set DOCKER_HUB_IMAGE_NAME to one that you "
        "trust.",
    )


def _host_step(title: str, host: HostImages, *commands: Command) -> Step:
    return unchecked_step(title, host.node, Run(commands))


def registry(settings: Settings) -> str:
    """Return the registry's `host:port`, as used at the start of an image name."""
    return f"{settings.docker_registry_host}:{settings.docker_registry_port}"


def registry_image_name(settings: Settings) -> str:
    """Return the image's name in the registry, replacing any other registry prefix."""
    name = image_name(settings)
    first, _, rest = name.partition("/")
    # This is Docker's own rule for distinguishing a registry from a path.
    foreign = bool(rest) and (first == "localhost" or "." in first or ":" in first)
    return f"{registry(settings)}/{rest if foreign else name}"


def allows_insecure_registry(engine: EngineInfo, settings: Settings) -> bool:
    """Tell whether a Docker engine is known to allow plain HTTP for the registry.

    The result may be a false negative: a registry's name may resolve to an address in one of the
    engine's insecure networks.
    """
    if registry(settings) in engine.insecure:
        return True
    try:
        address = ipaddress.ip_address(settings.docker_registry_host)
    except ValueError:
        return False
    networks = (text for text in engine.insecure if "/" in text)
    return any(address in ipaddress.ip_network(text, strict=False) for text in networks)


def registry_hints(host: HostImages, settings: Settings) -> tuple[str, ...]:
    """Return troubleshooting hints for a failed push to or pull from the registry.

    Docker's exit status does not give the cause, but the engine reports whether HTTP is allowed.
    """
    where = registry(settings)
    if host.engine is not None and allows_insecure_registry(host.engine, settings):
        why = f"Docker on {host.host} allows HTTP for this registry. Try: curl http://{where}/v2/"
    else:
        why = (
            f"Docker on {host.host} requires HTTPS for this registry. To use plain HTTP, "
            f'each host needs {{"insecure-registries": ["{where}"]}} in /etc/docker/daemon.json, '
            "and then: systemctl reload docker"
        )
    return why, "IMAGE_DISTRIBUTION=ssh needs no registry."


def describe_image_mismatch(ids: dict[str, str]) -> tuple[str, ...]:
    """Return a line for each distinct image ID with its hosts, or nothing if all match."""
    if len(set(ids.values())) < 2:
        return ()
    found: dict[str, list[str]] = {}
    for host, image_id in ids.items():
        found.setdefault(image_id, []).append(host)
    return tuple(f"{image_id[:19]} on {join_names(hosts)}" for image_id, hosts in found.items())


def join_names(names: list[str] | tuple[str, ...]) -> str:
    """Join names for a sentence: "a, b and c"."""
    *before, last = names
    return f"{', '.join(before)} and {last}" if before else last
