"""Raft's rules for a manual failover: which nodes vote, and which writes may be lost.

Does no I/O. The rule numbers refer to docs/safety.md.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from pgha.commands.lsn import is_prefix_of_history
from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.protocol.report import Role
from pgha.settings.topology import Kind
from pgha.status.state import ClusterState, ContainerStatus, NodeState
from pgha.status.wal_holes import describe_loss, known_holes


@dataclass(frozen=True)
class Election:
    """An election that an operator's command conducts.

    heir: the candidate, which becomes the new primary.
    term: the new term, which is also the number of the new timeline.
    voters: the nodes that are asked to vote, including the candidate.
    majority: whether the voters are a majority of all nodes.
    force: whether to discard WAL on a later timeline than the candidate's.
    spare: the names of the voters beyond a majority, those least likely to vote. The promotion
        continues if their steps fail.
    """

    heir: NodeState
    term: int
    voters: tuple[NodeState, ...]
    majority: bool
    force: bool
    spare: frozenset[str] = frozenset()

    @property
    def candidate(self) -> NodeState:
        """The node that becomes the new primary. The field keeps its released name."""
        return self.heir

    @property
    def others(self) -> tuple[NodeState, ...]:
        """The voters other than the candidate."""
        return tuple(n for n in self.voters if n.name != self.candidate.name)

    @property
    def sources(self) -> tuple[NodeState, ...]:
        """The voters that may have WAL which the candidate is missing.

        A voter whose WAL ends in an older term is no source. The verb `fetch` refuses if the
        candidate's WAL is not a prefix of the source's WAL.
        """
        candidate_timeline = self.candidate.timeline or 0
        return tuple(
            n
            for n in self.others
            if n not in self.given_up and (n.timeline is None or n.timeline >= candidate_timeline)
        )

    @property
    def given_up(self) -> tuple[NodeState, ...]:
        """The voters whose WAL is on a later timeline than the candidate's and `force` discards."""
        candidate_timeline = self.candidate.timeline or 0
        return tuple(
            n for n in self.others if self.force and (n.timeline or 0) > candidate_timeline
        )

    @property
    def joining(self) -> tuple[NodeState, ...]:
        """The voters that can follow the candidate after its promotion.

        Either the candidate fetches all of a voter's WAL, or that WAL is a prefix of the
        candidate's history.
        """
        return tuple(
            n
            for n in self.others
            if n in self.sources or _is_prefix_of_candidate(n, self.candidate)
        )


def is_running_or_startable(node: NodeState) -> bool:
    """Tell whether the node responds, or has a stopped container whose volumes were read.

    Such a container can be started for the election.
    """
    return node.answers or (node.container is ContainerStatus.STOPPED and node.report is not None)


def choose_voters(state: ClusterState, candidate: NodeState, force: bool) -> tuple[NodeState, ...]:
    """Return the nodes that are asked to vote, including the candidate.

    With quorum commit, every majority has each acknowledged write (rule 2). So ask the nodes that
    can certainly vote, and add others only to reach a majority. Without quorum commit, only the old
    primary has all writes, so ask every node. So does an election that has met a hole in the WAL.

    force: use only responding nodes, and start no stopped container.
    """
    eligible = [
        n
        for n in state.nodes
        if n != candidate and is_running_or_startable(n) and not reason_not_to_vote(n)
    ]
    responding, stopped = [n for n in eligible if n.answers], [n for n in eligible if not n.answers]
    ready = [candidate, *(n for n in responding if _is_ready_to_vote(n))]
    uncertain = [n for n in responding if n not in ready and not (force and _is_wal_unreadable(n))]
    if not state.topology.quorum_commit:
        return _in_topology_order(state, (*ready, *uncertain, *(() if force else stopped)))
    if known_holes(state) and not force:
        ready += [n for n in (*uncertain, *stopped) if n.log_end is not None]
    majority = state.topology.majority
    for reserve in (uncertain, () if force else stopped):
        if len(ready) < majority:
            unasked = sorted((n for n in reserve if n not in ready), key=_voter_sort_key)
            ready.extend(unasked[: majority - len(ready)])
    return _in_topology_order(state, ready)


def spare_voters(
    state: ClusterState, candidate: NodeState, voters: tuple[NodeState, ...]
) -> frozenset[str]:
    """Return the names of the voters beyond a majority, those least likely to vote.

    With quorum commit any majority is enough. Without it, or to get around a hole in the WAL, every
    voter is needed.
    """
    avoids_hole = known_holes(state) and not describe_loss(state, candidate, voters)
    if not state.topology.quorum_commit or avoids_hole:
        return frozenset()
    others = sorted((n for n in voters if n.name != candidate.name), key=_voter_sort_key)
    return frozenset(n.name for n in others[max(0, state.topology.majority - 1) :])


def reason_not_to_vote(node: NodeState) -> str:
    """Return the reason why a responding node must not vote, or "" if none is known.

    If WAL that the node acknowledged is missing or partly rewound, its vote could elect a primary
    without those writes (rule 2).
    """
    report = node.report
    if report is not None and report.rewinding:
        return "its pg_rewind was interrupted"
    if report is None:
        return ""
    if node.kind is Kind.WITNESS:
        # Unlike for a data node, this also applies while a verb is running: an agent that has lost
        # its primary runs one verb after another.
        wal_missing = report.wal is not None and report.wal.lsn is None and not report.wal.error
    else:
        runs = report.postgres is not None and report.postgres.running
        wal_missing = report.data is None and not runs and not report.busy
    return "its WAL is missing" if wal_missing else ""


def _is_wal_unreadable(node: NodeState) -> bool:
    """Tell whether reading the end of the node's WAL failed, so that its vote would fail too."""
    return node.report is not None and node.report.wal is not None and bool(node.report.wal.error)


def _is_ready_to_vote(node: NodeState) -> bool:
    """Tell whether the node can certainly vote.

    That is true for a witness with readable WAL, a standby that accepts connections, a stopped
    PostgreSQL whose last LSN is known, and a superseded primary, which is fenced first.
    """
    if node.report is None or not node.answers:
        return False
    if node.kind is Kind.WITNESS:
        return not _is_wal_unreadable(node)
    postgres = node.report.postgres
    if node.role in (Role.STANDBY, Role.PRIMARY):
        return postgres is not None and postgres.accepting
    return node.role in (Role.FENCED, Role.DOWN) and node.position is not None


def _voter_sort_key(node: NodeState) -> tuple[bool, bool]:
    """Return a sort key: the witness first, then standbys, then possible former primaries."""
    standby = bool(node.report and node.report.assignment.role is Role.STANDBY)
    return (node.kind is not Kind.WITNESS, not standby)


def _in_topology_order(state: ClusterState, nodes: Iterable[NodeState]) -> tuple[NodeState, ...]:
    names = {n.name for n in nodes}
    return tuple(n for n in state.nodes if n.name in names)


def _is_prefix_of_candidate(node: NodeState, candidate: NodeState) -> bool:
    """Tell whether the node's WAL, of an older timeline, is a known prefix of the candidate's.

    Always true for a witness, which has no database that could diverge.
    """
    if node.kind is Kind.WITNESS:
        return True
    postgres = candidate.postgres
    if postgres is None or node.timeline is None or node.position is None:
        return False
    return is_prefix_of_history(
        node.timeline, node.position, postgres.history, postgres.timeline or candidate.timeline or 0
    )


def data_loss_warning(state: ClusterState, election: Election, force: bool) -> str:
    """Return a warning that acknowledged writes may be lost, or "" if none can be.

    Raises Refused if writes may be lost and `force` is false.
    """
    topology, candidate = state.topology, election.candidate
    if election.given_up:
        newer = election.given_up[0]
        return (
            f"Acknowledged writes may be lost: {newer.name} has WAL on timeline {newer.timeline}, "
            f"but {candidate.name} has none beyond timeline {candidate.timeline}."
        )
    if hole := describe_loss(state, candidate, election.voters):
        if not force:
            raise Refused(hole, next=inv("failover", to=candidate.name, force=True))
        return f"Acknowledged writes may be lost. {hole}"
    forced_primary = _absent_forced_primary(election)
    if forced_primary:
        why = (
            f"{forced_primary} was promoted with --force and cannot be queried, so it may have "
            f"acknowledged writes that are missing on {candidate.name}"
        )
        if not force:
            raise Refused(f"{why}.", next=inv("failover", to=candidate.name, force=True))
        return f"Acknowledged writes may be lost: {why}."
    non_voters = [n for n in state.nodes if n not in election.voters]
    if not non_voters or (topology.quorum_commit and election.majority):
        return ""
    names = " and ".join(n.name for n in non_voters)
    if topology.quorum_commit:
        why = (
            f"a safe failover needs {topology.majority} of {len(topology.nodes)} nodes, but only "
            f"{len(election.voters)} can take part. {names} may have commits that are missing on "
            f"{candidate.name}"
        )
    else:
        why = f"replication is asynchronous, so {candidate.name} may be missing writes from {names}"
    size = _describe_loss_size(non_voters, candidate)
    if not force:
        raise Refused(
            f"{why[0].upper()}{why[1:]} ({size}).",
            next=inv("failover", to=candidate.name, force=True),
            details=tuple(f"{n.name}: {reason_not_to_vote(n) or n.silence}." for n in non_voters),
        )
    return f"Acknowledged writes may be lost: {why} ({size})."


def _absent_forced_primary(election: Election) -> str:
    """Return the name of a primary that was promoted by force and is not a voter now, or "".

    Only a forced promotion that excluded one of the present voters counts. No majority has the
    writes that such a primary acknowledged.
    """
    assignments = [n.report.assignment for n in election.voters if n.report is not None]
    newest = max(assignments, key=lambda a: a.left_out_in, default=None)
    names = {n.name for n in election.voters}
    return newest.left_out_by if newest and newest.left_out_by not in names else ""


def _describe_loss_size(non_voters: list[NodeState], candidate: NodeState) -> str:
    ahead = [n.position - (candidate.position or 0) for n in non_voters if n.position is not None]
    if ahead and max(ahead) > 0:
        return f"at least {max(ahead)} bytes of WAL"
    return "amount unknown"
