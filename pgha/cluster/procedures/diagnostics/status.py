"""`status`: the cluster's verdict, plus advisory problems that do not affect the verdict."""

from __future__ import annotations

import time
from dataclasses import replace

from pgha.checks.image_age import check_image_age, check_vulnerabilities
from pgha.checks.verdict import status_with_hosts
from pgha.cluster.advice import with_accepted_advice
from pgha.cluster.attempts import with_escalation
from pgha.cluster.connections import ClusterAccess
from pgha.cluster.context import Context
from pgha.cluster.env_source import password_exposure_problems
from pgha.cluster.running_command import running_command
from pgha.hosts.engine import find_image
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import PghaError
from pgha.status.certificates import expiring_certificate_problems
from pgha.status.document import Status
from pgha.status.escalation import RESTORE
from pgha.status.notices import password_mismatch_problems, unapplied_settings_problems
from pgha.status.rotation import unfinished_rotation_problems
from pgha.status.updates import unfinished_update_problems


def status(context: Context, *, patient: bool) -> Status:
    """Observe every node once, and assess the cluster's health."""
    access, settings = context.access, context.settings
    if not patient:
        access.open_without_waiting()
    state = access.whole(patient=patient)
    seen = status_with_hosts(access.reach, state)
    if seen.problems and seen.problems[0].code == "not-initialised":
        first = replace(
            seen.problems[0], remedy=_remedy_for_missing_containers(access, seen.problems[0].remedy)
        )
        seen = replace(seen, problems=(first, *seen.problems[1:]))
    # While another operator's command runs, the state that a planner would see is about to change.
    running = tuple(running_command(access))
    seen = seen if running else with_accepted_advice(access, seen)
    if settings.local_proxy:
        from pgha.cluster.proxy_survey import with_proxy_problems

        seen = with_proxy_problems(access, seen)
    own = (
        ("POSTGRES_PASSWORD", settings.postgres_user, settings.postgres_password),
        ("REPLICATION_PASSWORD", settings.replication_user, settings.replication_password),
    )
    # These problems are not worth paging anyone for, so they do not change the verdict.
    news = (
        *password_exposure_problems(settings, context.source),
        *unapplied_settings_problems(seen.state, access.provision.fingerprint),
        *unfinished_update_problems(seen.state),
        *unfinished_rotation_problems(seen.state),
        *password_mismatch_problems(seen.state, own),
        *expiring_certificate_problems(seen.state, time.time()),
        *check_vulnerabilities(access.reach, seen.state),
        *check_image_age(access.reach, seen.state),
    )
    # List another operator's running command first: the other advice may be wrong while it runs.
    problems = (*running, *with_escalation(access, seen).problems, *news)
    return replace(seen, problems=problems)


def _remedy_for_missing_containers(access: ClusterAccess, remedy: str) -> str:
    """Choose the remedy for a cluster without containers: `init`, `start` or a restore.

    Only the volumes and the repository distinguish a new cluster from a stopped or lost one.
    """
    if not access.settings.backup_repo:
        return remedy
    if any(node.has_data for node in access.whole(rest=True).nodes):
        return inv("start")
    # Without the image the volumes cannot be read, so they may well hold the data. That is so
    # after Docker was reinstalled, and a restore would then lose the latest writes.
    hosts = (access.reach.host(name) for name in access.topology.names)
    if not all(find_image(host, access.provision.image) for host in hosts):
        return inv("build").then(inv("status"))
    # Imported late: other runs of `status` do not need it.
    from pgha.cluster.repository import list_repository

    try:
        found = list_repository(access)
    except PghaError:
        return Remedy(
            RESTORE, " if the cluster is lost and has backups. For a new cluster: ", inv("init")
        )
    return RESTORE if found.backups else remedy
