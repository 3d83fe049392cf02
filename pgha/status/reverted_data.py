"""Detects a primary whose data was reverted, for example from a disk snapshot.

Pure. An old copy of its directories has the same effect. Only one node writes a timeline, and other
nodes receive only WAL that is already on that node's disk. So if another node has more of the
timeline than its writer, the writer's data was reverted.
"""

from __future__ import annotations

from pgha.commands.lsn import format_lsn
from pgha.status.state import ClusterState, NodeState


def describe_reverted_data(state: ClusterState, primary: NodeState) -> str:
    """Return a message if a current or former primary is missing WAL that it wrote itself.

    Returns "" if no other node is known to have more of its timeline.
    """
    mine, most = primary.log_end, _node_ahead_of_primary(state, primary)
    if mine is None or most is None or most.log_end is None:
        return ""
    return (
        f"{primary.name}'s data was reverted to an earlier state, perhaps by a disk snapshot. Its "
        f"WAL on timeline {mine[0]} ends at {format_lsn(mine[1])}, but {most.name}'s WAL continues "
        f"to {format_lsn(most.log_end[1])}."
    )


def primary_that_seems_reverted(state: ClusterState) -> tuple[str, ...]:
    """Return the primary's name if another node seems to have more of its timeline; else nothing.

    Nodes are not observed at the same instant, so that node may have received the WAL after the
    primary's report. Only a report that the primary gives after that node's is proof.
    """
    primary = state.primary
    return (primary.name,) if primary and _node_ahead_of_primary(state, primary) else ()


def _node_ahead_of_primary(state: ClusterState, primary: NodeState) -> NodeState | None:
    """Return the node with the most WAL of the primary's timeline, if it exceeds the primary's."""
    if primary.log_end is None:
        return None
    timeline, end = primary.log_end
    ends = [
        (n.log_end[1], n)
        for n in state.nodes
        if n.log_end is not None and n.log_end[0] == timeline and not _may_be_receiving_wal(n)
    ]
    lsn, node = max(ends, key=lambda pair: pair[0], default=(0, None))
    return node if lsn > end else None


def _may_be_receiving_wal(node: NodeState) -> bool:
    """Tell whether a node may be receiving WAL.

    Such a node can appear to be ahead merely because it was observed just after its primary.
    """
    report = node.report
    if report is None or not node.running:
        return False
    streams = report.postgres is not None and report.postgres.upstream is not None
    return streams or bool(report.wal and report.wal.running)
