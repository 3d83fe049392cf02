"""`status`: the verdict, and news that do not change it."""

from __future__ import annotations

import time
from dataclasses import replace

from pgha.checks.image_age import image_age
from pgha.checks.verdict import status_with_hosts
from pgha.cluster.attempts import with_escalation
from pgha.cluster.connections import Access
from pgha.cluster.context import Context
from pgha.cluster.env_source import exposures
from pgha.cluster.running import running_command
from pgha.errors import PghaError
from pgha.provision.fingerprint import fingerprint
from pgha.status.certificates import of_certificates
from pgha.status.document import Status
from pgha.status.escalation import RESTORE
from pgha.status.news import of_passwords, unapplied


def status(context: Context, *, patient: bool) -> Status:
    """Observe every node once, and judge."""
    access, settings = context.access, context.settings
    state = access.whole(patient=patient)
    seen = status_with_hosts(access.reach, state)
    if seen.problems and seen.problems[0].code == "not-initialised":
        first = replace(
            seen.problems[0], remedy=_without_containers(access, seen.problems[0].remedy)
        )
        seen = replace(seen, problems=(first, *seen.problems[1:]))
    own = (
        ("POSTGRES_PASSWORD", settings.postgres_user, settings.postgres_password),
        ("REPLICATION_PASSWORD", settings.replication_user, settings.replication_password),
    )
    # Nobody is called at night because of these, so the verdict stays.
    news = (
        *exposures(settings, context.source),
        *unapplied(seen.state, fingerprint(settings, access.provision.server.text)),
        *of_passwords(seen.state, own),
        *of_certificates(seen.state, time.time()),
        *image_age(access.reach, seen.state),
    )
    # First: the other advice may be wrong while a colleague's command is running.
    problems = (*running_command(access), *with_escalation(access, seen).problems, *news)
    return replace(seen, problems=problems)


def _without_containers(access: Access, remedy: str) -> str:
    """Only the volumes and the repository tell a new cluster from one that is stopped or lost."""
    if not access.settings.backup_repo:
        return remedy
    if any(node.has_data for node in access.whole(rest=True).nodes):
        return "inv start"
    from pgha.cluster.repository import listing  # Other runs of `status` need none of that.

    try:
        found = listing(access)
    except PghaError:  # A new host has no image with which to look.
        return f"{RESTORE} if the cluster is lost and has backups. For a new cluster: inv init"
    return RESTORE if found.backups else remedy
