"""Problems with the next failover that `pause`, PREFER or NEVER_PRIMARY cause.

Pure.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime

from pgha.messages.advice import inv
from pgha.messages.problem import Problem
from pgha.protocol import old_images, verbs
from pgha.protocol.report import Pause
from pgha.status.state import ClusterState


def failover_pauses(state: ClusterState) -> dict[str, Pause]:
    """Return the failover pause of each responding node that has one, by node name."""
    return {n.name: n.report.pause for n in state.answering if n.report and n.report.pause}


def failover_candidate_problems(state: ClusterState) -> Iterator[Problem]:
    yield from _pause_problems(state)
    topology, primary = state.topology, state.primary
    if primary is not None and primary.name in topology.never_primary:
        message = f"{primary.name} is the primary, although it is listed in NEVER_PRIMARY."
        yield Problem("never-primary", primary.name, message, inv("failover"))
    for node in state.answering if topology.prefer or topology.never_primary else ():
        if node.report and not old_images.knows(node.report, verbs.Pause):
            purpose = "to support PREFER and NEVER_PRIMARY"  # They came with `pause`.
            message = old_images.describe(f"{node.name}'s image", purpose)
            yield Problem("image", node.name, message, inv("build").then(inv("apply")))


def _pause_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield a problem if automatic failover is paused.

    If only some nodes are paused, the message names them: a node may have been unreachable during
    `pause` or `resume`.
    """
    pauses = failover_pauses(state)
    if not pauses:
        return
    last = max(pauses.values(), key=lambda pause: pause.until)
    where = "" if len(pauses) == len(state.answering) else f" on {' and '.join(pauses)}"
    until = f"{datetime.fromtimestamp(last.until, UTC):%Y-%m-%d %H:%M:%S} UTC"
    why = f" (reason: {last.reason.rstrip('.')})" if last.reason else ""
    message = f"Automatic failover is paused{where} until {until}. Paused by {last.by}{why}."
    yield Problem("paused", None, message, inv("resume"))
