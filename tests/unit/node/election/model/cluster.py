"""The simulated cluster: all nodes, their clients, and the invariants that span nodes."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass
from random import Random

from pgha.commands.lsn import is_prefix_of_history
from pgha.node.election.election import Election
from pgha.node.election.types import (
    DataState,
    ElectionConfig,
    LogEvent,
    RunVerb,
    ServerState,
    Voter,
)
from pgha.protocol.report import Role
from tests.unit.node.election.model import server
from tests.unit.node.election.model.node import Node
from tests.unit.node.election.model.rules import Rules
from tests.unit.node.election.model.server import history_of, timeline_of
from tests.unit.node.election.model.verbs import Assignment
from tests.unit.node.election.model.world import Broken, Network, World

# How long a primary may run after losing its majority: the timeout, a running verb, and the
# shutdown.
STEP_DOWN_S = 6.0


@dataclass(frozen=True)
class Shape:
    """A cluster's topology.

    data: the number of data nodes.
    witnesses: the number of witnesses.
    asynchronous: commits do not wait for a quorum.
    """

    data: int
    witnesses: int = 0
    asynchronous: bool = False

    def __str__(self) -> str:
        kind = ", asynchronous" if self.asynchronous else ""
        return f"{self.data} data, {self.witnesses} witnesses{kind}"


SHAPES = (
    Shape(2, 1),
    Shape(3),
    Shape(2, 2),
    Shape(3, 1),
    Shape(3, 2),
    Shape(2),
    Shape(2, asynchronous=True),
)

StepHook = Callable[[Node, str], None]
ElectionFactory = Callable[[ElectionConfig, float, Random], Election]


class Cluster:
    """A simulated cluster that starts healthy, with n0 as the primary of term 1."""

    def __init__(
        self,
        shape: Shape,
        seed: int,
        *,
        mutations: frozenset[str] = frozenset(),
        election: ElectionFactory = Election,
        drift: bool = True,
        loose_link: bool = False,
        timeout_s: float = 1.5,
    ) -> None:
        self.world = World(seed)
        self.network = Network(self.world)
        self.mutations, self.election, self.drift = mutations, election, drift
        self.loose_link, self.timeout_s = loose_link, timeout_s
        self.asynchronous = shape.asynchronous
        self.pace = 1.0
        self.writes = 0
        self.write_every_s = 0.15
        self.step_hook: StepHook | None = None
        self.events: list[tuple[str, str]] = []
        voters = tuple(
            Voter(f"n{i}", has_data=i < shape.data) for i in range(shape.data + shape.witnesses)
        )
        self.nodes = {
            v.name: Node(
                self,
                v.name,
                v.has_data,
                ElectionConfig(v.name, voters, election_timeout_s=timeout_s),
            )
            for v in voters
        }
        self.rules = Rules(self.nodes, self.broken)
        for node in self.nodes.values():
            self._initialise_node(node)
        self.world.after(0.1, self._write)

    def _initialise_node(self, node: Node) -> None:
        first = node.name == "n0"
        role = Role.PRIMARY if first else Role.STANDBY if node.data else Role.WITNESS
        node.write_assignment(
            Assignment(1, "n0" if first else None, role, None if first else "n0", led=int(first))
        )
        node.log = [(1, 0)]
        node.histories = {1}
        server.sync(node)
        if first:
            self.rules.promoted(node, 1, 1)
        node.source = None if first else "n0"
        node.boot()
        node.gate = True
        node.signal = not first
        if not node.data:
            node.server = ServerState.RECEIVING
        else:
            node.rest = DataState.PRIMARY if first else DataState.STANDBY
            server.start(node, as_primary=first)

    # --- hooks, clients and time ------------------------------------------------------------------

    def broken(self, text: str) -> Broken:
        return self.world.broken(text)

    def note(self, text: str) -> None:
        self.world.trace.append(f"{self.world.now:8.3f} {text}")

    def record_event(self, node: str, say: LogEvent) -> None:
        self.events.append((node, say.event))

    def at_step(self, node: Node, verb: str) -> None:
        if self.step_hook is not None:
            self.step_hook(node, verb)

    def _write(self) -> None:
        for node in self.nodes.values():
            self.rules.now = self.world.now
            server.write(node)
        self.world.after(self.world.random.uniform(0, 2 * self.write_every_s), self._write)

    def run(self, seconds: float) -> None:
        """Advance the simulated time."""
        self.world.run_until(self.world.now + seconds)

    # --- invariants that need a global view -------------------------------------------------------

    def check_resume(self, node: Node, did: RunVerb) -> None:
        """Check that a node resumes as the primary only if a majority responds now (rule 3)."""
        resumes = did.verb == "serve" or (
            did.verb == "promote"
            and "lsn" not in vars(did.operation)
            and not did.reason.startswith("it won the election")
        )
        if not resumes:
            return
        since = max(node.agent_began, node.clock() - self.timeout_s - 0.01)
        here = [n for n, at in node.answered_at.items() if at >= since]
        # Use the agent's list: node.json is one voter ahead until `members` restarts the agent.
        if len(here) + 1 <= len(node.assignment.voters or node.config.names) // 2:
            raise self.broken(f"{node.name} does {did.verb} and was answered by {here} only")

    def check_isolated_primary(self, node: Node) -> None:
        """Check that a primary without a majority stops in time by its own clock (rule 4)."""
        now = node.clock()
        if (
            node.server is not ServerState.PRIMARY
            or node.assignment.stopped
            or node.frozen_since is not None
        ):
            node.primary_since = node.alone_since = None
            return
        if node.primary_since is None:
            node.primary_since = now
        since = max(node.primary_since, node.agent_began, node.woke_at)
        silent = [
            n
            for n in node.assignment.voters or node.config.names
            if n != node.name and now - max(since, node.answered_at.get(n, since)) > self.timeout_s
        ]
        if len(silent) < self.rules.needed(node):
            node.alone_since = None
            return
        if node.alone_since is None:
            node.alone_since = now
        if now - node.alone_since > STEP_DOWN_S:
            raise self.broken(f"{node.name} serves on, though nobody of {silent} answers")

    # --- liveness --------------------------------------------------------------------------------

    def primary(self) -> Node | None:
        """Return the primary with an open gate and the highest term, if there is one."""
        found = [n for n in self.nodes.values() if n.server is ServerState.PRIMARY and n.gate]
        return max(found, key=lambda n: n.assignment.term, default=None)

    def running_nodes(self) -> list[Node]:
        return [n for n in self.nodes.values() if n.is_running]

    def health_problem(self, members: Collection[str] = ()) -> str:
        """Return why the cluster is not healthy; empty if all nodes follow one primary.

        members: the nodes to check; empty means all.
        """
        leader = self.primary()
        if leader is None:
            return "there is no open primary"
        for node in (n for n in self.running_nodes() if not members or n.name in members):
            if node.election is not None and node.election.problem:
                return f"{node.name} says: {node.election.problem}"
            if node is leader:
                continue
            if node.server in (ServerState.PRIMARY, ServerState.STARTING):
                return f"{node.name} is a primary beside {leader.name}"
            connection = leader.connections.get(node.name)
            if connection is None or not connection.alive or node.connection is not connection:
                return f"{node.name} does not stream from {leader.name}"
            if (node.assignment.term, node.assignment.upstream) != (
                leader.assignment.term,
                leader.name,
            ):
                return (
                    f"{node.name} is of term {node.assignment.term} of {node.assignment.upstream}"
                )
            if not node.door:
                return f"{node.name} has no door"
        return ""

    def can_recover(self) -> bool:
        """Tell whether the running nodes can elect a primary.

        They must be a majority that can vote, and a data node must have their latest WAL or be able
        to fetch it.
        """
        voters = [n for n in self.running_nodes() if not n.rewinding and n.hole is None]
        if len(voters) < self.rules.majority:
            return False
        best = max(voters, key=lambda n: n.position())
        return any(
            n.data
            and (
                n.log == best.log
                or is_prefix_of_history(
                    timeline_of(n.log), len(n.log), history_of(best.log), timeline_of(best.log)
                )
            )
            for n in voters
        )
