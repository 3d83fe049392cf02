"""Seeded histories in which the primary is lost, and writes must resume within the manual's bound.

Each combines one fault of the primary with patience on some nodes, a follower that stalls again and
again, and a hole in the WAL of a voter.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from random import Random

from pgha.node.election.election import Election
from pgha.node.election.types import ServerState
from tests import bounds
from tests.unit.node.election.model import scenes
from tests.unit.node.election.model.cluster import SHAPES, Cluster, ElectionFactory
from tests.unit.node.election.model.node import Node

# A follower that stalls runs for this long in between.
RUNS_S = 0.25
# How long the cluster is watched when it must not elect a primary.
BLOCKED_S = 30.0


def _cut(inbound: bool, outbound: bool) -> Callable[[Node], None]:
    def cut(node: Node) -> None:
        for other in node.cluster.nodes.keys() - {node.name}:
            node.cluster.network.cuts |= {(other, node.name)} if inbound else set()
            node.cluster.network.cuts |= {(node.name, other)} if outbound else set()

    return cut


def _suspend(node: Node) -> None:
    node.paused_until = node.cluster.world.now + 1e6


def _hang(node: Node) -> None:
    node.server = ServerState.STARTING


# Each fault of the primary, with its row in the table.
FAULTS: Mapping[str, tuple[Callable[[Node], None], str]] = {
    "PostgreSQL exits": (Node.kill_postgres, bounds.POSTGRES_EXITS),
    "the container dies": (Node.kill_container, bounds.CONTAINER_DIES),
    "the host loses power": (Node.crash, bounds.SILENT),
    "the host is suspended": (_suspend, bounds.SILENT),
    "it is cut off": (_cut(True, True), bounds.SILENT),
    "it receives nothing": (_cut(True, False), bounds.SILENT),
    "it sends nothing": (_cut(False, True), bounds.SILENT),
    "PostgreSQL hangs": (_hang, bounds.NOT_SERVING),
}


@dataclass(frozen=True)
class History:
    """What happens in one run.

    patient: the nodes that have a reason for patience when the fault begins.
    overloaded: whether that reason is their load, or else a primary that was replaced.
    stalls, stall_s: the follower that stalls again and again, and for how long; "" for none.
    holed: the follower that gets a hole in WAL which the other followers lack; "" for none.
    """

    fault: str
    patient: tuple[str, ...] = ()
    overloaded: bool = False
    stalls: str = ""
    stall_s: float = 0.0
    holed: str = ""
    shape: int = 0
    timeout_s: float = 4.0


def draw(seed: int) -> History:
    random = Random(seed)
    shape = random.choice((0, 0, 1, 4))
    names = [f"n{i}" for i in range(SHAPES[shape].data + SHAPES[shape].witnesses)]
    timeout_s = random.choice((1.5, 4.0))
    patient = random.choice(((), (), names, names[:1], names[1:], [random.choice(names)]))
    stalls = random.choice(names[1:]) if random.random() < 0.35 else ""
    return History(
        fault=random.choice(list(FAULTS)),
        patient=tuple(patient),
        overloaded=random.random() < 0.5,
        stalls=stalls,
        stall_s=round(random.uniform(0.2, 0.9) * timeout_s, 2) if stalls else 0.0,
        holed=random.choice(names[1:]) if not stalls and random.random() < 0.4 else "",
        shape=shape,
        timeout_s=timeout_s,
    )


def run(
    history: History,
    seed: int,
    election: ElectionFactory = Election,
    mutations: frozenset[str] = frozenset(),
) -> tuple[float, float]:
    """Run a history, and return the time until writes resumed, and its bound. Raises Broken."""
    cluster = scenes.healthy_cluster(
        SHAPES[history.shape],
        seed,
        election,
        timeout_s=history.timeout_s,
        drift=False,
        loose_link=True,  # Otherwise the model's random latency would drop half of the replies.
        mutations=mutations,
    )
    cluster.note(str(history))
    cluster.run(history.timeout_s + Random(seed).random())
    _prepare(cluster, history)
    fault, row = FAULTS[history.fault]
    old = cluster.nodes["n0"]
    if history.holed:
        _get_ahead_with_a_hole(cluster, cluster.nodes[history.holed])
    fault(old)
    if history.holed and not _has_sound_majority(cluster, history):
        row = _repair_after_a_while(cluster, history, row)
    limit_s = _bound_s(history, row)
    return seconds_until_writes(cluster, limit_s), limit_s


def _prepare(cluster: Cluster, history: History) -> None:
    for node in (cluster.nodes[name] for name in history.patient):
        node.overloaded = history.overloaded
        if not history.overloaded:
            node.election._tracker.patience.replaced_at = node.clock()
    if history.stalls:
        _keep_stalling(cluster.nodes[history.stalls], history.stall_s)
    cluster.run(3 * (history.stall_s + RUNS_S) + 1.0)


def _keep_stalling(node: Node, stall_s: float) -> None:
    node.paused_until = node.cluster.world.now + stall_s
    node.cluster.world.after(stall_s + RUNS_S, lambda: _keep_stalling(node, stall_s))


def _get_ahead_with_a_hole(cluster: Cluster, node: Node) -> None:
    """Let one follower alone receive some WAL, and damage the first of it."""
    others = [n for n in cluster.nodes.values() if n is not node and n.name != "n0"]
    for other in others:
        other.receives_no_wal = True
    hole = max(len(other.log) for other in others)
    while node.synced < hole + 2:
        cluster.run(0.05)
    node.hole = hole
    cluster.note(f"{node.name} has a hole at {hole}, and WAL up to {len(node.log)}")
    cluster.world.after(0.05, lambda: [setattr(n, "receives_no_wal", False) for n in others])


def _has_sound_majority(cluster: Cluster, history: History) -> bool:
    """Tell whether a majority can vote without the node that has the hole."""
    old_primary_votes = history.fault == "PostgreSQL exits"
    return len(cluster.nodes) - 2 + old_primary_votes >= cluster.rules.majority


def _repair_after_a_while(cluster: Cluster, history: History, row: str) -> str:
    """Let the cluster stay without a sound majority, then bring the old primary back.

    `Rules` fails the run if a node is promoted without an acknowledged write meanwhile.
    """
    cluster.run(_bound_s(history, row) + BLOCKED_S * cluster.world.random.random())
    old = cluster.nodes["n0"]
    old.crash()
    cluster.network.cuts.clear()
    old.boot()
    return bounds.ANY_HISTORY


def _bound_s(history: History, row: str) -> float:
    rows = (row, *[bounds.STALLS] * bool(history.stalls), *[bounds.HOLE] * bool(history.holed))
    # The news of a replaced primary spreads, but overload counts only if all nodes report it.
    others = {
        f"n{i}" for i in range(1, SHAPES[history.shape].data + SHAPES[history.shape].witnesses)
    }
    starved = {*history.patient, history.stalls}
    patient = others <= starved if history.overloaded else bool(history.patient)
    return sum(
        bounds.bound_s(each, history.timeout_s, patient=patient, stall_s=history.stall_s)
        for each in rows
    )


def seconds_until_writes(cluster: Cluster, limit_s: float) -> float:
    """Return the time until a write that begins from now on is acknowledged. Raises Broken."""
    began = cluster.world.now
    while cluster.rules.last_acknowledged_began_at <= began + 1e-9:
        if cluster.world.now - began > limit_s:
            raise cluster.broken(f"no write within the bound of {limit_s:g} s")
        cluster.run(0.1)
    return cluster.world.now - began
