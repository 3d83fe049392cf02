"""The faults that interrupt `apply`."""

from __future__ import annotations

import signal

from tests.chaos.chaos_cluster import HEALS_S, ChaosCluster
from tests.chaos.watch import until


def await_primary(cluster: ChaosCluster) -> str:
    """Wait for a primary and return its name; during an election `status` names none."""
    return until(
        lambda: cluster.status()["primary"],
        timeout_s=HEALS_S,
        what="there is a primary",
        pause_s=0.5,
    )


def command_dies(cluster: ChaosCluster, at: str) -> None:
    cluster.interrupt_with_signal("apply", at=at, by=signal.SIGKILL)


def primary_dies(cluster: ChaosCluster, at: str) -> None:
    """Kill the primary (in a lab, its host) during `apply`, which may then fail."""
    primary = cluster.status()["primary"]
    cluster.interrupted("apply", at=at, by=lambda _: cluster.kill_host(primary))
    cluster.start_all_containers()
    await_primary(cluster)


FAULTS = (command_dies, primary_dies)
