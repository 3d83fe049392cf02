"""The `build` command: builds the image once and copies it to every host."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial

from pgha.commands import docker
from pgha.commands.base import Command, Secret
from pgha.commands.docker_output import EngineInfo, ImageInfo, canonical_image_ids
from pgha.hosts.engine import find_image, require_engine
from pgha.hosts.host import Host
from pgha.hosts.reach import Reach
from pgha.hosts.relay import relay
from pgha.hosts.root import NO_PASSWORD, RootAccess
from pgha.images import on_host as image
from pgha.images.base import remote_base_builder, require_same_architecture, run_with_progress
from pgha.images.inputs import (
    base_name,
    base_suite,
    build_inputs,
    image_name,
    is_pulled,
    node_files,
    source_warnings,
)
from pgha.images.on_host import build_commands
from pgha.images.plan import (
    Delivery,
    HostImages,
    build_plan,
    describe_image_mismatch,
    join_names,
    not_pulled_note,
    plan_delivery,
    pull_plan,
    registry,
    registry_hints,
    with_unnamed,
)
from pgha.images.review import image_warnings, versions_command
from pgha.limits import DOCKER_S, IMAGE_S, INSPECT_IMAGES_S
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Failed, PghaError, Refused
from pgha.operations.execute import Listener, Outcome, StepDone, unobserved_state
from pgha.operations.plan import Plan, Stage, Step
from pgha.protocol.versions import parse_programs
from pgha.settings.load import Settings
from pgha.settings.topology import Topology
from pgha.waiting import at_once


def build(
    reach: Reach,
    settings: Settings,
    topology: Topology,
    listener: Listener,
    dry_run: bool,
    *,
    fresh: bool = False,
    keep: bool = False,
    sudo: Secret = NO_PASSWORD,
) -> Outcome:
    """Ensure that every host has the same image, skipping hosts that already have it.

    fresh: rebuild the image from the newest packages.
    keep: copy the image that a host has, even if this version of pgha would build another.
    sudo: the sudo password, for building a base image.

    Raises Refused if nothing can be done, and Failed if a host ends up without the image.
    """
    begun = time.monotonic()
    seen = inspect_host_images(reach, settings, topology)
    plan, given, base_builder = _plan_build(reach, seen, settings, fresh, keep, sudo)
    plan = replace(plan, notes=(*plan.notes, *source_warnings(settings)))
    work = _BuildRunner(reach, settings, listener, seen, fresh, base_builder)
    if plan.stages and not dry_run:
        listener.planned(plan)
        work.run_plan(plan, given)
        if given is not None and given.make:
            plan = replace(plan, notes=(*plan.notes, *work.review_image()))
    elif not dry_run:
        # Nothing had to be done, but an unreachable host may still lack the image.
        work.require_image_on_all_hosts(Refused)
    return Outcome(plan, tuple(work.done), unobserved_state(topology), time.monotonic() - begun)


def needs_base_image(seen: tuple[HostImages, ...], settings: Settings) -> bool:
    """Tell whether `build` would have to build a base image, once every host has Docker."""
    if is_pulled(settings) or settings.base_image or any(each.base for each in seen):
        return False
    digest = build_inputs(settings, node_files()).digest
    return not any(each.image for each in seen) or plan_delivery(seen, digest).make


def _plan_build(
    reach: Reach,
    seen: tuple[HostImages, ...],
    settings: Settings,
    fresh: bool,
    keep: bool,
    sudo: Secret,
) -> tuple[Plan, Delivery | None, RootAccess | None]:
    if is_pulled(settings):
        return pull_plan(seen, settings), None, None
    digest = None if keep else build_inputs(settings, node_files()).digest
    given = plan_delivery(seen, digest, fresh=fresh)
    if given.source.image is not None and not given.make:
        given = with_unnamed(given, _hosts_with_image(reach, given.targets, given.source.image.id))
    base = None if fresh and not settings.base_image else given.source.base
    new_base = given.make and base is None and not settings.base_image
    base_builder = remote_base_builder(reach.host(given.source.node), sudo) if new_base else None
    if new_base and base_builder is None and given.source.base is None:
        assert given.source.engine is not None
        kind, suite = given.source.engine.architecture, base_suite(settings)
        require_same_architecture(given.source.host, kind, suite)
    making = (
        build_commands(
            settings, base, fresh=fresh, base_builder=base_builder, previous=given.source.image
        )
        if given.make
        else ()
    )
    plan = build_plan(given, making, settings)
    return replace(plan, notes=(*not_pulled_note(settings), *plan.notes)), given, base_builder


def _hosts_with_image(reach: Reach, hosts: tuple[HostImages, ...], image_id: str) -> set[str]:
    """Return the hosts that have an image with this ID, under any name."""
    jobs = {each.host: partial(find_image, reach.host(each.node), image_id) for each in hosts}
    answers = at_once(jobs, timeout_s=INSPECT_IMAGES_S)
    return {host for host, answer in answers.items() if isinstance(answer, ImageInfo)}


def inspect_host_images(
    reach: Reach, settings: Settings, topology: Topology
) -> tuple[HostImages, ...]:
    """Query all hosts in parallel for their Docker engine, node image and base image."""
    first = {n.host: n.name for n in reversed(topology.nodes)}
    names = {"image": image_name(settings)}
    if not is_pulled(settings):
        names["base"] = base_name(settings)
    jobs: dict[tuple[str, str], Callable[[], EngineInfo | ImageInfo | None]] = {}
    for each in topology.hosts:
        host = reach.host(first[each])
        jobs["engine", each] = partial(require_engine, host)
        jobs |= {(what, each): partial(find_image, host, name) for what, name in names.items()}
    answers = at_once(jobs, timeout_s=INSPECT_IMAGES_S)
    return tuple(
        _combine_replies(
            each, first[each], *(answers.get((w, each)) for w in ("engine", "image", "base"))
        )
        for each in topology.hosts
    )


def _combine_replies(
    host: str, node: str, *answers: EngineInfo | ImageInfo | PghaError | None
) -> HostImages:
    """Combine a host's replies about its engine, node image and base image."""
    for answer in answers:
        if isinstance(answer, PghaError):
            return HostImages(host, node, error=answer)
    engine, *images = answers
    assert isinstance(engine, EngineInfo)
    ours, base = (each if isinstance(each, ImageInfo) else None for each in images)
    return HostImages(host, node, engine, ours, base)


@dataclass
class _BuildRunner:
    """Runs the stages of a build plan.

    `execute` cannot do this, because one program feeds several hosts, and each host may finish or
    fail minutes before the others.

    seen: the images that each host had at the start.
    base_builder: root access to the host that builds the base image, if a host does.
    done: the completed steps.
    failed: the error of each host that lacks the image.
    over: set to cancel the running commands.
    """

    reach: Reach
    settings: Settings
    listener: Listener
    seen: tuple[HostImages, ...]
    fresh: bool = False
    base_builder: RootAccess | None = None
    done: list[StepDone] = field(default_factory=list)
    failed: dict[str, PghaError] = field(default_factory=dict)
    over: threading.Event = field(default_factory=threading.Event)

    def __post_init__(self) -> None:
        self.failed = {each.host: each.error for each in self.seen if each.error}

    @property
    def _remaining_hosts(self) -> tuple[HostImages, ...]:
        return tuple(each for each in self.seen if each.host not in self.failed)

    def run_plan(self, plan: Plan, given: Delivery | None) -> None:
        """Run the plan's stages, and verify that all hosts then have the same image.

        Raises Failed if a host ends up without the image; the other hosts still get it.
        """
        makes = given is not None and given.make
        try:
            for number, stage in enumerate(plan.stages):
                self._run_stage(stage, makes=makes and number == 0)
        except PghaError as error:
            error.add_done(item.step.title for item in self.done)
            raise
        ids = self._current_image_ids()
        self._require_same_image(ids)
        self.require_image_on_all_hosts(Failed)

    def review_image(self) -> tuple[str, ...]:
        """Return the warnings about the image. Docker's cache hides those of the build's steps."""
        host = self.reach.host(self._remaining_hosts[0].node)
        listed = host.run(versions_command(self.settings), timeout_s=DOCKER_S).stdout
        return tuple(image_warnings(parse_programs(listed), self.settings))

    def _run_stage(self, stage: Stage, *, makes: bool) -> None:
        """Run one stage.

        Raises an error only if the later stages cannot run.
        """
        for step in stage:
            self.listener.started(step)
        words = stage[0].commands()[-1].words
        if makes:
            self._build_image(stage[0])
        elif words[: len(docker.COMPRESSED)] == docker.COMPRESSED:
            self._stream_image(stage)
        else:
            self._run_in_parallel(stage, pushes="push" in words)

    def require_image_on_all_hosts(self, kind: type[PghaError]) -> None:
        """Raise an error of type `kind` if any host lacks the image or did not respond."""
        if not self.failed:
            return
        name = image_name(self.settings)
        # Sort by host order, since the hosts may have failed in any order.
        without = [each.host for each in self.seen if each.host in self.failed]
        first, *others = (self.failed[host] for host in without)
        message, details = first.message, first.details
        if others:
            message = f"The image {name} could not be delivered to {join_names(without)}."
            lines = [line for e in (first, *others) for line in (e.message, *e.details)]
            details = tuple(dict.fromkeys(lines))
        there = [each.host for each in self._remaining_hosts]
        has = f"{name} is present on {join_names(there)}." if there else "No host has the image."
        raise kind(message, next=first.next or inv("build"), details=(*details, has))

    def _build_image(self, step: Step) -> None:
        host, moved = self.reach.host(step.node), self.listener.moved
        said = self.listener.said
        result = image.build(
            host, self.settings, said, fresh=self.fresh, moved=moved, base_builder=self.base_builder
        )
        self._record_result(step, result.seconds)

    def _run_in_parallel(self, stage: Stage, *, pushes: bool) -> None:
        """Run the commands of all steps in parallel.

        pushes: the stage pushes to the registry, so later stages depend on it and an error is
            raised.
        """
        jobs = {step.title: partial(self._run_commands, step) for step in stage}
        answers = at_once(jobs, timeout_s=IMAGE_S, stop=self.over.set)
        for step in stage:
            answer = answers[step.title]
            if isinstance(answer, PghaError):
                if pushes:
                    raise answer
                self._record_result(step, answer)

    def _run_commands(self, step: Step) -> None:
        begun, host = time.monotonic(), self.reach.host(step.node)
        for command in step.commands():
            try:
                limit = image.docker_timeouts(self.settings, self.over)
                run_with_progress(host, command, self.listener.said, "The command failed", limit)
            except Failed as failure:
                raise self._transfer_error(step, command, failure) from failure
        self._record_result(step, time.monotonic() - begun)

    def _transfer_error(self, step: Step, command: Command, failure: Failed) -> Failed:
        """Return an error for a failed push or pull, with Docker's output and a hint."""
        host = self._host(step)
        if is_pulled(self.settings):
            return image.pull_error(host.host, image_name(self.settings), failure)
        push = "push" in command.words
        where = registry(self.settings)
        return Failed(
            f"{host.host} could not {f'push to {where}' if push else f'pull from {where}'}.",
            next=Remedy("IMAGE_DISTRIBUTION=ssh ", inv("build")),
            details=(*image.failure_details(failure), *registry_hints(host, self.settings)),
        )

    def _stream_image(self, stage: Stage) -> None:
        """Pipe the output of the first step's command into the commands of the other steps."""
        read, *loads = stage
        hosts = {self.reach.host(step.node): step for step in loads}
        source = (self.reach.host(read.node), read.commands()[0])
        targets = {host: step.commands()[0] for host, step in hosts.items()}

        def ended(host: Host, answer: float | PghaError) -> None:
            self._record_result(hosts.get(host, read), answer)

        relay(source, targets, image.transfer_timeouts(self.settings), self.listener.moved, ended)

    def _record_result(self, step: Step, answer: float | PghaError) -> None:
        if isinstance(answer, PghaError):
            self.failed[self._host(step).host] = answer
            self.listener.failed(step)
        else:
            self.done.append(StepDone(step, answer))
            self.listener.finished(self.done[-1])

    def _current_image_ids(self) -> dict[str, str]:
        """Ask each remaining host for its current image ID instead of assuming it (rule 6)."""
        name, host = image_name(self.settings), self.reach.host
        jobs = {
            each.host: partial(image.require_image, host(each.node), name)
            for each in self._remaining_hosts
        }
        answers = at_once(jobs, timeout_s=INSPECT_IMAGES_S)
        self.failed |= {h: a for h, a in answers.items() if isinstance(a, PghaError)}
        return canonical_image_ids(
            {h: a for h, a in answers.items() if not isinstance(a, PghaError)}
        )

    def _require_same_image(self, ids: dict[str, str]) -> None:
        """Raise Failed unless all hosts have the same image ID."""
        lines, name = describe_image_mismatch(ids), image_name(self.settings)
        if not lines:
            return
        why = "Another build may have replaced the image in the meantime."
        if is_pulled(self.settings):
            why = "The hosts pulled different versions. Pin DOCKER_HUB_IMAGE_VERSION to one."
        raise Failed(
            f"The image {name} differs between hosts.", next=inv("build"), details=(*lines, why)
        )

    def _host(self, step: Step) -> HostImages:
        return next(each for each in self.seen if each.node == step.node)
