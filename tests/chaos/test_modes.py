"""Chaos tests without automatic failover, without automatic recovery, and with two nodes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.chaos import faults
from tests.chaos.chaos_cluster import WRITES_RESUME_S, ChaosCluster
from tests.chaos.watch import until
from tests.extent import one_scenario


@contextmanager
def running_cluster(name: str, place: Path, **settings: str) -> Iterator[ChaosCluster]:
    made = ChaosCluster(name, place, **settings)
    try:
        made.inv("init")
        made.client.start()
        yield made
    finally:
        made.tear_down()


@pytest.mark.parametrize("off", one_scenario("AUTO_FAILOVER", "AUTO_RECOVERY"))
def test_without_automatic_failover_or_recovery_the_operator_decides(
    tmp_path: Path, off: tuple[str, ...]
) -> None:
    with (
        running_cluster("manual", tmp_path, **dict.fromkeys(off, "off")) as cluster,
        cluster.scenario() as s,
    ):
        s.expect_failover()
        with faults.kill(cluster, s.primary):
            if "AUTO_FAILOVER" in off:
                s.watch.nothing_is_acknowledged(for_s=6.0)
                assert cluster.role(s.standby) == "standby"
                cluster.inv("failover")
            s.writes_go_on(on=s.standby)
        if "AUTO_RECOVERY" in off:
            until(
                lambda: cluster.role(s.primary) == "fenced",
                timeout_s=WRITES_RESUME_S,
                what=f"{s.primary} is fenced",
                pause_s=0.5,
            )
            said = [p["remedy"] for p in cluster.status()["problems"] if p["node"] == s.primary]
            assert any("recovery" in remedy for remedy in said), said
            cluster.inv("recovery")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ChaosCluster]:
    """Two nodes without a witness."""
    with running_cluster("two", tmp_path_factory.mktemp("two"), WITNESS_NODE="") as made:
        yield made


def test_two_node_cluster_fails_over_automatically_if_only_postgresql_dies(
    cluster: ChaosCluster,
) -> None:
    with cluster.scenario() as s:
        s.expect_failover()
        faults.kill_postgres(cluster, s.primary).begin()
        s.writes_go_on(on=s.standby)


def test_two_node_cluster_waits_for_the_operator_if_the_primarys_host_dies(
    cluster: ChaosCluster,
) -> None:
    """The operator may force a failover, and the old primary then rejoins as a standby."""
    with cluster.scenario(loses=True) as s:
        with faults.kill(cluster, s.primary):
            s.watch.nothing_is_acknowledged(for_s=6.0)
            assert cluster.role(s.standby) == "standby"
        s.writes_go_on()
        cluster.wait_until_healthy()
        s.expect_failover()
        with faults.kill(cluster, s.primary):
            cluster.inv("failover", "--force", "--yes")
            s.writes_go_on(on=s.standby)
        s.writes_go_on(on=s.standby)
