"""PREFER, NEVER_PRIMARY and `pgha pause` in the simulation, which also checks all invariants."""

from dataclasses import replace

import pytest

from pgha.node.election.election import Election
from tests.extent import extent
from tests.unit.node.election.model.cluster import Cluster, Shape
from tests.unit.node.election.model.scenes import healthy_cluster
from tests.unit.node.election.model.schedules import Schedule, run

SEEDS = range(8)
FIVE = Shape(4, 1)


def election_with(**wishes):
    return lambda config, now, random: Election(replace(config, **wishes), now, random)


def primary_name(cluster):
    primary = cluster.primary()
    return primary.name if primary and primary.up else None


def election_winners(cluster):
    return [node for node, event in cluster.events if event == "elected"]


def pause(cluster, seconds, names=None):
    for name in names or cluster.nodes:
        cluster.nodes[name].failover_paused_until = cluster.world.now + seconds


def isolate(cluster, name):
    cluster.network.cuts |= {p for n in cluster.nodes for p in ((n, name), (name, n))}


LOSSES = {
    "host": lambda cluster: cluster.nodes["n0"].crash(),
    "postgres": lambda cluster: cluster.nodes["n0"].kill_postgres(),
    "network": lambda cluster: isolate(cluster, "n0"),
}


@pytest.mark.parametrize("loss", LOSSES)
@pytest.mark.parametrize("prefer", [("n3",), ("n0", "n2", "n1")])
def test_the_most_preferred_standby_takes_over(prefer, loss):
    for seed in SEEDS:
        cluster = healthy_cluster(FIVE, seed, election_with(prefer=prefer))
        LOSSES[loss](cluster)
        cluster.run(8.0)
        assert election_winners(cluster) == [next(name for name in prefer if name != "n0")], seed


def test_a_preferred_standby_that_cannot_win_only_delays_the_next():
    for seed in SEEDS:
        cluster = healthy_cluster(FIVE, seed, election_with(prefer=("n3", "n2")))
        # n3's heartbeats reach all nodes, but n3 receives nothing.
        cluster.network.cuts |= {(name, "n3") for name in cluster.nodes}
        cluster.nodes["n0"].crash()
        cluster.run(10.0)
        assert primary_name(cluster) == "n2", seed


@pytest.mark.parametrize("loss", LOSSES)
def test_never_primary_nodes_vote_and_provide_wal_but_are_never_elected(loss):
    for seed in SEEDS:
        cluster = healthy_cluster(FIVE, seed, election_with(never_primary=("n1", "n2")))
        cluster.network.cuts |= {("n0", "n3"), ("n3", "n0")}
        cluster.run(1.0)
        LOSSES[loss](cluster)
        cluster.run(15.0)
        assert primary_name(cluster) in ("n0", "n3"), seed
        assert not {"n1", "n2"} & set(election_winners(cluster)), seed


@pytest.mark.parametrize("seed", range(extent(6, 12, 1000)))
def test_invariants_hold_under_random_faults_with_prefer_or_never_primary(seed):
    run(Schedule(seed, shape=FIVE), election=election_with(prefer=("n3", "n1")))
    run(Schedule(seed, shape=FIVE, quiet=False), election=election_with(never_primary=("n1", "n2")))


def test_no_primary_is_elected_if_only_never_primary_nodes_are_left():
    cluster = healthy_cluster(FIVE, 1, election_with(never_primary=("n1", "n2")))
    cluster.nodes["n0"].crash()
    cluster.nodes["n3"].crash()
    cluster.run(20.0)
    assert primary_name(cluster) is None
    cluster.nodes["n3"].boot()
    cluster.run(20.0)
    assert primary_name(cluster) == "n3"


@pytest.mark.parametrize("paused", [None, ("n0", "n2")], ids=["all", "not the standby"])
def test_no_primary_is_elected_while_failover_is_paused(paused):
    for seed in SEEDS:
        cluster = healthy_cluster(Shape(2, 1), seed)
        pause(cluster, 20.0, paused)
        cluster.nodes["n0"].crash()
        cluster.run(19.0)
        assert {node.assignment.term for node in cluster.nodes.values()} == {1}, seed
        cluster.run(7.0)
        assert primary_name(cluster) == "n1", seed


def test_the_preferred_node_wins_even_if_its_failover_pause_ends_slightly_later():
    for seed in SEEDS:
        # The model's clock rates differ by up to 50 %, which would undo any order over this long
        # wait.
        cluster = Cluster(FIVE, seed, election=election_with(prefer=("n3",)), drift=False)
        cluster.run(3.0)
        pause(cluster, 10.0)
        pause(cluster, 10.1, ("n3",))
        cluster.nodes["n0"].crash()
        cluster.run(18.0)
        assert election_winners(cluster) == ["n3"], seed


@pytest.mark.parametrize("loss", LOSSES)
def test_a_primary_that_returns_while_failover_is_paused_resumes_its_term(loss):
    for seed in SEEDS:
        cluster = healthy_cluster(Shape(2, 1), seed)
        pause(cluster, 3600.0)
        LOSSES[loss](cluster)
        cluster.run(8.0)
        assert loss == "postgres" or primary_name(cluster) is None, seed
        cluster.network.cuts.clear()
        cluster.nodes["n0"].boot()
        cluster.run(10.0)
        assert (primary_name(cluster), election_winners(cluster), cluster.health_problem()) == (
            "n0",
            [],
            "",
        ), seed
