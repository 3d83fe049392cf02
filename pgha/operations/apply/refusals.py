"""Checks that raise Refused if `apply` cannot make a change, or not now.

Does no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from pgha.checks.publishing import publish_obstacles, unresolved_interface_obstacles
from pgha.commands import logical
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Refused
from pgha.operations.apply.differences import (
    DIRECTORY_LABEL,
    cluster_wide_changes,
    directory_changes,
    immutable_setting_errors,
    node_values,
)
from pgha.operations.apply.pair import NodeDiff
from pgha.operations.apply.wanted import VERSION_FILE
from pgha.operations.change import Change, merge_changes
from pgha.operations.primary import require_primary
from pgha.protocol import paths
from pgha.provision.container import Provision
from pgha.status.state import NOT_RUNNING, ClusterState, ContainerStatus

RESTORE_DIRECTORIES_HINT = "set VOLUME_ROOT (or …_VOLUME_…) back to the directories in use"
MOVE_DIRECTORIES_HINT = Remedy(
    inv("stop"), ", move the directories, ", inv("apply"), ", ", inv("start")
)


def require_no_cluster_wide_change(cluster_wide: tuple[Change, ...]) -> None:
    if not cluster_wide:
        return
    changes = merge_changes(cluster_wide)
    names = ", ".join(dict.fromkeys(change.name for change in changes))
    remedy = inv("stop").then(inv("apply")).then(inv("start"))
    if any(change.name.startswith(DIRECTORY_LABEL) for change in changes):
        remedy = Remedy(
            RESTORE_DIRECTORIES_HINT, ". To move the data instead: ", MOVE_DIRECTORIES_HINT
        )
    raise Refused(
        f"These changes require stopping the whole cluster: {names}.",
        next=remedy,
        details=tuple(map(_describe_old_and_new, changes)),
        unchanged=True,
    )


def _describe_old_and_new(change: Change) -> str:
    where = f"On {', '.join(change.nodes)}, {change.name}"
    return f"{where} is {change.now}, but {change.will_be} in the env file."


def require_usable_subnets(pairs: Mapping[str, NodeDiff], obstacles: tuple[str, ...]) -> None:
    """Raise Refused if the cluster could not start with the new subnets.

    This runs before the user stops the cluster to change them.
    """
    if obstacles:
        changes = merge_changes(
            c for pair in pairs.values() for c in cluster_wide_changes(pair.now, pair.wanted)
        )
        raise Refused(
            "The cluster could not start with the subnets in the env file.",
            next="put the subnets in use back in the env file, or choose free ones",
            details=(*obstacles, *map(_describe_old_and_new, changes)),
            unchanged=True,
        )


def require_directories_moved(pairs: Mapping[str, NodeDiff]) -> None:
    """Raise Refused if a stopped node would get directories that do not have its files."""
    empty = (pair for pair in pairs.values() if not node_values(pair.now.files))
    if changes := merge_changes(
        c for pair in empty for c in directory_changes(pair.now, pair.wanted)
    ):
        raise Refused(
            "The env file names directories that do not have the cluster's files.",
            next=Remedy(
                f"{RESTORE_DIRECTORIES_HINT}, or move the directories and run ", inv("apply")
            ),
            details=tuple(map(_describe_old_and_new, changes)),
            unchanged=True,
        )


def require_existing_cluster(pairs: Mapping[str, NodeDiff]) -> None:
    """Raise Refused if none of the nodes in the settings was ever created."""
    if not any(pair.now.made or pair.now.files for pair in pairs.values()):
        raise Refused(
            f"Found no cluster containers or files for {', '.join(pairs)}.",
            details=("If you meant to create a new cluster, run `inv init`.",),
            next="if the cluster exists, put its current nodes back in the env file",
            unchanged=True,
        )


def require_changeable(pairs: Mapping[str, NodeDiff], version: int) -> None:
    """Raise Refused if a setting differs that is fixed in the data directory."""
    lines = dict.fromkeys(
        line for p in pairs.values() for line in immutable_setting_errors(p.now, p.wanted, version)
    )
    has = {int(text) for p in pairs.values() if (text := p.now.files.get(VERSION_FILE, "").strip())}
    if len(lines) == 1 and has and max(has) < version:
        message = f"The cluster has PostgreSQL {max(has)}, but the env file specifies {version}."
        raise Refused(f"{message} Upgrade PostgreSQL first.", next=inv("upgrade"), unchanged=True)
    if lines:
        raise Refused(
            "These settings cannot be changed after a cluster is created.",
            next="restore the cluster's current values in the env file",
            details=tuple(lines),
            unchanged=True,
        )


def require_no_data_in_containers(state: ClusterState, names: Iterable[str]) -> None:
    """Raise Refused if a container that would be replaced has, or may have, a tablespace."""
    for name in names:
        node, report = state.node(name), state.node(name).report
        if report is None and node.container is ContainerStatus.STOPPED:
            raise Refused(
                f"Cannot safely replace {name}'s stopped container: any tablespace inside it "
                f"would be lost, and pgha could not check. Reason: {node.silence}.",
                next=inv("status"),
                unchanged=True,
            )
        if report is not None and report.tablespaces_outside:
            raise Refused(
                f"The container of {name} must be replaced, which would delete the tablespace in "
                f"{report.tablespaces_outside[0]}. Move its tables first.",
                next=f"move the tables to a tablespace under {paths.VOLUME}: ALTER TABLE ALL IN "
                "TABLESPACE … SET TABLESPACE …",
                unchanged=True,
            )


def require_image(provision: Provision, pairs: Mapping[str, NodeDiff]) -> None:
    """Raise Refused if a host is missing the image that the settings name."""
    without = [name for name, pair in pairs.items() if not pair.now.newest]
    if without:
        raise Refused(
            f"{', '.join(without)}: the image {provision.image} is missing.",
            next=inv("build"),
            unchanged=True,
        )


def require_replicating_cluster(state: ClusterState) -> None:
    """Raise Refused unless there is a primary, and every other node follows it or is stopped.

    An earlier run may have left a node stopped; the rolling restart then starts it.
    """
    silent = [n for n in state.nodes if not n.answers and n.container not in NOT_RUNNING]
    if silent:
        raise Refused(
            f"{silent[0].name} is not responding: {silent[0].silence}.",
            next=inv("status"),
            unchanged=True,
        )
    primary = require_primary(state)
    if state.overtaken:
        raise Refused(
            f"A failover away from {primary.name} was started but not finished.",
            next=inv("failover"),
            unchanged=True,
        )
    others = [n.name for n in state.answering if n is not primary]
    not_streaming = [name for name in others if not state.streams(name)]
    if not_streaming:
        raise Refused(
            f"{not_streaming[0]} is not replicating from {primary.name}, so apply cannot "
            "safely restart "
            "other nodes.",
            next=inv("recovery"),
            unchanged=True,
        )


def require_wal_level_for_slots(state: ClusterState, provision: Provision) -> None:
    """Raise Refused if `wal_level` is not `logical` although slots with `failover` exist.

    The standbys would not start (PostgreSQL 17, src/backend/replication/slot.c,
    RestoreSlotFromDisk). PostgreSQL 19 allows such slots with `wal_level = replica`, but then no
    standby synchronizes them.
    """
    report = state.primary.report if state.primary else None
    slots = report.postgres.logical if report and report.postgres else ()
    if slots and not logical.has_logical_wal_level(provision.server.text):
        raise Refused(
            "The new settings have wal_level = replica, but these replication slots need "
            f"wal_level = logical: {', '.join(slots)}.",
            next="DROP SUBSCRIPTION …, or SELECT pg_drop_replication_slot('…')",
            unchanged=True,
        )


def require_safe_publishing(provision: Provision) -> None:
    if found := (
        *publish_obstacles(provision.settings),
        *unresolved_interface_obstacles(provision.topology.nodes),
    ):
        raise Refused(" ".join(found), unchanged=True)
