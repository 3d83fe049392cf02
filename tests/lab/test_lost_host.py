"""Runs the lab guide's first code block verbatim, and recovers from the loss of a host.

The recovery is what an operator would do: run `status`, and then the commands that it suggests.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import pytest

from pgha.waiting import wait_until
from tests.integration.cli.manual import blocks
from tests.integration.image import SOURCE
from tests.integration.real_cluster import INVOKE, LIMIT_S, ROOT, environment
from tests.lab.cluster import DefaultLabCluster
from tests.lab.hosts import Hosts

# Docker may need a minute to restore its networks after a lost link (docs/reference/networks.md).
# The node then rejoins automatically.
RECOVERY_S = 90.0


@pytest.fixture(scope="module")
def cluster(fresh: Hosts) -> Iterator[DefaultLabCluster]:
    made = DefaultLabCluster(fresh.lab)
    try:
        yield made
    finally:
        fresh.lab.heal()
        Hosts(made).wipe()


def run_guide_command(cluster: DefaultLabCluster, line: str) -> int:
    """Run a command line from the guide against this lab, and return its exit code."""
    words = line.replace("-e lab", f"-e {cluster.lab.name}").split()
    if words[0] == "inv":
        words[:1] = INVOKE
    elif words[0] == "bin/lab":
        words += ["--name", cluster.lab.name]
    done = subprocess.run(
        words, cwd=ROOT, stdin=subprocess.DEVNULL, timeout=LIMIT_S, env=environment(SOURCE)
    )
    return done.returncode


def test_the_lab_guides_first_code_block_runs_unchanged(cluster: DefaultLabCluster) -> None:
    (block,) = (b for b in blocks("sh") if b.document.name == "lab.md" and "bin/lab up" in b.text)
    *commands, last = (one for line in block.commands for one in line.split(" && "))
    # The lab is running already, and later tests need it.
    assert last == "bin/lab down"
    for command in commands:
        # The primary's host was killed a moment ago.
        wanted = (4, 5) if "inv status" in command else (0,)
        assert run_guide_command(cluster, command) in wanted, command
    follow_status_advice(cluster)


def follow_status_advice(cluster: DefaultLabCluster) -> None:
    """Run the commands that `status` suggests until the cluster is healthy."""
    for _ in range(5):
        # Automatic recovery may still be in progress, during which status suggests nothing.
        advice = wait_until(
            lambda: status_advice(cluster), timeout_s=RECOVERY_S, what="status says what helps"
        )
        if advice == "healthy":
            return
        # Exit code 3: nothing was changed, since the node cannot reach the primary. Docker can
        # break its networks a second after the host is back; the next status shows that.
        assert run_guide_command(cluster, advice) in (0, 3)
    raise AssertionError(cluster.status()["problems"])


def status_advice(cluster: DefaultLabCluster) -> str:
    """Return "healthy", or the first remedy that `status` suggests; empty if there is none."""
    seen = cluster.inv("status", "--json", check=None, environ=SOURCE).json
    if seen["verdict"] == "healthy":
        return "healthy"
    # The lab's passwords are public, which does not affect the verdict.
    faults = (problem for problem in seen["problems"] if problem["code"] != "default-passwords")
    remedies = (str(problem["remedy"]) for problem in faults)
    ours = (r for r in remedies if r.startswith("inv ") and not r.startswith("inv status"))
    return next(ours, "")
