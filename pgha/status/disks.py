"""Disks that have little room or none, and what frees some. Pure."""

from __future__ import annotations

from pgha.node import paths
from pgha.node.postgres.disk.room import FULL_BYTES
from pgha.node.report import Disk, Role
from pgha.settings.topology import Kind
from pgha.status.state import ClusterState, NodeState

MAKE_ROOM = "remove what you no longer need of {}, or enlarge that disk"


def full_disk(node: NodeState) -> Disk | None:
    """Return the disk of the node's data, or of a witness's WAL, if it is full."""
    for disk in node.report.disks if node.report and node.answers else ():
        if node.kind is Kind.WITNESS:
            vital = disk.path != str(paths.CONFIG)
        else:
            vital = disk.path == str(paths.VOLUME)
        if vital and disk.free_bytes < FULL_BYTES:
            return disk
    return None


def make_room(state: ClusterState, node: NodeState, disk: Disk) -> str:
    """Return the advice for a disk, with its directory as the node's host names it."""
    volumes = state.topology.node(node.name).volumes
    mounted = {str(paths.VOLUME): volumes.postgres_data, str(paths.CONFIG): volumes.etc_pgpool}
    place = mounted.get(disk.path) or volumes.postgres_archive
    return MAKE_ROOM.format(f"{place}/aside/ on {node.host}")


def room_for(state: ClusterState, node: NodeState) -> str:
    """Return the advice for a node whose disk is full; "": it is not."""
    disk = full_disk(node)
    return make_room(state, node, disk) if disk else ""


def room_for_a_primary(state: ClusterState) -> str:
    """Return the advice if every node that could become the primary is full; "": one is not."""
    candidates = state.having(Role.STANDBY) or [n for n in state.nodes if n.kind is Kind.DATA]
    advice = [room_for(state, node) for node in candidates]
    return advice[0] if all(advice) else ""
