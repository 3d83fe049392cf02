"""Steps that several operations share, such as `follow` and `vote`.

Does no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import reduce
from operator import and_

from pgha.commands import docker
from pgha.commands.docker import start
from pgha.commands.lsn import is_prefix_of_history
from pgha.limits import (
    CONFIRM_S,
    COPY_S,
    FENCE_S,
    FOLLOW_S,
    PROMOTE_S,
    ROUTE_S,
    START_RETRY_S,
    START_S,
    VOTE_S,
)
from pgha.operations.conditions import (
    Condition,
    always_true,
    container_runs,
    gate_is_open,
    has_data,
    has_reached_term,
    has_role,
    is_primary,
    pgpool_routes_to,
    receives_heartbeats,
    report_satisfies,
    streams_after_replay,
    streams_from,
)
from pgha.operations.plan import (
    Run,
    Stage,
    Step,
    stages,
    step_on_running_node,
    unchecked_step,
    urgent,
    verb,
)
from pgha.protocol import verbs
from pgha.protocol.report import Role
from pgha.provision.container import Provision
from pgha.settings.topology import Kind, Node, Topology
from pgha.status.drains import drained_nodes
from pgha.status.state import ClusterState, ContainerStatus, NodeState


def start_container(topology: Topology, name: str, ensures: Condition | None = None) -> Step:
    """Return the step that starts a stopped container, which then resumes its assigned role."""
    again_s = START_RETRY_S if topology.swarm else 0.0
    return Step(
        f"Start {name}'s container",
        name,
        always_true(),
        Run((start(topology.node(name).container),), again_s=again_s, restarts=True),
        ensures or container_runs(name),
        timeout_s=START_S,
    )


def may_be_a_primary(node: NodeState) -> bool:
    """Tell whether the node runs a PostgreSQL that is not in recovery, and must be fenced."""
    postgres = node.postgres
    return node.answers and postgres is not None and postgres.running and not postgres.in_recovery


def fence_replaced_primary(name: str, primary: str) -> Step:
    """Return the step that fences a primary which `primary` replaces, without a checkpoint.

    The old primary has no majority any more, so there is no reason to wait for one.
    """
    reason = f"replaced by {primary}" if name != primary else "it is being re-elected"
    return fence_immediately(name, reason)


def fence_immediately(name: str, reason: str) -> Step:
    """Return the step that fences a node immediately, without a checkpoint."""
    action, fenced = verbs.Fence(reason=reason, checkpoint_s=0), has_role(name, Role.FENCED)
    title = f"Stop and demote {name}"
    return urgent(step_on_running_node(title, name, verb(action, FENCE_S), fenced))


def checkpoint(name: str) -> Step:
    return step_on_running_node(
        f"Checkpoint {name}", name, verb(verbs.Checkpoint(), FENCE_S), always_true()
    )


def serve(name: str, term: int, title: str = "") -> Step:
    title = title or f"Start {name} as the primary"
    return step_on_running_node(
        title, name, verb(verbs.Serve(term), PROMOTE_S), is_primary(name, term)
    )


def vote(name: str, term: int, candidate: str) -> Step:
    return step_on_running_node(
        f"Request {name}'s vote to make {candidate} the primary",
        name,
        verb(verbs.Vote(term, candidate), VOTE_S),
        has_reached_term(name, term),
    )


def follow(
    name: str, primary: str, term: int, needs: Condition | None = None, *, replays: bool = False
) -> Step:
    """Return the step that makes `name` receive WAL from `primary` and acknowledge it.

    The verb refuses if the node's WAL is not a prefix of the primary's history, because PostgreSQL
    counts acknowledgements by LSN, not by timeline.

    replays: the verb ends while the node still replays its WAL, and the postcondition waits for the
        rest. So the node's agent can act meanwhile.
    """
    return Step(
        f"Start replication from {primary} to {name}",
        name,
        needs or is_primary(primary, term),
        replace(verb(verbs.Follow(primary, term, replays=replays), FOLLOW_S), patient=not replays),
        streams_after_replay(name, primary) if replays else streams_from(name, primary),
        timeout_s=FOLLOW_S,
    )


def confirm(name: str, term: int) -> Step:
    """Return the step that opens the primary's gate once a majority has a commit of its term."""
    return Step(
        f"Accept connections on {name}",
        name,
        is_primary(name, term),
        verb(verbs.Confirm(term, wait_s=CONFIRM_S), CONFIRM_S + 10.0),
        gate_is_open(name, term),
    )


def confirm_if_possible(
    state: ClusterState, primary: NodeState, joining: Iterable[str]
) -> Step | None:
    """Return the `confirm` step if the gate is closed and the primary will have a majority.

    The nodes in `joining` count towards it. Without a majority, return None: the primary's agent
    opens the gate once there is one.
    """
    step, coming = confirm(primary.name, primary.timeline or 0), set(joining)
    assigned_voters = primary.report.assignment.voters if primary.report else ()
    voters = assigned_voters or state.topology.names
    there = [v for v in voters if v != primary.name and (state.streams(v) or v in coming)]
    enough = not state.topology.quorum_commit or len(there) >= len(voters) // 2
    return step if enough and not step.ensures.holds(state) else None


def repair_replication_step(primary: NodeState) -> Step | None:
    """Return the step that repairs the replication role and the database `postgres`, or None.

    A user may have changed them. Without them no node can follow the primary, so this step comes
    first and waits for no follower.
    """
    if primary.postgres is None or not primary.postgres.faults:
        return None
    name = primary.name
    words = f"{name} is ready for replication"
    return Step(
        f"Repair the replication role's access on {name}",
        name,
        has_role(name, Role.PRIMARY),
        verb(verbs.PutRight()),
        report_satisfies(words, name, lambda r: r.postgres is not None and not r.postgres.faults),
    )


def stop_pgpool(name: str) -> Step:
    """Return the step that stops Pgpool-II while there is no primary.

    Handling reconnecting clients would take CPU time from the promotion. If no `route_pgpool` step
    follows, the node's agent starts Pgpool-II again.
    """
    step = unchecked_step(f"Stop Pgpool-II on {name}", name, verb(verbs.Close(), ROUTE_S))
    return replace(step, may_fail=True)


def suspend_pgpool(name: str) -> Step:
    """Return the step that makes new connections wait at Pgpool-II until `route_pgpool`.

    If no such step follows, the node's agent resumes or stops Pgpool-II.
    """
    title = f"Queue new connections at Pgpool-II on {name}"
    return replace(
        unchecked_step(title, name, verb(verbs.Close(queue=True), ROUTE_S)), may_fail=True
    )


def route_pgpool(
    name: str, primary: str, up: Iterable[str], needs: Condition | None = None
) -> Step:
    """Return the step that routes Pgpool-II on `name` to `primary`, with exactly `up` attached."""
    attached = tuple(up)
    return Step(
        f"Point Pgpool-II on {name} to {primary}",
        name,
        needs or container_runs(name) & has_role(primary, Role.PRIMARY),
        verb(verbs.Steer(primary, up=attached), ROUTE_S),
        pgpool_routes_to(name, primary, attached),
    )


def stages_after_promotion(
    new: str,
    term: int,
    *,
    quick: Sequence[str],
    slow: Sequence[str],
    pgpools: Sequence[str],
    up: tuple[str, ...],
    awaited: int,
    pooled: bool = False,
    queued: bool = False,
) -> tuple[Stage, ...]:
    """Return the stages that follow the promotion of the node `new`.

    Writes on the new primary wait for a quorum of followers. So the quickest nodes follow first,
    while every Pgpool-II is routed to the new primary: a witness takes a tenth of a second. The
    slow nodes follow after the gate is open, so that clients do not wait for them, unless the
    quorum needs them.

    quick: the nodes that can follow at once.
    slow: the nodes whose PostgreSQL has to start first.
    pgpools: the nodes whose Pgpool-II to route.
    up: the nodes that every Pgpool-II has attached in the end.
    awaited: how many followers a commit waits for.
    pooled: clients wait at a pooler or proxy and need no Pgpool-II, whose restarts would take CPU
        time from the first follower.
    queued: connections wait at every Pgpool-II. It is routed only after the gate is open, because
        PostgreSQL would reject them until then.
    """
    promoted = is_primary(new, term)
    opening = tuple(route_pgpool(name, new, (new,), needs=promoted) for name in pgpools)
    enough = quick and len(quick) >= awaited
    first = tuple(urgent(follow(n, new, term)) for n in (quick if enough else (*quick, *slow)))
    second = tuple(follow(name, new, term) for name in (slow if enough else ()))
    attach = tuple(_attach_step(name, new, up) for name in pgpools) if up != (new,) else ()
    if queued:
        early, let_in = _defer_verification(confirm(new, term), first)
        return stages(early, let_in, opening, second, attach)
    if pooled:
        early, let_in = _defer_verification(confirm(new, term), first)
        return stages(early, (let_in, *opening), second, attach)
    return stages((*first, *opening), confirm(new, term), second, attach)


def _defer_verification(later: Step, follows: Stage) -> tuple[Stage, Step]:
    """Move the postconditions of the `follows` steps to the step `later`, and return both.

    `later` runs on the primary, whose reply already reports its followers. A separate observation
    would keep clients waiting longer.
    """
    ensures = reduce(and_, (step.ensures for step in follows), later.ensures)
    early = tuple(replace(step, ensures=always_true()) for step in follows)
    return early, replace(later, ensures=ensures, timeout_s=FOLLOW_S)


def _attach_step(name: str, primary: str, up: tuple[str, ...]) -> Step:
    return replace(
        route_pgpool(name, primary, up), title=f"Attach {' and '.join(up)} to Pgpool-II on {name}"
    )


def can_follow(node: NodeState, primary: NodeState) -> bool:
    """Tell whether all WAL that `node` has on disk is a known prefix of the primary's history."""
    if node.kind is Kind.WITNESS:
        # A witness has no database that could diverge; `follow` moves unusable segments aside.
        return True
    report = primary.report
    if node.report is None or report is None or report.postgres is None:
        return False
    term = report.postgres.timeline
    if term is None or node.timeline is None:
        return False
    if _follows_already(node, primary.name, term):
        return True
    end = _end_of_wal(node)
    if end is None:
        return False
    if node.timeline == term and node.role is not Role.STANDBY:
        # The node is on the primary's timeline, although it was never assigned to follow it.
        return report.postgres.lsn is not None and end <= report.postgres.lsn
    return is_prefix_of_history(node.timeline, end, report.postgres.history, term)


def _end_of_wal(node: NodeState) -> int | None:
    """Return the LSN at which the node's WAL ends, or None if that is uncertain.

    A standby that voted while it was running may have fetched more WAL since.
    """
    report = node.report
    at_rest = report is not None and not (report.postgres and report.postgres.running)
    if report is not None and at_rest and report.assignment.role is Role.STANDBY:
        return report.data.position if report.data else None
    return node.position


def _follows_already(node: NodeState, primary: str, term: int) -> bool:
    """Tell whether the node is already assigned to follow `primary` in `term`.

    The verb `follow` then verified that its WAL is a prefix of that primary's history, and the node
    has received WAL from no other node since.
    """
    assignment = node.report.assignment if node.report else None
    return (
        assignment is not None
        and assignment.role is Role.STANDBY
        and (assignment.upstream, assignment.term) == (primary, term)
    )


def was_following(node: NodeState, primary: NodeState) -> bool:
    """Tell whether `node` followed `primary` in its current term, and so can simply resume.

    Unlike `can_follow`, this does not need the history, which a stopped primary cannot report.
    """
    if node.kind is Kind.WITNESS:
        return True
    return primary.timeline is not None and _follows_already(node, primary.name, primary.timeline)


def not_replicating_notes(state: ClusterState, settled: Iterable[str]) -> tuple[str, ...]:
    """Return a note for each node that is neither in `settled` nor drained."""
    done = set(settled) | set(drained_nodes(state))
    left = [name for name in state.topology.names if name not in done]
    return tuple(
        f"{name} is not replicating yet. Recover it with `inv recovery --node {name}`."
        for name in left
    )


def in_topology_order(names: Iterable[str], state: ClusterState) -> tuple[str, ...]:
    """Return the names in the topology's order, without duplicates."""
    wanted = set(names)
    return tuple(node.name for node in state.topology.nodes if node.name in wanted)


def first_copy(name: str, primary: str, term: int) -> Step:
    """Return the step that copies the primary's data to a node that has none yet."""
    return Step(
        f"Copy {primary}'s data to {name}",
        name,
        container_runs(name) & is_primary(primary, term),
        verb(verbs.Copy(primary), COPY_S),
        has_data(name),
    )


def mark_initialized(name: str) -> Step:
    """Return the step that marks a node as initialized, after which `init` needs -f."""
    return step_on_running_node(
        f"Mark {name} as initialized", name, verb(verbs.Complete()), always_true()
    )


def create_container(provision: Provision, node: Node, *, instead: bool = False) -> Step:
    """Return the step that creates the node's container on its existing volumes.

    instead: first remove an existing container that is stopped and unusable.
    """
    absent = ContainerStatus.MISSING, ContainerStatus.UNKNOWN
    return Step(
        f"Create {node.name}'s container",
        node.name,
        always_true(),
        Run((*((docker.remove(node.container),) if instead else ()), *provision.container(node))),
        Condition(
            f"{node.name}'s container exists",
            (node.name,),
            lambda s: s.node(node.name).container not in absent,
        ),
    )


def create_and_start_container(provision: Provision, node: Node, others: tuple[str, ...]) -> Step:
    """Return the step that creates and starts the node's container.

    others: the nodes whose heartbeats it must receive if there are several hosts. So blocked
        traffic between hosts is reported now, and not by the first copy.
    """
    topology, up = provision.topology, container_runs(node.name)
    if topology.swarm:
        up &= receives_heartbeats(node.name, others)
    # A host that has just joined its Swarm may not know the networks yet.
    again_s = START_RETRY_S if topology.swarm else 0.0
    return Step(
        f"Create and start {node.name}'s container",
        node.name,
        always_true(),
        # An interrupted run may have left a container, to which pgha is still connected.
        Run(
            (*provision.container(node), docker.start(node.container)),
            again_s=again_s,
            restarts=True,
        ),
        up,
    )
