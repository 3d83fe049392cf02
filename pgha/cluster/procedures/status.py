"""`status`: the verdict, and news that do not change it."""

from __future__ import annotations

import time
from dataclasses import replace

from pgha.checks.image_age import image_age
from pgha.checks.verdict import status_with_hosts
from pgha.cluster.attempts import with_escalation
from pgha.cluster.context import Context
from pgha.cluster.env_source import exposures
from pgha.cluster.running import running_command
from pgha.provision.fingerprint import fingerprint
from pgha.status.certificates import of_certificates
from pgha.status.document import Status
from pgha.status.news import of_passwords, unapplied


def status(context: Context, *, patient: bool) -> Status:
    """Observe every node once, and judge."""
    access, settings = context.access, context.settings
    state = access.whole(patient=patient)
    seen = status_with_hosts(access.reach, state)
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
