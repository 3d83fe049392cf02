"""Runs a random schedule of faults for a given time: `bin/chaos --minutes 60 --seed 7`.

Prints each fault when it is injected and undone, waits for recovery after each round, and checks
the whole history at the end. Exits with 0 if no rule was violated, the cluster recovered
automatically every time, and no gap at the proxy exceeded the manual's bound; otherwise with 1.
"""

from __future__ import annotations

import argparse
import contextlib
import heapq
import random
import signal
import statistics
import subprocess
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path

from rich.console import Console
from rich.table import Table

from pgha.node.election.patience import PATIENT_S, REPLACED_S, STARVED_S
from tests.chaos import grey
from tests.chaos.chaos_cluster import WAKES_S, WRITES_RESUME_S, ChaosCluster, Roles
from tests.chaos.checker import LOST, StaleReadWindow, Violation, check, summary
from tests.chaos.faults import Fault
from tests.chaos.gaps import PlayedRound, excessive_gaps
from tests.chaos.history import History, Outage, outages
from tests.chaos.new_cluster import NewCluster
from tests.chaos.power import POWER_KINDS, PoweredCluster
from tests.chaos.schedule import KINDS, Kind, Round, rounds
from tests.chaos.watch import Watch
from tests.lab.cluster import on_four_hosts
from tests.lab.host_faults import HOST_KINDS

CLIENT_KINDS = ("proxy", "direct", "pool", "proxy-long", "direct-long", "pool-long")
# The clients to which the manual's bounds apply.
BOUNDED = ("proxy", "proxy-long")
OUTAGE_S = 0.2
CHECKED_EVERY = 10  # rounds


@dataclass
class Result:
    """The result of a chaos run.

    by_kind: for each kind of fault, the longest outage of each round that had only that fault.
    stuck: why the cluster did not recover; "" if it did.
    past: the periods in which a node was allowed to serve stale reads.
    too_long: the gaps that exceeded their bounds.
    """

    rounds: int = 0
    faults: Counter[str] = field(default_factory=Counter)
    by_kind: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    terms: int = 0
    stuck: str = ""
    past: list[StaleReadWindow] = field(default_factory=list)
    too_long: list[str] = field(default_factory=list)
    violations: tuple[Violation, ...] = ()
    history: History = field(default_factory=History)

    @property
    def good(self) -> bool:
        return not (self.violations or self.stuck or self.too_long)


class Run:
    """One chaos run on one cluster, observed from the first fault to the last."""

    def __init__(self, cluster: ChaosCluster, watch: Watch, console: Console) -> None:
        self.cluster = cluster
        self.watch = watch
        self.console = console
        self.begun = time.monotonic()
        self.result = Result()
        self.ends = False
        self._busy_at = float("-inf")

    def end(self, *_: object) -> None:
        """Handle Ctrl-C: finish the current round, then check.

        A second one exits at once.
        """
        self.ends = True
        signal.signal(signal.SIGINT, signal.default_int_handler)
        self.say("Ends after this round; Ctrl-C ends it now.")

    def say(self, text: str) -> None:
        clock = datetime.now(UTC).strftime("%H:%M:%S.%f")[:-3]
        since = time.monotonic() - self.begun
        self.console.print(f"{clock} {since:8.1f} s  {text}", highlight=False, markup=False)

    def run_rounds(self, seed: int, minutes: float, kinds: Sequence[Kind] = KINDS) -> Result:
        """Run rounds until the time is up, a rule is violated, or the cluster stays broken."""
        roles = first = self.cluster.wait_until_healthy()
        for each in rounds(seed, kinds, tuple(roles.nodes)):
            if self.ends or time.monotonic() - self.begun > minutes * 60:
                break
            begun = time.monotonic()
            try:
                self.round(each, roles)
                undone = time.monotonic()
                roles = self.heal()
            except AssertionError as error:
                self.result.stuck = f"round {each.number}: {error}"
                break
            self.record_round(each, begun, undone)
            if each.number % CHECKED_EVERY == 0 and self.judge():
                break
        self.result.terms = roles.term - first.term
        return self.result

    def round(self, each: Round, roles: Roles) -> None:
        """Inject and undo a round's faults, each at its time.

        All are undone in any case.
        """
        what = "majority" if each.majority else "minority"
        self.say(f"round {each.number} ({what}; primary {roles.primary}, term {roles.term})")
        # (when, order, fault, whether it begins)
        agenda: list[tuple[float, int, Fault, bool]] = []
        made = [(planned, planned.fault(self.cluster, roles)) for planned in each.faults]
        for order, (planned, fault) in enumerate(made):
            heapq.heappush(agenda, (planned.begins_s, 2 * order, fault, True))
            if not planned.kind.instant:
                ends = planned.begins_s + planned.lasts_s
                heapq.heappush(agenda, (ends, 2 * order + 1, fault, False))
        begun = time.monotonic()
        while agenda:
            at, order, fault, begins = heapq.heappop(agenda)
            # This sleep follows the schedule; it does not wait for a condition.
            time.sleep(max(0.0, begun + at - time.monotonic()))
            turned = time.monotonic()
            self.toggle_fault(fault, begins)
            if each.faults[order // 2].kind.stalls and not begins:
                self.allow_stale_reads(fault.nodes[0], turned)
        for role in each.unattended:
            self.allow_stale_reads(roles.nodes[role], begun)

    def allow_stale_reads(self, node: str, since: float) -> None:
        """Allow stale reads on `node` from `since` until shortly after now (docs/safety.md)."""
        self.result.past.append(StaleReadWindow(node, since, time.monotonic() + WAKES_S))

    def toggle_fault(self, fault: Fault, begins: bool) -> None:
        """Begin or end a fault.

        If its node is already broken, skip the fault and log that.
        """
        try:
            if begins:
                fault.begin()
                self.result.faults[fault.kind] += 1
            elif fault.going_on:
                fault.end()
        except AssertionError as error:
            why = str(error).strip().splitlines()[-1][:120]
            self.say(f"    {'not done' if begins else 'not undone'}: {fault} ({why})")
        else:
            self.say(f"    {'done' if begins else 'undone'}: {fault}")

    def heal(self) -> Roles:
        """Start every container, and wait until the cluster has recovered by itself.

        Another fault may have kept a fault's end from restarting its container. Raises
        AssertionError.
        """
        begun = time.monotonic()
        self.cluster.start_all_containers()
        roles = self.cluster.wait_until_healthy()
        for door in self.watch.doors:
            self.watch.writes_go_on(door, timeout_s=WRITES_RESUME_S)
        self.say(
            f"    healthy after {time.monotonic() - begun:.1f} s,"
            f" primary {roles.primary}, term {roles.term}"
        )
        return roles

    def record_round(self, each: Round, begun: float, undone: float) -> None:
        self.result.rounds += 1
        history = self.watch.history()
        played = PlayedRound(each, begun, undone, time.monotonic(), self.were_patient(each, begun))
        gaps = (o for d in BOUNDED for o in outages(history, f"{self.watch.run}/{d}", OUTAGE_S))
        for line in excessive_gaps(played, gaps, self.cluster.settings.election_timeout):
            self.result.too_long.append(line)
            self.say(f"    too long: {line}")
        single = each.single
        if single is None:
            return
        name = f"{self.watch.run}/direct"
        found = [o.length_s for o in outages(history, name, 0.0) if o.begun >= begun]
        self.result.by_kind[f"{single.kind.name}, {single.role}"].append(max(found, default=0.0))

    def were_patient(self, each: Round, begun: float) -> bool:
        """Tell whether the nodes had a reason for patience: an overload, or a replaced primary."""
        since = f"{time.monotonic() - begun + REPLACED_S + PATIENT_S:.0f}s"
        logs = (self.recent_log(name, since) for name in self.cluster.names)
        if any(p.kind.name == "busy CPUs" for p in each.faults):
            self._busy_at = time.monotonic()
        signs = ("were patient", "out of contact", "cannot reach a majority", "was suspended")
        is_busy = begun - self._busy_at < STARVED_S + PATIENT_S
        return is_busy or any(sign in log for log in logs for sign in signs)

    def recent_log(self, node: str, since: str) -> str:
        words = self.cluster.engine(node).words(
            "logs", "--since", since, self.cluster.container(node)
        )
        return subprocess.check_output(words, stderr=subprocess.STDOUT, errors="replace")

    def judge(self) -> tuple[Violation, ...]:
        """Check the history recorded so far, while the clients keep running."""
        counted = time.monotonic()
        rows = self.watch.rows()
        history = self.watch.history()
        # Rows that were written during the count may be missing from it, or not yet recorded in the
        # history.
        known = {(w.client, w.number) for w in history.writes}
        writes = tuple(
            w for w in history.writes if w.ended < counted or (w.client, w.number) in rows
        )
        there = {row: times for row, times in rows.items() if row in known}
        # A later read sees rows that the count could not. The next check includes it.
        reads = tuple(read for read in history.reads if read.ended < counted)
        found = check(replace(history, writes=writes, reads=reads), there, self.result.past)
        if found:
            self.say(summary(found))
        return found


def print_summary(console: Console, title: str, result: Result, run: str) -> None:
    """Print the summary in the form that goes into docs/."""
    history = result.history
    lost = sum(violation.rule == LOST for violation in result.violations)
    total = Table(box=None, title=title, title_justify="left", show_header=False)
    for row in (
        ("rounds", str(result.rounds)),
        ("faults", str(sum(result.faults.values()))),
        ("terms used", str(result.terms)),
        ("acknowledged writes", f"{len(history.acknowledged):,}"),
        ("reads", f"{len(history.reads):,}"),
        ("acknowledged writes lost", str(lost)),
        ("violations", str(len(result.violations))),
        ("gaps beyond their bound", str(len(result.too_long))),
        *(
            (f"outages, {d}", _format_outages(outages(history, f"{run}/{d}", OUTAGE_S)))
            for d in CLIENT_KINDS
        ),
    ):
        total.add_row(*row)
    kinds = Table("fault", "times", box=None)
    for kind, times in sorted(result.faults.items()):
        kinds.add_row(kind, str(times))
    alone = Table("a fault alone", "rounds", "longest outage: median, s", "max, s", box=None)
    for kind, lengths in sorted(result.by_kind.items()):
        figures = (f"{statistics.median(lengths):.2f}", f"{max(lengths):.2f}")
        alone.add_row(kind, str(len(lengths)), *figures)
    for table in (total, kinds, alone):
        console.print(table)
    if result.violations:
        console.print(summary(result.violations), markup=False)
    for line in result.too_long:
        console.print(f"Too long: {line}", markup=False)
    if result.stuck:
        console.print(f"It did not come back: {result.stuck}", markup=False)


def _format_outages(found: Sequence[Outage]) -> str:
    """Format the number, median and maximum of the outages longer than OUTAGE_S."""
    if not found:
        return f"none over {OUTAGE_S} s"
    lengths = [outage.length_s for outage in found]
    median, most = statistics.median(lengths), max(lengths)
    return f"{len(lengths)} over {OUTAGE_S} s: median {median:.2f} s, max {most:.2f} s"


def more_standbys(nodes: int) -> dict[str, str]:
    """Return the settings that add standbys to three nodes, until there are `nodes`."""
    return {f"STANDBY_{i}_NODE": f"node-{i + 1}" for i in range(2, nodes - 1)}


def chaos(arguments: argparse.Namespace, console: Console) -> Result:
    """Create a cluster, run the faults, check the history, and remove the cluster.

    With `--keep`, the cluster stays after a failure.
    """
    directory = Path(arguments.directory).absolute() / f"seed-{arguments.seed}-{int(time.time())}"
    directory.mkdir(parents=True)
    console.print(f"seed {arguments.seed}, {arguments.minutes:g} minutes, records in {directory}")
    if arguments.grey:
        grey.run(arguments.seed, arguments.minutes, directory, console.out)
        return Result()
    if arguments.hosts:
        with on_four_hosts("run", directory, LOCAL_PROXY="on") as on_hosts:
            result = run_and_check(on_hosts, HOST_KINDS, arguments, directory, console)
    else:
        kind = PoweredCluster if arguments.power else NewCluster if arguments.new else ChaosCluster
        cluster = kind("run", directory, LOCAL_PROXY="on", **more_standbys(arguments.nodes))
        kinds, result = (*KINDS, *(POWER_KINDS if arguments.power else ())), Result()
        try:
            cluster.inv("init")
            cluster.client.start()
            result = run_and_check(cluster, kinds, arguments, directory, console)
        finally:
            if result.good or not arguments.keep:
                cluster.tear_down()
    title = (
        f"seed {arguments.seed}, {arguments.minutes:g} "
        f"minutes{', on hosts' if arguments.hosts else ''}"
    )
    print_summary(console, title, result, f"seed-{arguments.seed}")
    return result


def run_and_check(
    cluster: ChaosCluster,
    kinds: Sequence[Kind],
    arguments: argparse.Namespace,
    directory: Path,
    console: Console,
) -> Result:
    """Run the faults on a healthy cluster and check the history; keep evidence of a failure."""
    watch = Watch(cluster.client, f"seed-{arguments.seed}", directory / "history", cluster.engine)
    with contextlib.closing(watch):
        watch.start()
        run = Run(cluster, watch, console)
        signal.signal(signal.SIGINT, run.end)
        result = run.run_rounds(arguments.seed, arguments.minutes, kinds)
    result.history = watch.history()
    # A stuck cluster serves no rows, but the clients' observations are still checked.
    rows = {} if result.stuck else watch.rows()
    found = check(result.history, rows, result.past)
    result.violations = tuple(v for v in found if rows or v.rule != LOST)
    if not result.good:
        why = result.stuck or "\n".join((summary(result.violations), *result.too_long))
        cluster.keep_evidence(watch.directory, why)
        console.print(f"Logs of all nodes and the history: {watch.directory}")
    return result


def main() -> int:
    parser = argparse.ArgumentParser(prog="bin/chaos", description=__doc__)
    parser.add_argument("--minutes", type=float, default=10.0, help="how long (10)")
    parser.add_argument("--seed", type=int, help="the schedule's; without it a new one is printed")
    parser.add_argument("--directory", default="build/chaos", help="where records go (build/chaos)")
    place = parser.add_mutually_exclusive_group()
    place.add_argument("--power", action="store_true", help="add power cuts, on loop devices")
    place.add_argument("--new", action="store_true", help="with the settings that `new` writes")
    place.add_argument("--hosts", action="store_true", help="on a lab's hosts, which break whole")
    place.add_argument("--grey", action="store_true", help="resources that fail in a running node")
    place.add_argument(
        "--nodes", type=int, choices=range(3, 8), default=3, help="with standbys (3)"
    )
    parser.add_argument("--keep", action="store_true", help="leave a cluster that failed running")
    words = parser.parse_args()
    if words.seed is None:
        words.seed = random.SystemRandom().randrange(1_000_000)
    # Use a fixed width if the output is not a terminal, since the tables go into documents.
    console = Console(width=None if sys.stdout.isatty() else 110)
    return 0 if chaos(words, console).good else 1


if __name__ == "__main__":
    sys.exit(main())
