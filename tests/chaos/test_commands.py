"""Tests operators' commands while the agents perform automatic failover."""

from __future__ import annotations

import signal
import subprocess
import sys

import pytest

from tests.chaos import faults, net
from tests.chaos.chaos_cluster import ChaosCluster
from tests.chaos.watch import until
from tests.extent import in_soak, soak
from tests.integration.real_cluster import ROOT, environment

PRIMARY_STOPS_S = 30.0  # The time for a primary without a majority to stop.


def test_switchover_takes_one_term_and_the_old_primary_is_a_standby_at_once(
    cluster: ChaosCluster,
) -> None:
    with cluster.scenario() as s:
        s.expect_failover()
        cluster.inv("failover")
        assert cluster.role(s.primary) == "standby"
        s.writes_go_on(on=s.standby, door="pool")


@pytest.mark.parametrize(
    "at",
    ["pgha-node promote", *in_soak("pgha-node fence", "pgha-node follow")],
)
@pytest.mark.parametrize("by", [signal.SIGKILL, *in_soak(signal.SIGINT)])
def test_agents_finish_or_undo_an_interrupted_switchover(
    cluster: ChaosCluster, at: str, by: signal.Signals
) -> None:
    with cluster.scenario() as s:
        cluster.interrupt_with_signal("failover", at=at, by=by)
        s.writes_go_on()
    # Whichever they did, typing the command again leads to the primary that it was to make.
    cluster.wait_for_verdict("healthy")
    cluster.inv("failover")
    assert cluster.status()["primary"] == s.standby


@soak
def test_second_of_two_concurrent_failover_commands_is_locked_out(
    cluster: ChaosCluster,
) -> None:
    with cluster.scenario():
        words = (sys.executable, "-m", "invoke", "failover", "-e", str(cluster.env))
        both = [
            subprocess.Popen(
                words,
                cwd=ROOT,
                env=environment(),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )
            for _ in range(2)
        ]
        codes = sorted(process.wait(timeout=120.0) for process in both)
        # If the first command finished before the second began, both succeed.
        assert codes in ([0, 6], [0, 0]), codes


def test_old_primary_serves_again_if_the_target_dies_during_a_switchover(
    cluster: ChaosCluster,
) -> None:
    with cluster.scenario() as s:
        cluster.interrupt_with_signal("failover", at="pgha-node promote", by=signal.SIGKILL)
        with faults.kill(cluster, s.standby):
            s.writes_go_on(on=s.primary)


def test_status_advises_start_for_a_partition_plus_a_stopped_witness(
    cluster: ChaosCluster,
) -> None:
    """A failover would not help, since no new primary could reach another node.

    Once the witness runs again, both data nodes can reach it.
    """

    def advice() -> str | None:
        status = cluster.status()
        return None if status["primary"] else str(status["problems"][0]["remedy"])

    with (
        cluster.scenario() as s,
        net.cut_pair(cluster, s.primary, s.standby),
        faults.stop(cluster, s.witness),
    ):
        until(
            lambda: advice() == "inv start",
            timeout_s=PRIMARY_STOPS_S,
            what="status names inv start",
        )
        cluster.inv("start")
        s.writes_go_on()
