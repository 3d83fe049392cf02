"""What people should know of WAL that is kept, of WAL that is not, and of copies. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from pgha.node.postgres.disk.room import GIB, LEAST_BYTES
from pgha.node.report import Keeper
from pgha.problem import Problem
from pgha.status.state import ClusterState

SEGMENT_MB = 16


def of_kept_wal(state: ClusterState) -> Iterator[Problem]:
    """All of it."""
    for node in state.nodes:
        report = node.report
        if report is None:
            continue
        if report.keeper is not None:
            yield from _of_archive(node.name, report.keeper)
            yield from _of_room(node.name, report.keeper, report.wal_keep_max_bytes or 0)
        for copy in report.postgres.copies if report.postgres else ():
            whole = f" of {_size(copy.total_bytes)}" if copy.total_bytes else ""
            who = copy.node or "Somebody"
            message = f"{who} is copying {node.name}: {_size(copy.done_bytes)}{whole} are done."
            yield Problem("copying", copy.node, message, "inv status --watch")
        if (rewound := report.rewound) is not None:
            message = (
                f"{node.name} is being rewound: {_size(rewound.done_bytes)} of "
                f"{_size(rewound.total_bytes or 0)} are done."
            )
            yield Problem("copying", node.name, message, "inv status --watch")


def _of_archive(name: str, keeper: Keeper) -> Iterator[Problem]:
    if keeper.error:
        message = f"The archive of {name} takes no WAL: {keeper.error}."
        yield Problem("archive-stuck", name, message, "make room for CLUSTER_ARCHIVE")
    if keeper.left_out:
        message = (
            f"The archive of {name} lacks {keeper.left_out * SEGMENT_MB} MB of WAL of the last "
            "hour, which was written faster than the archive could take it: a node that has to be "
            "rewound to before that gap may need a new copy instead."
        )
        yield Problem("archive-gap", name, message, "give CLUSTER_ARCHIVE a faster disk")


def _of_room(name: str, keeper: Keeper, wanted_bytes: int) -> Iterator[Problem]:
    """Less than people have asked for, or can count on."""
    keeps = keeper.keeps_bytes
    if keeps is not None and keeps < (wanted_bytes or LEAST_BYTES):
        message = (
            f"{name} keeps {_size(keeps)} of WAL at most for a node that is away: its disk has no "
            "room for more."
        )
        yield Problem("wal-room", name, message, "make room on the disk of its data")


def _size(size_bytes: int) -> str:
    return f"{size_bytes / GIB:.1f} GB"
