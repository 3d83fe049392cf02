"""Measures each fault's write outage: `python -m bench.faults [--runs 5] [--only WORD]`.

With `--hosts`, whole hosts of a lab fail (docs/guides/lab.md), and the client is on a fourth host.

This produces the figures of docs/reference/figures.md. It creates a cluster on this machine, runs a
client that writes continuously through the alias, injects one fault per run, and reports the
longest time between two acknowledged writes. Needs root, `nft` and `nsenter`, like the chaos tests.
"""

from __future__ import annotations

import argparse
import contextlib
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path

from rich.console import Console
from rich.table import Table

from tests.chaos import faults, net
from tests.chaos.chaos_cluster import ChaosCluster, Roles
from tests.chaos.new_cluster import NewCluster
from tests.lab import host_faults
from tests.lab.cluster import LabChaosCluster, on_four_hosts

FaultInjector = Callable[[ChaosCluster, Roles], AbstractContextManager[object]]

# The client keeps writing for this long after a fault; every outage is over by then.
WRITE_AFTER_FAULT_S = 6.0


@dataclass(frozen=True)
class Run:
    """The result of one fault under a writing client.

    gap_s: the longest time between two acknowledged writes.
    lost: the number of acknowledged writes that were lost.
    moved: another node was the primary afterwards.
    own: the client's session went through the Pgpool-II on the old primary's node.
    """

    gap_s: float
    lost: int
    moved: bool
    own: bool


@contextlib.contextmanager
def _failover(cluster: ChaosCluster, roles: Roles) -> Iterator[None]:
    cluster.inv("failover")
    yield


def _rejoin(cluster: ChaosCluster, roles: Roles) -> AbstractContextManager[object]:
    """Start the standby, which was stopped before the run, while the client writes."""
    engine = cluster.engine(roles.standby)
    return contextlib.nullcontext(engine("start", cluster.container(roles.standby)))


FAULTS: Mapping[str, FaultInjector] = {
    "failover by an operator": _failover,
    "all PostgreSQL processes of the primary killed": lambda c, r: faults.kill_postgres(
        c, r.primary
    ),
    "one backend killed": lambda c, r: faults.kill_backend(c, r.primary),
    "the primary's container killed": lambda c, r: faults.kill(c, r.primary),
    "the primary cut off, silently": lambda c, r: net.isolate(c, r.primary),
    "the primary stalled (docker pause)": lambda c, r: faults.pause(c, r.primary),
    "the link between primary and standby cut": lambda c, r: net.cut_pair(c, r.primary, r.standby),
    "the standby's container killed": lambda c, r: faults.kill(c, r.standby),
    "the witness's container killed": lambda c, r: faults.kill(c, r.witness),
    "the standby joins again": _rejoin,
    "the primary's Pgpool-II killed": lambda c, r: faults.kill_pgpool(c, r.primary),
}


HOST_FAULTS: Mapping[str, Callable[[LabChaosCluster, Roles], AbstractContextManager[object]]] = {
    "failover by an operator": _failover,
    "the primary's host dies": lambda c, r: host_faults.kill(c.lab, r.primary),
    "the primary's host loses its link": lambda c, r: host_faults.isolate(c.lab, r.primary),
    "the primary's host cut off, silently": lambda c, r: host_faults.silence(c.lab, r.primary),
    "the primary's host stalled": lambda c, r: host_faults.pause(c.lab, r.primary),
    "primary's and standby's hosts cut apart": lambda c, r: host_faults.cut(
        c.lab, r.primary, r.standby
    ),
    "the standby's host dies": lambda c, r: host_faults.kill(c.lab, r.standby),
    "the witness's host dies": lambda c, r: host_faults.kill(c.lab, r.witness),
}


def measure[C: ChaosCluster](
    cluster: C, fault: Callable[[C, Roles], AbstractContextManager[object]], *, absent: bool
) -> Run:
    """Inject one fault under a writing client, and return the result.

    absent: stop the standby before the run.

    Raises AssertionError if the cluster does not recover automatically.
    """
    roles = cluster.wait_until_healthy()
    before = frontend_addresses(cluster)
    if absent:
        cluster.engine(roles.standby)("stop", cluster.container(roles.standby))
    with cluster.client.writing() as writing:
        time.sleep(1.0)
        with fault(cluster, roles):
            time.sleep(WRITE_AFTER_FAULT_S)
    written = writing.written
    assert written is not None
    after = cluster.wait_until_healthy()
    lost = len(cluster.client.lost(written))
    own = written.gap_door == before[roles.primary]
    return Run(written.gap_s, lost, after.primary != roles.primary, own)


def frontend_addresses(cluster: ChaosCluster) -> dict[str, str]:
    """Return each node's address on the frontend network."""
    network = f"{cluster.name}-frontend"
    wanted = f'{{{{(index .NetworkSettings.Networks "{network}").IPAddress}}}}'
    return {
        node: cluster.engine(node)("inspect", "-f", wanted, cluster.container(node)).strip()
        for node in cluster.names
    }


def row(name: str, runs: Sequence[Run]) -> tuple[str, ...]:
    gaps = [run.gap_s for run in runs]
    figures = (statistics.median(gaps), min(gaps), max(gaps))
    moved = sum(run.moved for run in runs)
    return (
        name,
        *(f"{figure:.2f}" for figure in figures),
        f"{moved} of {len(runs)}",
        str(sum(run.lost for run in runs)),
        " ".join(f"{run.gap_s:.2f}{'*' if run.own else ''}" for run in runs),
    )


@contextlib.contextmanager
def temporary_cluster(name: str, place: Path, **settings: str) -> Iterator[ChaosCluster]:
    """Create three nodes as `new` does, and a client, and remove them afterwards."""
    cluster = NewCluster(name, place, **settings)
    try:
        cluster.inv("init")
        cluster.client.start()
        yield cluster
    finally:
        cluster.tear_down()


def _measure_all[C: ChaosCluster](
    cluster: C,
    chosen: Mapping[str, Callable[[C, Roles], AbstractContextManager[object]]],
    options: argparse.Namespace,
    table: Table,
    console: Console,
) -> int:
    """Measure each chosen fault as often as requested, and return the number of failed runs."""
    failed = 0
    for name, fault in chosen.items():
        runs = list[Run]()
        for _ in range(options.runs if options.only in name else 0):
            try:
                runs.append(measure(cluster, fault, absent=fault is _rejoin))
            except AssertionError as error:
                failed += 1
                console.print(f"{name}: {error}", markup=False)
                cluster.put_right()
        if runs:
            table.add_row(*row(name, runs))
            console.print(*row(name, runs), sep="  ")
    return failed


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--only", default="", help="faults whose name contains this")
    parser.add_argument("--hosts", action="store_true", help="whole hosts break, of a lab")
    parser.add_argument("--monitor", action="store_true", help="on one machine: with monitors")
    words = parser.parse_args()
    console = Console()
    heads = ("fault", "gap: median, s", "min", "max", "another primary", "lost", "each run")
    table = Table(*heads, box=None)
    with tempfile.TemporaryDirectory() as place:
        if words.hosts:
            with on_four_hosts("bench", Path(place)) as on_hosts:
                failed = _measure_all(on_hosts, HOST_FAULTS, words, table, console)
        else:
            port = "9630" if words.monitor else "0"
            with temporary_cluster("bench-faults", Path(place), MONITOR_PORT=port) as cluster:
                failed = _measure_all(cluster, FAULTS, words, table, console)
    console.print(table)
    console.print("*: the client's own Pgpool-II was the one beside the primary.")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
