from __future__ import annotations

import pytest

from pgha.checks.managers import of_managers
from pgha.checks.site import HostFacts, Site
from pgha.commands.docker_answers import EngineInfo
from pgha.commands.swarm_answers import SwarmInfo, SwarmNode
from pgha.operations.managers import repair
from pgha.status.verdict import judge
from tests.unit.builders import cluster, provision_of, three_hosts, unknown

ROLES = {"m": "Reachable", "x": "Unreachable", "w": ""}


def members(letters, labels=("pgha.cluster.postgres-cluster",)):
    return tuple(
        SwarmNode(
            f"id{n}", f"node-{n}", "Down" if x == "x" else "Ready", "Active", ROLES[x], "", labels
        )
        for n, x in enumerate(letters)
    )


def repaired(listed):
    def host(member):
        swarm = SwarmInfo("active", manager=bool(member.manager), node=member.id)
        engine = EngineInfo("", "", "", "", 0, 0, "", "", swarm)
        return HostFacts(member.hostname, engine=engine, swarm_nodes=listed * bool(member.manager))

    site = Site(tuple(map(host, listed[:3])))
    return repair(site, provision_of("MODE=ha\nWITNESS_NODE=node-2")).titles


@pytest.mark.parametrize("letters", ["mww", "mmw", "mmwx", "mmmx"])
def test_managers_without_a_spare_one_are_a_problem(letters):
    assert [each.code for each in of_managers(members(letters), 3)] == ["swarm-managers"]


@pytest.mark.parametrize(("letters", "hosts"), [("mmm", 3), ("mmmmx", 3), ("mw", 2)])
def test_enough_managers_are_none(letters, hosts):
    assert not list(of_managers(members(letters), hosts))


def test_a_dead_former_host_is_removed_before_a_worker_is_promoted():
    assert repaired(members("mmwx")) == (
        "Remove node-3 from the Swarm",
        "Promote node-2 to a Swarm manager",
    )


def test_members_that_were_never_ours_or_still_are_stay():
    assert repaired(members("mmmx", labels=())) == repaired(members("mmx")) == ()


def test_a_cluster_that_we_cannot_reach_is_not_to_be_started():
    state = cluster(*(unknown(f"node-{n}") for n in range(3)), of=three_hosts())
    verdict, problems = judge(state)
    assert (verdict.exit_code, problems[0].code) == (5, "unreachable")
    assert not any("start" in each.remedy for each in problems)
