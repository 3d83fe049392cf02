"""Whole hosts die, stall, lose their link and return, while clients run on a healthy host."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest

from lab import Lab
from tests.chaos.chaos_cluster import HEALS_S
from tests.chaos.faults import all_of
from tests.chaos.watch import until
from tests.extent import in_soak
from tests.lab import host_faults
from tests.lab.cluster import LabChaosCluster, running
from tests.lab.host_faults import HostFault


@pytest.fixture(scope="module")
def cluster(four: Lab, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabChaosCluster]:
    with running(LabChaosCluster(four, "hosts", tmp_path_factory.mktemp("hosts"))) as made:
        yield made


HOST_OUTAGES = (host_faults.silence, *in_soak(host_faults.kill, host_faults.isolate))


@pytest.mark.parametrize("how", HOST_OUTAGES, ids=lambda how: how.__name__)
def test_lost_primary_host_causes_a_failover_and_rejoins_as_a_standby(
    cluster: LabChaosCluster, how: HostFault
) -> None:
    with cluster.scenario() as s:
        s.expect_failover()
        with how(cluster.lab, s.primary):
            s.writes_go_on(on=s.standby)
            s.writes_go_on(on=s.standby, door="pool")
        s.writes_go_on(on=s.standby)


def test_suspended_primary_host_acknowledges_no_write_after_it_resumes(
    cluster: LabChaosCluster,
) -> None:
    with cluster.scenario() as s:
        s.expect_failover()
        with s.suspended(s.primary, host_faults.pause(cluster.lab, s.primary)):
            s.writes_go_on(on=s.standby)
        s.writes_go_on(on=s.standby)


@pytest.mark.parametrize("role", ["witness", "standby"])
def test_writes_continue_if_the_standby_or_witness_host_dies(
    cluster: LabChaosCluster, role: str
) -> None:
    with cluster.scenario() as s:
        s.expect_no_failover()
        with host_faults.kill(cluster.lab, s.node(role)):
            s.writes_go_on(on=s.primary)


@pytest.mark.parametrize("pair", [("primary", "standby"), ("primary", "witness")])
def test_partition_between_the_primary_and_one_follower_causes_no_failover(
    cluster: LabChaosCluster, pair: tuple[str, str]
) -> None:
    with cluster.scenario() as s:
        s.expect_no_failover()
        one, other = map(s.node, pair)
        with host_faults.cut(cluster.lab, one, other):
            time.sleep(4.0)
            s.writes_go_on(on=s.primary)


def test_one_way_packet_loss_from_primary_to_standby_causes_no_failover(
    cluster: LabChaosCluster,
) -> None:
    with cluster.scenario() as s:
        s.expect_no_failover()
        with host_faults.cut(cluster.lab, s.primary, s.standby, one_way=True):
            time.sleep(4.0)
            s.writes_go_on(on=s.primary)


def test_writes_resume_after_the_primarys_host_reboots(cluster: LabChaosCluster) -> None:
    with cluster.scenario() as s:
        host_faults.reboot(cluster.lab, s.primary).begin()
        s.writes_go_on()


def test_no_write_is_acknowledged_while_two_of_three_hosts_are_down(
    cluster: LabChaosCluster,
) -> None:
    with cluster.scenario() as s:
        gone = (host_faults.kill(cluster.lab, name) for name in (s.standby, s.witness))
        with all_of(*gone):
            s.watch.nothing_is_acknowledged(for_s=5.0)
        s.writes_go_on()


@pytest.mark.parametrize("roles", [("primary",), ("primary", "standby", "witness")], ids="+".join)
def test_cluster_heals_after_docker_is_restarted(
    cluster: LabChaosCluster, roles: tuple[str, ...]
) -> None:
    def started(node: str) -> str:
        words = ("inspect", "-f", "{{.State.StartedAt}}", cluster.container(node))
        return cluster.engine(node)(*words, check=False).strip()

    with cluster.scenario() as s:
        before = {node: started(node) for node in map(s.node, roles)}
        for node in before:
            host_faults.restart_docker(cluster.lab, node).begin()
        until(
            lambda: all(started(node) not in ("", since) for node, since in before.items()),
            timeout_s=HEALS_S,
            what="the containers have been started again",
        )
        s.writes_go_on()
