"""Idle CPU, memory and switchover gaps beside Patroni's: `python -m bench.patroni.footprint`.

It creates each system on this machine, measures it and removes it: this checkout with three nodes,
poolers and monitors; two Patroni nodes with one etcd; each `--release`; and one node with 1 GB.
Only one runs at a time, so that they share neither CPU nor memory pages. The figures cover the
containers of nodes, poolers, etcd and one HAProxy, but not the clients or the operator's command.
A release without `LOCAL_PROXY` is measured without HAProxy.

Needs root, `nsenter`, and the image of `inv build`. A release's image is built once, and kept as
pgha-bench/COMMIT. The clusters publish their ports, so two runs cannot share a machine.
"""

from __future__ import annotations

import argparse
import contextlib
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from bench.patroni import events
from bench.patroni.gaps import Trace, gap_cell, markdown_table, median_s
from bench.patroni.stack import Patroni
from bench.patroni.usage import IdleUsage, Meter
from pgha.images.inputs import image_name
from pgha.settings.variables import RECOMMENDED_ELECTION_TIMEOUT
from tests.chaos.chaos_cluster import ChaosCluster
from tests.client.client import Client, docker
from tests.client.proxy import PROXY_SETTINGS, start_proxy
from tests.integration.compatibility.releases import check_out, run_inv_in_checkout
from tests.integration.networks import own_address
from tests.integration.real_cluster import ROOT
from tests.lab.outside import install_ca_certificate

PATRONI, DIRECT, PROXY = "Patroni with etcd", "direct", "proxy"
# The flags of `dsn` for each endpoint.
ENDPOINTS = {
    DIRECT: ("--inside", "--direct", "--fail-fast"),
    "pooler": ("--inside", "--pooler"),
    "Pgpool-II": ("--inside",),
    PROXY: ("--proxy", "127.0.0.1"),
}
NEW_TIMEOUT = {"ELECTION_TIMEOUT": str(RECOMMENDED_ELECTION_TIMEOUT)}
ONE_NODE = {"STANDBY_NODE": "", "WITNESS_NODE": "", "MEMORY_MB": "1024"}
# The connection options of `dsn --direct --fail-fast`, which Patroni's direct client uses too.
DIRECT_OPTIONS = (
    "target_session_attrs=read-write&connect_timeout=2"
    "&keepalives_idle=1&keepalives_interval=1&tcp_user_timeout=1000"
)
# The monitors observe more often for 30 s after any change.
SETTLE_S = 40.0


@dataclass(frozen=True)
class Method:
    """How to measure.

    separately: each endpoint gets its own switchovers, so that only one client writes at a time.
    """

    idle_s: float
    runs: int
    separately: bool = False


@dataclass(frozen=True)
class Footprint:
    """The measurements of one system.

    traces: the clients' traces, by endpoint.
    switchover_cpu_s: the CPU time of each switchover without clients.
    """

    idle: IdleUsage
    traces: Mapping[str, Sequence[Trace]] = field(default_factory=dict)
    switchover_cpu_s: Sequence[float] = ()


@dataclass(frozen=True)
class System:
    """A running system under test.

    switch: runs a switchover, and returns when the old primary streams.
    settle: waits until another switchover is possible.
    """

    meter: Meter
    client: Client
    uris: Mapping[str, str]
    switch: Callable[[], object]
    settle: Callable[[], object]


def measure_pgha(method: Method, commit: str = "") -> Footprint:
    """Measure three nodes of this checkout, or of a commit with its own image and commands."""
    with _cluster() as cluster, tempfile.TemporaryDirectory() as place:
        # The client keeps this checkout's image.
        client = Client(cluster.settings, cluster.client.name)
        checkout = check_out(commit, Path(place)) if commit else ROOT
        inv = partial(run_inv_in_checkout, checkout, cluster)
        if (checkout / "pgha/node/monitor").is_dir():
            cluster.change(**PROXY_SETTINGS)
        if (checkout / "pgha/provision/local_proxy.py").is_file():
            cluster.change(LOCAL_PROXY="on")
        if commit:
            settings = cluster.change(DOCKER_HUB_IMAGE_NAME=f"pgha-bench/{commit}")
            if not docker("images", "-q", image_name(settings)).strip():
                inv("build")
        else:
            cluster.change(**NEW_TIMEOUT)
        inv("init")
        meter = _meter_when_healthy(cluster)
        idle = _measure_idle(meter, method)
        if not method.runs:
            return Footprint(idle)
        client.start()
        has_proxy = (checkout / "templates/proxy").is_dir()
        names = [name for name in ENDPOINTS if has_proxy or name != PROXY]
        uris = {name: cluster.inv("dsn", *ENDPOINTS[name]).stdout.strip() for name in names}
        if has_proxy:
            install_ca_certificate(client, cluster)
            start_proxy(cluster, client.name)
        system = System(meter, client, uris, partial(inv, "failover"), cluster.wait_until_healthy)
        return Footprint(idle, _trace_switchovers(system, method), _switchover_cpu_s(system))


def measure_one_node(method: Method) -> Footprint:
    with _cluster(**PROXY_SETTINGS, **ONE_NODE, **NEW_TIMEOUT, LOCAL_PROXY="on") as cluster:
        cluster.inv("init")
        return Footprint(_measure_idle(_meter_when_healthy(cluster), method))


def measure_patroni(method: Method) -> Footprint:
    """Measure Patroni with the settings, network and client of an uninitialized pgha cluster."""
    with _cluster() as cluster:
        settings, network = cluster.settings, cluster.topology.frontend_network
        docker("network", "create", "--subnet", str(settings.postgres_frontend_subnet), network)
        patroni = Patroni(settings, f"{cluster.name}-patroni")

        def switch() -> None:
            patroni.switchover()
            patroni.wait_until_rejoined()

        with patroni.running(network):
            patroni.settle()
            meter = Meter((*patroni.nodes, patroni.etcd, patroni.proxy))
            idle = _measure_idle(meter, method)
            cluster.client.start()
            like_uri = f"postgresql://{settings.postgres_user}@db/postgres?{DIRECT_OPTIONS}"
            side = events.PatroniSide(patroni, cluster.client, like_uri)
            uris = {DIRECT: side.uris[events.PATRONI_DIRECT], PROXY: side.uris[events.HAPROXY]}
            system = System(meter, side.client, uris, switch, patroni.settle)
            return Footprint(idle, _trace_switchovers(system, method), _switchover_cpu_s(system))


@contextlib.contextmanager
def _cluster(**settings: str) -> Iterator[ChaosCluster]:
    with tempfile.TemporaryDirectory() as place:
        cluster = ChaosCluster(
            "footprint", Path(place), POOLER_PORT="6432", PUBLISH=own_address(), **settings
        )
        try:
            yield cluster
        finally:
            cluster.tear_down()


def _meter_when_healthy(cluster: ChaosCluster) -> Meter:
    cluster.wait_for_verdict("healthy")
    cluster.close()  # The test harness's own sessions in the containers would be counted.
    return Meter(docker("ps", "-q", "--filter", f"label=io.pgha.cluster={cluster.name}").split())


def _measure_idle(meter: Meter, method: Method) -> IdleUsage:
    time.sleep(SETTLE_S)
    return meter.idle(method.idle_s)


def _trace_switchovers(system: System, method: Method) -> dict[str, list[Trace]]:
    traces = {name: list[Trace]() for name in system.uris}
    singles = [{name: uri} for name, uri in system.uris.items()]
    for uris in singles if method.separately else [dict(system.uris)]:
        for _ in range(method.runs):
            system.settle()
            seen = events.trace_writes(
                system.client, uris, events.run_on_enter(system.switch), healed=system.settle
            )
            for name, trace in seen.items():
                traces[name].append(trace)
    return traces


def _switchover_cpu_s(system: System) -> list[float]:
    """Return the CPU seconds of two switchovers, without clients, which would use all spare CPU."""
    used_s = []
    for _ in range(2):
        system.settle()
        before_s = system.meter.cpu_s()
        system.switch()
        used_s.append(system.meter.cpu_s() - before_s)
    return used_s


def report(footprints: Mapping[str, Footprint]) -> str:
    """Format the results as Markdown tables."""
    usage = {
        name: {
            "idle CPU, % of a core": f"{each.idle.cpu_percent:.1f}",
            "new processes and threads per second": f"{each.idle.starts_per_s:.1f}",
            "PSS besides shared buffers, MB": f"{each.idle.memory_mb:.0f}",
            "CPU seconds per switchover": (
                f"{statistics.mean(each.switchover_cpu_s):.2f}" if each.switchover_cpu_s else "-"
            ),
        }
        for name, each in footprints.items()
    }
    if PATRONI not in footprints:
        return markdown_table(usage, "system")

    def by_endpoint(cell: Callable[[Sequence[Trace]], str]) -> str:
        rows = {
            name: {way: cell(each.traces[way]) if way in each.traces else "-" for way in ENDPOINTS}
            for name, each in footprints.items()
            if each.traces
        }
        return markdown_table(rows, "system")

    direct_s = median_s(footprints[PATRONI].traces[DIRECT])
    parts = (
        markdown_table(usage, "system"),
        "Switchover gaps in seconds: median (min to max). No acknowledged row was lost.",
        by_endpoint(gap_cell),
        "Median gaps divided by Patroni's direct gap:",
        by_endpoint(lambda runs: f"{median_s(runs) / direct_s:.2f}"),
    )
    return "\n\n".join(parts)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.patroni.footprint", description=__doc__)
    parser.add_argument("--release", action="append", default=[], metavar="COMMIT")
    parser.add_argument("--runs", type=int, default=3, help="switchovers; 0: only pgha, idle")
    parser.add_argument("--idle", type=float, default=20, metavar="SECONDS")
    parser.add_argument("--separately", action="store_true", help="one endpoint per switchover")
    words = parser.parse_args()
    if words.runs < 0 or words.idle < 1:
        parser.error("--runs takes 0 or more, and --idle 1 or more")
    systems: dict[str, Callable[[Method], Footprint]] = {
        "pgha, one node": measure_one_node,
        "pgha": measure_pgha,
        PATRONI: measure_patroni,
        **{f"pgha {commit}": partial(measure_pgha, commit=commit) for commit in words.release},
    }
    if not words.runs:
        del systems[PATRONI], systems["pgha, one node"]
    footprints = dict[str, Footprint]()
    for name, measure in systems.items():
        footprints[name] = found = measure(Method(words.idle, words.runs, words.separately))
        gaps = (f"{way} {gap_cell(runs)}" for way, runs in found.traces.items())
        print(f"{name}: {found.idle}", *gaps, sep="; ", file=sys.stderr)
    print(report(footprints))


if __name__ == "__main__":
    main()
