"""Plans the restarts of an update from `apply`'s rolling restart, forwards and back.

In both directions, the image's name already refers to the image that the nodes are to get.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace
from functools import partial

from pgha.limits import CATCH_UP_S, PROMOTE_S
from pgha.operations.apply.rolling import (
    NodeUpdate,
    Phase,
    needs_every_node,
    plan_node_restart,
    remove_old_container_step,
    rolling_restart_phases,
)
from pgha.operations.conditions import Condition, always_true, unless_postgres_fails
from pgha.operations.failover.switchover import failover, switchover_rank
from pgha.operations.plan import Plan, Step, stages, step_on_running_node, verb
from pgha.operations.primary import require_primary
from pgha.protocol import verbs
from pgha.protocol.topology import Kind
from pgha.provision.actual import ActualNode
from pgha.provision.container import Provision
from pgha.status.state import ClusterState

Nodes = Mapping[str, ActualNode]


def outdated(now: Nodes) -> list[str]:
    return [name for name, each in now.items() if each.image != each.newest]


def _replacement(provision: Provision) -> NodeUpdate:
    return NodeUpdate(anew=True, may_stall=needs_every_node(provision.topology))


def _rolling(
    state: ClusterState, provision: Provision, now: Nodes, names: Collection[str]
) -> tuple[Phase, ...]:
    due = dict.fromkeys(names, _replacement(provision))
    return rolling_restart_phases(state, provision, now, due) if due else ()


def followers(state: ClusterState, provision: Provision, now: Nodes) -> tuple[Phase, ...]:
    """Return the restarts before the switchover; none after it, so that the old primary is kept."""
    primary, due = require_primary(state).name, outdated(now)
    return _rolling(state, provision, now, {*due} - {primary}) if primary in due else ()


def switch(state: ClusterState, provision: Provision, now: Nodes) -> tuple[Phase, ...]:
    """Return the phase after which the primary has the new image, unless it has."""
    primary, due = require_primary(state).name, outdated(now)
    if primary not in due:
        return ()
    if state.topology.has_one_node:
        return _rolling(state, provision, now, due)
    return (Phase(lambda s: failover(s, successor(s, due)), hold=True),)


def plan_rest_of_switchover(state: ClusterState) -> Plan:
    """Plan what an interrupted switchover has left; nothing if the nodes have finished it."""
    return failover(state, state.primary.name if state.primary and not state.overtaken else None)


def successor(state: ClusterState, excluded: Collection[str]) -> str | None:
    """Return the best standby that may take over and is not among these; None if there is none."""
    able = (
        node
        for node in state.nodes
        if node.kind is Kind.DATA
        and node is not state.primary
        and node.name not in (*excluded, *state.topology.never_primary)
    )
    best = max(able, key=partial(switchover_rank, state), default=None)
    return best.name if best else None


def remaining(state: ClusterState, provision: Provision, now: Nodes) -> tuple[Phase, ...]:
    """Return the phases that give every node the image, and remove leftover containers."""
    due, topology = outdated(now), provision.topology
    left = (topology.node(name) for name, each in now.items() if each.before and name not in due)
    removals = tuple(remove_old_container_step(each, topology.names) for each in left)
    tidy = Phase(lambda _: Plan("Remove old containers", stages(removals)))
    return (*[tidy] * bool(removals), *_rolling(state, provision, now, due))


def plan_repair(
    state: ClusterState, provision: Provision, now: Nodes, name: str, *, recreate: bool
) -> Plan:
    """Plan the restart of a node that is out of service. That needs neither primary nor quorum.

    recreate: replace its container if that has another image.
    """
    update = replace(_replacement(provision), anew=recreate and name in outdated(now))
    plan = plan_node_restart(provision, now[name], provision.topology.node(name), update, name)
    (restart,), *_ = plan.stages
    # Without a primary, a node may need another one back before it can serve.
    ensures = restart.ensures if state.primary or len(now) == 1 else always_true()
    return replace(plan, stages=stages(replace(restart, needs=always_true(), ensures=ensures)))


def out_of_service(state: ClusterState, now: Nodes, *, recreate: bool) -> list[str]:
    """Return the stopped nodes; with `recreate` also the failing ones that have another image."""

    def fails(name: str) -> bool:
        return state.node(name) is not state.primary and not state.streams(name)

    return [
        n for n, e in now.items() if not e.runs or (recreate and n in outdated(now) and fails(n))
    ]


def plan_replay_test(state: ClusterState, names: Collection[str]) -> Plan:
    """Plan the wait until these standbys have replayed all that the primary has written by now.

    A standby that streams may still hang or crash in replay.
    """
    target = require_primary(state).position or 0
    standbys = (n.name for n in state.nodes if n.kind is Kind.DATA and n is not state.primary)
    return Plan(
        "Test the replay", stages(tuple(_replay(n, target) for n in standbys if n in names))
    )


def _replay(name: str, target: int) -> Step:
    def replayed(state: ClusterState) -> int:
        postgres = state.node(name).postgres
        return (postgres.replay_lsn if postgres else None) or 0

    words = f"{name} replays the primary's WAL with the new image"
    done = Condition(words, (name,), lambda s: replayed(s) >= target, progress=replayed)
    action = verb(verbs.Replay(), PROMOTE_S)
    step = step_on_running_node(
        f"Replay on {name}", name, action, unless_postgres_fails(done, name)
    )
    return replace(step, timeout_s=CATCH_UP_S)
