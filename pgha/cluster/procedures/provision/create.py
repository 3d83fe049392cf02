"""`init`: survey the hosts, and execute a plan that creates the nodes."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial

from pgha.checks.preflight import is_init_interrupted
from pgha.checks.publishing import internet_exposure_warnings
from pgha.checks.site import Site
from pgha.checks.survey import survey
from pgha.cluster.changing import Confirm
from pgha.cluster.connections import ClusterAccess
from pgha.cluster.context import Context
from pgha.cluster.env_source import password_exposure_problems
from pgha.cluster.local_proxies import with_proxies
from pgha.cluster.neighbours import find_conflicts
from pgha.cluster.plan_effects import announce_effects
from pgha.cluster.procedures.configuration.certificates import refresh_local_ca_file
from pgha.cluster.procedures.provision.swarm import firewall_plan
from pgha.cluster.repository import is_cluster_lost, list_repository
from pgha.cluster.repository_guard import check_repository_before_init
from pgha.hosts.engine import find_image
from pgha.messages.errors import Failed, Refused
from pgha.messages.repositories import rename_variables
from pgha.operations import policies
from pgha.operations.create.init import init
from pgha.operations.effects import Effect
from pgha.operations.execute import Outcome
from pgha.operations.plan import Plan
from pgha.operations.restore.staging import Origin
from pgha.provision.backup_support import check_backup_support
from pgha.provision.container import Provision
from pgha.provision.keys import ClusterSecrets, generate_cluster_secrets
from pgha.provision.server_check import check_server_settings
from pgha.settings.repositories import repositories
from pgha.status.backups import format_utc_time
from pgha.status.state import ClusterState

CreationPlanner = Callable[[ClusterState, Site, Provision, ClusterSecrets], Plan]


def create(
    context: Context,
    origin: Origin | None = None,
    *,
    force: bool,
    dry_run: bool,
    confirm: Confirm | None,
) -> Outcome:
    """Create the cluster, either empty or with the data of the backup `origin`.

    If the cluster has been lost but has backups, an empty one is created only after a warning.
    """
    access, effects = context.access, tuple[Effect, ...]()
    if origin is None and context.settings.backup_repo:
        access.ensure_docker_access()
        effects = tuple(
            _existing_backups(access) if is_cluster_lost(access.whole(patient=True)) else ()
        )
    if not dry_run:
        announce_effects(context.listener, Plan("Create an empty cluster", effects=effects))
    made = create_with_planner(context, partial(init, force=force, source=origin), dry_run, confirm)
    return replace(made, plan=replace(made.plan, effects=(*effects, *made.plan.effects)))


def _existing_backups(access: ClusterAccess) -> Iterator[Effect]:
    if not find_image(access.reach.host(access.topology.home), access.provision.image):
        return
    for number in repositories(access.settings):
        # The later checks report a missing image, or a repository that cannot be read.
        with contextlib.suppress(Failed, Refused), access.using_repository(number):
            backups = [b for life in list_repository(access).stored for b in life.backups]
            if backups:
                last = format_utc_time(max(each.ended for each in backups))
                message = (
                    f"BACKUP_REPO has backups of {access.topology.cluster}, the last from {last}, "
                    "but this creates an empty cluster. To recover the data instead, use setup "
                    f"--to latest{' --repo 2' * (number > 1)}."
                )
                yield Effect(
                    "backups-exist", rename_variables(message, number), (), loses_data=True
                )
                return


def create_with_planner(
    context: Context, plan_creation: CreationPlanner, dry_run: bool, confirm: Confirm | None
) -> Outcome:
    """Survey the hosts, generate new keys, and execute the plan that `making` builds from them."""
    access, settings = context.access, context.settings
    reach, provision = access.reach, context.provision_with_addresses()

    def operation(state: ClusterState) -> Plan:
        cluster_secrets = generate_cluster_secrets(settings, access.topology)
        site, doubts = survey(reach, provision, repository=True), tuple[str, ...]()
        if all(host.image for host in site.hosts):
            doubts = check_repository_before_init(access, state, site)
            checks = (check_server_settings, check_backup_support)
            mistakes = (each for check in checks for each in check(reach, provision))
            site = replace(site, mistakes=(*mistakes, *find_conflicts(access)))
        if any(is_init_interrupted(site, node) for node in access.topology.nodes):
            # An interrupted `init` may have left nodes that were in use, so read the stopped nodes'
            # volumes too.
            state = access.whole(rest=True, patient=True)
        plan = plan_creation(state, site, provision, cluster_secrets)
        extra_notes = (
            f"{p.message} → {p.remedy}"
            for p in password_exposure_problems(settings, context.source)
        )
        notes = (*plan.notes, *doubts, *extra_notes, *internet_exposure_warnings(provision))
        # Set up the firewall first, so that Swarm never listens without it.
        closing = firewall_plan(access, site).stages if plan.stages else ()
        return replace(plan, stages=(*closing, *plan.stages), notes=notes)

    made = context.changing.change(policies.INIT, operation, dry_run=dry_run, confirm=confirm)
    if not dry_run and context.source is not None:
        refresh_local_ca_file(access, context.source)
    return with_proxies(context, made, dry_run=dry_run)
