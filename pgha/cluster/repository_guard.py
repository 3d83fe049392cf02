"""Keeps commands from giving nodes a backup key or directory that would lose backups."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from pgha.checks.repository import (
    NodeConfig,
    check_sharing,
    finding_notes,
    require_key,
    require_shared,
)
from pgha.checks.repository_survey import probe_sharing, try_backup_key
from pgha.cluster.procedures.configuration.image_check import image_release
from pgha.cluster.repository import list_repository
from pgha.limits import DOCKER_S
from pgha.messages.advice import Remedy
from pgha.messages.errors import PghaError, Refused
from pgha.messages.repositories import (
    location_variable,
    rename_variables,
)
from pgha.operations.apply.backups import describe_lower_retention, lowered_retention
from pgha.operations.apply.differences import repository_config
from pgha.operations.apply.image_release import GUARDED_RETENTION
from pgha.operations.apply.pair import NodeDiff
from pgha.operations.effects import Effect
from pgha.protocol import paths
from pgha.provision.actual import read_node
from pgha.provision.backups import backup_directories, backup_directory
from pgha.settings.repositories import repositories
from pgha.status.backups import EXPIRE
from pgha.status.state import ContainerStatus
from pgha.waiting import at_once

if TYPE_CHECKING:
    from pgha.checks.site import Site
    from pgha.cluster.changing import Prepare
    from pgha.cluster.connections import ClusterAccess
    from pgha.messages.problem import Problem
    from pgha.operations.apply.changes import ChangeSet
    from pgha.status.state import ClusterState


def with_repository_checks(access: ClusterAccess, prepare: Prepare) -> Prepare:
    """Wrap `prepare` so that the repository is checked before `apply` plans.

    Otherwise an operator might stop the cluster for a change that is then refused.
    """

    def checked(state: ClusterState) -> tuple[str, ChangeSet]:
        # Ignore departing nodes: the env file does not apply to them.
        named = tuple(n for n in state.nodes if n.name in access.topology.names)
        seen = replace(state, topology=access.topology, nodes=named)
        warnings = _for_each_repository(
            access,
            lambda: (
                *_require_shared_directory(access, seen),
                *_check_backup_key(access, seen, is_new=False),
            ),
        )
        title, work = prepare(state)
        return title, replace(work, notes=(*warnings, *work.notes))

    return checked


def _for_each_repository(
    access: ClusterAccess, check: Callable[[], Iterable[str]]
) -> tuple[str, ...]:
    """Run a check with each repository selected, and return the notes in its variables' names."""
    notes = list[str]()
    for number in repositories(access.settings):
        try:
            with access.using_repository(number):
                notes += (_note_for_repository(note, number) for note in check())
        except Refused as error:
            error.message = rename_variables(error.message, number)
            error.next = error.next.for_repository(number)
            error.details = tuple(rename_variables(each, number) for each in error.details)
            raise
    return tuple(notes)


def _note_for_repository(note: str, number: int) -> str:
    return rename_variables(Remedy(note).for_repository(number), number)


def retention_warnings(
    access: ClusterAccess, pairs: Collection[NodeDiff]
) -> Iterator[tuple[Effect, bool]]:
    """Yield what a lower retention deletes, and whether that needs --yes without a terminal.

    Confirming it does not shorten the week of notice, because runbooks pass --yes habitually.
    """
    for number in repositories(access.settings):
        configs = ((repository_config(x.files, number) for x in (p.now, p.wanted)) for p in pairs)
        if change := next(filter(None, (lowered_retention(*each) for each in configs)), None):
            try:
                with access.using_repository(number):
                    found, cluster = list_repository(access), access.topology.cluster
                deleted, times = describe_lower_retention(found, cluster, *change, time.time())
            except PghaError as error:
                deleted, times = f" It may delete backups. {error.message}", ""
            images = {p.now.image: p.now.name for p in pairs if p.now.image}.items()
            guarded = all(image_release(access, n, i) >= GUARDED_RETENTION for i, n in images)
            name, expire = location_variable(number), EXPIRE.for_repository(number)
            when = f"in a week, or with {expire}" if guarded else "with the next backup"
            costs = rename_variables(f"{deleted}{times}", number)
            text = f"The lower retention of {name} takes effect {when}.{costs}"
            asks = bool(deleted) and (not guarded or any(each.has_rules for each in change))
            yield Effect("given-up", text, (name,), loses_data=bool(deleted or times)), asks


def check_repository_before_init(
    access: ClusterAccess, state: ClusterState, site: Site
) -> tuple[str, ...]:
    """Check the repository before `init`, and return notes about it.

    Raises Refused.
    """

    def check() -> Iterator[str]:
        seen = (host.volume(_directory(access)) for host in site.hosts)
        # The survey has already listed the directory. If it has no archive, a first `init` need
        # not start a container to test the key.
        bare = all(v is not None and not v.problem and "archive" not in v.entries for v in seen)
        yield from _require_shared_directory(access, state)
        yield from () if bare else _check_backup_key(access, state, is_new=True)

    return _for_each_repository(access, check)


def _directory(access: ClusterAccess) -> str:
    return backup_directory(access.provision.repository_settings)


def check_repository_before_new_hosts(access: ClusterAccess) -> None:
    """Raise Refused unless the new hosts share the repository's directory with the others."""
    if backup_directories(access.settings):
        state = access.whole(patient=True)
        _for_each_repository(access, lambda: _require_shared_directory(access, state))


def check_repository_before_rebuild(access: ClusterAccess, state: ClusterState) -> tuple[str, ...]:
    """Check the repository before a node is rebuilt, and return notes about it.

    Raises Refused only for a wrong key: a node must be recoverable while the storage is down.
    """

    def check() -> Iterator[str]:
        found = _find_sharing_problem(access, state)
        yield from finding_notes(found) if found else ()
        yield from _check_backup_key(access, state, is_new=False)

    return _for_each_repository(access, check)


def _find_sharing_problem(access: ClusterAccess, state: ClusterState) -> Problem | None:
    sharing = probe_sharing(access.reach, access.provision, state)
    return check_sharing(_directory(access), sharing) if sharing else None


def _require_shared_directory(access: ClusterAccess, state: ClusterState) -> tuple[str, ...]:
    found = _find_sharing_problem(access, state)
    return require_shared(found) if found else ()


def _check_backup_key(
    access: ClusterAccess, state: ClusterState, *, is_new: bool
) -> tuple[str, ...]:
    trial = try_backup_key(access.reach, access.provision, state)
    nodes = _read_backup_configs(access, state) if trial.error or trial.unreadable_states else {}
    return require_key(access.provision, trial, nodes, is_new=is_new)


def _read_backup_configs(access: ClusterAccess, state: ClusterState) -> dict[str, NodeConfig]:
    """Read pgbackrest.conf from every node that has one, including stopped nodes.

    An unreadable node is skipped: `recovery --force` exists to repair such nodes, and `apply` reads
    all nodes again and fails then.
    """
    provision, number = access.provision, access.provision.repository
    file, variable = str(paths.REPOSITORIES[number].conf), location_variable(number)
    jobs = {
        n.name: partial(read_node, access.reach, provision, access.topology.node(n.name), (file,))
        for n in state.nodes
        if n.container is not ContainerStatus.UNKNOWN
    }
    return {
        name: NodeConfig(node.files[file], node.made.get(variable))
        for name, node in at_once(jobs, timeout_s=2 * DOCKER_S).items()
        if not isinstance(node, PghaError) and file in node.files
    }
