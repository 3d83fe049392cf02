"""Tests silent network partitions: of one node, of a pair of nodes, and in one direction."""

from __future__ import annotations

import time

import pytest

from tests.chaos import faults, net
from tests.chaos.chaos_cluster import ChaosCluster
from tests.chaos.faults import all_of
from tests.chaos.net import Direction
from tests.extent import SOAK, first_line, in_soak, one_scenario

ONE_WAY = (Direction.IN, Direction.OUT)


def test_injected_one_way_partition_blocks_only_the_requested_direction(
    cluster: ChaosCluster,
) -> None:
    """This tests the fault injection: a one-way cut that blocked both ways would prove nothing."""
    node, peer, third = cluster.names
    for way, inwards, outwards in ((Direction.IN, False, True), (Direction.OUT, True, False)):
        for cut in (net.isolate, net.cut_backend, net.cut_from_nodes):
            with cut(cluster, node, way=way):
                assert net.datagram_arrives(cluster, peer, node) is inwards, (cut, way)
                assert net.datagram_arrives(cluster, node, peer) is outwards, (cut, way)
        with net.cut_pair(cluster, node, peer, way=way):
            assert net.datagram_arrives(cluster, peer, node) is inwards, way
            assert net.datagram_arrives(cluster, node, peer) is outwards, way
            assert net.datagram_arrives(cluster, third, node)
            assert net.datagram_arrives(cluster, node, third)


@first_line
def test_standby_takes_over_when_the_primarys_host_is_isolated(cluster: ChaosCluster) -> None:
    with cluster.scenario() as s:
        s.expect_failover()
        with net.isolate(cluster, s.primary):
            s.writes_go_on(on=s.standby)
            s.writes_go_on(on=s.standby, door="pool")
        s.writes_go_on(on=s.standby)


def test_long_lived_clients_reach_the_new_primary_after_a_node_only_partition(
    cluster: ChaosCluster,
) -> None:
    """The other nodes cannot reach the primary, but clients still can, on either network."""
    with cluster.scenario() as s:
        s.expect_failover()
        with net.cut_from_nodes(cluster, s.primary):
            s.writes_go_on(on=s.standby)
            s.writes_go_on(on=s.standby, door="direct-long")
        s.writes_go_on(on=s.standby)


@pytest.mark.parametrize("way", ONE_WAY)
def test_standby_takes_over_when_the_primarys_backend_is_cut_in_one_direction(
    cluster: ChaosCluster, way: Direction
) -> None:
    """Without replies the primary has no majority, whichever direction is blocked."""
    with cluster.scenario() as s:
        s.expect_failover()
        with net.cut_backend(cluster, s.primary, way=way):
            s.writes_go_on(on=s.standby)


def test_standby_takes_over_when_the_primarys_backend_network_is_disconnected(
    cluster: ChaosCluster,
) -> None:
    with cluster.scenario() as s:
        s.expect_failover()
        with net.disconnect(cluster, s.primary):
            s.writes_go_on(on=s.standby)


PAIRS = (("primary", "standby"), ("primary", "witness"), ("standby", "witness"))


@pytest.mark.parametrize("pairs", one_scenario(*PAIRS))
def test_primary_keeps_serving_when_the_link_between_any_two_nodes_is_cut(
    cluster: ChaosCluster, pairs: tuple[tuple[str, str], ...]
) -> None:
    with cluster.scenario() as s:
        s.expect_no_failover()
        for one, other in pairs:
            with net.cut_pair(cluster, s.node(one), s.node(other)):
                # Wait several times ELECTION_TIMEOUT; no node may win an election meanwhile.
                time.sleep(4.0)
                s.writes_go_on(on=s.primary)
            cluster.wait_until_healthy()
            s.writes_go_on(on=s.primary)


@pytest.mark.parametrize("ways", one_scenario(*ONE_WAY))
def test_primary_keeps_serving_when_its_standby_link_is_cut_in_one_direction(
    cluster: ChaosCluster, ways: tuple[Direction, ...]
) -> None:
    with cluster.scenario() as s:
        s.expect_no_failover()
        for way in ways:
            with net.cut_pair(cluster, s.primary, s.standby, way=way):
                time.sleep(4.0)
                s.writes_go_on(on=s.primary)
            cluster.wait_until_healthy()


@pytest.mark.parametrize("role", ["standby", *in_soak("witness")])
def test_primary_keeps_serving_when_a_followers_host_is_isolated(
    cluster: ChaosCluster, role: str
) -> None:
    with cluster.scenario() as s:
        s.expect_no_failover()
        with net.isolate(cluster, s.node(role)):
            time.sleep(4.0)
            s.writes_go_on(on=s.primary)


def test_no_write_is_acknowledged_while_all_nodes_are_partitioned(cluster: ChaosCluster) -> None:
    with cluster.scenario() as s:
        with all_of(*(net.cut_from_nodes(cluster, name) for name in cluster.names)):
            # Writes that were in flight when the partition began may still be acknowledged.
            time.sleep(1.0)
            s.watch.nothing_is_acknowledged(for_s=5.0)
        s.writes_go_on()


def test_flapping_standby_link_causes_no_failover(
    cluster: ChaosCluster,
) -> None:
    with cluster.scenario() as s:
        s.expect_no_failover()
        for _ in range(20 if SOAK else 4):
            with net.isolate(cluster, s.standby):
                time.sleep(2.0)
            time.sleep(0.5)
        s.writes_go_on(on=s.primary)


def test_cluster_recovers_if_the_new_primary_is_partitioned_after_promotion(
    cluster: ChaosCluster,
) -> None:
    """The first primary is back with diverged WAL, and the node to rewind from is unreachable.

    It must not become the primary. Writes resume as soon as the nodes reach each other again.
    """
    with cluster.scenario() as s:
        with net.isolate(cluster, s.primary):
            s.writes_go_on(on=s.standby)
        with net.cut_from_nodes(cluster, s.standby):
            time.sleep(4.0)
        s.writes_go_on()


def test_writes_continue_through_two_consecutive_failovers(cluster: ChaosCluster) -> None:
    """The first primary rejoins as a standby in between, and then becomes the primary again."""
    with cluster.scenario() as s:
        with net.isolate(cluster, s.primary):
            s.writes_go_on(on=s.standby)
        cluster.wait_until_healthy()
        with net.cut_from_nodes(cluster, s.standby):
            s.writes_go_on(on=s.primary)
        s.writes_go_on()


def test_no_write_is_acknowledged_if_primary_is_isolated_and_witness_is_down(
    cluster: ChaosCluster,
) -> None:
    with cluster.scenario() as s:
        with faults.kill(cluster, s.witness):
            s.writes_go_on(on=s.primary)
            with net.isolate(cluster, s.primary):
                time.sleep(1.0)
                s.watch.nothing_is_acknowledged(for_s=4.0)
        s.writes_go_on()
