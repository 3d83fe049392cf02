"""A cluster for chaos tests: its checks before and after each scenario, and failure evidence."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from pgha.settings.topology import Topology
from tests.chaos.checker import LOST, WENT_BACK, StaleReadWindow, Violation, check, summary
from tests.chaos.history import History
from tests.chaos.watch import Watch, until
from tests.integration.real_cluster import STATUS_PAUSE_S, RealCluster

# The directory for the evidence of failed scenarios; by default it stays in pytest's own directory.
KEEP = os.environ.get("PGHA_CHAOS_KEEP", "")

# Timeouts, in seconds. They are generous and only catch hangs; `bench` measures the speed.
WRITES_RESUME_S = 180.0
WAKES_S = 0.3
HEALS_S = 300.0

STATE_FILES = ("state.json", "journal.jsonl", "journal.jsonl.1", "node.json")


@dataclass(frozen=True)
class Roles:
    """The node in each role of a healthy cluster, and the current term.

    others: any further standbys, whose roles are `standby-2`, `standby-3` and so on.
    """

    primary: str
    standby: str
    witness: str
    term: int
    others: tuple[str, ...] = ()

    @property
    def nodes(self) -> dict[str, str]:
        """The node in each role."""
        first = {"primary": self.primary, "standby": self.standby, "witness": self.witness}
        return first | {f"standby-{i}": node for i, node in enumerate(self.others, 2)}


class ChaosCluster(RealCluster):
    """A cluster whose scenarios begin and end healthy."""

    def status(self) -> dict[str, Any]:
        """Return the status without waiting, since a silent node may be the fault under test."""
        return self.look()

    @property
    def topology(self) -> Topology:
        return self.client.topology

    @property
    def names(self) -> tuple[str, ...]:
        return self.topology.names

    def roles(self) -> Roles:
        """Return the current roles.

        Raises AssertionError if the cluster is not healthy.
        """
        status = self.status()
        complaint = _health_problem(status)
        assert not complaint, complaint
        return _roles(status)

    def wait_until_healthy(self, timeout_s: float = HEALS_S) -> Roles:
        """Wait until the cluster has one primary and all nodes follow.

        Raises AssertionError.
        """
        last: dict[str, Any] = {}

        def healthy() -> bool:
            last.update(self.status())
            return not _health_problem(last)

        try:
            what = f"{self.name} is healthy"
            until(healthy, timeout_s=timeout_s, what=what, pause_s=STATUS_PAUSE_S)
        except AssertionError as error:
            raise AssertionError(f"{error} {_health_problem(last)}") from None
        return _roles(last)

    def term_on_disk(self, node: str) -> int:
        """Return the term in a node's state.json, or 0 if it has none."""
        text = self.text_of(node, f"{self.topology.node(node).volumes.etc_pgpool}/pgha/state.json")
        try:
            return int(json.loads(text)["term"]) if text else 0
        except ValueError:
            return 0

    def put_right(self) -> Roles:
        """Make the cluster healthy after the last scenario, by `status`'s advice if needed."""
        if not _health_problem(status := self.status()):
            return _roles(status)
        self.follow_advice()
        return self.wait_until_healthy()

    def kill_host(self, node: str) -> None:
        """Simulate the loss of a host.

        On a single machine, this kills the node's container.
        """
        self.kill(node)

    def start_all_containers(self) -> None:
        """Unpause and start every node's container, whatever a fault has done to it."""
        for verb in ("unpause", "start"):
            for name in self.names:
                _run_ignoring_failure(*self.engine(name).words(verb, self.container(name)))

    @contextmanager
    def scenario(self, *, loses: bool = False) -> Iterator[Scenario]:
        """Run a scenario under client load; assert afterwards that it healed with no violation.

        loses: commits are asynchronous and an operator forces a failover, so writes that only the
            old primary had may be lost, for writers and for readers.
        """
        before = self.put_right()
        run = f"{self.name}-{time.monotonic_ns() // 1_000_000}"
        watch = Watch(self.client, run, self.directory / "runs" / run, self.engine)
        scenario = Scenario(self, watch, before, loses=loses)
        try:
            try:
                watch.start()
                yield scenario
                scenario.after = self.wait_until_healthy()
                watch.writes_go_on_at(("direct", "pool"), timeout_s=WRITES_RESUME_S)
            finally:
                history = watch.stop()
            scenario.judge(history)
        except BaseException as error:
            self.keep_evidence(watch.directory, str(error))
            # The next reset of this cluster deletes its directory.
            kept = self.directory.with_name("evidence") / run
            shutil.copytree(watch.directory, kept)
            error.add_note(f"{(kept / 'status.txt').read_text()}The evidence is in {kept}.")
            raise

    def keep_evidence(self, directory: Path, why: str) -> None:
        """Save the nodes' logs and state files next to the history, for debugging."""
        (directory / "why.txt").write_text(why + "\n")
        for name in self.names:
            with (directory / f"{name}.log").open("wb") as log:
                words = self.engine(name).words("logs", "-t", self.container(name))
                subprocess.run(words, stdout=log, stderr=subprocess.STDOUT, timeout=60.0)
            for file in STATE_FILES:
                place = self.topology.node(name).volumes.etc_pgpool
                text = self.text_of(name, f"{place}/pgha/{file}")
                if text is not None:
                    (directory / f"{name}.{file}").write_text(text)
        status = self.inv("status", check=None)
        (directory / "status.txt").write_text(status.stdout + status.stderr)
        if KEEP:
            shutil.copytree(directory, Path(KEEP) / directory.name, dirs_exist_ok=True)


class Scenario:
    """A running scenario: the roles at its start, and the outcome that the test expects."""

    def __init__(
        self, cluster: ChaosCluster, watch: Watch, before: Roles, *, loses: bool = False
    ) -> None:
        self.loses = loses
        self.cluster = cluster
        self.watch = watch
        self.before = before
        self.after = before
        self._moved: bool | None = None
        self._past: list[StaleReadWindow] = []

    @property
    def primary(self) -> str:
        return self.before.primary

    @property
    def standby(self) -> str:
        return self.before.standby

    @property
    def witness(self) -> str:
        return self.before.witness

    def node(self, role: str) -> str:
        """Return the node that had `role` (primary, standby or witness) at the start."""
        return self.before.nodes[role]

    def expect_failover(self) -> None:
        """Expect the standby to be the primary at the end, in a later term."""
        self._moved = True

    def expect_no_failover(self) -> None:
        """Expect the same primary and term at the end, that is, no election."""
        self._moved = False

    def writes_go_on(self, *, on: str = "", door: str = "direct") -> None:
        self.watch.writes_go_on(door, timeout_s=WRITES_RESUME_S, on=on)

    def judge(self, history: History) -> None:
        """Assert that no rule was violated, and that the primary moved or stayed as expected."""
        violations = self.violations(history)
        assert not violations, "rules were broken:\n" + summary(violations)
        if self._moved is True:
            assert self.after.primary == self.standby, f"{self.before} → {self.after}"
            assert self.after.term > self.before.term, f"{self.before} → {self.after}"
        if self._moved is False:
            assert self.after == self.before, f"{self.before} → {self.after}"

    def violations(self, history: History) -> tuple[Violation, ...]:
        found = check(history, self.watch.rows(), self._past)
        return tuple(v for v in found if not (self.loses and v.rule in (LOST, WENT_BACK)))

    @contextmanager
    def suspended(self, node: str, fault: AbstractContextManager[object]) -> Iterator[None]:
        """Suspend a node with `fault`, and tolerate stale reads just after it resumes.

        A query that reaches it then may be answered before any pgha process runs (docs/safety.md).
        Stale reads after WAKES_S count as violations.
        """
        with ExitStack() as stack:
            stack.enter_context(fault)
            yield
            begun = time.monotonic()
            stack.close()
            self._past.append(StaleReadWindow(node, begun, time.monotonic() + WAKES_S))

    @contextmanager
    def unattended(self, node: str, fault: AbstractContextManager[object]) -> Iterator[None]:
        """Tolerate stale reads while `fault` disables a node's main process and its agent.

        With this double fault nothing can stop its PostgreSQL, so clients of that node read stale
        data (docs/safety.md, rule 4). Stale reads count as violations again shortly after the fault
        ends.
        """
        begun = time.monotonic()
        with fault:
            yield
        self._past.append(StaleReadWindow(node, begun, time.monotonic() + WAKES_S))


def docker_in_parallel(commands: Sequence[Sequence[str]]) -> None:
    """Run Docker commands in parallel.

    Raises AssertionError if one fails.
    """
    started = [
        subprocess.Popen(("docker", *each), stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
        for each in commands
    ]
    for process in started:
        _, complaint = process.communicate(timeout=120.0)
        assert process.returncode == 0, complaint.decode()


def _health_problem(status: dict[str, Any]) -> str:
    """Return why `status` is not a healthy cluster with one primary, or "" if it is."""
    roles = sorted(node["role"] for node in status["nodes"])
    if status["verdict"] != "healthy":
        return f"{status['verdict']}: {status['problems']}"
    if roles.count("primary") != 1 or set(roles) - {"primary", "standby", "witness"}:
        return f"healthy, though its nodes are {roles}"
    return ""


def _roles(status: dict[str, Any]) -> Roles:
    of = {node["role"]: node for node in status["nodes"]}
    primary = of["primary"]
    witness = of["witness"]["name"] if "witness" in of else ""
    # A timeline's number is the term (docs/safety.md).
    term = int(primary["postgres"]["timeline"])
    standby, *others = (node["name"] for node in status["nodes"] if node["role"] == "standby")
    return Roles(primary["name"], standby, witness, term, tuple(others))


def _run_ignoring_failure(*words: str) -> None:
    """Run a command and ignore its failure, as when unpausing a container that is running."""
    subprocess.run(words, capture_output=True, timeout=120.0, check=False)
