"""Notices about WAL archiving, WAL retention, and clones or rewinds in progress.

Pure.
"""

from __future__ import annotations

from collections.abc import Iterator

from pgha.messages.advice import inv
from pgha.messages.problem import Problem
from pgha.messages.shown import format_size
from pgha.protocol.disk_space import MIN_RETENTION_BYTES
from pgha.protocol.report import Keeper
from pgha.status.state import ClusterState

SEGMENT_MB = 16


def wal_and_copy_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield the notices about WAL archiving and retention, and about nodes being cloned."""
    for node in state.nodes:
        report = node.report
        if report is None:
            continue
        if report.keeper is not None:
            yield from _archive_problems(node.name, report.keeper)
        if report.keeper is not None and not state.topology.has_one_node:
            yield from _wal_retention_problems(
                node.name, report.keeper, report.wal_keep_max_bytes or 0
            )
        for copy in report.postgres.copies if report.postgres else ():
            whole = f" of {format_size(copy.total_bytes)}" if copy.total_bytes else ""
            who = copy.node or "A client"
            message = f"{who} is cloning {node.name}: {format_size(copy.done_bytes)}{whole} done."
            yield Problem("copying", copy.node, message, inv("status", watch=True))
        if (rewound := report.rewound) is not None:
            message = (
                f"{node.name} is running pg_rewind: {format_size(rewound.done_bytes)} of "
                f"{format_size(rewound.total_bytes or 0)} done."
            )
            yield Problem("copying", node.name, message, inv("status", watch=True))


def _archive_problems(name: str, keeper: Keeper) -> Iterator[Problem]:
    if keeper.error:
        message = f"WAL archiving is failing on {name}: {keeper.error}."
        is_full = "No space" in keeper.error or "quota" in keeper.error
        remedy = (
            "free up disk space for CLUSTER_ARCHIVE"
            if is_full
            else "make the directory of CLUSTER_ARCHIVE writable"
        )
        yield Problem("archive-stuck", name, message, remedy)
    if keeper.left_out:
        message = (
            f"Archiving on {name} could not keep up and skipped {keeper.left_out * SEGMENT_MB} MB "
            "of WAL in the last hour. A node that rejoins may need a full copy from the primary."
        )
        yield Problem("archive-gap", name, message, "give CLUSTER_ARCHIVE a faster disk")


def _wal_retention_problems(name: str, keeper: Keeper, wanted_bytes: int) -> Iterator[Problem]:
    """Yield a problem if the node can retain less WAL than configured, or than the minimum."""
    keeps = keeper.keeps_bytes
    if keeps is not None and keeps < (wanted_bytes or MIN_RETENTION_BYTES):
        message = (
            f"{name} is low on disk space and can retain at most {format_size(keeps)} of WAL for "
            "a node that is down. A standby that falls further behind may need a full copy."
        )
        yield Problem("wal-room", name, message, "free up space on the node's data disk")
