"""Checks what a working cluster still needs for production. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from pgha.checks.findings import warning
from pgha.checks.site import Site
from pgha.messages.advice import Remedy, inv
from pgha.messages.problem import Problem
from pgha.messages.shown import format_size
from pgha.protocol import paths
from pgha.protocol.topology import Kind
from pgha.settings.variables import RECOMMENDED_ELECTION_TIMEOUT, Settings, Tls
from pgha.status.backups import REHEARSE, repository_status
from pgha.status.disks import copy_inode_shortage
from pgha.status.state import ClusterState

CHECK = "production"
_missing = partial(warning, CHECK, None)


def check_settings(settings: Settings, state: ClusterState) -> Iterator[Problem]:
    """Yield a warning for each missing production setting."""

    def unset(message: str, what: str) -> Problem:
        return _missing(message, Remedy(f"set {what} in the env file").then(inv("apply")))

    count = len(state.topology.nodes)
    if count < 3:
        grow = inv("grow", "HOST", "HOST") if count == 1 else inv("grow", "HOST")
        yield _missing("Automatic failover after the loss of a host needs three nodes.", grow)
    elif count % 2 == 0:
        message = f"{count} nodes survive no more failures than {count - 1}."
        yield _missing(message, "add or remove a node (docs/guides/nodes.md)")
    if (
        count > 2
        and settings.auto_failover
        and settings.election_timeout < RECOMMENDED_ELECTION_TIMEOUT
    ):
        message = (
            f"A stall of the primary's host for {settings.election_timeout:g} s, as during a "
            "snapshot, causes a failover and ends all sessions."
        )
        yield unset(message, f"ELECTION_TIMEOUT={RECOMMENDED_ELECTION_TIMEOUT}")
    if not settings.backup_repo:
        names = "BACKUP_REPO, BACKUP_KEY, BACKUP_SCHEDULE and BACKUP_REHEARSE"
        yield unset("There are no backups.", names)
    else:
        if not settings.backup_key:
            yield unset("Backups are not encrypted.", "BACKUP_KEY and a new, empty BACKUP_REPO")
        if not settings.backup_schedule:
            yield unset("Backups are not scheduled.", "BACKUP_SCHEDULE=02:30")
        if not settings.backup_rehearse:
            yield unset("Backups are not tested regularly.", "BACKUP_REHEARSE=7")
    if not (settings.notify_url and settings.notify):
        yield unset("No alerts are sent.", "NOTIFY=on" if settings.notify_url else "NOTIFY_URL")
    if not settings.heartbeat_url:
        yield unset("Nothing reports the loss of all hosts at once.", "HEARTBEAT_URL")
    if settings.tls is not Tls.REQUIRED and len(state.topology.hosts) > 1:
        message = (
            "Clients may send data between hosts without TLS. Requiring it locks out those that "
            "do not ask for it, such as Node.js without a URL that was printed with --for node."
        )
        yield _missing(
            message, Remedy("set TLS=required in the env file").then(inv("apply", dry_run=True))
        )


def check_restore_tested(state: ClusterState) -> Iterator[Problem]:
    found = repository_status(state)
    if found and found.newest and found.rehearsal is None:
        yield _missing("No backup has been restored as a test yet.", REHEARSE)


def check_space_for_copy(state: ClusterState, data_bytes: int) -> Iterator[Problem]:
    """Yield the data nodes that could not keep their old data while they are copied again."""
    for node in (each for each in state.answering if each.kind is Kind.DATA):
        for disk in node.report.disks if node.report else ():
            if disk.path == str(paths.VOLUME) and disk.free_bytes < data_bytes:
                message = (
                    f"Copying the node or restoring in place needs {format_size(data_bytes)}, and "
                    f"{format_size(disk.free_bytes)} are free."
                )
                yield warning(
                    CHECK, node.name, message, Remedy(inv("prune"), ", or enlarge the disk")
                )
            elif disk.path == str(paths.VOLUME) and (lack := copy_inode_shortage(state, disk)):
                yield warning(CHECK, node.name, f"For a copy of the node, {lack}", inv("prune"))


def check_shared_memory(settings: Settings, site: Site) -> Iterator[Problem]:
    for host in () if settings.memory_mb else site.hosts:
        clusters = {label for _, label in host.containers} - {"", settings.compose_project_name}
        if clusters:
            message = f"The host's memory is shared with {', '.join(sorted(clusters))}."
            yield warning(
                CHECK, host.name, message, Remedy("set MEMORY_MB in each env file; ", inv("apply"))
            )
