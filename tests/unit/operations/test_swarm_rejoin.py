"""`start` brings back a host that was forced out of the Swarm."""

from dataclasses import replace

import pytest

from pgha.messages.errors import Refused
from pgha.operations.swarm_rejoin import plan_rejoin
from tests.unit.builders import cluster, primary, standby, witness
from tests.unit.checks.test_swarm import host, member, provision, site


def state(*detached):
    whole = cluster(
        primary("node-0"), standby("node-1"), witness("node-2"), of=provision().topology
    )
    return replace(whole, nodes=tuple(replace(n, detached=n.name in detached) for n in whole.nodes))


def members(*names):
    return [member(name, of=names) for name in names]


def test_a_host_that_left_joins_again_before_its_containers_are_removed():
    hosts = site(*members("node-0", "node-1"), host("node-2"))
    titles = plan_rejoin(state("node-2"), hosts, provision()).titles
    assert titles[0].startswith("Add node-2 to the Swarm as a manager")
    assert titles[-1] == "Remove node-2's containers, which have lost their networks"


def test_a_host_with_a_swarm_of_its_own_is_not_taken_out_of_it_by_pgha():
    hosts = site(*members("node-0"), *members("node-1", "node-2"))
    with pytest.raises(Refused, match="The Swarm of node-0 is not the cluster's") as refusal:
        plan_rejoin(state("node-0"), hosts, provision())
    assert refusal.value.next.endswith("docker swarm leave --force, then inv start")


def test_nothing_is_planned_while_every_node_has_its_networks():
    hosts = site(*members("node-0", "node-1", "node-2"))
    assert plan_rejoin(state(), hosts, provision()).stages == ()
