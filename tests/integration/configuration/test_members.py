"""Tests adding and removing nodes while a client writes: a witness, and another standby.

The tests share a cluster and run in order.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.client.engine import docker
from tests.integration.real_cluster import RealCluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealCluster]:
    """Two nodes without a witness."""
    made = RealCluster("members", tmp_path_factory.mktemp("members"), WITNESS_NODE="")
    try:
        made.inv("init")
        made.client.start()
        yield made
    finally:
        made.tear_down()


def quorum(cluster: RealCluster) -> str:
    return cluster.client.psql("SHOW synchronous_standby_names")


def slots(cluster: RealCluster) -> set[str]:
    return set(cluster.client.psql("SELECT slot_name FROM pg_replication_slots").split())


def apply_under_writes(cluster: RealCluster) -> None:
    """Run `inv apply` while a client writes; assert no lost rows and a healthy cluster."""
    with cluster.client.writing() as writing:
        cluster.inv("apply")
    assert writing.written is not None
    assert writing.written.acknowledged
    assert cluster.client.lost(writing.written) == []
    cluster.wait_for_verdict("healthy")


def test_adding_a_witness_and_a_standby_to_two_nodes_enables_quorum_commit(cluster) -> None:
    assert quorum(cluster) == ""
    cluster.change(WITNESS_NODE="node-2", STANDBY_2_NODE="node-3")
    assert cluster.look()["problems"][0]["code"] == "other-nodes"
    assert "inv apply" in cluster.inv("failover", check=3).stderr
    apply_under_writes(cluster)
    assert quorum(cluster).startswith("ANY 2 ")
    # Check on whichever node is the primary by now, which may be the new one.
    others = cluster.client.topology.others(cluster.status()["primary"])
    assert {node.slot for node in others} <= slots(cluster)


def test_a_standby_is_removed_without_losing_writes(cluster: RealCluster) -> None:
    cluster.change(STANDBY_2_NODE="")
    apply_under_writes(cluster)
    assert quorum(cluster).startswith("ANY 1 ")
    assert '"node-2"' in quorum(cluster)
    assert "node_3" not in slots(cluster)
    left = docker("inspect", "--format", "{{.State.Status}}", f"{cluster.name}-node-3")
    assert left.strip() == "exited"


def test_the_added_witness_makes_an_automatic_failover_possible(cluster: RealCluster) -> None:
    primary = cluster.status()["primary"]
    cluster.kill(primary)
    other = {"node-0": "node-1", "node-1": "node-0"}[primary]
    assert cluster.wait_for_verdict("degraded")["primary"] == other
    cluster.inv("start")
    cluster.wait_for_verdict("healthy")
