"""Reads a cluster's descriptions from its repositories, and tells whether it really is lost."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import Any

from pgha.cluster.connections import ClusterAccess
from pgha.cluster.repository import query_repository
from pgha.messages.errors import Failed
from pgha.protocol import verbs
from pgha.protocol.report import CLOCK_SKEW_S
from pgha.settings.repositories import repositories
from pgha.status.backups import format_utc_time

# A running cluster writes to the repository at least once a minute.
SILENT_S, POLL_S = 75.0, 5.0
# The description and the last activity of each life, by stanza.
Lives = Mapping[str, Mapping[str, Any]]


def read_descriptions(access: ClusterAccess, cluster: str) -> Mapping[str, Any]:
    """Return `clusters`, and the `descriptions` of a cluster's lives by stanza. Raises Failed."""
    request = verbs.Repository(cluster, describes=True)
    return query_repository(access, access.whole(patient=True), request)


def is_still_running(access: ClusterAccess, cluster: str, tell: Callable[[str], None]) -> bool:
    """Tell whether a cluster writes to any repository. After a recent write, wait for the next.

    Raises Failed if the selected repository is unreadable. The other may be lost with the hosts.
    """

    def activity(number: int) -> dict[str, float]:
        is_selected = number == access.provision.repository
        try:
            with access.using_repository(number):
                lives: Lives = read_descriptions(access, cluster)["descriptions"]
        except Failed:
            if is_selected:
                raise
            return {}
        return {stanza: each["at"] for stanza, each in lives.items()}

    first = {n: found for n in repositories(access.settings) if (found := activity(n))}
    last = max((at for each in first.values() for at in each.values()), default=0.0)
    if time.time() - last > SILENT_S + CLOCK_SKEW_S:
        return False
    tell(
        f"{cluster} wrote to the repository at {format_utc_time(last)}. Waiting up to "
        f"{SILENT_S:.0f} s to see whether it has stopped."
    )
    began = time.monotonic()
    while time.monotonic() - began < SILENT_S:
        time.sleep(POLL_S)
        if any(activity(number) not in (before, {}) for number, before in first.items()):
            return True
    return False
