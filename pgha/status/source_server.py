"""Status of nodes that still follow a source server (`init --from --follow`).

Pure.
"""

from __future__ import annotations

from collections.abc import Iterator

from pgha.messages.advice import inv
from pgha.messages.problem import Problem
from pgha.messages.shown import format_size
from pgha.protocol.report import Mirror
from pgha.status.state import ClusterState, NodeState

FOLLOW, TAKE_OVER = inv("init", from_="URI", follow=True), inv("init", from_="URI", take_over=True)


def followed_source_server(state: ClusterState) -> str:
    """Return the source server that the nodes follow, as host and port.

    Returns "" if there is none, or if one of the nodes has become a primary since.
    """
    reports = [node.report for node in state.nodes if node.report]
    if any(report.assignment.term for report in reports):
        return ""
    return next((report.mirror.server for report in reports if report.mirror), "")


def source_server_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield all the problems that `status` shows while the nodes follow a source server."""
    server = followed_source_server(state)
    for each in state.topology.data_nodes:
        node = state.node(each.name)
        mirror = node.report.mirror if node.report else None
        if mirror is not None and mirror.copy is not None:
            done = format_size(mirror.copy.done_bytes)
            message = f"{node.name} is cloning the source server {server}: {done} copied so far."
            yield Problem("copying", node.name, message, inv("status", watch=True))
        elif not _is_ready_for_takeover(node, mirror):
            message = (
                f"{node.name} is not streaming from the source server {server}. If {node.name} has"
                " a replication slot there, retained WAL can fill the source server's disk."
            )
            yield Problem("not-following-server", node.name, message, FOLLOW)
    message = f"The nodes are standbys of {server} and are not serving clients yet."
    yield Problem("following-server", None, message, TAKE_OVER)


def _is_ready_for_takeover(node: NodeState, mirror: Mirror | None) -> bool:
    postgres = node.postgres
    return mirror is not None and (mirror.left or (postgres is not None and postgres.receives))
