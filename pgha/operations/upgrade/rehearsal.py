"""Checks an upgrade's requirements, and plans its rehearsal on a live cluster.

Does no I/O.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from pgha.commands import docker
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Refused
from pgha.messages.shown import format_list, format_size
from pgha.operations.apply.refusals import (
    require_no_data_in_containers,
    require_replicating_cluster,
)
from pgha.operations.conditions import always_true
from pgha.operations.membership import require_undrained
from pgha.operations.plan import Plan, Run, stages, unchecked_step
from pgha.operations.upgrade.steps import (
    helper_command,
    helper_step,
    remove_helper_command,
    upgrade_verb_step,
)
from pgha.protocol import old_images, paths, verbs
from pgha.protocol.disk_space import SPARE_BYTES
from pgha.protocol.old_images import OldImage
from pgha.protocol.upgrade import Facts, UpgradeRehearsalResult
from pgha.provision.container import Provision
from pgha.settings.topology import Kind
from pgha.status.disks import copy_inode_shortage
from pgha.status.move import FINISH, unfinished_move
from pgha.status.notices import unapplied_settings_problems
from pgha.status.state import ClusterState
from pgha.status.upgrade import BACK, major_versions
from pgha.status.verdict import Verdict, assess_cluster

BY_DUMP = "--by-dump"
# The downtime that no rehearsal measures: stopping the nodes, replacing their containers and
# starting them (docs/reference/figures.md).
CONTAINERS_S = 8.0


@dataclass(frozen=True)
class UpgradeRoles:
    """The part that each node has in an upgrade.

    primary: the primary.
    first: the followers that a commit needs, so that clients wait for them.
    later: the other standbys, which get a new copy afterwards.
    """

    primary: str
    first: tuple[str, ...]
    later: tuple[str, ...]


def upgrade_roles(state: ClusterState) -> UpgradeRoles:
    """Split the followers into those that are upgraded first and those copied later.

    A witness needs no data, so it is among the first. Among standbys, one that may become the
    primary is preferred.
    """
    assert state.primary is not None
    topology, primary = state.topology, state.primary.name
    others = sorted(
        topology.others(primary), key=lambda n: (n.carries_data, n.name in topology.never_primary)
    )
    count = max(topology.acknowledgements, sum(not node.carries_data for node in others))
    names = tuple(node.name for node in others)
    return UpgradeRoles(primary, names[:count], names[count:])


def current_major(state: ClusterState, version: int) -> int:
    """Return the cluster's major version.

    Raises Refused if unknown or newer than `version`.
    """
    majors = major_versions(state)
    if old := [
        n.name for n in state.answering if not old_images.knows(n.report, verbs.UpgradeConvert)
    ]:
        raise OldImage(
            old_images.describe(f"The image of {' and '.join(old)}", "for an upgrade"),
            details=("First rebuild the image with the PostgreSQL version that is running now.",),
            next=Remedy("set POSTGRES_VERSION back in the env file")
            .then(inv("build"))
            .then(inv("apply")),
            unchanged=True,
        )
    if not majors:
        raise Refused("No node is reachable.", next=inv("status"), unchanged=True)
    major = max(majors.values())
    if major > version:
        message = f"The cluster has PostgreSQL {major}, but POSTGRES_VERSION is {version}."
        raise Refused(message, next=Remedy(f"set it to {major}, or ", BACK), unchanged=True)
    return major


def require_ready(state: ClusterState, provision: Provision) -> None:
    """Raise Refused unless the cluster is healthy, and only POSTGRES_VERSION has changed."""
    require_undrained(state)
    require_replicating_cluster(state)
    verdict, problems = assess_cluster(state)
    if verdict is not Verdict.HEALTHY:
        message = "Cannot upgrade: the cluster is not healthy."
        raise Refused(
            message, details=(problems[0].message,), next=problems[0].remedy, unchanged=True
        )
    if unfinished_move(state):
        raise Refused(
            "Cannot upgrade while databases are following a source server.",
            next=FINISH,
            unchanged=True,
        )
    require_no_data_in_containers(state, state.topology.names)
    if any(unapplied_settings_problems(state, provision.fingerprint)):
        raise Refused(
            "Cannot upgrade while other configuration changes are pending.",
            details=("The env file has changes other than POSTGRES_VERSION.",),
            next="apply them with the old POSTGRES_VERSION, or revert them until after the upgrade",
            unchanged=True,
        )


def obstacles(facts: Facts) -> Iterator[str]:
    """Yield each problem that prevents any kind of upgrade, with its remedy."""
    if facts.closed:
        yield (
            f"These databases do not allow connections: {format_list(facts.closed)}. Run ALTER "
            "DATABASE … ALLOW_CONNECTIONS true, or drop them."
        )
    if facts.prepared:
        yield f"Commit or roll back these prepared transactions: {format_list(facts.prepared)}."
    if facts.idle_slots:
        yield (
            f"These logical slots are inactive: {format_list(facts.idle_slots)}. The upgrade "
            "cannot "
            "preserve slots with unconsumed changes. Start their consumers, or drop the slots."
        )


def link_mode_obstacles(state: ClusterState, collation_changes: Sequence[str]) -> Iterator[str]:
    """Yield the reasons why `pg_upgrade --link` cannot be used."""
    yield from collation_changes
    if not upgrade_roles(state).later:
        yield (
            "Too few standbys for pg_upgrade --link. A spare standby is needed to keep the old "
            "data for a rollback."
        )


def dump_mode_obstacles(state: ClusterState, facts: Facts) -> Iterator[str]:
    """Yield the reasons why an upgrade by dump and restore cannot be used."""
    if facts.subscriptions:
        yield (
            "Upgrading by dump and restore would lose the replication progress of these "
            f"subscriptions: {format_list(facts.subscriptions)}."
        )
    yield from disk_space_obstacles(state, facts, by_dump=True)


def disk_space_obstacles(state: ClusterState, facts: Facts, *, by_dump: bool) -> Iterator[str]:
    """Yield a message for each node without disk space for the new data beside the old.

    In an upgrade by dump, the primary must also hold the dump.
    """
    roles, taken = upgrade_roles(state), dict[tuple[str, int], int]()
    for node in (each for each in state.nodes if each.kind is Kind.DATA and each.report):
        copies = (node.name in roles.later or by_dump) + (by_dump and node.name == roles.primary)
        need = copies * facts.size_bytes + SPARE_BYTES
        disks = node.report.disks if node.report else ()
        for disk in (disk for disk in disks if disk.path == str(paths.VOLUME)):
            # Assume that nodes on one host share a disk, unless their disks' sizes differ.
            shared = node.host, disk.total_bytes
            free = max(0, disk.free_bytes - taken.get(shared, 0))
            taken[shared] = taken.get(shared, 0) + need
            if need > free:
                yield f"{node.name} needs {format_size(need)} on disk but has {format_size(free)}."
            elif lack := copy_inode_shortage(state, disk):
                yield f"{node.name}: {lack}"


def rehearsal(state: ClusterState, provision: Provision, old: int, *, by_dump: bool) -> Plan:
    """Plan a trial upgrade of a copy: of the schema only or, by dump, of all data."""
    node, new = (
        state.topology.node(upgrade_roles(state).primary),
        provision.settings.postgres_version,
    )
    name, what = node.name, "data" if by_dump else "schema"
    work = f"{node.volumes.postgres_data}/{paths.UPGRADE_WORK.name}"
    mounts = (
        docker.Mount(node.volumes.etc_pgpool, str(paths.CONFIG.parent), read_only=True),
        docker.Mount(work, str(paths.UPGRADE_WORK)),
    )
    tried = helper_command(provision, node, verbs.UpgradeRehearse(old, new, by_dump), mounts)
    return Plan(
        f"Test the upgrade from PostgreSQL {old} to {new} in {'dump' if by_dump else 'link'} mode",
        stages(
            unchecked_step(
                "Stop any earlier test upgrade", name, Run((remove_helper_command(node),))
            ),
            upgrade_verb_step(
                f"Dump the {what} of {name}", name, verbs.UpgradeExport(by_dump), always_true()
            ),
            helper_step(f"Test the upgrade on a copy of the {what}", name, tried),
        ),
    )


def require_extensions(result: UpgradeRehearsalResult, new: int) -> None:
    if result.lacking:
        raise Refused(
            f"The new image lacks extensions: {format_list(result.lacking)}.",
            details=(f"Add them to EXTENSIONS, or their packages for {new} to EXTRA_PACKAGES.",),
            next=inv("build"),
            unchanged=True,
        )


def rehearsal_errors(result: UpgradeRehearsalResult, facts: Facts) -> tuple[str, ...]:
    """Return the messages that explain a failed rehearsal; none if it succeeded."""
    if facts.column_versions and "pg_attver" in result.error:
        return (
            "The new image's PostgreSQL was released before the one the cluster runs, and cannot "
            "read its catalog (pg_attver). To get a later release: inv build --fresh",
        )
    return (result.error,) if result.error else ()


def link_mode_refusal(
    against: Sequence[str], by_dump: UpgradeRehearsalResult | Sequence[str]
) -> Refused:
    """Return the error for a cluster that cannot be upgraded with `pg_upgrade --link`.

    against: the reasons.
    by_dump: the result of a rehearsal by dump, or the reasons why that is impossible too.
    """
    message = "The cluster cannot be upgraded with pg_upgrade --link."
    if not isinstance(by_dump, UpgradeRehearsalResult):
        return Refused(
            message,
            details=(*against, "Dump and restore is not possible:", *by_dump),
            unchanged=True,
        )
    offer = (
        "A test upgrade by dump and restore succeeded. Expected downtime: "
        f"{_format_downtime(by_dump)}."
    )
    error = Refused(message, details=(*against, offer), unchanged=True)
    error.again = (BY_DUMP,)
    return error


def downtime_notes(
    state: ClusterState, result: UpgradeRehearsalResult, *, by_dump: bool
) -> tuple[str, ...]:
    """Return notes on the downtime and other effects that clients will notice."""
    roles = upgrade_roles(state)
    copied = [name for name in roles.first if by_dump and state.node(name).kind is Kind.DATA]
    copy = f", plus the time to copy the data to {' and '.join(copied)}" if copied else ""
    notes = [
        f"Expected downtime: {_format_downtime(result)}{copy}. PgBouncer clients will stay "
        "connected; all "
        "others will be disconnected."
    ]
    if by_dump:
        notes.append("Types and tables get new OIDs. Reconnect applications that cache them.")
    if roles.later:
        notes.append(f"Failover is unavailable until the standby {roles.later[0]} is rebuilt.")
    return tuple(notes)


def _format_downtime(result: UpgradeRehearsalResult) -> str:
    seconds = math.ceil(result.seconds + CONTAINERS_S)
    return f"about {seconds} s" if seconds < 120 else f"about {math.ceil(seconds / 60)} minutes"
