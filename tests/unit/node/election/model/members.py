"""A model of `apply`: adds and removes nodes in pgha's order, and can be interrupted anywhere."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable

from pgha.node.election.types import ElectionConfig, ServerState, Voter
from pgha.operations.apply.electorate import (
    JoinMove,
    MemberList,
    Move,
    drops_before_stopping,
    plan_member_moves,
    update_order,
)
from pgha.settings.topology import Kind, Volumes
from pgha.settings.topology import Node as Place
from tests.unit.node.election.model import leading, server
from tests.unit.node.election.model.cluster import Cluster
from tests.unit.node.election.model.node import Node
from tests.unit.node.election.model.verbs import Refused, Verb

Steps = Generator[float]
Order = Callable[[MemberList, MemberList, str], tuple[str, ...]]


def electorate(voters: Iterable[Voter], waits: bool) -> MemberList:
    """Convert a simulated node's list of voters to pgha's `MemberList`."""
    nodes = tuple(
        Place(
            name=v.name,
            kind=Kind.DATA if v.has_data else Kind.WITNESS,
            host=v.name,
            address=v.name,
            container=v.name,
            volumes=Volumes("", "", "", "", "", None),
            slot=v.name,
        )
        for v in voters
    )
    return MemberList(nodes, waits)


class Operator:
    """An operator who runs `pgha apply`.

    auto: SYNCHRONOUS_MODE=auto.
    mutations: the deliberate bugs to inject.
    """

    def __init__(
        self,
        cluster: Cluster,
        wanted: MemberList,
        *,
        auto: bool = True,
        mutations: frozenset[str] = frozenset(),
    ) -> None:
        self.cluster, self.wanted, self.mutations = cluster, wanted, mutations
        self.auto, self.done = auto, False
        self.stopped: set[str] = set()  # departing nodes whose containers were stopped

    # --- observing --------------------------------------------------------------------------------

    def _voter_lists(self) -> dict[str, MemberList]:
        """Return each node's voters.

        As in pgha, only the nodes of the env file are asked.
        """
        return {
            node.name: electorate(node.counts, node.waits)
            for node in self.cluster.nodes.values()
            if node.is_running and not node.idle and node.name in self.wanted.names
        }

    def _primary(self) -> Node:
        found = self.cluster.primary()
        if found is None or not found.is_running:
            raise Refused("no-primary")
        return found

    def _require_ready(self, now: MemberList) -> None:
        """Refuse unless every remaining node follows the primary, as pgha's `apply` does."""
        leader = self._primary()
        for name in set(now.names) & set(self.wanted.names) - {leader.name}:
            node = self.cluster.nodes[name]
            follows = node.connection is not None and node.connection.alive
            knows = _counts_as_voter(node, leader) and _counts_as_voter(leader, node)
            if not node.is_running or (knows and not (follows and node.source == leader.name)):
                raise Refused("astray")

    # --- acting -----------------------------------------------------------------------------------

    def apply(self) -> Steps:
        """Run the command once.

        Raises Refused if it cannot finish.
        """
        lists = self._voter_lists()
        known = list(lists.values())
        if not known:
            raise Refused("silent")
        behind = any(
            self.cluster.nodes[n].config.voters != self.cluster.nodes[n].counts for n in lists
        )
        silent = [name for name, node in self.cluster.nodes.items() if not node.is_running]
        found = plan_member_moves(known, self.wanted, waits=self.auto, first=silent, behind=behind)
        if found is None:
            raise self.cluster.broken(f"nobody knows the way from {known}")
        now, moves = found
        if not moves:
            # As in `apply`: a node that does not respond may still have the old list.
            if any(name not in lists for name in self.wanted.names):
                raise Refused("silent")
            self.done = True
            return
        self._require_ready(now)
        for move in self._moves(now, moves):
            if isinstance(move, JoinMove):
                yield from self._join(self.cluster.nodes[move.node.name])
            else:
                yield from self._change_voters(now, move)
                now = move
        self.done = True

    def _moves(self, now: MemberList, moves: tuple[Move, ...]) -> tuple[Move, ...]:
        joins = tuple(m for m in moves if isinstance(m, JoinMove))
        if "all at once" in self.mutations:
            return (*joins, self.wanted)
        if "no commit waits before the witness counts" in self.mutations:
            return tuple(
                m for m in moves if isinstance(m, JoinMove) or set(m.names) != set(now.names)
            )
        return moves

    def _join(self, node: Node) -> Steps:
        """Create a node, copy the data and make it follow, without a part in elections yet."""
        leader = self._primary()
        if not node.up:
            node.idle = True
            node.boot()
        elif not node.idle:
            return
        if "it counts without a copy" in self.mutations:
            return
        if node.data and node.server is ServerState.NONE:
            node.signal = True
        told = {"upstream": leader.name, "term": leader.assignment.term, "timeout_s": 5.0}
        try:
            yield from self._run_verb(node, "follow", told)
        except Refused as refusal:
            if refusal.code != "diverged":
                raise
            # Give the node a new copy.
            server.stop(node)
            node.log, node.synced = [], 0
            yield from self._run_verb(node, "follow", told)

    def _change_voters(self, before: MemberList, after: MemberList) -> Steps:
        leader = self._primary()
        if leader.name not in after.names:
            # The real command does a switchover first, which has its own tests.
            leader.crash()
            self.cluster.world.after(6.0, leader.boot)
            raise Refused("it leaves")
        yield from self._run_verb(leader, "confirm", {"term": leader.assignment.term})
        order = update_order(before, after, leader.name)
        if "the wrong order" in self.mutations:
            coming = [n for n in order if n not in before.names]
            order = (*coming, *reversed([n for n in order if n in before.names]))
        due = [n for n in order if not self._has_voters(self.cluster.nodes[n], after)]
        leaving = [name for name in before.names if name not in after.names]
        late = drops_before_stopping(before, after) and "always stops first" not in self.mutations
        for index, name in enumerate(due):
            if index == len(due) - 1 and not late:
                self._stop(leaving, leader)
            node = self.cluster.nodes[name]
            yield from self._run_verb(node, "", {}, _members_verb(node, after))
            node.idle = False
            yield node.random_duration(0.05, 0.5)
        if late:
            self._stop(leaving, leader)

    def _stop(self, names: list[str], leader: Node) -> None:
        leads = leader.is_running and leader.server is ServerState.PRIMARY
        if names and not leads and "stops after a failover" not in self.mutations:
            raise Refused("not-primary")
        for name in names:
            self.cluster.nodes[name].crash()
        self.stopped.update(names)

    def _has_voters(self, node: Node, after: MemberList) -> bool:
        same = electorate(node.counts, node.waits).is_as(after) and not node.idle
        return same and node.config.voters == node.counts

    def _run_verb(
        self, node: Node, name: str, args: dict[str, object], made: Verb | None = None
    ) -> Steps:
        """Run a verb on a node, as over SSH.

        Raises Refused, also if the node does not respond.
        """
        if not node.is_running:
            raise Refused("silent")
        run = node.host_run
        for pause_s in made or leading.start_verb(node, name, args):
            yield pause_s
            if node.host_run != run or not node.is_running:
                raise Refused("silent")


def _counts_as_voter(node: Node, other: Node) -> bool:
    return other.name in {v.name for v in node.counts if v in node.config.voters}


def _members_verb(node: Node, after: MemberList) -> Verb:
    """Model the verb `members`: update node.json and the quorum, and restart the agent."""
    yield node.random_duration(0.001, 0.01)
    voters = tuple(Voter(n.name, n.carries_data) for n in after.nodes)
    apart = {v.name for v in voters} ^ {v.name for v in node.config.voters}
    if len(apart) > 1 and not node.idle and not node.cluster.mutations:
        raise Refused("two-changes")
    node.counts, node.waits = voters, after.quorum_commit
    yield node.random_duration(0.001, 0.05)
    if node.config.voters != voters:
        node.stop_agent()
        # done by the main process, even if the verb is interrupted
        node.later(node.random_duration(0.01, 0.2), node.start_agent)
        while node.election is None:
            yield 0.05
    server.acknowledge(node)
    return "counts"


def add_spare_hosts(cluster: Cluster, *spares: Voter) -> None:
    """Add empty hosts to the cluster, for nodes that will join."""
    for voter in spares:
        there = tuple(next(iter(cluster.nodes.values())).counts)
        config = ElectionConfig(voter.name, (*there, voter), election_timeout_s=cluster.timeout_s)
        node = Node(cluster, voter.name, voter.has_data, config)
        node.idle = True
        cluster.nodes[voter.name] = node


def electorate_of(cluster: Cluster, names: Iterable[str], waits: bool = True) -> MemberList:
    voters = [Voter(n, cluster.nodes[n].data) for n in names]
    return electorate(voters, waits)


def run_apply_once(operator: Operator, steps: int | None = None) -> int:
    """Run `apply` once, interrupted after `steps` steps if given, and return the steps taken."""
    done = 0
    for pause_s in operator.apply():
        done += 1
        operator.cluster.run(pause_s)
        if done == steps:
            break
    return done


def run_apply_until_done(operator: Operator, within_s: float) -> None:
    """Repeat `apply` until it is no longer refused.

    Raises Broken after `within_s`.
    """
    cluster, why = operator.cluster, ""
    end = cluster.world.now + within_s
    while not operator.done:
        if cluster.world.now > end:
            raise cluster.broken(f"`apply` does not come to its end: {why}")
        try:
            run_apply_once(operator)
        except Refused as refusal:
            why = str(refusal)
        cluster.run(1.0)


def membership_problem(cluster: Cluster, wanted: MemberList) -> str:
    """Return how the cluster differs from the env file's; empty if it matches and is healthy."""
    for name in wanted.names:
        node = cluster.nodes[name]
        if not electorate(node.counts, node.waits).is_as(wanted) or node.idle:
            return f"{name} counts {node.counts}"
    return cluster.health_problem(wanted.names)
