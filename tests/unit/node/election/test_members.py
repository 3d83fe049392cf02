"""Adding and removing nodes of a running cluster loses no write, even if interrupted."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from random import Random

import pytest

from pgha.node.election.types import ServerState, Voter
from tests.extent import extent
from tests.unit.node.election.model.cluster import Cluster, Shape
from tests.unit.node.election.model.members import (
    Operator,
    add_spare_hosts,
    electorate_of,
    membership_problem,
    run_apply_once,
    run_apply_until_done,
)
from tests.unit.node.election.model.schedules import Faults
from tests.unit.node.election.model.verbs import Refused
from tests.unit.node.election.model.world import Broken

DATA, WITNESS = True, False
# Each change: the initial cluster, the new hosts, and the final nodes.
CHANGES = {
    "a witness comes": (Shape(2, asynchronous=True), (Voter("n2", WITNESS),), "n0 n1 n2"),
    "a witness goes": (Shape(2, 1), (), "n0 n1"),
    "a third standby comes": (Shape(2, 1), (Voter("n3", DATA),), "n0 n1 n2 n3"),
    "a standby goes": (Shape(3, 1), (), "n0 n1 n3"),
    "a host gets another name": (Shape(3), (Voter("n3", DATA),), "n0 n1 n3"),
    "two come at once": (Shape(3), (Voter("n3", DATA), Voter("n4", WITNESS)), "n0 n1 n2 n3 n4"),
    "two nodes, one replaced": (Shape(2, asynchronous=True), (Voter("n2", DATA),), "n0 n2"),
}


def prepare_change(change: str, seed: int, mutations: frozenset[str] = frozenset()) -> Operator:
    """Return an operator who is about to run `pgha apply` on a healthy cluster."""
    shape, spares, names = CHANGES[change]
    cluster = Cluster(shape, seed, mutations=mutations)
    cluster.run(2.0)
    add_spare_hosts(cluster, *spares)
    wanted = electorate_of(cluster, names.split(), waits=len(names.split()) > 2)
    return Operator(cluster, wanted, mutations=mutations)


def isolate(cluster: Cluster, name: str, seconds: float) -> None:
    pairs = {p for n in cluster.nodes if n != name for p in ((n, name), (name, n))}
    cluster.network.cuts |= pairs
    cluster.note(f"{name} is isolated")
    cluster.run(seconds)


def heal(cluster: Cluster) -> None:
    cluster.network.cuts.clear()
    for node in cluster.nodes.values():
        if not node.idle and node.name in {v.name for v in node.counts}:
            node.boot()


def finish_change(operator: Operator) -> None:
    run_apply_until_done(operator, 120.0)
    cluster = operator.cluster
    cluster.run(15.0)
    why = membership_problem(cluster, operator.wanted)
    if why:
        raise cluster.broken(why)


@pytest.mark.parametrize("change", CHANGES)
def test_a_membership_change_completes_without_restarting_the_primary(change) -> None:
    operator = prepare_change(change, 1)
    finish_change(operator)
    assert operator.cluster.nodes["n0"].pg_run == 1
    assert operator.cluster.rules.acknowledged > 50


def interrupt_apply(change: str, seed: int, step: int, what: str, mutations=frozenset()) -> bool:
    """Interrupt `apply` at one step, and tell whether that step exists.

    The primary then crashes or is isolated. After the fault has ended, `apply` runs again and must
    finish.
    """
    operator = prepare_change(change, seed, mutations)
    cluster = operator.cluster
    if run_apply_once(operator, step) < step:
        return False
    leader = cluster.nodes["n0"]
    if what == "dies":
        leader.crash()
        cluster.run(12.0)
    else:
        isolate(cluster, "n0", 12.0)
        other = cluster.primary()
        if other is not None and other is not leader and leader.server is ServerState.PRIMARY:
            raise cluster.broken(f"n0 answers readers, though {other.name} leads")
    heal(cluster)
    cluster.run(10.0)
    finish_change(operator)
    return True


@pytest.mark.parametrize("what", ["dies", "is isolated"])
@pytest.mark.parametrize("change", CHANGES)
def test_apply_finishes_a_membership_change_that_was_interrupted_at_any_step(change, what) -> None:
    first, stride = extent((3, 29), (1, 7), (1, 1))
    step = first
    while interrupt_apply(change, step, step, what):
        step += stride
    assert step > first


def apply_under_random_faults(
    change: str, seed: int, mutations: frozenset[str] = frozenset()
) -> None:
    """Run `apply` repeatedly under random faults, until the change is complete."""
    random = Random(seed)
    operator = prepare_change(change, seed, mutations)
    cluster = operator.cluster
    there = [n for n in cluster.nodes.values() if n.up]
    faults = Faults(cluster, random)
    faults.nodes = there
    kinds = (faults.power_cut, faults.cut, faults.cut, faults.postgres_dies, faults.agent_dies)
    for _ in range(random.randint(2, 6)):
        try:
            for pause_s in operator.apply():
                cluster.run(pause_s)
                if random.random() < 0.15:
                    random.choice(kinds)()
                if random.random() < 0.08:
                    break
        except Refused:
            pass
        cluster.run(random.uniform(0.1, 4.0))
    cluster.run(7.0)
    heal(cluster)
    cluster.run(20.0)
    finish_change(operator)


@pytest.mark.parametrize("change", CHANGES)
def test_a_membership_change_loses_no_write_under_random_faults(change) -> None:
    for seed in range(extent(1, 10, 1000)):
        apply_under_random_faults(change, seed)


def partition_during_apply(
    change: str, when: Callable[[Cluster], bool], side: str, mutations: frozenset[str] = frozenset()
) -> None:
    """Run `apply`, and partition the nodes in `side` from the others as soon as `when` holds.

    The command continues, except with the mutation "all at once", which is interrupted there.
    """
    operator = prepare_change(change, 1, mutations)
    cluster, some = operator.cluster, side.split()
    rest = [name for name in cluster.nodes if name not in some]
    pairs = {p for one in some for other in rest for p in ((one, other), (other, one))}
    with suppress(Refused):
        for pause_s in operator.apply():
            cluster.run(pause_s)
            if when(cluster):
                cluster.network.cuts |= pairs
                if "all at once" in mutations:
                    break
    assert cluster.network.cuts
    cluster.run(15.0)
    heal(cluster)
    cluster.run(15.0)
    finish_change(operator)


def has_voter(name: str, other: str) -> Callable[[Cluster], bool]:
    return lambda cluster: other in {v.name for v in cluster.nodes[name].counts}


@pytest.mark.parametrize(
    ("change", "when", "side", "mutation"),
    [
        (
            "a witness comes",
            lambda cluster: cluster.nodes["n2"].synced > 3,
            "n0",
            "no commit waits before the witness counts",
        ),
        ("two come at once", has_voter("n0", "n4"), "n0 n3 n4", "all at once"),
    ],
)
def test_skipping_an_intermediate_voter_list_loses_acknowledged_writes(
    change, when, side, mutation
) -> None:
    partition_during_apply(change, when, side)
    with pytest.raises(Broken, match=r"without .* which was acknowledged"):
        partition_during_apply(change, when, side, frozenset({mutation}))


def remove_witness_in_wrong_order() -> None:
    for seed in range(60):
        step = 1 + 3 * seed % 60
        interrupt_apply("a witness goes", seed, step, "is isolated", frozenset({"the wrong order"}))


def test_updating_voters_in_the_wrong_order_lets_an_isolated_primary_serve_reads() -> None:
    with pytest.raises(Broken, match="n0 answers readers, though n1 leads"):
        remove_witness_in_wrong_order()


def test_making_a_node_a_voter_before_it_has_data_prevents_failover() -> None:
    """Such a node has no WAL and cannot vote, so the next failure stops the cluster."""
    for mutations, leads in ((frozenset(), True), (frozenset({"it counts without a copy"}), False)):
        operator = prepare_change("a third standby comes", 1, mutations)
        cluster = operator.cluster
        cluster.network.cuts |= {("n0", "n3"), ("n3", "n0")}
        with suppress(Refused):
            run_apply_once(operator)
        cluster.nodes["n0"].crash()
        cluster.run(12.0)
        assert (cluster.primary() is not None) is leads
