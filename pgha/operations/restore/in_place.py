"""Plans `restore --in-place`, which takes a cluster back to a recovery target.

Does no I/O.

The first plan restores the data beside the current data, while the cluster serves clients and its
agents are not held. The second stops all nodes, since two nodes with the current data could elect a
primary, and swaps the data.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.messages.shown import format_size
from pgha.operations.conditions import container_runs, is_primary, services_stopped
from pgha.operations.effects import Impact
from pgha.operations.plan import Plan, Step, stages
from pgha.operations.restore.staging import (
    Origin,
    helper_action,
    stage_restore_step,
    swap_data_step,
)
from pgha.operations.startstop import halt
from pgha.operations.steps import confirm, first_copy, follow, route_pgpool, serve
from pgha.protocol import old_images, paths, verbs
from pgha.protocol.disk_space import SPARE_BYTES
from pgha.protocol.old_images import OldImage
from pgha.protocol.report import Role
from pgha.provision.container import Provision
from pgha.status.disks import copy_inode_shortage
from pgha.status.state import ClusterState

OLD_DATA_NOTE = (
    "Each node's previous data stays on its data volume, in aside/<time>/, until you delete it."
)
DELETE_FLAG = "--delete-old-data"
# The restored data's term is this far ahead, because elections continue during the restore.
SPARE_TERMS = 10


@dataclass(frozen=True)
class Layout:
    """Where an in-place restore puts its data.

    node: the node on which the data is restored; it becomes the primary.
    cramped: the nodes without disk space for the restored data beside their current data.
    """

    node: str
    cramped: tuple[str, ...] = ()


def choose_layout(state: ClusterState, source: Origin, *, deletes: bool) -> Layout:
    """Choose the node to restore on by free disk space, preferring the primary.

    Raises Refused if a node does not respond, or has too little space and `deletes` is false.
    """
    _require_restorable(state, source)
    first = state.primary.name if state.primary else state.topology.home
    nodes = (state.topology.node(first), *state.topology.others(first))
    names = [node.name for node in nodes if node.carries_data]
    taken: dict[tuple[str, int], int] = {}
    lacks: dict[str, str] = {}
    for node in map(state.node, names):
        disks = node.report.disks if node.report else ()
        for disk in (disk for disk in disks if disk.path == str(paths.VOLUME)):
            # Assume that nodes on one host share a disk, unless their disks' sizes differ.
            shared = node.host, disk.total_bytes
            free = max(0, disk.free_bytes - taken.get(shared, 0))
            if lack := copy_inode_shortage(state, disk):
                lacks[node.name] = f"{node.name}: {lack}"
            elif source.size_bytes + SPARE_BYTES <= free:
                taken[shared] = taken.get(shared, 0) + source.size_bytes
            else:
                lacks[node.name] = f"{node.name} has {format_size(free)} available."
    if lacks and not deletes:
        raise _no_space_error(source, tuple(lacks.values()))
    # If no node has space, a standby's data is deleted, so that the primary serves meanwhile.
    return Layout(next((name for name in names if name not in lacks), names[-1]), tuple(lacks))


def _no_space_error(source: Origin, details: tuple[str, ...]) -> Refused:
    need = format_size(source.size_bytes + SPARE_BYTES)
    error = Refused(
        f"The restore needs {need} of free disk space on each node.",
        details=(*details, f"Free up space, or add {DELETE_FLAG} to delete the current data."),
        unchanged=True,
    )
    error.again = (DELETE_FLAG,)
    return error


def _require_restorable(state: ClusterState, source: Origin) -> None:
    """Raise Refused unless all nodes respond and can take the restored data.

    An unreachable node would come back with its old data.
    """
    if silent := [node.name for node in state.nodes if not node.answers]:
        raise Refused(f"All nodes must be reachable, but {silent[0]} is not.", next=inv("status"))
    if _predates_backup_histories(state) and source.stanza != state.topology.cluster:
        why = old_images.describe("The nodes' image", "to restore this backup")
        raise OldImage(why, next=inv("apply"))
    if state.term >= source.term:
        raise Refused(
            f"The restore was aborted after {SPARE_TERMS} or more failover attempts. The nodes' "
            "data is unchanged.",
            next=inv("status"),
        )


def _predates_backup_histories(state: ClusterState) -> bool:
    reported = (node.report.backups for node in state.nodes if node.report)
    return any(map(old_images.predates_backup_histories, reported))


def _loss_warning(source: Origin) -> str:
    """Return the warning about the writes that the restore discards."""
    since = source.until if source.until.at and not source.lost else source.moment
    return f"The restore discards everything that was written after {since}."


def plan_staging(state: ClusterState, provision: Provision, source: Origin, where: Layout) -> Plan:
    """Plan the restore and replay beside the current data.

    Raises Refused.
    """
    _require_restorable(state, source)
    name, loses = where.node, _loss_warning(source)
    if where.cramped:
        loses += f" The data on {' and '.join(where.cramped)} will be deleted permanently."
    make_room: tuple[Step, ...] = ()
    if name in where.cramped:
        make_room = (halt(name, "all"), _retire_data_step(provision, name, deletes=True))
        alone = sum(node.carries_data for node in state.topology.nodes) == 1
        if state.primary is not None and state.primary.name == name and not alone:
            raise Refused(
                f"Cannot delete {name}'s data to free disk space: it just became the primary.",
                next=inv("status"),
            )
    return Plan(
        f"Restore {source.words}, in place",
        stages(*make_room, stage_restore_step(provision, name, source, quiet=False)),
        loses=loses,
        notes=source.notes,
        impact=Impact.RESTORE,
    )


def plan_swap(state: ClusterState, provision: Provision, source: Origin, where: Layout) -> Plan:
    """Plan to stop the cluster and start it with the restored data.

    Raises Refused.
    """
    _require_restorable(state, source)
    topology, term, name = state.topology, source.term, where.node
    others, up = topology.others(name), state.to_attach(name, topology.names)
    old = _predates_backup_histories(state)
    return Plan(
        "Stop the cluster, and start it with the restored data",
        stages(
            tuple(halt(n.name, "doors") for n in state.nodes),
            tuple(halt(n.name, "all") for n in state.nodes if n.role is Role.PRIMARY),
            tuple(halt(n.name, "all") for n in state.nodes if n.role is not Role.PRIMARY),
            _archive_last_wal_step(provision, state.primary.name) if state.primary else None,
            swap_data_step(
                provision, name, source, services_stopped(name), ends=True, unmarked=old
            ),
            tuple(
                _retire_data_step(provision, n.name, deletes=n.name in where.cramped)
                for n in others
            ),
            replace(serve(name, term), needs=services_stopped(name)),
            tuple(_recopy_standby_step(n.name, name, term) for n in others if n.carries_data),
            tuple(follow(n.name, name, term) for n in others),
            confirm(name, term),
            tuple(route_pgpool(n.name, name, up) for n in topology.nodes),
        ),
        notes=() if where.cramped else (OLD_DATA_NOTE,),
    )


def _archive_last_wal_step(provision: Provision, name: str) -> Step:
    action, stopped = helper_action(provision, name, verbs.ShipRest()), services_stopped(name)
    return Step(f"Archive the last WAL of {name}", name, stopped, action, stopped)


def _retire_data_step(provision: Provision, name: str, *, deletes: bool) -> Step:
    title = f"Delete the data of {name}" if deletes else f"Move the WAL archive of {name} aside"
    stopped = services_stopped(name)
    return Step(
        title, name, stopped, helper_action(provision, name, verbs.Retire(deletes)), stopped
    )


def _recopy_standby_step(name: str, primary: str, term: int) -> Step:
    """Return the step that copies the restored data to a standby, moving its own data aside."""
    step = first_copy(name, primary, term)
    return replace(step, needs=is_primary(primary, term), ensures=container_runs(name))
