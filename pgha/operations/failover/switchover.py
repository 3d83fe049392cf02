"""Plans `failover` and `failback` as a switchover, a graceful move of a running primary.

If the primary is lost, the module `promotion` plans instead. Does no I/O.
"""

from __future__ import annotations

from dataclasses import replace

from pgha.limits import FENCE_S, PROMOTE_S
from pgha.messages.advice import AGAIN, inv
from pgha.messages.errors import Refused
from pgha.operations.conditions import (
    Condition,
    fenced_at_known_lsn,
    has_role,
    is_primary,
    streams_from,
)
from pgha.operations.effects import SLOTS_WITHOUT_FAILOVER, Impact
from pgha.operations.failover.promotion import never_primary_refusal, plan_promotion
from pgha.operations.membership import require_undrained
from pgha.operations.plan import (
    Plan,
    PositionOf,
    Stage,
    Step,
    stages,
    step_on_running_node,
    urgent,
    verb,
    verb_at,
)
from pgha.operations.poolers import pause_pooler_steps
from pgha.operations.primary import timeout_message
from pgha.operations.steps import (
    can_follow,
    checkpoint,
    confirm_if_possible,
    follow,
    in_topology_order,
    not_replicating_notes,
    repair_replication_step,
    route_pgpool,
    stages_after_promotion,
    stop_pgpool,
    suspend_pgpool,
    vote,
)
from pgha.protocol import old_images, verbs
from pgha.protocol.contents import describe_missing_files
from pgha.protocol.report import Role, Symptom
from pgha.settings.topology import Kind
from pgha.status.connectivity import missing_heartbeats
from pgha.status.database import free_slots_problem
from pgha.status.drains import without_drained
from pgha.status.health import missing_files
from pgha.status.lag import receive_lag, replay_lag
from pgha.status.outcomes import (
    able_standbys,
    failing_primary,
    slow_primary_problems,
    unreachable_network,
)
from pgha.status.problems import quorum_shortage
from pgha.status.reverted_data import describe_reverted_data
from pgha.status.state import LOCKED_OUT_REMEDY, ClusterState, NodeState
from pgha.status.wal_holes import known_holes
from pgha.time_scale import scaled

# The most that the candidate may lag. A fast shutdown waits until every standby has all the WAL,
# and a promotion until the WAL is replayed, so any lag becomes downtime for clients.
MAX_SWITCHOVER_LAG_S = 2.0
# How long the candidate may take to replay its WAL, once the sessions that block it are terminated.
REPLAY_S = scaled(10.0)
# The most WAL that a standby without a stream may lack, if writes would stop only for its sake.
MAX_FETCH_BYTES = 256 * 1024 * 1024


def failover(
    state: ClusterState, to: str | None = None, *, force: bool = False, elects: bool = False
) -> Plan:
    """Plan the move of the primary to the standby `to`.

    If `to` is the primary already, return the remaining steps of an interrupted switchover, or else
    an empty plan.

    to: the new primary; None chooses by PREFER, then by the amount of WAL.
    force: proceed even without a majority. The plan then reports which writes may be lost.
    elects: if writes flow but no standby streams, hold an election instead of refusing.

    Raises Refused if no node may be promoted.
    """
    _require_promotable(state, to, force)
    to = to or _node_just_promoted(state)
    state = _participating_nodes(state)
    _require_at_most_one_primary(state)
    primary = state.primary
    if primary is None:
        return _plan_without_primary(state, to, force)
    if state.overtaken:  # An election has begun, but the old primary is still running.
        return plan_promotion(state, to, force)
    if reverted := describe_reverted_data(state, primary):
        return _plan_after_reverted_disk(state, to, force, reverted)
    if successor := _successor_by_election(state, primary, to):  # It cannot commit or hand over.
        return plan_promotion(state, successor, force)
    may_stay = to in (None, primary.name)
    if may_stay and force and quorum_shortage(state) is not None:
        return _plan_reelection(state, primary)
    if may_stay and (unfinished := _plan_unfinished_switchover(state, primary)).stages:
        return unfinished
    if to == primary.name:
        return Plan(f"{to} is already the primary.")
    return _plan_move_to_standby(state, primary, to, force=force, elects=elects)


def _node_just_promoted(state: ClusterState) -> str | None:
    """Return the node whose promotion this command has waited for, unless that has failed."""
    if not state.promoted or known_holes(state):
        return None
    return (
        state.promoted if state.node(state.promoted).role in (Role.PRIMARY, Role.STANDBY) else None
    )


def _require_promotable(state: ClusterState, to: str | None, force: bool) -> None:
    """Raise Refused if `to` may not become the primary, or if no node can be promoted at all."""
    if to is not None and state.node(to).kind is Kind.WITNESS:
        raise Refused(f"{to} cannot be promoted: a witness has no database.", next=inv("status"))
    if to in state.topology.never_primary and not force and state.node(to) is not state.primary:
        raise never_primary_refusal(to)
    _require_database_access(state)
    if to is not None and state.primary is not None:
        require_undrained(state, to)


def _participating_nodes(state: ClusterState) -> ClusterState:
    """Return the state of the nodes that take part in the move.

    An election may need a drained node's vote, but a switchover does not involve drained nodes.
    """
    return state if state.primary is None or state.overtaken else without_drained(state)


def _require_at_most_one_primary(state: ClusterState) -> None:
    """Raise Refused in a split brain, or if a replaced primary is still running."""
    primaries, primary = state.having(Role.PRIMARY), state.primary
    if primary is None and primaries:
        names = " and ".join(n.name for n in primaries)
        raise Refused(
            f"Cannot switch over: {names} are both primaries (split brain).", next=inv("status")
        )
    if len(primaries) > 1 and primary is not None:
        older = next(n for n in primaries if n is not primary)
        raise Refused(
            f"{older.name} is still running as a primary, although {primary.name} replaced it.",
            next=inv("recovery", node=older.name),
        )


def _plan_without_primary(state: ClusterState, to: str | None, force: bool) -> Plan:
    """Plan an election. If the last primary is failing, prefer a standby that can replace it."""
    if failing := failing_primary(state):
        to = to or _successor_by_election(state, failing[0], None) or None
    return plan_promotion(state, to, force)


def _plan_after_reverted_disk(state: ClusterState, to: str | None, force: bool, note: str) -> Plan:
    """Plan an election, because the primary's disk was reverted to an earlier state.

    Such a primary cannot hand over. The nodes with more WAL take part in the election.
    """
    plan = plan_promotion(state, to, force)
    return replace(plan, notes=(note, *plan.notes))


def _plan_reelection(state: ClusterState, primary: NodeState) -> Plan:
    """Plan a forced election of the same primary, with only the reachable nodes as voters.

    Its commits wait for unreachable nodes, and its agent would soon fence it.
    """
    return plan_promotion(state, primary.name, True)


def _plan_move_to_standby(
    state: ClusterState, primary: NodeState, to: str | None, *, force: bool, elects: bool
) -> Plan:
    """Choose and check a standby, and plan the move of a working primary to it."""
    nearby = _nearby_standby(state, primary, to) if elects else None
    candidate = nearby or _choose_candidate(state, primary, to)
    if candidate.name in state.topology.never_primary and not force:
        raise Refused(
            f"Cannot switch over: all available standbys of {primary.name} are excluded by "
            "NEVER_PRIMARY. If another standby has failed, recover it first.",
            next=inv("recovery"),
        )
    if full := free_slots_problem(state, candidate):
        raise Refused(full.message, next=full.remedy)
    if not force:
        _require_reachable(state, candidate.name, primary.name)
        _require_synced_slots(state, candidate.name)
        _require_no_missing_files(candidate)
    plan = (
        replace(plan_promotion(state, candidate.name, force), impact=Impact.SWITCHOVER)
        if nearby
        else _plan_switchover(state, primary, candidate, force=force)
    )
    return replace(plan, loses=f"{plan.loses} {lost_slots_warning(primary)}".strip())


def _nearby_standby(state: ClusterState, primary: NodeState, to: str | None) -> NodeState | None:
    """Return a standby that can fetch its missing WAL in seconds, if none is connected."""
    able = [node for node in able_standbys(state, primary) if to in (None, node.name)]
    if any(
        state.follower(n.name) for n in state.nodes if n.kind is Kind.DATA and to in (None, n.name)
    ):
        return None
    near = [
        node
        for node in able
        if node.timeline == primary.timeline
        and node.position is not None
        and (primary.position or 0) - node.position <= MAX_FETCH_BYTES
        and replay_lag(node.postgres).left_bytes <= MAX_FETCH_BYTES
        and not missing_heartbeats(state, node.name)
    ]
    return max(near, key=lambda node: switchover_rank(state, node), default=None)


def _successor_by_election(state: ClusterState, primary: NodeState, to: str | None) -> str:
    """Return the standby to elect if the primary can neither commit nor hand over; else ""."""
    failing = failing_primary(state)
    is_stuck = failing is not None and failing[1] is not Symptom.FRONTEND
    # A closed gate is that of an unfinished switchover, and a connected follower is catching up.
    is_cut_off = bool(quorum_shortage(state) and primary.postgres and primary.postgres.opened)
    able = [
        node
        for node in able_standbys(state, primary)
        if to in (None, node.name) and (is_stuck or (is_cut_off and not state.follower(node.name)))
    ]
    return max(able, key=lambda node: switchover_rank(state, node)).name if able else ""


def _require_reachable(state: ClusterState, candidate: str, primary: str) -> None:
    network = unreachable_network(state, candidate)
    if network and network != unreachable_network(state, primary):
        raise Refused(
            f"Cannot switch over to {candidate}: no other node can connect to its PostgreSQL on "
            f"the {network} network.",
            next=inv("status"),
        )


def lost_slots_warning(primary: NodeState) -> str:
    """Return a warning about logical slots that a switchover loses, or "" if there are none.

    These are the slots that no standby synchronizes.
    """
    slots = primary.report.postgres.subscribed if primary.report and primary.report.postgres else ()
    names = (slot.name for slot in slots if not slot.failover and not slot.invalid)
    effect = SLOTS_WITHOUT_FAILOVER.effect(Impact.SWITCHOVER, names)
    return effect.message if effect else ""


def _require_database_access(state: ClusterState) -> None:
    """Raise Refused if pgha's database role cannot log in on a running PostgreSQL.

    No verb could query that node, so the primary would be fenced and no node promoted.
    """
    for node in state.answering:
        if node.locked_out:
            raise Refused(
                f"No node can be promoted, because the database role {node.locked_out} is missing "
                f"or cannot log in on {node.name}.",
                next=LOCKED_OUT_REMEDY.format(role=node.locked_out),
            )


def failback(state: ClusterState, *, force: bool = False) -> Plan:
    """Plan the move of the primary back to MASTER_NODE; the plan is empty if it runs there."""
    return failover(state, state.topology.home, force=force)


def _plan_unfinished_switchover(state: ClusterState, primary: NodeState) -> Plan:
    """Plan the remaining steps of a switchover that was interrupted after the promotion.

    Nodes may not follow the new primary yet (they are in an earlier term, or have only voted in
    this one), and a Pgpool-II may not route to the new primary yet.
    """
    term = primary.timeline or 0
    joining = [n.name for n in state.answering if _has_yet_to_follow(state, n, primary)]
    up = state.to_attach(primary.name, (*state.attached, *joining))
    routing = tuple(route_pgpool(n.name, primary.name, up) for n in state.answering)
    routing = tuple(step for step in routing if not step.ensures.holds(state))
    open_gate = confirm_if_possible(state, primary, joining)
    if (
        not joining
        and open_gate is None
        and not any(_is_pgpool_outdated(state, s.node, up) for s in routing)
    ):
        return Plan("Nothing is left to do.")
    return Plan(
        f"Finish the switchover to {primary.name}",
        stages(tuple(urgent(follow(n, primary.name, term)) for n in joining), open_gate, routing),
    )


def _has_yet_to_follow(state: ClusterState, node: NodeState, primary: NodeState) -> bool:
    """Tell whether the node can follow the primary but has not been assigned to it yet."""
    if node.name == primary.name or node.report is None or state.streams(node.name):
        return False
    assignment = node.report.assignment
    assigned = assignment.term == primary.timeline and assignment.upstream == primary.name
    return not (assigned and not assignment.stopped) and can_follow(node, primary)


def _is_pgpool_outdated(state: ClusterState, name: str, up: tuple[str, ...]) -> bool:
    """Tell whether the switchover has yet to reconfigure the Pgpool-II on the node `name`.

    That is so if Pgpool-II still has the previous nodes attached, or was never enabled. If it is
    enabled but not running, that is a separate fault and does not make the switchover unfinished.
    """
    report = state.node(name).report
    if report is None or report.door is None:
        return False
    if not report.door.running:
        return not report.assignment.doors
    return bool(report.door.backends and state.misplaced(report.door, up))


def switchover_rank(
    state: ClusterState, standby: NodeState
) -> tuple[bool, bool, bool, bool, int, int]:
    """Return a sort key that is highest for the standby that a switchover should choose."""
    name, priority = standby.name, state.topology.priority(standby.name)
    is_sound = not (missing_files(standby) or unreachable_network(state, name))
    has_slots = not (state.slots_lacking(name) or free_slots_problem(state, standby))
    return priority >= 0, state.streams(name), is_sound, has_slots, priority, standby.position or 0


def _choose_candidate(state: ClusterState, primary: NodeState, to: str | None) -> NodeState:
    """Return the standby to promote: `to`, or else the best streaming standby.

    Raises Refused if no such standby is streaming and responding.
    """
    considered = [n for n in state.nodes if n.kind is Kind.DATA and to in (None, n.name)]
    streaming = [n for n in considered if state.streams(n.name)]
    if streaming:
        return max(streaming, key=lambda n: switchover_rank(state, n))
    if timed_out := [n for n in considered if n.name in state.late_standbys]:
        raise Refused(timeout_message(timed_out), next=AGAIN)
    for node in considered:
        if state.streams_unseen(node.name):
            raise Refused(
                f"{node.name} is streaming from {primary.name} but not responding: {node.silence}.",
                next=inv("status"),
            )
    if to is None:
        raise Refused(
            f"Cannot switch over: no standby is streaming from {primary.name}.",
            next=inv("recovery"),
        )
    raise Refused(
        f"{to} is {state.node(to).role.value} and is not streaming from {primary.name}.",
        next=inv("recovery", node=to),
    )


def _require_low_lag(state: ClusterState, candidate: NodeState) -> None:
    follower = state.follower(candidate.name)
    if follower is not None and (lag := receive_lag(follower)).exceeds(MAX_SWITCHOVER_LAG_S):
        raise Refused(
            f"{candidate.name} lags by {lag.size_text}{lag.catch_up_text}. A switchover "
            "would block writes until "
            "it has caught up.",
            next=inv("status", watch=True),
        )
    unreplayed = replay_lag(candidate.postgres)
    if unreplayed.exceeds(MAX_SWITCHOVER_LAG_S):
        raise Refused(
            f"{candidate.name} has {unreplayed.size_text} left to "
            f"replay{unreplayed.catch_up_text}. A switchover would block "
            "writes until it has caught up. A long-running query there may be delaying replay.",
            next=inv("status", watch=True),
        )


def _require_no_missing_files(candidate: NodeState) -> None:
    if files := missing_files(candidate):
        raise Refused(
            f"Cannot switch over to {candidate.name}: it is missing files of "
            f"{describe_missing_files(files)}.",
            next=inv("status"),
        )


def _require_synced_slots(state: ClusterState, candidate: str) -> None:
    """Raise Refused if the candidate has not synchronized the logical slots of subscribers."""
    if slots := state.slots_lacking(candidate):
        raise Refused(
            f"{candidate} has not synchronized these logical slots yet: {', '.join(slots)}. "
            "After a "
            "switchover, their subscribers would have to be resynchronized.",
            next=inv("status", watch=True),
            details=("To continue without them: inv failover --force",),
        )


def _voters_before_and_after_fence(
    state: ClusterState, old_primary: str, followers: list[str]
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the nodes that vote before the old primary is fenced, and those that vote after.

    Together with the candidate they must be a majority. Otherwise a later election without the
    candidate could reuse the number of its timeline.

    A node that has voted receives no more WAL from the old primary. So only as many nodes vote
    before the fence as the old primary can spare for its quorum, and writes continue until then.

    Without quorum commit no votes are needed: any promotion that excludes a node is a forced one,
    and uses a term that no other election reaches.
    """
    topology = state.topology
    if not topology.quorum_commit:
        return (), ()
    needed = topology.majority - 1
    dispensable = max(0, len(followers) + 1 - topology.acknowledgements)
    # The witness votes first, because it is the quickest to follow again. The old primary votes
    # last, because it is busy being fenced.
    ranked = sorted(followers, key=lambda name: state.node(name).kind is not Kind.WITNESS)
    before = ranked[: min(needed, dispensable)]
    after = [*ranked[len(before) :], old_primary][: needed - len(before)]
    return in_topology_order(before, state), in_topology_order(after, state)


def _fencing_stages(
    state: ClusterState, old_primary: str, new_primary: str, *, checkpointed: bool, queued: bool
) -> tuple[Stage, ...]:
    """Return the stages that hold back clients, and then stop and demote the old primary.

    checkpointed: an earlier step has made the checkpoint, so writes stop at once. In older images
        the verb `fence` makes the checkpoint while clients continue.
    queued: new connections can wait at Pgpool-II. Otherwise every Pgpool-II is stopped, because
        handling reconnecting clients would take CPU time from the shutdown.
    """
    reason = f"hand-over to {new_primary}"
    fence = Step(
        f"Stop and demote {old_primary}",
        old_primary,
        streams_from(new_primary, old_primary),
        verb(verbs.Fence(to=new_primary, reason=reason, written=checkpointed), FENCE_S),
        has_role(old_primary, Role.FENCED),
    )
    fence = _urgent_on_slow_disk(state, fence)
    names = [node.name for node in state.answering]
    return stages(
        tuple(suspend_pgpool(name) for name in names if queued),
        pause_pooler_steps(state, leaves=old_primary),
        tuple(stop_pgpool(name) for name in names if checkpointed and not queued),
        fence,
    )


def _urgent_on_slow_disk(state: ClusterState, step: Step) -> Step:
    """Do not wait for a checkpoint on a slow disk, which the switchover is meant to leave."""
    return urgent(step) if any(slow_primary_problems(state)) else step


def _check_files_step(candidate: NodeState) -> Step | None:
    """Return the step that checks the candidate's data files; None if its image cannot.

    The node's own last check may be minutes old.
    """
    if not old_images.knows(candidate.report, verbs.CheckFiles):
        return None
    action = verb(verbs.CheckFiles(), PROMOTE_S)
    return step_on_running_node(f"Check the data files on {candidate.name}", candidate.name, action)


def _replay_pending_wal_step(candidate: NodeState) -> Step | None:
    """Return the step that verifies that no query blocks replay on the candidate, or None.

    The step runs while the primary still serves clients. With an older image it can only wait, and
    is omitted if replay is paused, because only a promotion then resumes replay.
    """
    name, report, postgres = candidate.name, candidate.report, candidate.postgres
    if report is None or postgres is None or postgres.replay_lsn is None:
        return None
    can_replay = old_images.knows(report, verbs.Replay)
    if not can_replay and (postgres.replay_paused or not replay_lag(postgres).left_bytes):
        return None

    def replayed(state: ClusterState) -> int:
        now = state.node(name).postgres
        return (now.replay_lsn if now else None) or 0

    description = f"{name} has replayed its WAL, which a query on that standby may be blocking"
    done = Condition(
        description, (name,), lambda s: replayed(s) >= (postgres.lsn or 0), progress=replayed
    )
    action = verb(verbs.Replay() if can_replay else verbs.Probe(), PROMOTE_S)
    return replace(
        step_on_running_node(f"Replay pending WAL on {name}", name, action, done),
        timeout_s=REPLAY_S,
    )


def _plan_switchover(
    state: ClusterState, primary: NodeState, candidate: NodeState, *, force: bool
) -> Plan:
    """Plan a switchover as Raft's leadership transfer.

    The primary stops, and the candidate is promoted once it has all the WAL.
    """
    _require_low_lag(state, candidate)
    old, new, term = primary.name, candidate.name, state.term + 1
    checkpointed = old_images.knows(primary.report, verbs.Checkpoint)
    # A suspended Pgpool-II cannot be resumed if it has standbys attached.
    queued = not state.topology.read_balance and all(
        old_images.can_queue_clients(node.report) for node in state.answering
    )
    # The old primary's last LSN is known only after the fence. It is passed to the verb `promote`,
    # which refuses if the candidate is missing WAL up to that LSN (rule 2 in docs/safety.md).
    promote = Step(
        f"Promote {new}",
        new,
        fenced_at_known_lsn(old),
        verb_at(verbs.Promote(term), PositionOf((old,)), PROMOTE_S),
        is_primary(new, term),
    )
    # Only nodes that stream now can certainly follow the new primary. Any other node could fail the
    # rest of the switchover.
    followers = [n.name for n in state.nodes if state.streams(n.name) and n is not candidate]
    before, after = _voters_before_and_after_fence(state, old, followers)
    votes = 1 + len(before) + len(after)
    if state.topology.quorum_commit and votes < state.topology.majority:
        raise Refused(
            f"Cannot switch over to {new}: only {votes} of {len(state.nodes)} nodes are "
            f"available, and a new primary needs {state.topology.majority} to commit writes.",
            next=inv("recovery"),
        )
    pgpools = [n.name for n in state.answering]
    up = state.to_attach(new, (*state.attached, old))
    return Plan(
        f"Switch over from {old} to {new}",
        stages(
            None if force else _check_files_step(candidate),
            repair_replication_step(primary),
            _urgent_on_slow_disk(state, checkpoint(old)) if checkpointed else None,
            _replay_pending_wal_step(candidate),
            tuple(vote(name, term, new) for name in before),
            *_fencing_stages(state, old, new, checkpointed=checkpointed, queued=queued),
            tuple(vote(name, term, new) for name in after),
            promote,
            *stages_after_promotion(
                new,
                term,
                quick=in_topology_order(followers, state),
                slow=(old,),
                pgpools=pgpools,
                up=up,
                awaited=state.topology.acknowledgements,
                pooled=bool(pause_pooler_steps(state)) or state.topology.local_proxy,
                queued=queued,
            ),
        ),
        notes=not_replicating_notes(state, (old, new, *followers)),
        impact=Impact.SWITCHOVER,
    )
