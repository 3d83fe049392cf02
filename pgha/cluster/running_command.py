"""Finds the command that is changing the cluster right now, from the note in its lock file."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from pgha.cluster.connections import ClusterAccess
from pgha.cluster.held_locks import find_held_lock
from pgha.hosts.locking import describe_lock_holder
from pgha.messages.advice import inv
from pgha.messages.problem import Problem
from pgha.status.state import ContainerStatus
from pgha.time_scale import scaled
from pgha.waiting import at_once

READ_NOTE_TIMEOUT_S = scaled(2.0)


def running_command(access: ClusterAccess) -> Iterator[Problem]:
    """Yield a problem that describes another operator's running command, if there is one.

    Only hosts that responded in the last observation are queried.
    """
    if access.last_seen is None or find_held_lock(access.topology) is not None:
        return
    reachable = (n for n in access.last_seen.nodes if n.container is not ContainerStatus.UNKNOWN)
    hosts = {node.host: access.reach.host(node.name) for node in reachable}
    cluster = access.topology.cluster
    jobs = {
        name: partial(host.lock_note, cluster, READ_NOTE_TIMEOUT_S) for name, host in hosts.items()
    }
    notes = at_once(jobs, timeout_s=READ_NOTE_TIMEOUT_S).values()
    if note := next((each for each in notes if isinstance(each, str) and each), ""):
        message = f"{describe_lock_holder(note)}."
        yield Problem("command-running", None, message, inv("status", watch=True), is_news=True)
