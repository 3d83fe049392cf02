"""Recognizes a promotion that is under way, and plans the end of one that has stalled.

Does no I/O.
"""

from __future__ import annotations

from dataclasses import replace

from pgha.commands import docker
from pgha.commands.base import Command
from pgha.operations.conditions import always_true, report_satisfies
from pgha.operations.plan import Plan, Run, Step
from pgha.programs.sending import program
from pgha.protocol import paths, verbs
from pgha.status.state import ClusterState, NodeState

_PROMOTION_VERBS = (verbs.StandBy.verb, verbs.Fetch.verb, verbs.Promote.verb)


def nodes_being_promoted(state: ClusterState) -> tuple[NodeState, ...]:
    """Return the nodes that are running one of the verbs with which a winner takes over."""
    if state.primary is not None and not state.overtaken:
        return ()
    return tuple(
        n for n in state.answering if _running_verb(n).partition(" ")[0] in _PROMOTION_VERBS
    )


def _running_verb(node: NodeState) -> str:
    return node.report.busy if node.report else ""


def ending_stalled_promotions(plan: Plan, state: ClusterState) -> Plan:
    """Return the plan, preceded by steps that end the promotions whose lock it would wait for.

    state: the state after `await_promotion`, in which any promotion has stalled.
    """
    involved = {step.node for step in plan.steps}
    ends = tuple(_end_step(state, n) for n in nodes_being_promoted(state) if n.name in involved)
    return replace(plan, stages=(ends, *plan.stages)) if ends else plan


def _end_step(state: ClusterState, node: NodeState) -> Step:
    """Return the step that kills the process which runs the verb. Every verb survives a crash."""
    name, holder = node.name, _running_verb(node)
    kill = Command((*program("end_verb.sh"), str(paths.LOCK), holder), user="postgres")
    return Step(
        f"End the stalled promotion of {name}",
        name,
        always_true(),
        Run((docker.exec_in(state.topology.node(name).container, kill),)),
        report_satisfies(f"{name}'s promotion has ended", name, lambda r: r.busy != holder),
    )
