"""Plans `failover` for a cluster without a working primary: a majority elects a standby.

This is Raft's election, conducted by an operator's command. The voters stop receiving WAL. The
candidate fetches the WAL that any voter has beyond its own, and is promoted onto the timeline of
the new term. Does no I/O.
"""

from __future__ import annotations

from dataclasses import replace

from pgha.commands.lsn import is_prefix_of_history
from pgha.limits import FETCH_S, START_S
from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.operations.conditions import (
    Condition,
    always_true,
    caught_up,
    has_reached_term,
    has_role,
    is_primary,
)
from pgha.operations.failover.election import (
    Election,
    choose_voters,
    data_loss_warning,
    is_running_or_startable,
    reason_not_to_vote,
    spare_voters,
)
from pgha.operations.last_primary import has_last_primary
from pgha.operations.plan import Plan, PositionOf, Stage, Step, stages, verb, verb_at
from pgha.operations.steps import (
    fence_replaced_primary,
    may_be_a_primary,
    not_replicating_notes,
    stages_after_promotion,
    start_container,
    vote,
)
from pgha.protocol import verbs
from pgha.protocol.report import Role
from pgha.settings.topology import Kind
from pgha.status import connectivity, wal_holes
from pgha.status.state import ClusterState, NodeState

# A forced promotion jumps to the next block of FORCED_TERM_BLOCK terms, in which each possible
# candidate has its own range of TERMS_PER_CANDIDATE terms. So each side of a partition can change
# its primary that often before a term could be used twice. (At most six nodes have data.)
FORCED_TERM_BLOCK = 100
TERMS_PER_CANDIDATE = 16


def plan_promotion(state: ClusterState, to: str | None, force: bool) -> Plan:
    """Plan the promotion of a node after the primary was lost, fenced or superseded.

    to: the node to promote; None chooses the best candidate.

    Raises Refused if no node can be promoted, or if writes may be lost and `force` is false.
    """
    candidate = _choose_candidate(state, to, force)
    voters = choose_voters(state, candidate, force)
    majority = len(voters) >= state.topology.majority
    term = state.term + 1 if majority else _forced_term(state, candidate)
    extra = spare_voters(state, candidate, voters) if majority else frozenset[str]()
    election = Election(candidate, term, voters, majority, force, extra)
    loses = data_loss_warning(state, election, force)
    here = [n for n in state.nodes if n.answers or n in voters]
    joining = election.joining
    up = state.to_attach(candidate.name, (n.name for n in joining))
    quick = [n.name for n in joining if n.kind is Kind.WITNESS or n.role is Role.STANDBY]
    slow = [n.name for n in joining if n.name not in quick]
    passed_over = [n for n in here if n not in voters and may_be_a_primary(n)]
    steps = stages(
        *_voting_stages(state, election),
        *_candidate_stages(state, election),
        *stages_after_promotion(
            candidate.name,
            election.term,
            quick=quick,
            slow=slow,
            pgpools=[n.name for n in here],
            up=up,
            awaited=_required_acknowledgements(state, election),
        ),
        tuple(fence_replaced_primary(n.name, candidate.name) for n in passed_over),
    )
    return Plan(
        f"Promote {candidate.name}: {_promotion_reason(state)}",
        # The steps of a spare voter may fail, so that its full disk does not block the promotion.
        tuple(
            tuple(replace(s, may_fail=s.may_fail or s.node in extra) for s in stage)
            for stage in steps
        ),
        loses=loses,
        notes=not_replicating_notes(state, (candidate.name, *(n.name for n in joining))),
    )


def _promotion_reason(state: ClusterState) -> str:
    if state.primary is not None and not state.overtaken:
        return f"{state.primary.name} is waiting for replicas that are unavailable"
    return connectivity.describe_missing_primary(state)


def _forced_term(state: ClusterState, candidate: NodeState) -> int:
    """Return a term for a promotion without a majority, one that no other election reaches.

    The unreachable nodes may elect a primary too. If two primaries wrote timelines with the same
    number, their WAL would look like one history, and one primary could count the acknowledgements
    of the other's follower.
    """
    index = state.topology.names.index(candidate.name)
    return (state.term // FORCED_TERM_BLOCK + 1) * FORCED_TERM_BLOCK + index * TERMS_PER_CANDIDATE


def _choose_candidate(state: ClusterState, to: str | None, force: bool) -> NodeState:
    """Return the node to promote: `to`, or else the best data node on the newest timeline.

    A running standby ranks above a node that must be started first, then PREFER decides, then the
    amount of WAL. The candidate fetches any WAL that it is missing.

    Raises Refused if no node, or not the node `to`, can be promoted.
    """
    eligible = [
        n for n in state.nodes if n.kind is Kind.DATA and n.has_data and is_running_or_startable(n)
    ]
    eligible = [n for n in eligible if not reason_not_to_vote(n)]
    standbys = [n for n in eligible if n.role is Role.STANDBY]
    if not eligible:
        raise Refused("No data node is available for promotion.", next=inv("status"))
    if not standbys and not state.overtaken and to is None and has_last_primary(state):
        raise Refused(
            "No running standby can be promoted, but you can start the stopped primary again.",
            next=inv("start"),
            details=("If it does not start, promote another node: inv failover --to NODE",),
        )
    best = _best_candidate(state, eligible)
    allowed = [n for n in eligible if n.name not in state.topology.never_primary]
    if to is None and not allowed and not force:
        raise never_primary_refusal(best.name)
    to = to or _best_candidate(state, allowed or eligible).name
    if to == best.name:
        return best
    candidate = state.node(to)
    if candidate not in eligible:
        raise Refused(
            f"{to} is {candidate.role.value} and cannot be promoted.",
            next=inv("failover", to=best.name),
        )
    if best.answers and not force and _has_diverged(candidate, best):
        raise Refused(
            f"Cannot promote {to}: its WAL on timeline {candidate.timeline} has diverged from "
            f"{best.name} (timeline {best.timeline}).",
            next=inv("failover", to=best.name),
        )
    return candidate


def never_primary_refusal(name: str) -> Refused:
    """Return the error for an attempt to promote a node that NEVER_PRIMARY excludes."""
    return Refused(
        f"{name} is listed in NEVER_PRIMARY and can only be promoted with --force.",
        next=inv("failover", to=name, force=True),
    )


def _best_candidate(state: ClusterState, eligible: list[NodeState]) -> NodeState:
    newest = max(n.timeline or 0 for n in eligible)
    latest = [n for n in eligible if n.timeline == newest] or eligible
    if wal_holes.known_holes(state):
        voters = wal_holes.possible_voters(state) or latest
        reached = {n.name: wal_holes.reachable_lsn(state, n, voters) for n in latest}
        latest = [n for n in latest if reached[n.name] == max(reached.values())]
    return max(latest, key=lambda n: _candidate_rank(n, state.topology.priority(n.name)))


def _has_diverged(candidate: NodeState, best: NodeState) -> bool:
    """Tell whether the candidate certainly has WAL that `best` does not have in its history.

    The candidate could then fetch nothing from `best`. If that is not known yet, the verb `fetch`
    detects it.
    """
    postgres = best.postgres
    if postgres is None or postgres.timeline is None:
        return False
    if candidate.timeline is None or candidate.position is None:
        return False
    return not is_prefix_of_history(
        candidate.timeline, candidate.position, postgres.history, postgres.timeline
    )


def _candidate_rank(node: NodeState, priority: int) -> tuple[bool, bool, int, int]:
    is_standby = node.role is Role.STANDBY
    accepting = is_standby and bool(node.postgres and node.postgres.accepting)
    return (is_standby, accepting, priority, node.position or 0)


def _voting_stages(state: ClusterState, election: Election) -> tuple[Stage, ...]:
    """Return the stages that start stopped voters, fence possible primaries and collect votes."""
    return stages(
        tuple(
            start_container(state.topology, n.name, _runs_in_assigned_role(n.name))
            for n in election.voters
            if not n.answers
        ),
        tuple(
            fence_replaced_primary(n.name, election.candidate.name)
            for n in election.voters
            if may_be_a_primary(n)
        ),
        tuple(_vote_step(n, election) for n in election.voters),
    )


def _vote_step(voter: NodeState, election: Election) -> Step:
    """Return the step that collects the vote of `voter`.

    A witness's vote counts only if the witness still has its WAL, as in the agents' election. The
    step checks that again, because the observation before planning may have been too short to show
    it.
    """
    name, step = voter.name, vote(voter.name, election.term, election.candidate.name)
    if voter.kind is not Kind.WITNESS:
        return step
    counts = Condition(
        f"the witness {name} has voted and reported its WAL position",
        (name,),
        lambda s: step.ensures.holds(s) and s.node(name).position is not None,
        hopeless=lambda s: bool(reason_not_to_vote(s.node(name))),
    )
    return replace(step, ensures=counts)


def _shrinks_voter_list(state: ClusterState, election: Election) -> bool:
    """Tell whether the election lacks a majority, so that only its voters count from now on.

    Only under quorum commit, and only because the operator forced the promotion.
    """
    return state.topology.quorum_commit and not election.majority


def _required_acknowledgements(state: ClusterState, election: Election) -> int:
    """Return how many followers must acknowledge a commit on the new primary."""
    return (
        len(election.voters) // 2
        if _shrinks_voter_list(state, election)
        else state.topology.acknowledgements
    )


def _candidate_stages(state: ClusterState, election: Election) -> tuple[Stage, ...]:
    """Return the stages that start the candidate, fetch its missing WAL and promote it."""
    candidate, term = election.candidate, election.term
    voters = tuple(n.name for n in election.voters) if _shrinks_voter_list(state, election) else ()
    fetches, end = _fetch_around_holes(state, election) or _fetch_missing_wal(election)
    promote = Step(
        f"Promote {candidate.name}",
        candidate.name,
        has_reached_term(candidate.name, term),
        verb_at(verbs.Promote(term, voters=voters), end, FETCH_S),
        is_primary(candidate.name, term),
    )
    stand_by = (
        _start_as_standby(candidate.name, term) if candidate.role is not Role.STANDBY else None
    )
    return stages(stand_by, *fetches, promote)


def _fetch_missing_wal(election: Election) -> tuple[list[Step], PositionOf | None]:
    """Return the steps that fetch the candidate's missing WAL, and the LSN that it must reach."""
    name, sources = election.candidate.name, election.sources
    fetches = [
        replace(_fetch_step(name, n.name, election.term), may_fail=n.name in election.spare)
        for n in sources
    ]
    return fetches, PositionOf((name, *(n.name for n in sources if n.name not in election.spare)))


def _fetch_around_holes(
    state: ClusterState, election: Election
) -> tuple[list[Step], PositionOf | None] | None:
    """Do the same as the agents do once they have met a hole; None if there is no hole.

    The candidate takes from each voter as much as it can replay. If the operator has accepted the
    loss, it is promoted wherever that ends.
    """
    if not wal_holes.known_holes(state):
        return None
    candidate, term = election.candidate, election.term
    voters = [n for n in election.voters if n not in election.given_up]
    newest = wal_holes.on_newest_timeline(state, voters)
    fetches = [
        replace(
            _fetch_step(candidate.name, source.name, term),
            action=verb(verbs.Fetch(source.name, up_to_hole=True), FETCH_S),
            ensures=always_true(),
            if_needed=False,
            may_fail=source.name in election.spare,
        )
        for source in newest
        if source.name != candidate.name
    ]
    if wal_holes.describe_loss(state, candidate, election.voters):
        return fetches, None
    skipped = wal_holes.dispensable_claims(state, voters)
    return fetches, PositionOf(tuple(n.name for n in newest), skipped)


def _runs_in_assigned_role(name: str) -> Condition:
    """Return the condition that the container runs, and PostgreSQL too if assigned as a standby.

    The standby need not accept connections: if PostgreSQL cannot be queried, the verb `vote` reads
    the WAL files.
    """

    def test(state: ClusterState) -> bool:
        node = state.node(name)
        if not node.answers or node.report is None:
            return False
        assignment, postgres = node.report.assignment, node.report.postgres
        if assignment.role is not Role.STANDBY or assignment.stopped:
            return True
        return postgres is not None and postgres.running

    return Condition(f"{name} is running in its assigned role", (name,), test)


def _start_as_standby(name: str, term: int) -> Step:
    """Return the step that starts the candidate's PostgreSQL as a standby.

    The majority has voted by then, so starting it cannot produce a second primary.
    """
    return Step(
        f"Start {name} in standby mode",
        name,
        has_reached_term(name, term),
        verb(verbs.StandBy(), START_S),
        has_role(name, Role.STANDBY),
        timeout_s=START_S,
    )


def _has_wal_of(candidate: str, source: str) -> Condition:
    """Return the condition that the candidate has all the WAL of `source`.

    If the candidate accepts no connections yet, use the end of WAL that it recorded in its
    assignment.
    """
    by_query = caught_up(candidate, source)

    def test(state: ClusterState) -> bool:
        report, source_node = state.node(candidate).report, state.node(source)
        if report is None or report.postgres is None or report.postgres.accepting:
            return by_query.holds(state)
        assignment = report.assignment
        if assignment.position is None or source_node.position is None:
            return assignment.position is not None and source_node.kind is Kind.WITNESS
        return (assignment.ended_on or 0, assignment.position) >= (
            source_node.timeline or 0,
            source_node.position,
        )

    return replace(by_query, test=test)


def _fetch_step(candidate: str, source: str, term: int) -> Step:
    """Return the step that fetches the candidate's missing WAL from `source`.

    The step is often skipped, because the votes have shown that no WAL is missing.
    """
    return Step(
        f"Fetch missing WAL from {source} to {candidate}",
        candidate,
        has_reached_term(candidate, term) & has_reached_term(source, term),
        verb(verbs.Fetch(source), FETCH_S),
        _has_wal_of(candidate, source),
        if_needed=True,
    )


promotion = plan_promotion  # Its name in earlier releases.
