"""Plans a rolling restart: one node at a time, the primary last.

Each node's restart is a separate plan, so a failover in between only stops the remaining restarts.
The agents are not held meanwhile: if the primary dies, the others elect a new one. Does no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial

from pgha.commands import docker
from pgha.commands.base import Command, Secret
from pgha.limits import HALT_S, REJOIN_S, SINGLE_NODE_RESTART_S, START_RETRY_S
from pgha.messages.advice import AGAIN, inv
from pgha.messages.errors import Failed, Refused
from pgha.operations.conditions import (
    Condition,
    always_true,
    is_back_in_service,
    streams_after_replay,
    unless_postgres_fails,
)
from pgha.operations.failover.switchover import failover, switchover_rank
from pgha.operations.plan import Plan, Run, Step, stages
from pgha.operations.poolers import pause_pooler_steps
from pgha.operations.primary import require_primary
from pgha.operations.steps import checkpoint
from pgha.provision.actual import ActualNode, previous_container_name
from pgha.provision.container import Provision
from pgha.provision.files import File, prepare_call
from pgha.settings.topology import Kind, Node, Topology
from pgha.status.state import ClusterState

Operation = Callable[[ClusterState], Plan]


@dataclass(frozen=True)
class NodeUpdate:
    """The update of one node.

    files: the files to write.
    anew: whether the container is replaced.
    agent: whether the agent must restart, which clients do not notice.
    may_stall: the operator has accepted that commits wait for the node meanwhile.
    """

    files: tuple[File, ...] = ()
    anew: bool = False
    agent: bool = False
    may_stall: bool = False

    def undone(self, was: ActualNode) -> NodeUpdate:
        """Return the update that restores a node's previous files.

        Files that the node did not have before are left in place.
        """
        known = (file for file in self.files if file.path in was.files)
        return replace(
            self, files=tuple(replace(f, content=Secret(was.files[f.path])) for f in known)
        )


@dataclass(frozen=True)
class Rollback:
    """What is needed to roll back the restart of one node.

    was: the node's state before the restart.
    node: the node.
    renewal: the update that was applied.
    primary: the primary that the node follows.
    """

    was: ActualNode
    node: Node
    renewal: NodeUpdate
    primary: str


@dataclass(frozen=True)
class Phase:
    """One phase of a long change, planned from the cluster's state just before it runs.

    operation: returns the phase's plan.
    hold: whether the agents are held while the plan runs.
    primary: the primary that a restarted node follows.
    back: how to roll back, if the phase restarts one node.
    undo: plans the rollback of a phase that keeps the containers.
    later: whether the phase can only be planned after the earlier phases have run.
    """

    operation: Operation
    hold: bool = False
    primary: str = ""
    back: Rollback | None = None
    undo: Operation | None = None
    later: bool = False


def rolling_restart_phases(
    state: ClusterState,
    provision: Provision,
    now: Mapping[str, ActualNode],
    due: Mapping[str, NodeUpdate],
) -> tuple[Phase, ...]:
    """Return the phases of a rolling restart of the nodes in `due`.

    The followers restart first. If the primary is among the nodes, a switchover and the restart of
    the old primary follow.

    Raises Refused if there is no primary, or no standby could take over from it.
    """
    primary = require_primary(state, "Nothing was restarted.")
    if state.topology.has_one_node:
        only = state.topology.node(primary.name)
        turn = _node_restart_phase(provision, now[only.name], only, due[only.name], only.name)
        return (replace(turn, operation=partial(_plan_single_node_restart, turn.operation)),)
    first = [n for n in state.topology.nodes if n.name in due and n.name != primary.name]
    turns = [
        _node_restart_phase(provision, now[n.name], n, due[n.name], primary.name) for n in first
    ]
    if primary.name not in due:
        return tuple(turns)
    # A stopped standby qualifies too, because it follows the primary again after its restart.
    restarted = {node.name for node in first}
    standbys = (n for n in state.nodes if n.kind is Kind.DATA and n is not primary)
    allowed = (n for n in standbys if n.name not in state.topology.never_primary)
    candidates = [n for n in allowed if state.streams(n.name) or n.name in restarted]
    if not candidates:
        raise Refused(
            f"Cannot restart the primary, {primary.name}: no streaming standby can take over.",
            next=inv("recovery"),
        )
    chosen = max(candidates, key=lambda n: switchover_rank(state, n))
    candidate, later = chosen.name, not state.streams(chosen.name)
    old = state.topology.node(primary.name)
    return (
        *turns,
        Phase(lambda s: failover(s, candidate), hold=True, later=later),
        _node_restart_phase(provision, now[old.name], old, due[old.name], candidate),
    )


def _plan_single_node_restart(restart: Operation, state: ClusterState) -> Plan:
    """Plan the restart of a single-node cluster.

    A checkpoint shortens the shutdown, and the pooler queues the clients meanwhile.
    """
    name, plan = state.topology.home, restart(state)
    return replace(plan, stages=stages(checkpoint(name), pause_pooler_steps(state), *plan.stages))


def _node_restart_phase(
    provision: Provision, now: ActualNode, node: Node, renewal: NodeUpdate, primary: str
) -> Phase:
    back = Rollback(now, node, renewal, primary) if renewal.files or renewal.anew else None
    return Phase(
        lambda _: plan_node_restart(provision, now, node, renewal, primary),
        # A primary whose agent is not held steps down once it has lost its only follower.
        hold=renewal.may_stall,
        primary=primary,
        back=back,
    )


def needs_every_node(topology: Topology) -> bool:
    """Tell whether commits wait while any follower restarts."""
    return len(topology.nodes) == 2 and bool(topology.acknowledgements)


def plan_node_restart(
    provision: Provision, now: ActualNode, node: Node, renewal: NodeUpdate, primary: str
) -> Plan:
    """Plan to stop a follower of `primary`, update it and start it again.

    Its old container is kept until the node follows again. If an earlier run left the node without
    a container, one is created.

    Raises Refused if commits need every node.
    """
    if needs_every_node(provision.topology) and not renewal.may_stall:
        raise Refused(
            f"With two nodes and SYNCHRONOUS_MODE=on, writes would wait while {node.name} "
            "restarts. Stop the cluster for this change, or add a witness first.",
            next=inv("stop").then(inv("apply")).then(inv("start")),
        )
    old, container = previous_container_name(node.container), node.container
    recreate = renewal.anew or not now.made
    made: tuple[Command, ...] = ()
    if recreate and now.made:
        # An old container remains if an earlier run was interrupted after this node rejoined.
        made = (*((docker.remove(old),) if now.before else ()), docker.rename(container, old))
    if recreate:
        made = (*made, *provision.container(node))
    what = "with its new settings" if renewal.files or recreate else "without changes"
    is_back = is_back_in_service(node.name, provision.topology.names)
    # With the same image, the agent may yet repair what keeps PostgreSQL from starting.
    if now.runs and now.image != now.newest:
        is_back = unless_postgres_fails(is_back, node.name)
    back = Step(
        f"Restart {node.name} {what}",
        node.name,
        is_current_primary(primary)
        if renewal.may_stall
        else has_quorum_without(provision.topology.names, node.name, primary),
        Run(
            (
                *((docker.stop(container, timeout_s=int(HALT_S)),) if now.made else ()),
                *_write_files_commands(provision, now, node, renewal.files),
                *made,
                docker.start(container),
            ),
            again_s=_start_retry_s(provision),
            restarts=True,
        ),
        is_back,
        timeout_s=SINGLE_NODE_RESTART_S if provision.topology.has_one_node else REJOIN_S,
    )
    kept = now.before or (recreate and bool(now.made))
    return Plan(
        back.title,
        stages(back, remove_old_container_step(node, provision.topology.names) if kept else None),
    )


def _start_retry_s(provision: Provision) -> float:
    """Return how many seconds to retry the start of a container.

    A host has an overlay network only while one of its containers is attached. Just after that
    container has stopped, Docker may not find the network for the next one.
    """
    return START_RETRY_S if provision.topology.swarm else 0.0


def remove_old_container_step(node: Node, all_names: tuple[str, ...]) -> Step:
    """Return the step that removes a node's old container once the new one is in use."""
    there = is_back_in_service(node.name, all_names)
    command = docker.remove(previous_container_name(node.container))
    title = f"Remove {node.name}'s old container"
    return Step(title, node.name, there, Run((command,)), there)


def require_same_primary(state: ClusterState, phase: Phase) -> None:
    """Raise Failed if another node has become the primary since this phase was planned."""
    leads = state.primary.name if state.primary else ""
    if phase.primary and leads not in ("", phase.primary):
        raise Failed(
            f"The primary changed from {phase.primary} to {leads} during this operation. The "
            "remaining nodes were not changed.",
            next=AGAIN,
        )


def plan_node_rollback(provision: Provision, rollback: Rollback, now: ActualNode) -> Plan:
    """Plan to restore the previous container and files of a node that failed to rejoin.

    The plan is empty if nothing was changed on the node.

    now: the node's current container and files.
    """
    node, was, alone = rollback.node, rollback.was, provision.topology.has_one_node
    container, old = node.container, previous_container_name(node.container)
    earlier = rollback.renewal.undone(was).files
    files = tuple(file for file in earlier if now.files.get(file.path) != was.files[file.path])
    if now.before:
        gone = (docker.remove(container, force=True),) if now.made else ()
        again: tuple[Command, ...] = (*gone, docker.rename(old, container))
    elif files or not now.runs:
        again = (docker.stop(container, timeout_s=int(HALT_S)),)
    else:
        return Plan(f"Nothing to roll back on {node.name}")
    step = Step(
        f"Roll back the changes on {node.name}",
        node.name,
        always_true() if alone else is_current_primary(rollback.primary),
        Run(
            (*again, *_write_files_commands(provision, was, node, files), docker.start(container)),
            again_s=_start_retry_s(provision),
            restarts=True,
        ),
        is_back_in_service(node.name, (node.name,))
        if alone
        else streams_after_replay(node.name, rollback.primary),
        timeout_s=REJOIN_S,
    )
    return Plan(step.title, stages(step))


def _write_files_commands(
    provision: Provision, now: ActualNode, node: Node, files: tuple[File, ...]
) -> tuple[Command, ...]:
    """Return the commands that write files to a stopped node.

    They run in the node's current image, because the new image may be broken.
    """
    if not files:
        return ()
    able = replace(provision, image=now.image) if now.image else provision
    call = prepare_call((), files, None)
    return (able.helper(node, call.words, call.stdin),)


def is_current_primary(primary: str) -> Condition:
    return Condition(
        f"{primary} is the primary",
        (primary,),
        lambda s: s.primary is not None and s.primary.name == primary,
    )


def has_quorum_without(names: tuple[str, ...], name: str, primary: str) -> Condition:
    """Return the condition that enough nodes other than `name` stream for commits to continue."""

    def test(state: ClusterState) -> bool:
        others = [n.name for n in state.nodes if n.name != name and state.streams(n.name)]
        return (
            is_current_primary(primary).holds(state)
            and len(others) >= state.topology.acknowledgements
        )

    return Condition(f"enough nodes other than {name} are streaming from {primary}", names, test)


Renewal = NodeUpdate  # Its name in earlier releases.


Back = Rollback  # Its name in earlier releases.


Turn = Phase  # Its name in earlier releases.
