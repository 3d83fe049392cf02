"""The real steps that replace the agents' key, on a simulated cluster that loses its primary."""

import json
from dataclasses import replace
from itertools import combinations

import pytest

from pgha.commands.base import Secret
from pgha.node.agent.link import Link
from pgha.node.election.types import ServerState
from pgha.operations.rotate.keys import ACCEPTED_KEYS, AGENT_KEY, plan_agent_key
from pgha.protocol.key_ring import KeyRing
from tests.unit.builders import two_and_a_witness
from tests.unit.node.election.model.cluster import Shape
from tests.unit.node.election.model.scenes import healthy_cluster, require_writes
from tests.unit.node.election.model.world import Broken

NAMES = ("n0", "n1", "n2")
_REAL = two_and_a_witness()
TOPOLOGY = replace(_REAL, nodes=tuple(replace(n, name=f"n{i}") for i, n in enumerate(_REAL.nodes)))
# The finished stages, and the nodes that have done their step of the next one.
POINTS = [(n, done) for n in range(3) for size in range(4) for done in combinations(NAMES, size)]


class Keyed:
    """A simulated cluster whose datagrams pass only if the real link accepts their signature."""

    def __init__(self, seed):
        self.cluster = healthy_cluster(Shape(2, 1), seed)
        self.files = {name: {AGENT_KEY: "first", ACCEPTED_KEYS: ""} for name in NAMES}
        self.links = {n: Link("c", n, tuple(set(NAMES) - {n}), b"first") for n in NAMES}
        send = self.cluster.network.send

        def signed(source, target, deliver):
            datagram = self.links[source].pack(target, None, 0.0)
            send(source, target, lambda: self.links[target]._authenticate(datagram) and deliver())

        self.cluster.network.send = signed

    def rings(self):
        return {n: KeyRing.parse(f[AGENT_KEY], f[ACCEPTED_KEYS]) for n, f in self.files.items()}

    def stages(self, key):
        return plan_agent_key(TOPOLOGY, self.rings(), Secret(key)).stages

    def run(self, steps):
        for step in steps:
            (command,) = step.commands()
            (file,) = json.loads(command.stdin_bytes)["files"]
            self.files[step.node][file["path"]] = file["content"]
            self.links[step.node].use_keys([k.encode() for k in self.rings()[step.node].keys])
            self.cluster.run(self.cluster.world.random.uniform(0.0, 0.5))

    def interrupt(self, key, finished, done):
        stages = self.stages(key)
        self.run(step for stage in stages[:finished] for step in stage)
        self.run(step for step in stages[finished] if step.node in done)

    def lose_primary(self, fault):
        """Lose the primary, require one other writer, and bring the node back."""
        cluster, old = self.cluster, self.cluster.primary()
        if fault == "crash":
            old.crash()
        else:
            cluster.network.cuts |= {(a, b) for a in NAMES for b in NAMES if old.name in (a, b)}
        cluster.run(12.0)
        require_writes(cluster)
        writers = [n for n in cluster.nodes.values() if n.server is ServerState.PRIMARY]
        assert writers == [cluster.primary()] != [old]
        cluster.network.cuts.clear()
        old.boot()
        cluster.run(12.0)
        assert not cluster.health_problem()


@pytest.mark.parametrize("fault", ["crash", "partition"])
@pytest.mark.parametrize(("finished", "done"), POINTS, ids=str)
def test_a_majority_goes_on_after_any_interruption_and_the_change_is_finished(
    finished, done, fault
):
    keyed = Keyed(seed=POINTS.index((finished, done)))
    keyed.interrupt("second", finished, done)
    keyed.cluster.run(3.0)
    assert keyed.cluster.primary().assignment.term == 1
    keyed.lose_primary(fault)

    keyed.interrupt("third", *keyed.cluster.world.random.choice(POINTS))
    keyed.lose_primary(fault)

    term = keyed.cluster.primary().assignment.term
    keyed.run(step for stage in keyed.stages("last") for step in stage)
    require_writes(keyed.cluster)
    assert keyed.cluster.primary().assignment.term == term
    assert {ring.keys for ring in keyed.rings().values()} == {("last",)}


def test_the_simulation_finds_a_node_that_signs_before_the_others_accept_its_key():
    keyed = Keyed(seed=1)
    keyed.run(step for step in keyed.stages("second")[1] if step.node == "n1")
    with pytest.raises(Broken, match="no write is acknowledged"):
        keyed.lose_primary("crash")
