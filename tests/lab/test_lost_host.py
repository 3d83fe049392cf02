"""The first block of the lab's guide, to the letter; and the nights that several hosts are bought
for, as an operator lives through them: status, and what it says to type."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import pytest

from pgha.waiting import wait_until
from tests.extent import at_night, first_line
from tests.integration.real_cluster import INVOKE, LIMIT_S, ROOT, environment
from tests.integration.test_documents import blocks
from tests.lab.cluster import OfTheLab
from tests.lab.hosts import Hosts

ELECTED_S = 60.0
# Docker may need a minute for its networks after a lost link (docs/reference/networks.md), and
# then the node comes back by itself.
MENDED_S = 90.0


@pytest.fixture(scope="module")
def cluster(fresh: Hosts) -> Iterator[OfTheLab]:
    fresh.wipe()
    made = OfTheLab(fresh.lab)
    try:
        yield made
    finally:
        fresh.lab.heal()
        Hosts(made).wipe()


def typed(cluster: OfTheLab, line: str) -> int:
    """Type a line of the guide, for this lab; its exit code."""
    words = line.replace("-e lab", f"-e {cluster.lab.name}").split()
    if words[0] == "inv":
        words[:1] = INVOKE
    elif words[0] == "bin/lab":
        words += ["--name", cluster.lab.name]
    done = subprocess.run(
        words, cwd=ROOT, stdin=subprocess.DEVNULL, timeout=LIMIT_S, env=environment()
    )
    return done.returncode


@first_line
def test_the_block_of_the_guide_runs_as_it_stands(cluster: OfTheLab) -> None:
    (block,) = (b for b in blocks("sh") if "bin/lab up" in b.text)
    *commands, last = (one for line in block.commands for one in line.split(" && "))
    # The lab is up already, and others want it after this.
    assert last == "bin/lab down"
    for command in commands:
        # Its primary's host was killed a moment ago.
        wanted = (4, 5) if "inv status" in command else (0,)
        assert typed(cluster, command) in wanted, command
    does_what_status_says(cluster)


def does_what_status_says(cluster: OfTheLab) -> None:
    """An operator's way back to a healthy cluster."""
    for _ in range(5):
        # What comes by itself is on its way for a while.
        advice = wait_until(
            lambda: said(cluster), timeout_s=MENDED_S, what="status says what helps"
        )
        if advice == "healthy":
            return
        # 3: nothing was changed, since the node does not reach the primary. Docker can cut its
        # networks a second after the host is back; status knows it then.
        assert typed(cluster, advice) in (0, 3)
    raise AssertionError(cluster.status()["problems"])


def said(cluster: OfTheLab) -> str:
    """That it is healthy, or the first command that helps; "": neither, as where to look again is
    all that can be done."""
    seen = cluster.inv("status", "--json", check=None).json
    if seen["verdict"] == "healthy":
        return "healthy"
    # The lab's passwords are public, which is no reason for a verdict.
    faults = (problem for problem in seen["problems"] if problem["code"] != "default-passwords")
    remedies = (str(problem["remedy"]) for problem in faults)
    ours = (r for r in remedies if r.startswith("inv ") and not r.startswith("inv status"))
    return next(ours, "")


@first_line
@pytest.mark.parametrize("fault", ["kill", *at_night("isolate", "silence")])
def test_a_host_is_lost_with_a_writer_at_work_and_all_comes_home(
    cluster: OfTheLab, fault: str
) -> None:
    cluster.start_client()
    primary = str(cluster.becomes("healthy")["primary"])

    def another() -> bool:
        return cluster.status()["primary"] not in (None, primary)

    with cluster.client.writing() as writing:
        assert typed(cluster, f"bin/lab fault {fault} {primary}") == 0
        wait_until(another, timeout_s=ELECTED_S, what="another primary")
        assert typed(cluster, "inv status -e lab") == 4
        assert typed(cluster, "bin/lab fault heal") == 0
        does_what_status_says(cluster)
        for command in ("recovery", "failover", "failback"):
            assert typed(cluster, f"inv {command} -e lab") == 0
    assert writing.written is not None
    assert len(writing.written.acknowledged) > 100
    assert cluster.client.lost(writing.written) == []
    assert cluster.becomes("healthy")["primary"] == "node-0"
