"""Simulated links that pass heartbeats but no WAL, and operators that vanish.

The model checks the safety rules in every state. These tests add that writes resume, and bound the
number of elections.
"""

from dataclasses import replace

import pytest

from pgha.node.election.giving_way import find_symptom, has_successor
from pgha.node.election.messages import Beat
from pgha.node.election.types import LocalState, Outcomes
from pgha.node.lease import LEASE_S, Lease
from pgha.protocol import verbs
from pgha.protocol.report import Role, Symptom
from tests.extent import extent
from tests.unit.node.election.model.cluster import Shape
from tests.unit.node.election.model.scenes import (
    _run_verb_as_operator,
    healthy_cluster,
    require_writes,
)

THREE = Shape(2, 1)
seeds = pytest.mark.parametrize("seed", range(extent(2, 4, 100)))
faults = pytest.mark.parametrize("fault", ["blocked", "sends_no_wal"])


def elections(cluster):
    return sum(event == "elected" for _, event in cluster.events)


@seeds
@faults
@pytest.mark.parametrize("shape", [THREE, Shape(3), Shape(3, 1), Shape(3, 2)], ids=str)
def test_a_primary_that_cannot_commit_is_replaced_once(shape, fault, seed):
    cluster = healthy_cluster(shape, seed)
    getattr(cluster.network, fault).add("n0")
    cluster.run(20.0)
    require_writes(cluster)
    cluster.run(20.0)
    assert (elections(cluster), cluster.health_problem()) == (1, "")


@seeds
def test_the_old_primary_votes_if_it_is_needed_for_the_majority(seed):
    cluster = healthy_cluster(THREE, seed)
    cluster.nodes["n2"].crash()
    cluster.network.blocked.add("n0")
    cluster.run(20.0)
    require_writes(cluster)


@faults
def test_a_fault_that_follows_the_primary_moves_it_once(fault):
    cluster = healthy_cluster(THREE, 0)
    for _ in range(40):
        if primary := cluster.primary():
            setattr(cluster.network, fault, {primary.name})
        cluster.run(5.0)
    assert elections(cluster) == 1
    assert cluster.primary().election.symptom(cluster.primary().clock())


@pytest.mark.parametrize(("fault", "most"), [("blocked", 0), ("sends_no_wal", 1)])
def test_a_fault_of_all_nodes_moves_the_primary_once_at_most(fault, most):
    cluster = healthy_cluster(THREE, 0)
    getattr(cluster.network, fault).update(cluster.nodes)
    cluster.run(120.0)
    getattr(cluster.network, fault).clear()
    require_writes(cluster)
    assert elections(cluster) == most


def test_a_later_fault_of_the_next_primary_moves_it_again():
    cluster = healthy_cluster(THREE, 0)
    for name in ("n0", "n1"):
        cluster.network.blocked = {name}
        cluster.run(100.0)
        require_writes(cluster)
    assert elections(cluster) == 2


@faults
@pytest.mark.parametrize("why", ["brief", "paused", "auto_failover", "never_primary"])
def test_the_primary_stays(fault, why):
    cluster = healthy_cluster(THREE, 0)
    changes = {"auto_failover": False, "never_primary": ("n1",)}
    for node in cluster.nodes.values():
        node.failover_paused_until = 999.0 * (why == "paused")
        if why in changes:
            node.stop_agent()
            node.config = replace(node.config, **{why: changes[why]})
            node.start_agent()
    for _ in range(2):
        setattr(cluster.network, fault, {"n0"})
        cluster.run(7.0 if why == "brief" else 20.0)
        setattr(cluster.network, fault, set())
        require_writes(cluster)
    assert ("n0", "stepped-down") not in cluster.events


def test_load_is_not_blamed_on_the_primary():
    standby = Beat(1, Role.STANDBY, able=True, listens=True, misses_backend=("n0",))
    beats = {"n1": standby, "n2": Beat(1, Role.WITNESS, reaches=("n1",), misses_backend=("n0",))}
    assert find_symptom("n0", LocalState(), beats) is Symptom.BACKEND
    assert find_symptom("n0", LocalState(outcomes=Outcomes(flooded=True)), beats) is None
    assert has_successor(Symptom.COMMITS, LocalState(), beats, 2)
    for name, beat in beats.items():
        slow_disk = {**beats, name: replace(beat, stalled=True)}
        assert not has_successor(Symptom.COMMITS, LocalState(), slow_disk, 2)


def hold(cluster, *, held=True, yields=False):
    for node in cluster.nodes.values():
        node.held, node.hold_yields = held, yields


@seeds
@pytest.mark.parametrize("done", range(5))
def test_the_nodes_finish_the_switchover_of_an_operator_who_vanishes(done, seed):
    steps = (
        ("n2", verbs.Vote(2, "n1")),
        ("n0", verbs.Fence(to="n1", reason="a switchover")),
        ("n1", verbs.Promote(2)),
        ("n2", verbs.Follow("n1", 2, timeout_s=2.0)),
    )
    cluster = healthy_cluster(THREE, seed)
    hold(cluster)
    for name, call in steps[:done]:
        _run_verb_as_operator(cluster, cluster.nodes[name], call.verb, vars(call))
        cluster.run(0.5)
    cluster.run(LEASE_S - 0.5)
    hold(cluster, held=False)
    cluster.run(8.0 - LEASE_S)
    require_writes(cluster)
    assert elections(cluster) <= 1


@seeds
@pytest.mark.parametrize("yields", [True, False])
def test_a_primary_that_dies_during_a_command_is_replaced_unless_the_hold_is_firm(yields, seed):
    cluster = healthy_cluster(THREE, seed)
    hold(cluster, yields=yields)
    cluster.run(1.0)
    cluster.nodes["n0"].crash()
    cluster.run(4.0)
    assert (cluster.primary() is not None) == yields


def test_a_command_that_wakes_up_continues_only_if_nothing_can_have_changed():
    lease = Lease("a", False, 0.0, "term 1")
    late = replace(lease, renewed_at=LEASE_S)
    assert lease.may_continue_as(late)
    assert lease.may_continue_as(replace(lease, renewed_at=1.0, seen="term 2"))
    assert not lease.may_continue_as(replace(late, seen="term 2"))
    assert not replace(lease, firm=True).may_continue_as(late)
    assert not replace(lease, token="a later command").may_continue_as(lease)
