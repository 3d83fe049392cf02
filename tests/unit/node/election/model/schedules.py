"""Random schedules: a period of random faults, after which the cluster must recover."""

from __future__ import annotations

import traceback
from collections.abc import Callable, Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, replace
from random import Random

from pgha.node.election.election import Election
from pgha.node.election.types import ServerState
from tests import bounds
from tests.unit.node.election.model import leading, server, verbs
from tests.unit.node.election.model.cluster import SHAPES, Cluster, ElectionFactory, Shape
from tests.unit.node.election.model.node import Node
from tests.unit.node.election.model.verbs import Verb
from tests.unit.node.election.model.world import Broken

# By then all nodes must follow. Writes must resume sooner, within the manual's bound.
RECOVERY_LIMIT_S = 120.0


@dataclass(frozen=True)
class Schedule:
    """The parameters of one random run.

    faults: the maximum number of faults; lowering it shrinks a failing run.
    quiet: require the cluster to recover after the faults.
    """

    seed: int
    faults: int = 1000
    shape: Shape | None = None
    seconds: float | None = None
    quiet: bool = True


class Faults:
    """The temporary faults that a schedule can inject."""

    def __init__(self, cluster: Cluster, random: Random) -> None:
        self.cluster, self.random = cluster, random
        self.nodes = list(cluster.nodes.values())

    def _after(self, low_s: float, high_s: float, what: Callable[[], None]) -> None:
        self.cluster.world.after(self.random.uniform(low_s, high_s), what)

    def any(self) -> Node:
        """Pick a random node, with a bias towards the primary."""
        primary = self.cluster.primary()
        return primary if primary and self.random.random() < 0.4 else self.random.choice(self.nodes)

    def power_cut(self) -> None:
        node = self.any()
        node.crash()
        self._after(0.1, 6.0, node.boot)

    def container_killed(self) -> None:
        node = self.any()
        node.kill_container()
        self._after(0.1, 6.0, node.boot)

    def streams_close(self) -> None:
        for node in self.nodes:
            node.close_stream()

    def overload(self) -> None:
        for node in self.nodes:
            node.overloaded = self.random.random() < 0.9

    def blackout(self) -> None:
        for node in self.nodes:
            if self.random.random() < 0.8:
                node.crash()
                self._after(0.1, 4.0, node.boot)

    def agent_dies(self) -> None:
        node = self.any()
        self.cluster.note(f"{node.name}: its agent dies")
        node.stop_agent()
        self._after(0.05, 3.0, node.start_agent)

    def postgres_dies(self) -> None:
        self.any().kill_postgres()

    def restarts_in_place(self) -> None:
        """Kill one backend, so that the primary goes through crash recovery."""
        node = self.any()
        if node.server is ServerState.PRIMARY:
            self.cluster.note(f"{node.name}: PostgreSQL restarts in place")
            server.stop(node)
            server.start(node, as_primary=True)
            node.server, run = ServerState.STARTING, node.pg_run
            if not node.mutated("the gate stays open through a restart in place"):
                node.gate = False

            def recovered() -> None:
                if node.pg_run == run and node.server is ServerState.STARTING:
                    node.server = ServerState.PRIMARY
                    if node.gate:
                        # With the gate open, clients can read everything on this disk.
                        log = len(node.log)
                        node.cluster.rules.opened(
                            node, node.assignment.term, log, node.cluster.world.now
                        )

            node.later(self.random.choice((0.2, 2.0, 12.0)), recovered)

    def cut(self) -> None:
        """Partition two sets of nodes from each other, in one direction or both."""
        some = [n.name for n in self.nodes if self.random.random() < 0.5]
        rest = [n.name for n in self.nodes if n.name not in some]
        if self.random.random() < 0.3:
            some, rest = [self.any().name], [self.random.choice(self.nodes).name]
        both = self.random.random() < 0.6
        pairs = {(a, b) for a in some for b in rest if a != b}
        if both:
            pairs |= {(b, a) for a, b in pairs}
        cuts = self.cluster.network.cuts
        self.cluster.note(f"cut: {sorted(pairs)}")
        cuts |= pairs

        def heal() -> None:
            self.cluster.note(f"healed: {sorted(pairs)}")
            cuts.difference_update(pairs)

        self._after(0.2, 6.0, heal)

    def pause(self) -> None:
        node, seconds = self.any(), self.random.uniform(0.1, 4.0)
        self.cluster.note(f"{node.name} stands still for {seconds:.1f} s")
        node.paused_until = self.cluster.world.now + seconds

    def stalls_repeatedly(self) -> None:
        node, stall_s = self.any(), self.random.uniform(0.3, 0.9) * self.cluster.timeout_s
        self.cluster.note(f"{node.name} stands still three times for {stall_s:.1f} s")

        def stall() -> None:
            node.paused_until = max(node.paused_until, self.cluster.world.now + stall_s)

        for number in range(3):
            self.cluster.world.after(number * (stall_s + 0.25), stall)

    def wal_is_damaged(self) -> None:
        """Damage one of a follower's latest entries, which it may have acknowledged."""
        node = self.random.choice(self.nodes)
        if node.connection is not None and node.hole is None and node.synced > 2:
            node.hole = self.random.randint(max(1, node.synced - 5), node.synced - 2)
            self.cluster.note(f"{node.name} has a hole at {node.hole}")

    def pause_agent(self) -> None:
        node, seconds = self.any(), self.random.uniform(0.1, 4.0)
        self.cluster.note(f"{node.name}: its agent stands still for {seconds:.1f} s")
        node.agent_paused_until = self.cluster.world.now + seconds

    def bad_network(self) -> None:
        network = self.cluster.network
        network.loss, network.duplication = self.random.uniform(0, 0.5), self.random.uniform(0, 0.3)
        network.slow_s = self.random.choice((0.01, 0.1, 0.5))

        def better() -> None:
            network.loss = network.duplication = network.slow_s = 0.0

        self._after(0.5, 4.0, better)

    def hold(self) -> None:
        some = self.random.choice((self.nodes, [self.any()]))
        self.cluster.note(f"held: {[n.name for n in some]}")
        for node in some:
            node.held = node.up
        self._after(0.1, 3.0, lambda: self.release(some))

    def release(self, some: Sequence[Node]) -> None:
        for node in some:
            node.held = False

    def operator_stops(self) -> None:
        """Run `halt` on one node or on all, and start the nodes again later."""
        some = self.random.choice((self.nodes, self.nodes, [self.any()]))
        self.cluster.note(f"an operator stops {[n.name for n in some]}")
        for node in some:
            if node.up:
                _run_verb_as_operator(node, verbs.locked(node, leading.halt(node)))

        def go_on() -> None:
            self.cluster.note(f"an operator starts {[n.name for n in some]}")
            for node in some:
                clear_stopped(node)

        self._after(0.5, 4.0, go_on)


def clear_stopped(node: Node) -> None:
    """Clear a node's `stopped` flag, as an operator's `start` does."""
    if node.assignment.stopped:
        node.write_assignment(replace(node.assignment, stopped=False))


def _run_verb_as_operator(node: Node, verb: Verb) -> None:
    """Run a verb as an operator does over SSH, so that it survives the agent's exit."""
    try:
        pause_s = next(verb)
    except StopIteration, verbs.Refused:
        return
    node.later(pause_s, lambda: _run_verb_as_operator(node, verb))


KINDS: Sequence[tuple[str, int]] = (
    ("power_cut", 5),
    ("blackout", 1),
    ("container_killed", 2),
    ("streams_close", 1),
    ("overload", 1),
    ("agent_dies", 3),
    ("postgres_dies", 3),
    ("restarts_in_place", 1),
    ("cut", 6),
    ("pause", 2),
    ("stalls_repeatedly", 1),
    ("wal_is_damaged", 2),
    ("pause_agent", 2),
    ("bad_network", 2),
    ("hold", 1),
    ("operator_stops", 1),
)


def build(
    schedule: Schedule,
    mutations: frozenset[str] = frozenset(),
    election: ElectionFactory = Election,
) -> tuple[Cluster, Random]:
    random = Random(schedule.seed)
    shape = schedule.shape or random.choice((SHAPES[0], SHAPES[0], *SHAPES))
    cluster = Cluster(
        shape,
        random.getrandbits(32),
        mutations=mutations,
        election=election,
        drift=random.random() < 0.7,
        loose_link=random.random() < 0.2,
        timeout_s=random.choice((1.5, 1.5, 4.0)),
    )
    cluster.pace = random.choice((0.3, 1.0, 1.0, 3.0))
    cluster.write_every_s = random.choice((0.03, 0.1, 0.3))
    return cluster, random


def run(
    schedule: Schedule,
    mutations: frozenset[str] = frozenset(),
    election: ElectionFactory = Election,
) -> Cluster:
    """Run one schedule, and return the cluster.

    Raises Broken.
    """
    cluster, random = build(schedule, mutations, election)
    faults = Faults(cluster, random)
    cuts_verbs = random.choice((0.0, 0.0, 0.02, 0.06))
    left = [schedule.faults]

    def at_step(node: Node, verb: str) -> None:
        if left[0] > 0 and random.random() < cuts_verbs:
            left[0] -= 1
            cluster.note(f"cut off: {verb} of {node.name}")
            kind = random.random()
            if kind < 0.5:
                node.crash()
                cluster.world.after(random.uniform(0.05, 3.0), node.boot)
            elif kind < 0.8:
                node.stop_agent()
                cluster.world.after(random.uniform(0.05, 1.0), node.start_agent)
            else:
                node.kill_postgres()

    cluster.step_hook = at_step
    cluster.run(random.uniform(0.2, 1.5))
    end = cluster.world.now + (schedule.seconds or random.uniform(3.0, 14.0))
    pause_s = random.choice((0.3, 0.8, 2.0))
    names, weights = zip(*KINDS, strict=True)
    while cluster.world.now < end and left[0] > 0:
        left[0] -= 1
        getattr(faults, random.choices(names, weights)[0])()
        cluster.run(random.uniform(0, 2 * pause_s))
    cluster.step_hook = None
    if schedule.quiet:
        require_recovery(cluster, random)
    return cluster


def require_recovery(cluster: Cluster, random: Random) -> None:
    """End all faults, and require the cluster to recover within the time limit if it can.

    A minority of the nodes may stay down permanently.
    """
    if random.random() < 0.2:
        cluster.run(6.5)
    network = cluster.network
    network.cuts.clear()
    network.loss = network.duplication = network.slow_s = 0.0
    nodes = list(cluster.nodes.values())
    for node in nodes:
        node.boot()
        node.start_agent()
        clear_stopped(node)
        node.held = True  # as `start` does
    cluster.run(0.3)
    Faults(cluster, random).release(nodes)
    minority = random.sample(nodes, random.randint(0, len(nodes) - cluster.rules.majority))
    if random.random() < 0.4:
        for node in minority:
            node.crash()
    cluster.note(f"quiet; gone for good: {[n.name for n in nodes if not n.up]}")
    began, end = cluster.world.now, cluster.world.now + RECOVERY_LIMIT_S
    able, calm_at = cluster.can_recover(), cluster.world.now
    is_patient = any(n.election and n.election._tracker.patience.is_patient for n in nodes)
    while cluster.world.now < end:
        cluster.run(0.5)
        is_patient |= any(n.election and n.election._tracker.patience.is_patient for n in nodes)
        calm_at = max(calm_at, *(max(n.paused_until, n.agent_paused_until) for n in nodes))
        limit_s = bounds.bound_s(bounds.ANY_HISTORY, cluster.timeout_s, patient=is_patient)
        is_late = cluster.world.now > calm_at + limit_s
        if is_late and cluster.rules.last_acknowledged_began_at < began and cluster.can_recover():
            raise cluster.broken(f"no write within the bound of {limit_s:g} s")
        for node in nodes:
            if node.assignment.stopped:  # a `halt` was still running
                clear_stopped(node)
        if not cluster.health_problem():
            return
        able = able and cluster.can_recover()
        if not able:
            return
    if able and cluster.can_recover():
        raise cluster.broken(
            f"not settled after {RECOVERY_LIMIT_S:g} s: {cluster.health_problem()}"
        )


def shrink(schedule: Schedule, fails: Callable[[Schedule], bool]) -> Schedule:
    """Return the schedule with the same seed and the fewest faults that still fails."""
    for faults in (*range(1, 12), *range(12, 60, 4)):
        smaller = replace(schedule, faults=faults)
        if fails(smaller):
            return smaller
    return schedule


def first_failure(
    seeds: Sequence[int], template: Schedule, jobs: int
) -> tuple[Schedule, str] | None:
    """Run the seeds in several processes, and return the first failure, shrunk; or None."""
    schedules = [replace(template, seed=seed) for seed in seeds]
    with ProcessPoolExecutor(jobs) as pool:
        for schedule, broken in zip(
            schedules, pool.map(failure_of, schedules, chunksize=20), strict=True
        ):
            if broken is not None:
                pool.shutdown(cancel_futures=True)
                small = shrink(schedule, lambda s: failure_of(s) is not None)
                return small, failure_of(small) or broken
    return None


def failure_of(schedule: Schedule) -> str | None:
    """Run a schedule, and return its failure with the trace, or None if it passes."""
    try:
        run(schedule)
    except Broken as broken:
        return str(broken)
    except Exception:  # the election itself crashed; report which schedule caused it
        return f"seed {schedule.seed}: {traceback.format_exc()}"
    return None
