"""`setup`: from bare hosts to a healthy cluster: packages, `build`, `init` or `start`, `units`.

Each part looks for itself at what is lacking, so a run that was cut off goes on anywhere.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial

from pgha.advice import AGAIN
from pgha.checks.preflight import cut_off, is_ours
from pgha.checks.survey import survey
from pgha.checks.system import System, look_at_system
from pgha.cluster.changing import Confirm
from pgha.cluster.connections import Access
from pgha.cluster.context import Context
from pgha.cluster.procedures.create import create
from pgha.cluster.procedures.hosts import build_image
from pgha.cluster.procedures.lifecycle import start
from pgha.errors import Failed, PghaError, Refused
from pgha.images.base import tool_here
from pgha.images.build import lacks_base, look_at_images
from pgha.images.plan import named
from pgha.limits import DOCKER_S, HEALTHY_S, SETTLES_PAUSE_S
from pgha.operations.conditions import anything
from pgha.operations.execute import Outcome, StepDone, after, execute, unseen
from pgha.operations.packages import Needs, installation, lacks_group, together, wants_root
from pgha.operations.plan import Plan, Run, Step, stages
from pgha.operations.units import look_at_units, units
from pgha.provision.container import unit_name
from pgha.settings.topology import LOCAL_HOST
from pgha.status.document import status_of
from pgha.status.state import ClusterState
from pgha.waiting import Deadline, at_once

_Part = Callable[[], Outcome]


def setup(context: Context, *, dry_run: bool, confirm: Confirm | None) -> Outcome:
    """Do what is lacking. Raises Refused if a host is unfit, before any is changed."""
    access, begun = context.access, time.monotonic()
    systems, needs = _look(access)
    if any(s.root is None and wants_root(s, access.topology, needs) for s in systems):
        asking = (s.host for s in systems if s.root is None and "sudo" in s.programs)
        if access.ask_for_sudo(asking):
            systems, needs = _look(access)
    plan = installation(systems, access.topology, needs)
    if dry_run:
        return _foreseen(context, plan, systems)
    with context.changing.locked_for_all("setup"):
        if plan.loses and not (confirm and confirm(replace(plan, title=_title(access)))):
            raise Refused(f"{plan.loses} This was not confirmed: nothing was changed.")
        outcomes, done = list[Outcome](), list[StepDone]()
        for part in _parts(context, plan, systems):
            with _resumable(done):
                outcomes.append(part())
            done += outcomes[-1].done
        with _resumable(done):
            state = _healthy(access)
    whole = _as_one(access, [outcome.plan for outcome in outcomes], systems)
    return Outcome(whole, tuple(done), state, time.monotonic() - begun)


def _title(access: Access) -> str:
    return f"Set up the cluster {access.topology.cluster}"


@contextlib.contextmanager
def _resumable(done: Sequence[StepDone]) -> Iterator[None]:
    """Let an error name what earlier parts did, and lead back here."""
    try:
        with after(done):
            yield
    except PghaError as error:
        if done:
            error.message = error.message.replace("; nothing was changed", "")
            error.details = tuple(d for d in error.details if d != "Nothing was changed.")
        if error.next in ("", "inv build", "inv init", "inv units"):
            error.next = AGAIN
        raise


def _parts(context: Context, plan: Plan, systems: Sequence[System]) -> Iterator[_Part]:
    """Yield each part once those before it are done."""
    access, build = context.access, partial(build_image, context, fresh=False, dry_run=False)
    if plan.stages:
        yield partial(_install, context, plan, systems)
    lacked = not _all_have_the_image(access)
    if lacked:
        yield build
    if _exists(access):
        yield partial(start, context, dry_run=False)
    else:
        # Only a new cluster gets a new image: for one that exists that would be a change.
        yield from [build] * (not lacked)
        yield partial(create, context, force=False, dry_run=False, confirm=None)
    yield partial(_units, context, systems, dry_run=False)


def _foreseen(context: Context, plan: Plan, systems: Sequence[System]) -> Outcome:
    """Plan as far as can be seen. A part that waits for an earlier one is only named."""
    access, topology = context.access, context.access.topology
    seeing = all(s.engine for s in systems) and _all_have_the_image(access)
    exists = seeing and _exists(access)
    plans, waiting = [plan], list[str]()
    if exists:
        plans.append(start(context, dry_run=True).plan)
    elif seeing:
        plans.append(build_image(context, fresh=False, dry_run=True).plan)
        plans.append(create(context, force=False, dry_run=True, confirm=None).plan)
    else:
        waiting.append(f"Bring the image {access.provision.image} to every host, as build does")
        waiting.append(f"Make the cluster {topology.cluster}, as init does; start it if it exists")
    if exists and not plans[-1].stages:
        plans.append(_units(context, systems, dry_run=True).plan)
    elif taking := _taking_units(systems):
        waiting.append(f"Install the units that are lacking on {named(taking)}")
    later = (Step(title, topology.home, anything(), Run(()), anything()) for title in waiting)
    whole = _as_one(access, (*plans, Plan("", stages(*later))), systems)
    if not whole.stages:
        _healthy(access)
    return Outcome(replace(whole, loses=plan.loses), (), unseen(topology), 0.0)


def _as_one(access: Access, plans: Sequence[Plan], systems: Sequence[System]) -> Plan:
    found = tuple(stage for plan in plans for stage in plan.stages)
    notes = [note for plan in plans if plan.stages for note in plan.notes]
    if unbooted := [s.host for s in systems if not s.booted]:
        notes.append(
            f"systemd does not run on {named(unbooted)}, so nothing starts there at boot. After a "
            "reboot, type: inv start"
        )
    if any(s.booted and s.root is None and s.host == LOCAL_HOST for s in systems):
        notes.append(
            "Without root, units were neither checked nor installed. For the nodes to start at "
            "boot, type this at a terminal, or with SUDO_PASSWORD: inv units"
        )
    nothing = f"The cluster {access.topology.cluster} is set up and healthy: nothing to do."
    return Plan(_title(access) if found else nothing, found, notes=tuple(notes))


def _systems(access: Access) -> tuple[System, ...]:
    """Raises Refused with every host that does not answer."""
    first = {n.host: access.reach.host(n.name) for n in reversed(access.topology.nodes)}
    password = access.credentials.sudo
    jobs = {h: partial(look_at_system, first[h], h, password) for h in access.topology.hosts}
    answers = at_once(jobs, timeout_s=2 * DOCKER_S).values()
    if silent := [a for a in answers if isinstance(a, PghaError)]:
        raise together([Refused(e.message, next=e.next, details=e.details) for e in silent])
    return tuple(a for a in answers if isinstance(a, System))


def _look(access: Access) -> tuple[tuple[System, ...], Needs]:
    systems, topology = _systems(access), access.topology
    with_docker = [s.host for s in systems if s.engine]
    seen = {h.host: h for h in look_at_units(access.reach, topology, with_docker)}
    lacking = frozenset(
        n.host
        for n in topology.nodes
        if n.host not in seen or not seen[n.host].unit(unit_name(n)).enabled
    )
    images = look_at_images(access.reach, access.settings, topology)
    stays = all(h.image for h in images) and any(h.containers for h in seen.values())
    base_on = topology.hosts[0] if not stays and lacks_base(images, access.settings) else ""
    return systems, Needs(base_on, tool_here() is not None, lacking)


def _install(context: Context, plan: Plan, systems: Sequence[System]) -> Outcome:
    """Carry the plan out, and wait for every engine. Raises Failed."""
    access = context.access
    try:
        outcome = execute(plan, unseen(access.topology), access.world, context.changing.guarded())
    except PghaError as error:
        error.next = AGAIN
        raise
    if newcomers := [s.user for s in systems if s.engine is None and lacks_group(s)]:
        raise Failed(
            f"Docker runs, and {newcomers[0]} may use it from the next login on. Log in again, or "
            "open a shell with newgrp docker."
        )
    limit = Deadline(DOCKER_S)
    while silent := [s for s in _systems(access) if s.engine is None]:
        if limit.passed:
            raise Failed(
                f"No Docker engine answers on {named([s.host for s in silent])}.",
                details=tuple(f"{s.host}: {s.silence}" for s in silent),
            )
        time.sleep(SETTLES_PAUSE_S)
    return outcome


def _all_have_the_image(access: Access) -> bool:
    return all(h.image for h in look_at_images(access.reach, access.settings, access.topology))


def _exists(access: Access) -> bool:
    """Tell whether `init` has come to its end here. It completes its primary last."""
    topology, site = access.topology, survey(access.reach, access.provision, ports=False)
    if silent := [Refused(f"{h.name}: {h.error}") for h in site.hosts if h.error]:
        raise together(silent)
    if cut_off(site, topology.node(topology.home)):
        primary = access.whole(patient=True).primary
        return primary is not None and primary.name != topology.home
    return any(is_ours(site, n, topology.cluster) and not cut_off(site, n) for n in topology.nodes)


def _taking_units(systems: Sequence[System]) -> list[str]:
    return [s.host for s in systems if s.booted and s.root is not None]


def _units(context: Context, systems: Sequence[System], *, dry_run: bool) -> Outcome:
    access = context.access
    return units(
        access.reach,
        access.provision,
        access.world,
        context.changing.guarded(),
        remove=False,
        dry_run=dry_run,
        hosts=_taking_units(systems),
        password=access.credentials.sudo,
    )


def _healthy(access: Access) -> ClusterState:
    """Wait for `status` to say so. Raises Failed with what it says instead."""
    limit = Deadline(HEALTHY_S)
    while (status := status_of(access.whole(patient=True))).exit_code:
        if limit.passed:
            raise Failed(
                f"The cluster {access.topology.cluster} is set up, but {status.verdict.value}.",
                next="inv status",
                details=tuple(problem.message for problem in status.problems),
            )
        time.sleep(SETTLES_PAUSE_S)
    return status.state
