"""Tests silent network partitions: of one node, of a pair of nodes, and in one direction."""

from __future__ import annotations

import time

import pytest

from tests.chaos import faults, net
from tests.chaos.chaos_cluster import ChaosCluster
from tests.chaos.faults import all_of
from tests.chaos.net import Direction
from tests.extent import SOAK, first_line, in_soak, one_scenario, soak

ONE_WAY = (Direction.IN, Direction.OUT)


def test_injected_one_way_partition_blocks_only_the_requested_direction(
    cluster: ChaosCluster,
) -> None:
    """This tests the fault injection: a one-way cut that blocked both ways would prove nothing."""
    roles = cluster.put_right()
    node, peer, third = roles.witness, roles.standby, roles.primary
    for way, inwards, outwards in ((Direction.IN, False, True), (Direction.OUT, True, False)):
        for cut in (net.cut_backend, *in_soak(net.isolate, net.cut_from_nodes)):
            with cut(cluster, node, way=way):
                assert net.datagram_arrives(cluster, peer, node) is inwards, (cut, way)
                assert net.datagram_arrives(cluster, node, peer) is outwards, (cut, way)
        with net.cut_pair(cluster, node, peer, way=way):
            assert net.datagram_arrives(cluster, peer, node) is inwards, way
            assert net.datagram_arrives(cluster, node, peer) is outwards, way
            assert net.datagram_arrives(cluster, third, node)
            assert net.datagram_arrives(cluster, node, third)
    cluster.wait_until_healthy()


@first_line
def test_standby_takes_over_when_the_primarys_host_is_isolated(cluster: ChaosCluster) -> None:
    with cluster.scenario() as s:
        s.expect_failover()
        with net.isolate(cluster, s.primary):
            s.writes_go_on(on=s.standby)
            s.writes_go_on(on=s.standby, door="pool")
        s.writes_go_on(on=s.standby)


def test_long_lived_clients_reach_the_new_primary_and_writes_resume_after_its_partition(
    cluster: ChaosCluster,
) -> None:
    """The other nodes cannot reach the primary, but clients still can, on either network.

    Then it is back with diverged WAL, and the node to rewind from is unreachable. Writes resume as
    soon as the nodes reach each other again.
    """
    with cluster.scenario() as s:
        with net.cut_from_nodes(cluster, s.primary):
            s.writes_go_on(on=s.standby)
            s.writes_go_on(on=s.standby, door="direct-long")
        with net.cut_from_nodes(cluster, s.standby):
            time.sleep(4.0)
        s.writes_go_on()


def test_two_consecutive_primaries_are_replaced_when_their_backend_is_cut_in_one_direction(
    cluster: ChaosCluster,
) -> None:
    """Without replies a primary has no majority, whichever direction is blocked."""
    with cluster.scenario() as s:
        old, new = s.primary, s.standby
        for way in ONE_WAY:
            with net.cut_backend(cluster, old, way=way):
                s.writes_go_on(on=new)
            assert cluster.wait_until_healthy().primary == new
            old, new = new, old


@soak
def test_standby_takes_over_when_the_primarys_backend_network_is_disconnected(
    cluster: ChaosCluster,
) -> None:
    with cluster.scenario() as s:
        s.expect_failover()
        with net.disconnect(cluster, s.primary):
            s.writes_go_on(on=s.standby)


LINKS = (
    ("standby", "witness", Direction.BOTH),
    ("primary", "standby", Direction.OUT),
    ("primary", "witness", Direction.BOTH),
    *in_soak(("primary", "standby", Direction.IN), ("primary", "standby", Direction.BOTH)),
)


@pytest.mark.parametrize("links", one_scenario(*LINKS))
def test_primary_keeps_serving_when_the_link_between_any_two_nodes_is_cut(
    cluster: ChaosCluster, links: tuple[tuple[str, str, Direction], ...]
) -> None:
    with cluster.scenario() as s:
        s.expect_no_failover()
        for one, other, way in links:
            with net.cut_pair(cluster, s.node(one), s.node(other), way=way):
                # Wait several times ELECTION_TIMEOUT; no node may win an election meanwhile.
                time.sleep(4.0)
                s.writes_go_on(on=s.primary)
            cluster.wait_until_healthy()
            s.writes_go_on(on=s.primary)


@pytest.mark.parametrize("role", ["standby", *in_soak("witness")])
def test_primary_keeps_serving_when_a_followers_link_flaps_and_stays_down(
    cluster: ChaosCluster, role: str
) -> None:
    with cluster.scenario() as s:
        s.expect_no_failover()
        for _ in range(20 if SOAK else 2):
            with net.isolate(cluster, s.node(role)):
                time.sleep(2.0)
            time.sleep(0.5)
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


@soak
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
