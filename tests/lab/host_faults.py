"""Whole-host faults for the chaos scenarios, each with the action that undoes it."""

from __future__ import annotations

from collections.abc import Callable

from lab import Lab
from pgha.messages.errors import PghaError
from tests.chaos import faults
from tests.chaos.chaos_cluster import ChaosCluster
from tests.chaos.faults import Fault
from tests.chaos.schedule import Kind
from tests.lab.cluster import BaseLabCluster

HostFault = Callable[[Lab, str], Fault]


def kill(lab: Lab, host: str) -> Fault:
    """The host dies instantly, as in a power loss, and boots when the fault ends."""
    return _fault_with_heal("kill host", lab, host, lab.kill)


def pause(lab: Lab, host: str) -> Fault:
    """The host and all of its processes are suspended."""
    return _fault_with_heal("stall host", lab, host, lab.pause)


def isolate(lab: Lab, host: str) -> Fault:
    """The host's network link is down."""
    return _fault_with_heal("isolate host", lab, host, lab.isolate)


def silence(lab: Lab, host: str) -> Fault:
    """The host's link is up, but all of its packets are dropped."""
    return _fault_with_heal("silence host", lab, host, lab.silence)


def cut(lab: Lab, host: str, other: str, *, one_way: bool = False) -> Fault:
    """Packets between two hosts are dropped; with `one_way`, only from `host` to `other`."""
    return Fault(
        "cut one way" if one_way else "cut",
        (host, other),
        _as_assertion(lambda: lab.cut(host, other, one_way=one_way)),
        _as_assertion(lambda: lab.heal(host, wait=False)),
    )


def reboot(lab: Lab, host: str) -> Fault:
    """The host reboots cleanly."""
    return Fault("reboot host", (host,), _as_assertion(lambda: lab.restart(host, wait=False)))


def restart_docker(lab: Lab, host: str) -> Fault:
    """Docker restarts, as when its package is upgraded."""

    def do() -> None:
        lab.on(host, "systemctl", "--no-block", "restart", "docker")

    return Fault("restart Docker", (host,), _as_assertion(do))


def _fault_with_heal(kind: str, lab: Lab, host: str, do: Callable[[str], None]) -> Fault:
    return Fault(
        kind,
        (host,),
        _as_assertion(lambda: do(host)),
        _as_assertion(lambda: lab.heal(host, wait=False)),
    )


def _as_assertion(action: Callable[[], None]) -> Callable[[], None]:
    """Wrap an action so that a PghaError becomes an AssertionError.

    A host that another fault has already broken is not an error in the schedule.
    """

    def do() -> None:
        try:
            action()
        except PghaError as error:
            raise AssertionError(error.message) from error

    return do


# For random schedules


def _on_nodes_host(how: HostFault) -> Callable[[ChaosCluster, str], Fault]:
    return lambda cluster, node: how(_lab(cluster), node)


def _cut_from(offset: int, *, one_way: bool) -> Callable[[ChaosCluster, str], Fault]:
    """Return a fault factory that partitions a node's host from the one `offset` nodes later."""

    def make(cluster: ChaosCluster, node: str) -> Fault:
        names = cluster.names
        other = names[(names.index(node) + offset) % len(names)]
        return cut(_lab(cluster), node, other, one_way=one_way)

    return make


def _lab(cluster: ChaosCluster) -> Lab:
    assert isinstance(cluster, BaseLabCluster)
    return cluster.lab


HOST_KINDS = (
    Kind("kill host", _on_nodes_host(kill), weight=3),
    Kind("stall host", _on_nodes_host(pause), weight=2, stalls=True),
    Kind("isolate host", _on_nodes_host(isolate), weight=2),
    Kind("silence host", _on_nodes_host(silence), weight=2),
    Kind("reboot host", _on_nodes_host(reboot), instant=True),
    *(Kind("cut hosts", _cut_from(n, one_way=False)) for n in (1, 2)),
    *(Kind("cut hosts one way", _cut_from(n, one_way=True)) for n in (1, 2)),
    Kind("kill container", faults.kill, weight=2),
    Kind("stop container", faults.stop),
    Kind("pause container", faults.pause, weight=2, stalls=True),
    Kind("restart container", faults.restart, instant=True),
)
