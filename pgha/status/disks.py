"""Finds disks that are full or low on space, and advises how to free space.

Pure.
"""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Iterator

from pgha.messages.advice import inv
from pgha.messages.problem import Problem
from pgha.messages.shown import format_size
from pgha.protocol import paths
from pgha.protocol.disk_space import FILLING_SHARE, Usage
from pgha.protocol.report import Disk, Role
from pgha.protocol.topology import Kind
from pgha.status.database import postgres_activity
from pgha.status.state import ClusterState, NodeState

# A disk is low on space if its free space is below this share, or below this many bytes.
DISK_WARNING_SHARE = 0.10
DISK_WARNING_BYTES = 1024 * 1024 * 1024
DISK_WARNING_INODES = 10_000
DAY_S = 86_400.0


def count_low_space_thresholds(disk: Disk) -> int:
    """Return how many of the two low-space thresholds the disk is below: 0, 1 or 2."""
    limits = (disk.total_bytes * DISK_WARNING_SHARE, DISK_WARNING_BYTES)
    is_low = disk.inodes.used_share > 1 - DISK_WARNING_SHARE
    by_inodes = 1 + disk.inodes.fewer_than(DISK_WARNING_INODES) if is_low else 0
    return max(by_inodes, sum(disk.free_bytes < limit for limit in limits))


def used_share(disk: Disk) -> float:
    """Return the used share of the bytes or inodes, whichever is higher, as df(1) does."""
    used = disk.total_bytes - disk.free_bytes if disk.used_bytes is None else disk.used_bytes
    return max(used / ((used + disk.free_bytes) or 1), disk.inodes.used_share)


def _lacks_inodes(disk: Disk) -> bool:
    """Tell whether inodes, rather than bytes, are what the disk is running out of."""
    return disk.inodes.used_share >= max(FILLING_SHARE, used_share(disk))


def inode_advice(host: str, place: str) -> str:
    find = f'sudo du --inodes -xS "$(sudo stat -c %m {shlex.quote(place)})" | sort -n | tail'
    return f"on {host}, delete unneeded files from the directories that this lists: {find}"


def copy_inode_shortage(state: ClusterState, disk: Disk) -> str:
    """Return a sentence if the disk has too few inodes for another copy of the data, else ""."""
    found = (n.report.findings for n in state.nodes if n.report and n.report.findings)
    return disk.inodes.shortage(max((each.relations for each in found), default=0))


def format_time_until_full(disk: Disk) -> str:
    """Return a sentence that predicts when the disk will be full, with a leading space.

    Returns "" if the disk will not fill up within a year.
    """
    growth = disk.grows_bytes_s or 0.0
    if growth <= 0 or _lacks_inodes(disk) or (days := disk.free_bytes / growth / DAY_S) > 365:
        return ""
    if days * 24 < 2:
        return " At this rate the disk will be full within two hours."
    left = f"{days:.0f} days" if days >= 2 else f"{days * 24:.0f} hours"
    return f" At this rate the disk will be full in about {left}."


def _largest_uses(disk: Disk) -> dict[str, int]:
    """Return up to four uses of a disk with their sizes, the largest first."""
    if not disk.usage or not disk.used_bytes:
        return {}
    sizes = Counter(dict(disk.usage))
    sizes[Usage.FOREIGN] = disk.used_bytes - sizes.total()
    return {use: size for use, size in sizes.most_common(4) if size >= disk.used_bytes / 100}


def _retaining_slot(node: NodeState) -> str:
    """Return the idle replication slot that retains the most WAL, or ""."""
    slots = activity.idle_slots if (activity := postgres_activity(node)) else ()
    return max(slots, key=lambda slot: slot.held_bytes).name if slots else ""


def format_usage(state: ClusterState, node: NodeState, disk: Disk) -> str:
    """Return a sentence on what occupies a disk, with a leading space; "" if that is unknown."""
    if _lacks_inodes(disk):
        return f" Only {disk.inodes.free:,} inodes are free, and each new file needs one."
    activities = filter(None, map(postgres_activity, state.nodes))
    names = {oid: f"database {name}" for each in activities for oid, name in each.databases}
    if slot := _retaining_slot(node):
        names[Usage.WAL] = f"WAL (idle slot {slot})"
    parts = [
        f"{names.get(use, f'database OID {use}' if use.isdecimal() else use)} {format_size(size)}"
        for use, size in _largest_uses(disk).items()
    ]
    return f" Used by: {', '.join(parts)}." if parts else ""


def filling_disk_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield a problem for each node's fullest disk that is at least 80 % full.

    Disks that are already low on space are skipped, because they have a problem of their own.
    """
    for node in state.answering:
        disks = node.report.disks if node.report else ()
        disk = max(
            (d for d in disks if not count_low_space_thresholds(d)), key=used_share, default=None
        )
        if disk is not None and used_share(disk) >= FILLING_SHARE:
            message = (
                f"{node.name}: the disk at {disk.path} is {used_share(disk) * 100:.0f} % full ("
                f"{format_size(disk.free_bytes)} free).{format_time_until_full(disk)}"
                f"{format_usage(state, node, disk)}"
            )
            yield Problem("disk-filling", node.name, message, free_space_advice(state, node, disk))


def full_disk(node: NodeState) -> Disk | None:
    """Return the node's data disk (a witness's WAL disk) if that disk is full, else None."""
    for disk in node.report.disks if node.report and node.answers else ():
        if node.kind is Kind.WITNESS:
            vital = disk.path != str(paths.CONFIG)
        else:
            vital = disk.path == str(paths.VOLUME)
        if vital and disk.is_full:
            return disk
    return None


def free_space_advice(state: ClusterState, node: NodeState, disk: Disk) -> str:
    """Return advice on freeing space on a disk, naming the directory on the node's host."""
    volumes = state.topology.node(node.name).volumes
    mounted = {str(paths.VOLUME): volumes.postgres_data, str(paths.CONFIG): volumes.etc_pgpool}
    place = mounted.get(disk.path) or volumes.postgres_archive
    if _lacks_inodes(disk):
        return inode_advice(node.host, place)
    largest, slot = next(iter(_largest_uses(disk)), ""), _retaining_slot(node)
    if largest == Usage.WAL and slot:
        if slot in (each.slot for each in state.topology.nodes):
            return inv("recovery")
        return f"start its consumer, or SELECT pg_drop_replication_slot('{slot}')"
    if largest == Usage.TEMPORARY:
        return inv("top", node=node.name)
    if largest == Usage.FOREIGN:
        return f"free space on {node.host} (see du -x and docker system df), or enlarge the disk"
    if Usage.ASIDE in _largest_uses(disk):
        return inv("prune", older_than="0d")
    if largest:
        return f"enlarge the disk of {place} on {node.host}"
    aside = f"{place}/aside/ on {node.host}"
    return f"delete files you no longer need from {aside}, or enlarge the disk"


def full_disk_advice(state: ClusterState, node: NodeState) -> str:
    """Return advice on freeing space if the node's disk is full, else ""."""
    disk = full_disk(node)
    return free_space_advice(state, node, disk) if disk else ""


def full_candidate_disks_advice(state: ClusterState) -> str:
    """Return advice on freeing space if every failover candidate's disk is full, else ""."""
    candidates = state.having(Role.STANDBY) or [n for n in state.nodes if n.kind is Kind.DATA]
    advice = [full_disk_advice(state, node) for node in candidates]
    return advice[0] if all(advice) else ""
