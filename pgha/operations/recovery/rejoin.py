"""Plans `recovery`: a node follows again, if needed after a rewind or a new copy.

Does no I/O.
"""

from __future__ import annotations

from dataclasses import replace

from pgha.limits import COPY_S, FOLLOW_S, HALT_S
from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.messages.problem import on_host
from pgha.operations.conditions import Condition, container_runs, has_role, is_primary
from pgha.operations.last_primary import has_last_primary
from pgha.operations.plan import Plan, Shortfall, Stage, Step, stages, verb
from pgha.operations.primary import possible_primaries, require_not_superseded, require_primary
from pgha.operations.steps import (
    can_follow,
    confirm_if_possible,
    fence_immediately,
    fence_replaced_primary,
    first_copy,
    follow,
    mark_initialized,
    may_be_a_primary,
    repair_replication_step,
    route_pgpool,
    start_container,
)
from pgha.operations.wal_retention import TITLE, RetentionLimits, retention_steps
from pgha.protocol import verbs
from pgha.protocol.report import Role, WalFault
from pgha.settings.topology import Kind
from pgha.status import connectivity
from pgha.status.drains import drained_nodes, without_drained
from pgha.status.health import corruption_repair_advice, has_corrupt_data
from pgha.status.reverted_data import describe_reverted_data
from pgha.status.state import ClusterState, ContainerStatus, NodeState

# A follower in one of these replication states needs no recovery: it catches up on its own.
CONNECTED_STATES = ("streaming", "catchup")


def recovery(
    state: ClusterState,
    node: str | None = None,
    *,
    force: bool = False,
    lost: frozenset[str] = frozenset(),
    limits: RetentionLimits | None = None,
) -> Plan:
    """Plan the return of nodes as followers of the primary; an empty plan if none needs it.

    node: the node to recover; None for every node that needs it.
    force: take a full new copy with pg_basebackup, and move the old data aside.
    lost: the nodes whose directories are missing. `plan_replacement` rebuilds such a node.
    limits: how much WAL every node is to retain.

    Raises Refused if there is no primary to follow, or `node` is unreachable. If the primary's disk
    was reverted and other nodes have more WAL, `node` and `force` are required, because following
    would discard data that only those nodes have.
    """
    out, state = drained_nodes(state), without_drained(state)
    primary = primary_to_follow(state)
    older = describe_reverted_data(state, primary)
    if older and not (force and node):
        raise Refused(
            f"{older} Resyncing other nodes from {primary.name} would discard their newer data.",
            next=inv("failover"),
        )
    if node == primary.name:
        raise Refused(
            f"{node} is the primary. Specify another node to recover.", next=inv("status")
        )
    wanted = [state.node(node)] if node else [n for n in state.nodes if n.name != primary.name]
    wanted = [n for n in wanted if n.name not in out]
    needy = [n for n in wanted if _needs_recovery(state, n) or (force and node == n.name)]
    away = [n for n in needy if n.name in lost or not _is_running_or_stopped(n)]
    joining = [n for n in needy if n not in away]
    steering = pgpool_routing_steps(state, primary.name, joining)
    first = repair_replication_step(primary)
    kept_by = retention_steps(state, limits) if limits and not node else ()
    has_work = joining or steering or first or kept_by
    left = tuple(
        Shortfall(_missing_directories_message(n), _rebuild_command(n))
        if n.name in lost
        else Shortfall(_unreachable_message(n), _remedy_for_unreachable(state, n))
        for n in away
    )
    if left and (node or not has_work):
        raise Refused(left[0].message, next=left[0].next)
    if not has_work and state.topology.has_one_node:
        return Plan(f"{primary.name} is the only node, and it is running. Nothing to recover.")
    if not has_work:
        who = node or f"Every node{' that is not drained' if out else ''}"
        return Plan(f"{who} is replicating from {primary.name}. Nothing to recover.")
    return Plan(
        _plan_title(joining, primary.name)
        if joining or steering
        else first.title
        if first
        else TITLE,
        stages(
            first,
            kept_by,
            *_rejoin_stages(state, primary, joining, force),
            steering,
            tuple(mark_initialized(n.name) for n in joining if state.half_replaced(n.name)),
        ),
        loses=f"Acknowledged writes may be lost: {older}" if older else "",
        notes=tuple(
            missing_directories_note(n) if n.name in lost else _unreachable_message(n) for n in away
        ),
        shortfalls=left,
    )


def _rejoin_stages(
    state: ClusterState, primary: NodeState, joining: list[NodeState], force: bool
) -> tuple[Stage, ...]:
    """Return the stages that turn each joining node into a follower and voter of the primary."""
    term = primary.timeline or 0
    topology = state.topology
    data = [n for n in joining if n.kind is Kind.DATA]
    # Without `force`, never overwrite data that could not be inspected. A node with a slow disk is
    # rewound if necessary, and a stopped node that could not be read is made to follow. The verb
    # `follow` refuses if its WAL has diverged.
    copied = [n for n in data if force or _is_certainly_empty(n)]
    if copied and has_corrupt_data(primary):
        raise Refused(
            f"Cannot rebuild {copied[0].name} from the primary: {primary.name} has corrupt pages.",
            next=corruption_repair_advice(state, primary),
        )
    read = [n for n in data if n.report is not None and n not in copied]
    rewound = [n for n in read if not can_follow(n, primary)]
    # A slot that has lost its WAL is recreated before the node requests WAL. A node that is not a
    # voter yet becomes one last, because commits would wait for it during its whole copy.
    slots = [n for n in joining if not has_valid_slot(state, n.name)]
    non_voters = [n for n in joining if not is_voter(state, n.name)]
    # Fence these first: each of their requests for WAL would move their new slot backwards.
    stranded = [n for n in copied if n in slots and _is_stalled_standby(state, n)]
    return stages(
        tuple(start_container(topology, n.name) for n in joining if not n.running),
        tuple(fence_replaced_primary(n.name, primary.name) for n in data if may_be_a_primary(n)),
        tuple(fence_immediately(n.name, "it needs a new copy") for n in stranded),
        tuple(_check_rewind_step(n.name, primary.name, term) for n in rewound),
        tuple(_rewind_step(n.name, primary.name, term) for n in rewound),
        *(retain_wal_step(state, n.name) for n in slots),
        tuple(recopy_step(n, primary.name, term) for n in copied),
        tuple(_follow_step(n, primary.name, term) for n in joining),
        confirm_if_possible(state, primary, (n.name for n in joining)),
        *(add_voter_step(state, n.name) for n in non_voters),
    )


def primary_to_follow(state: ClusterState) -> NodeState:
    """Return the primary to follow, ignoring superseded primaries on older timelines.

    Raises Refused if there is none.
    """
    require_not_superseded(state)
    if state.primary is not None:
        return state.primary
    primaries = state.having(Role.PRIMARY)
    if primaries:
        names = " and ".join(n.name for n in primaries)
        raise Refused(f"Split brain: {names} are both running as primaries.", next=inv("status"))
    if connectivity.primary_reported_by_agents(state) is None and not possible_primaries(state):
        next_command = inv("start") if has_last_primary(state) else inv("failover")
        raise Refused("There is no primary for the other nodes to rejoin.", next=next_command)
    return require_primary(state, "No node was recovered.")


def _plan_title(nodes: list[NodeState], primary: str) -> str:
    if not nodes:
        return f"Point every Pgpool-II to the primary, {primary}"
    names = " and ".join(n.name for n in nodes)
    return f"Rejoin {names} as {'a replica' if len(nodes) == 1 else 'replicas'} of {primary}"


def _needs_recovery(state: ClusterState, node: NodeState) -> bool:
    follower = state.follower(node.name)
    connected = follower is not None and follower.state in CONNECTED_STATES
    if not (connected and node.role in (Role.STANDBY, Role.WITNESS)):
        return True
    if state.half_replaced(node.name) or _has_damaged_wal(node):
        return True
    return not (has_valid_slot(state, node.name) and is_voter(state, node.name))


def _has_damaged_wal(node: NodeState) -> bool:
    wal = node.report.wal if node.report else None
    return wal is not None and wal.fault == WalFault.FILES


def _follow_step(node: NodeState, primary: str, term: int) -> Step:
    """Return the step that makes the node follow; a witness with damaged WAL starts afresh."""
    name, step = node.name, follow(node.name, primary, term, replays=True)
    if not _has_damaged_wal(node):
        return step
    reads = Condition(f"{name} can read its WAL", (name,), lambda s: _can_read_wal(s.node(name)))
    return replace(
        step,
        title=f"Move {name}'s unreadable WAL aside and replicate from {primary}",
        action=verb(verbs.Follow(primary, term, anew=True), FOLLOW_S),
        ensures=step.ensures & reads,
    )


def _can_read_wal(node: NodeState) -> bool:
    wal = node.report.wal if node.report else None
    return wal is not None and wal.lsn is not None and not wal.unreadable


def _is_stalled_standby(state: ClusterState, node: NodeState) -> bool:
    """Tell whether the node is a running standby that is not streaming.

    A streaming standby keeps running during its copy, since commits may wait for it.
    """
    follower = state.follower(node.name)
    return node.role is Role.STANDBY and (follower is None or follower.state != "streaming")


def _is_certainly_empty(node: NodeState) -> bool:
    return node.report is not None and not node.has_data and not node.report.busy


def _is_running_or_stopped(node: NodeState) -> bool:
    return node.answers or node.container is ContainerStatus.STOPPED


def missing_directories_note(node: NodeState) -> str:
    """Return the note for a node whose directories are missing, with the command to rebuild it."""
    return f"{_missing_directories_message(node)} Next: {_rebuild_command(node)}"


def _missing_directories_message(node: NodeState) -> str:
    return f"Some or all of the directories of {on_host(node.name, node.host)} are missing."


def _rebuild_command(node: NodeState) -> str:
    return inv("recovery", node=node.name, force=True)


def _unreachable_message(node: NodeState) -> str:
    if node.container is ContainerStatus.MISSING:
        return f"{node.name} has no container on host {node.host}. Run `inv start` to recreate it."
    if node.container is ContainerStatus.PAUSED:
        return f"{node.name}'s container is paused on host {node.host}. Unpause it first."
    return f"{node.name} is unreachable: {node.error or 'no response'}"


def _remedy_for_unreachable(state: ClusterState, node: NodeState) -> str:
    """Return the command to suggest for an unreachable node.

    No pgha command can reach a container that runs but does not respond, so suggest Docker's.
    """
    container = state.topology.node(node.name).container
    if node.container is ContainerStatus.MISSING:
        return inv("start")
    return node.typed(f"docker restart {container}") if node.running else inv("status")


def _check_rewind_step(name: str, primary: str, term: int) -> Step:
    """Return the step that runs `pg_rewind --dry-run` before the node's data is touched."""
    return Step(
        f"Check that pg_rewind can resync {name} with {primary}",
        name,
        container_runs(name) & is_primary(primary, term),
        verb(verbs.Rewind(primary, check=True), COPY_S),
        container_runs(name),
    )


def _rewind_step(name: str, primary: str, term: int) -> Step:
    return Step(
        f"Resync {name} with {primary} using pg_rewind",
        name,
        container_runs(name) & is_primary(primary, term),
        verb(verbs.Rewind(primary), COPY_S),
        _stopped_or_standby(name),
    )


def recopy_step(node: NodeState, primary: str, term: int) -> Step:
    return replace(
        first_copy(node.name, primary, term),
        title=f"Copy {primary}'s data to {node.name}, moving its old data aside",
        ensures=_stopped_or_standby(node.name),
        timeout_s=HALT_S,
    )


def _stopped_or_standby(name: str) -> Condition:
    return has_role(name, Role.FENCED, Role.DOWN, Role.STANDBY)


def has_valid_slot(state: ClusterState, name: str) -> bool:
    """Tell whether the primary has a valid slot that retains the WAL which `name` needs."""
    report = state.primary.report if state.primary else None
    if report is None or report.postgres is None:
        return False
    slot = state.topology.node(name).slot
    return any(s.name == slot and s.wal_status != "lost" for s in report.postgres.slots)


def is_voter(state: ClusterState, name: str) -> bool:
    """Tell whether the primary has `name` as a voter; all nodes are, unless it was forced."""
    report = state.primary.report if state.primary else None
    return report is not None and (not report.assignment.voters or name in report.assignment.voters)


def retain_wal_step(state: ClusterState, name: str) -> Step:
    """Return the step that gives `name` a slot on the primary, without changing its vote."""
    primary = state.primary.name if state.primary else ""
    return Step(
        f"Retain WAL for {name} on {primary}",
        primary,
        has_role(primary, Role.PRIMARY),
        verb(verbs.Admit(name, voice=is_voter(state, name))),
        Condition(f"{primary} keeps WAL for {name}", (primary,), lambda s: has_valid_slot(s, name)),
    )


def add_voter_step(state: ClusterState, name: str) -> Step:
    primary = state.primary.name if state.primary else ""
    return Step(
        f"Add {name} to the quorum, and retain WAL for it on {primary}",
        primary,
        has_role(primary, Role.PRIMARY),
        verb(verbs.Admit(name)),
        Condition(
            f"{primary} keeps WAL for {name} and includes it in the quorum",
            (primary,),
            lambda s: has_valid_slot(s, name) and is_voter(s, name),
        ),
    )


def pgpool_routing_steps(
    state: ClusterState, primary: str, joining: list[NodeState]
) -> tuple[Step, ...]:
    """Return steps that route each Pgpool-II to the primary, with the streaming nodes attached.

    They cover the responding nodes and those that are joining.
    """
    up = state.to_attach(primary, (*state.attached, *(n.name for n in joining)))
    names = [n.name for n in state.nodes if n.answers or n in joining]
    made = [route_pgpool(name, primary, up) for name in names]
    back = {n.name for n in joining}
    return tuple(s for s in made if s.node in back or not s.ensures.holds(state))
