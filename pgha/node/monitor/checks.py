"""Computes the health check responses for load balancers, without any I/O.

They use the agent's current report, not the monitor's view, which may be 15 seconds old.
"""

from __future__ import annotations

from dataclasses import dataclass

from pgha.node.monitor.view import View
from pgha.protocol.report import NOT_ACCEPTING_ERROR, Agent, Role

_REPLICA_PROBLEM_CODES = (
    "replay-lag",
    "lagging",
    "catching-up",
    "not-streaming",
    "down",
    "fenced",
    "wal-unreadable",
)


@dataclass(frozen=True)
class LiveState:
    """The current state of this node.

    pgpool: whether its Pgpool-II is running and passes its probes.
    """

    agent: Agent
    pgpool: bool


def health_checks(live: LiveState, me: str, view: View | None) -> dict[str, bool]:
    """Return whether each health check path should respond with 200.

    view: None just after the monitor has started.
    """
    agent = live.agent
    leads = agent.leader == me and agent.opened
    follows = agent.leader not in (None, me)
    keeps_up = view is not None and is_keeping_up(view, me)
    return {
        "/ready": (leads or follows) and live.pgpool,
        "/primary": leads,
        "/replica": follows and keeps_up and view is not None and view.own.role is Role.STANDBY,
        "/health": leads or (follows and keeps_up),
    }


def is_keeping_up(view: View, node: str) -> bool:
    """Tell whether a follower is current, and accepts logins if it is a standby."""
    postgres = view.status.state.node(node).postgres
    error = postgres.error if postgres else ""
    # A probe that merely timed out says nothing about other logins.
    if error == NOT_ACCEPTING_ERROR or (
        "FATAL: " in error and not (postgres and postgres.locked_out)
    ):
        return False
    return not any(
        p.node == node and p.code in _REPLICA_PROBLEM_CODES for p in view.status.problems
    )
