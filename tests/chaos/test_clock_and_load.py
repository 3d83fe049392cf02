"""Neither a clock jump nor high CPU load causes an election."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest

from tests.chaos import clock
from tests.chaos.chaos_cluster import ChaosCluster
from tests.chaos.faults import all_of, busy, kill
from tests.extent import SOAK, repetitions

HOUR_S = 3600
DAY_S = 24 * HOUR_S
BUSY_S = 1800.0 if SOAK else 10.0


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ChaosCluster]:
    place = tmp_path_factory.mktemp("clock")
    made = ChaosCluster("clock", place, BACKUP_REPO=str(place / "repository"), **clock.build())
    try:
        made.inv("init")
        made.client.start()
        yield made
    finally:
        made.tear_down()


def test_clock_jumps_of_hours_on_all_nodes_cause_no_failover(cluster: ChaosCluster) -> None:
    ahead_s = {name: hours * HOUR_S for hours, name in enumerate(cluster.names, 1)}
    with cluster.scenario() as s:
        s.expect_no_failover()
        with all_of(*(clock.set_clock(cluster, name, by_s) for name, by_s in ahead_s.items())):
            for name, by_s in ahead_s.items():
                assert clock.wall_clock(cluster, name) > time.time() + by_s - 60
            # Longer than any election timeout.
            time.sleep(4.0)
            s.writes_go_on(on=s.primary)
        time.sleep(3.0)
        s.writes_go_on(on=s.primary)


def test_full_cpu_load_on_every_node_causes_no_failover(cluster: ChaosCluster) -> None:
    with cluster.scenario() as s:
        s.expect_no_failover()
        with all_of(*(busy(cluster, name) for name in cluster.names)):
            time.sleep(BUSY_S)
            s.writes_go_on(on=s.primary)


@pytest.mark.parametrize("ahead_s", repetitions((-DAY_S, DAY_S), 1), ids=["behind", "ahead"])
def test_node_with_a_wrong_clock_takes_over_and_backups_continue(
    cluster: ChaosCluster, ahead_s: int
) -> None:
    """A day behind is also before the certificates were issued."""
    with cluster.scenario() as s:
        s.expect_failover()
        cluster.inv("backup")
        with clock.set_clock(cluster, s.standby, ahead_s):
            with kill(cluster, s.primary):
                s.writes_go_on(on=s.standby)
                s.writes_go_on(on=s.standby, door="pool")
            cluster.wait_until_healthy()
        cluster.inv("backup")
    assert not cluster.status()["problems"]
