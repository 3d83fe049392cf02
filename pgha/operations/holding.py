"""Decides during which steps the agents must stay held although no primary serves. Does no I/O."""

from __future__ import annotations

from collections.abc import Mapping

from pgha.messages.advice import AGAIN
from pgha.messages.errors import Failed
from pgha.operations.plan import Plan, Step, Verb
from pgha.protocol import verbs
from pgha.protocol.calls import Operation
from pgha.status.state import NOT_RUNNING, ClusterState


class HoldFailed(Failed):
    """The agents were not held, so the failure says nothing about what the plan was to change."""


class Overtaken(HoldFailed):
    """The nodes elected a primary during a plan that was to keep the old one."""


def unconfirmed_hold(state: ClusterState, reasons: Mapping[str, str]) -> HoldFailed | None:
    """Return the error that keeps a serving primary from being stopped; None if it may be.

    Each other node that responds must confirm the firm hold. Those that do not respond cannot, so
    they must be too few to elect a primary.

    reasons: by node, why it did not confirm.
    """
    if state.primary is None:
        return None
    failed = {name: why for name, why in reasons.items() if name != state.primary.name}
    silent = [n for n in state.nodes if n not in state.answering and n.container not in NOT_RUNNING]
    if len(silent) > len(state.nodes) // 2:
        failed |= {node.name: node.silence for node in silent}
    if not failed:
        return None
    return HoldFailed(
        f"{' and '.join(failed)} did not confirm that automatic failover is suspended, so "
        f"{state.primary.name} keeps running as the primary.",
        next=AGAIN,
        details=tuple(f"{name}: {why}" for name, why in failed.items()),
    )


def firmly_held_steps(plan: Plan, state: ClusterState) -> frozenset[str]:
    """Return the titles of the steps from the first that interrupts writes until they resume."""
    primary = state.primary.name if state.primary else ""
    titles, firm = set[str](), False
    for stage in plan.stages:
        firm = firm or any(_interrupts_writes(step, primary) for step in stage)
        titles.update(step.title for step in stage if firm)
        firm = firm and not any(_calls(step, verbs.Confirm) for step in stage)
    return frozenset(titles)


def _calls(step: Step, *wanted: type[Operation]) -> bool:
    return isinstance(step.action, Verb) and step.action.name in (each.verb for each in wanted)


def _interrupts_writes(step: Step, primary: str) -> bool:
    stops_primary = step.node == primary and _calls(step, verbs.Fence, verbs.Halt)
    return stops_primary or _calls(step, verbs.Vote, verbs.Close, verbs.PauseClients)
