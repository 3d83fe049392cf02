"""`setup`: turn bare hosts into a healthy cluster: packages, `build`, `init` or `start`, `units`.

Each phase checks for itself what is missing, so an interrupted run can resume at any point.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial

from pgha.checks.addresses import is_public
from pgha.checks.bare_hosts import early_obstacles, survey_before_setup
from pgha.checks.container_limits import measure_container_limits
from pgha.checks.networks import network_obstacles
from pgha.checks.preflight import belongs_to_cluster, is_init_interrupted
from pgha.checks.production import check_settings
from pgha.checks.site import Site
from pgha.checks.survey import survey
from pgha.checks.system import System, inspect_system
from pgha.cluster.changing import Confirm
from pgha.cluster.connections import ClusterAccess
from pgha.cluster.context import Context
from pgha.cluster.local_proxies import ProxyUpdate
from pgha.cluster.neighbours import find_conflicts
from pgha.cluster.procedures.configuration.apply import apply_to_nodes
from pgha.cluster.procedures.maintenance.lifecycle import start
from pgha.cluster.procedures.migration.migrate import init_from
from pgha.cluster.procedures.migration.move import follow
from pgha.cluster.procedures.migration.source_preview import preview_copy
from pgha.cluster.procedures.migration.source_server import CopyRequest
from pgha.cluster.procedures.provision.create import create
from pgha.cluster.procedures.provision.hosts import (
    build_image,
    change_units,
    discard_damaged_images,
)
from pgha.cluster.procedures.provision.swarm import survey_after_swarm_election, update_swarm
from pgha.images.base import local_bootstrap_tool
from pgha.images.build import inspect_host_images, needs_base_image
from pgha.images.plan import join_names
from pgha.limits import DOCKER_S, HEALTHY_S, SETTLES_PAUSE_S
from pgha.messages.advice import AGAIN, NO_REMEDY, inv
from pgha.messages.errors import Failed, PghaError, Refused, declined
from pgha.operations.execute import (
    Outcome,
    StepDone,
    after_steps,
    execute,
    unobserved_state,
    with_notes,
)
from pgha.operations.packages import (
    HostRequirements,
    combine_refusals,
    compose_notes,
    needs_docker_group,
    needs_root,
    plan_installation,
    supports_units,
)
from pgha.operations.plan import Plan, Run, stages, unchecked_step
from pgha.operations.units import inspect_units
from pgha.protocol.container_limits import insufficient_limits
from pgha.provision.container import unit_name
from pgha.settings.topology import LOCAL_HOST
from pgha.status.document import status_of
from pgha.status.source_server import followed_source_server
from pgha.status.state import ClusterState
from pgha.waiting import Deadline, at_once, waiting_for

CommandPhase = Callable[[], Outcome]
_NEXT_STEP_NOTE = "Next, create a database for your application: inv db.create NAME"
_DRILL_NOTE = "Once your application runs, prove that it survives a failover: inv drill"
_STANDBYS_NOTE = "After the take-over, install the systemd units: inv setup"


@dataclass(frozen=True)
class HostPreparation:
    """The result of inspecting the hosts before they are set up.

    systems: each host's operating system and installed tools.
    site: the survey of the hosts' Docker resources.
    plan: the plan that installs the missing packages.
    """

    systems: tuple[System, ...]
    site: Site
    plan: Plan


def setup(
    context: Context,
    request: CopyRequest | None = None,
    *,
    dry_run: bool,
    confirm: Confirm | None,
    restore: CommandPhase | None = None,
) -> Outcome:
    """Run the setup phases that are still needed.

    request: the source server to copy; None for an empty cluster.
    restore: the phase that creates the cluster from a backup, in place of `init`.

    Raises Refused, before any host is changed, if a host or the source is unsuitable.
    """
    access, begun = context.access, time.monotonic()
    found, copy = _plan_hosts_and_copy(context, request)
    plan, systems = found.plan, found.systems
    if dry_run:
        return _plan_dry_run(context, plan, systems, copy, restore)
    with context.changing.locked_for_all("setup"):
        if plan.loses and not (confirm and confirm(replace(plan, title=_setup_title(access)))):
            raise declined(plan.loses)
        outcomes, state = run_phases(
            access, _setup_phases(context, found, request, confirm, restore)
        )
    whole = _merge_plans(access, [outcome.plan for outcome in outcomes], systems)
    last = (
        _STANDBYS_NOTE
        if followed_source_server(state)
        else _NEXT_STEP_NOTE * (not (request or restore))
    )
    drill = _DRILL_NOTE * (last != _STANDBYS_NOTE)
    missing = [f"  {p.message} → {p.remedy}" for p in check_settings(context.settings, state)]
    heading = "Still missing for production:" * bool(missing)
    # The installation of Compose may have failed, which does not fail `setup`.
    compose = compose_notes(_inspect_systems(access) if plan.stages else systems)
    notes = (*(note for note in whole.notes if note not in plan.notes), *compose)
    whole = replace(whole, notes=(*notes, *filter(None, (heading, *missing, drill, last))))
    done = tuple(step for outcome in outcomes for step in outcome.done)
    return Outcome(whole, done, state, time.monotonic() - begun)


def start_move(
    context: Context, request: CopyRequest, *, dry_run: bool, confirm: Confirm | None
) -> Outcome:
    """Follow the source server, after setting up the hosts unless the cluster is running."""
    begin = follow if context.access.whole(patient=True).is_made else setup
    return begin(context, request, dry_run=dry_run, confirm=confirm)


def _plan_hosts_and_copy(
    context: Context, request: CopyRequest | None
) -> tuple[HostPreparation, Plan | None]:
    """Inspect the hosts and the source server. Raises Refused with the obstacles of both."""
    try:
        found = plan_host_preparation(context)
    except Refused as error:
        try:
            if request is not None:
                preview_copy(context.access, request)
        except Refused as other:
            raise combine_refusals([error, other]) from None
        except PghaError:  # The host that would connect to the source is among the obstacles.
            raise error from None
        raise
    return found, preview_copy(context.access, request) if request else None


def plan_host_preparation(context: Context, *, thorough: bool = False) -> HostPreparation:
    """Inspect the hosts without changing anything.

    Raises Refused listing every obstacle.
    thorough: look for obstacles even if every host has the image. Otherwise the slow checks are
        left to `init`, which would find the same ones next.
    """
    access = context.access
    systems, needs = _inspect_systems_and_needs(access)
    if any(s.root is None and needs_root(s, access.topology, needs) for s in systems):
        asking = (s.host for s in systems if s.root is None and "sudo" in s.programs)
        if access.ask_for_sudo(asking):
            systems, needs = _inspect_systems_and_needs(access)
    provision, obstacles = context.provision_with_addresses(), tuple[str, ...]()
    site = survey_after_swarm_election(
        context, partial(survey_before_setup, access.reach, provision, systems)
    )
    if thorough or not all(host.image for host in site.hosts):
        # On public addresses, pgha's own firewall blocks a new host until it is updated, so skip
        # the port check.
        members = (m.address for h in site.hosts for m in h.swarm_nodes if "." in m.address)
        ports = not (needs.firewall and any(map(is_public, members)))
        obstacles = early_obstacles(access.reach, provision, systems, site, ports=ports)
    elif not any(access.topology.cluster in dict(h.containers).values() for h in site.hosts):
        obstacles = network_obstacles(site, provision)
    obstacles += find_conflicts(access)
    return HostPreparation(
        systems, site, plan_installation(systems, access.topology, needs, obstacles)
    )


def run_phases(
    access: ClusterAccess, parts: Iterable[CommandPhase]
) -> tuple[list[Outcome], ClusterState]:
    """Run the phases in order, and wait until the cluster is healthy.

    Raises Refused or Failed.
    """
    outcomes, done = list[Outcome](), list[StepDone]()
    for part in parts:
        with _advise_rerun_on_error(done):
            outcomes.append(part())
        done += outcomes[-1].done
    with _advise_rerun_on_error(done):
        return outcomes, _await_healthy(access, standbys=True)


def _setup_title(access: ClusterAccess) -> str:
    return f"Set up the cluster {access.topology.cluster}"


@contextlib.contextmanager
def _advise_rerun_on_error(done: Sequence[StepDone]) -> Iterator[None]:
    """Make an error list the steps that were already done, and advise rerunning this command."""
    try:
        with after_steps(done):
            yield
    except PghaError as error:
        if error.next.is_one_of(NO_REMEDY, inv("build"), inv("init"), inv("units")):
            error.next = AGAIN
        raise


def host_preparation_phases(context: Context, found: HostPreparation) -> Iterator[CommandPhase]:
    """Yield the phases that give every host its packages and the image.

    If a host of an existing cluster has the image, it is copied and not rebuilt, because a
    different image would change the cluster.
    """
    if found.plan.stages:
        yield partial(_install_packages, context, found.plan, found.systems)
    discard_damaged_images(context)
    if not _all_have_the_image(context.access):
        yield partial(_check_engines, context)
        cluster = context.access.topology.cluster
        keep = any(cluster in dict(host.containers).values() for host in found.site.hosts)
        yield partial(build_image, context, fresh=False, dry_run=False, keep=keep)


def _check_engines(context: Context) -> Outcome:
    """Raise Refused if containers cannot work on a host.

    A low resource limit only warns.
    """
    topology = context.access.topology
    hosts = {node.host: context.access.reach.host(node.name) for node in topology.nodes}
    jobs = {
        name: partial(measure_container_limits, host, topology.cluster)
        for name, host in hosts.items()
    }
    for name, limits in at_once(jobs, timeout_s=DOCKER_S + 5.0).items():
        if isinstance(limits, PghaError):  # Each node checks again when it starts.
            context.listener.said(f"Warning: {name}: {limits.message}")
            continue
        for message, remedy in insufficient_limits(limits):
            if not limits.signals:
                raise Refused(f"{name}: {message}", next=remedy)
            context.listener.said(f"Warning: {name}: {message} To fix that, {remedy}.")
    return Outcome(Plan(""), (), unobserved_state(topology), 0.0)


def _setup_phases(
    context: Context,
    found: HostPreparation,
    request: CopyRequest | None,
    confirm: Confirm | None,
    restore: CommandPhase | None,
) -> Iterator[CommandPhase]:
    """Yield the phases lazily, so that each is planned after the earlier ones are done."""
    access = context.access
    yield from host_preparation_phases(context, found)
    if not _cluster_exists(access):
        if all(host.image for host in found.site.hosts):
            yield partial(build_image, context, fresh=False, dry_run=False)
        if request is None:
            yield restore or partial(create, context, force=False, dry_run=False, confirm=None)
    elif _has_other_members(access):
        yield partial(apply_to_nodes, context, dry_run=False, confirm=confirm)
    else:
        yield partial(update_swarm, context, dry_run=False)
        yield partial(start, context, dry_run=False)
    if request is not None:
        yield partial(_copy_source, context, request, found.systems, confirm)
    if request is None or not followed_source_server(access.whole(patient=True)):
        yield partial(install_missing_units, context, found.systems, dry_run=False)
    if context.settings.local_proxy:
        yield partial(_set_up_proxies, context, confirm)


def _set_up_proxies(context: Context, confirm: Confirm | None) -> Outcome:
    proxies = ProxyUpdate(context, thorough=True)
    proxies.confirm(confirm, dry_run=False)
    nothing = Outcome(Plan(""), (), unobserved_state(context.access.topology), 0.0)
    done = proxies.after(nothing, dry_run=False)
    for note in done.plan.notes:
        context.listener.said(f"Warning: {note}")
    return with_notes(done)


def _copy_source(
    context: Context, request: CopyRequest, systems: Sequence[System], confirm: Confirm | None
) -> Outcome:
    copy = follow if request.follow else init_from
    try:
        return copy(context, request, dry_run=False, confirm=confirm)
    except Failed:
        # A copy with omissions leaves a running cluster, which must start at boot too.
        if context.access.whole(patient=True).is_made:
            install_missing_units(context, systems, dry_run=False)
        raise


def _has_other_members(access: ClusterAccess) -> bool:
    return access.whole(patient=True).of_another_cluster is not None


def _plan_dry_run(
    context: Context,
    plan: Plan,
    systems: Sequence[System],
    copy: Plan | None,
    restore: CommandPhase | None,
) -> Outcome:
    """Plan a dry run.

    A phase that depends on an earlier one appears only as a title.
    """
    access, topology = context.access, context.access.topology
    seeing = all(s.engine for s in systems) and _all_have_the_image(access)
    exists = seeing and _cluster_exists(access)
    plans, waiting = [plan], list[str]()
    if exists and _has_other_members(access):
        plans.append(apply_to_nodes(context, dry_run=True, confirm=None).plan)
    elif exists:
        plans.append(update_swarm(context, dry_run=True).plan)
        plans.append(start(context, dry_run=True).plan)
    elif seeing:
        plans.append(build_image(context, fresh=False, dry_run=True).plan)
        empty = partial(create, context, force=False, dry_run=True, confirm=None)
        plans.append((restore or empty)().plan)
    else:
        waiting.append(f"Copy the image {access.provision.image} to every host; build it if needed")
        action = "Restore" if restore else "Create"
        waiting.append(f"{action} the cluster {topology.cluster}, or start it if it exists")
    if copy is not None:
        plans += [
            Plan("", stages(*(unchecked_step(t, topology.home, Run(())) for t in waiting))),
            copy,
        ]
        waiting = []
    if exists and not plans[-1].stages:
        plans.append(install_missing_units(context, systems, dry_run=True).plan)
    elif taking := _hosts_accepting_units(systems):
        waiting.append(f"Install the missing systemd units on {join_names(taking)}")
    later = (unchecked_step(title, topology.home, Run(())) for title in waiting)
    whole = _merge_plans(access, (*plans, Plan("", stages(*later))), systems)
    if not whole.stages:
        _await_healthy(access)
    return Outcome(replace(whole, loses=plan.loses), (), unobserved_state(topology), 0.0)


def _merge_plans(access: ClusterAccess, plans: Sequence[Plan], systems: Sequence[System]) -> Plan:
    """Merge the phases' plans into one, with notes on nodes that will not start at boot."""
    found = tuple(stage for plan in plans for stage in plan.stages)
    notes = [note for plan in plans if plan.stages for note in plan.notes]
    if unbooted := [s.host for s in systems if not s.booted]:
        notes.append(
            f"systemd is not running on {join_names(unbooted)}, so nodes there do not start "
            "at boot. "
            "After a reboot, run: inv start"
        )
    if any(s.booted and not supports_units(s) for s in systems):
        notes.append("With per-user Docker, nodes do not start at boot. After a reboot: inv start")
    elif any(s.booted and s.root is None and s.host == LOCAL_HOST for s in systems):
        notes.append(
            "Without root, systemd units were not checked or installed. To start the nodes at "
            "boot, run this in a terminal or with SUDO_PASSWORD set: inv units"
        )
    nothing = f"The cluster {access.topology.cluster} is set up and healthy: nothing to do."
    effects = tuple(effect for plan in plans for effect in plan.effects)
    return Plan(
        _setup_title(access) if found else nothing, found, notes=tuple(notes), effects=effects
    )


def _inspect_systems(access: ClusterAccess) -> tuple[System, ...]:
    """Inspect each host's operating system.

    Raises Refused listing every unreachable host.
    """
    first = {n.host: access.reach.host(n.name) for n in reversed(access.topology.nodes)}
    password = access.credentials.sudo
    jobs = {h: partial(inspect_system, first[h], h, password) for h in access.topology.hosts}
    answers = at_once(jobs, timeout_s=2 * DOCKER_S).values()
    if silent := [a for a in answers if isinstance(a, PghaError)]:
        raise combine_refusals([Refused(e.message, next=e.next, details=e.details) for e in silent])
    return tuple(a for a in answers if isinstance(a, System))


def _inspect_systems_and_needs(
    access: ClusterAccess,
) -> tuple[tuple[System, ...], HostRequirements]:
    """Inspect the hosts, and work out which tools they need."""
    systems, topology = _inspect_systems(access), access.topology
    with_docker = [s.host for s in systems if s.engine]
    seen = {h.host: h for h in inspect_units(access.reach, topology, with_docker)}
    lacking = frozenset(
        n.host
        for n in topology.nodes
        if n.host not in seen or not seen[n.host].unit(unit_name(n)).enabled
    )
    images = inspect_host_images(access.reach, access.settings, topology)
    stays = any(h.image for h in images) and any(h.containers for h in seen.values())
    base_on = topology.hosts[0] if not stays and needs_base_image(images, access.settings) else ""
    firewall = topology.swarm and access.settings.swarm_firewall
    return systems, HostRequirements(base_on, local_bootstrap_tool() is not None, lacking, firewall)


def _install_packages(context: Context, plan: Plan, systems: Sequence[System]) -> Outcome:
    """Install the packages, and wait until Docker responds on every host.

    Raises Failed.
    """
    access = context.access
    try:
        outcome = execute(
            plan, unobserved_state(access.topology), access.world, context.changing.guarded()
        )
    except PghaError as error:
        error.next = AGAIN
        raise
    if newcomers := [s.user for s in systems if s.engine is None and needs_docker_group(s)]:
        raise Failed(
            f"Docker is running, but {newcomers[0]} has no access to it until the next login. Log "
            "in again, or open a shell with newgrp docker."
        )
    limit = Deadline(DOCKER_S)
    while silent := [s for s in _inspect_systems(access) if s.engine is None]:
        if limit.passed:
            raise Failed(
                f"Docker is not responding on {join_names([s.host for s in silent])}.",
                details=tuple(f"{s.host}: {s.silence}" for s in silent),
            )
        time.sleep(SETTLES_PAUSE_S)
    return outcome


def _all_have_the_image(access: ClusterAccess) -> bool:
    return all(h.image for h in inspect_host_images(access.reach, access.settings, access.topology))


def _cluster_exists(access: ClusterAccess) -> bool:
    """Tell whether `init` has completed on these hosts.

    It finishes the primary last.
    """
    topology, site = access.topology, survey(access.reach, access.provision, ports=False)
    if silent := [Refused(f"{h.name}: {h.error}") for h in site.hosts if h.error]:
        raise combine_refusals(silent)
    if is_init_interrupted(site, topology.node(topology.home)):
        primary = access.whole(patient=True).primary
        return primary is not None and primary.name != topology.home
    return any(
        belongs_to_cluster(site, n, topology.cluster) and not is_init_interrupted(site, n)
        for n in topology.nodes
    )


def _hosts_accepting_units(systems: Sequence[System]) -> list[str]:
    return [s.host for s in systems if supports_units(s) and s.root is not None]


def install_missing_units(context: Context, systems: Sequence[System], *, dry_run: bool) -> Outcome:
    """Install the systemd units on every host that supports them and grants root."""
    return change_units(context, _hosts_accepting_units(systems), remove=False, dry_run=dry_run)


@waiting_for("the cluster to become healthy")
def _await_healthy(access: ClusterAccess, *, standbys: bool = False) -> ClusterState:
    """Wait until `status` reports a healthy cluster.

    standbys: also accept nodes that are standbys of a source server.

    Raises Failed with its problems on timeout.
    """
    limit = Deadline(HEALTHY_S)
    while (status := status_of(access.whole(patient=True))).exit_code:
        if standbys and followed_source_server(status.state):
            break
        if limit.passed:
            raise Failed(
                f"The cluster {access.topology.cluster} is set up, but {status.verdict.value}.",
                next=inv("status"),
                details=tuple(problem.message for problem in status.problems),
            )
        time.sleep(SETTLES_PAUSE_S)
    return status.state
