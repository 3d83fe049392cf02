"""What the agents do between verbs, on real containers without automatic failover."""

from __future__ import annotations

import contextlib
import json
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from tests.chaos import usage
from tests.extent import soak
from tests.integration.containers import Nodes, assert_never, eventually
from tests.integration.verbs.verb_nodes import (
    KILL_POSTGRES,
    STATE,
    disconnect,
    is_streaming,
    postgres_is_stopped,
    reconnect,
    three_nodes,
)

POSTMASTER = "head -1 /var/lib/pgha/volume/pgdata/postmaster.pid"


def postgres_is_running(nodes: Nodes, name: str) -> bool:
    return bool(nodes.verb(name, "probe").report["postgres"]["running"])


def admits_clients(nodes: Nodes, name: str) -> bool:
    postgres = nodes.verb(name, "probe").report["postgres"]
    return bool(postgres["running"] and not postgres["in_recovery"] and postgres["opened"])


def agent_is_held(nodes: Nodes, name: str) -> bool:
    agent = nodes.verb(name, "probe").report["agent"]
    return bool(agent["running"] and agent["held"])


@contextlib.contextmanager
def session(nodes: Nodes, name: str) -> Iterator[subprocess.Popen[str]]:
    """Open an operator's session in a container, which holds the node's agent."""
    words = ("docker", "exec", "-i", "-u", "postgres", f"{nodes.prefix}-{name}", "pgha-node")
    with subprocess.Popen(
        (*words, "session"), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as there:
        assert there.stdin is not None
        assert there.stdout is not None
        there.stdin.write(json.dumps({"verb": "hold", "args": {"reason": "a test"}}) + "\n")
        there.stdin.flush()
        assert json.loads(there.stdout.readline())["ok"]
        yield there


class TestAgents:
    """All nodes run after each test, until the last two lose the primary."""

    def test_agent_restarts_crashed_processes_but_not_halted_ones(self, attended: Nodes) -> None:
        attended.sh("b", KILL_POSTGRES)
        eventually(lambda: is_streaming(attended, "b"))
        attended.sh("w", "kill -9 $(cat /run/pgha/pg_receivewal.pid)")
        eventually(lambda: is_streaming(attended, "w"))
        attended.docker("stop", "b")
        attended.start_again("b")
        eventually(lambda: is_streaming(attended, "b"))
        for _ in range(2):
            attended.done("b", "halt", services="all")
        assert_never(lambda: postgres_is_running(attended, "b"), 2.0)
        attended.done("b", "follow", upstream="a", term=1)

    def test_hold_on_an_agent_ends_when_the_operators_session_closes(self, attended: Nodes) -> None:
        with session(attended, "b") as there:
            eventually(lambda: agent_is_held(attended, "b"))
            command_line = f"cat /proc/{attended.sh('b', POSTMASTER).strip()}/cmdline || true"
            attended.sh("b", KILL_POSTGRES)
            # `kill` returns before the process has exited.
            eventually(lambda: "postgres" not in attended.sh("b", command_line))
            assert_never(lambda: postgres_is_running(attended, "b"), 2.0)
            assert there.stdin is not None
            there.stdin.close()
            eventually(lambda: not agent_is_held(attended, "b"))
            eventually(lambda: is_streaming(attended, "b"))

    def test_release_verb_ends_the_sessions_hold_on_the_agent(self, attended: Nodes) -> None:
        with session(attended, "w") as there:
            eventually(lambda: agent_is_held(attended, "w"))
            assert there.stdin is not None
            there.stdin.write(json.dumps({"verb": "release"}) + "\n")
            there.stdin.flush()
            eventually(lambda: not agent_is_held(attended, "w"))

    def test_agent_finishes_an_interrupted_fence(self, attended: Nodes) -> None:
        """The fence died after saving the role.

        No node took over, so the node serves its term again.
        """
        before = attended.sh("a", POSTMASTER)
        attended.sh(
            "a",
            'python3 -IS -c \'import sys; sys.path.append("/usr/lib/pgha");'
            "from dataclasses import replace; from pgha.node import state;"
            "from pgha.protocol import report;"
            "state.change(lambda a: replace(a, role=report.Role.FENCED))'",
        )
        journal = "cat /etc/pgpool2/pgha/journal.jsonl"
        eventually(lambda: "fencing was interrupted" in attended.sh("a", journal))
        # The journal has that line before the fence is complete.
        eventually(lambda: attended.verb("a", "probe").report["assignment"]["role"] == "primary")
        eventually(lambda: admits_clients(attended, "a"))
        assert attended.sh("a", POSTMASTER) != before

    def test_agent_restarts_a_primary_only_if_it_has_a_majority(self, attended: Nodes) -> None:
        attended.sh("a", KILL_POSTGRES)
        eventually(lambda: admits_clients(attended, "a"))
        for name in ("b", "w"):
            attended.docker("stop", name)
        # A primary without a majority may have been superseded, so it stops, even across a restart.
        eventually(lambda: not postgres_is_running(attended, "a"))
        attended.docker("kill", "a")
        attended.start_again("a")
        assert_never(lambda: postgres_is_running(attended, "a"), 3.0)
        attended.docker("start", "w")
        eventually(lambda: admits_clients(attended, "a"))
        assert attended.sql("a", "INSERT INTO t VALUES (1); SELECT count(*) FROM t;") == "1"
        attended.start_again("b")
        eventually(lambda: is_streaming(attended, "b"))

    def test_partitioned_primary_stops_even_if_its_state_file_is_unwritable(
        self, attended: Nodes
    ) -> None:
        assert admits_clients(attended, "a")
        attended.sh_as_root("a", f"chmod 555 $(dirname {STATE})")
        disconnect(attended, "a")
        eventually(lambda: postgres_is_stopped(attended, "a"))
        attended.sh_as_root("a", f"chmod 700 $(dirname {STATE})")
        reconnect(attended, "a")
        eventually(lambda: admits_clients(attended, "a"))
        eventually(lambda: is_streaming(attended, "b") and is_streaming(attended, "w"))

    def test_pg_receivewal_started_by_the_agent_does_not_block_vote_and_follow(
        self, attended: Nodes
    ) -> None:
        attended.docker("kill", "a")
        attended.docker("kill", "w")
        attended.start_again("w")
        eventually(lambda: attended.sh("w", "cat /run/pgha/pg_receivewal.pid", check=False) != "")
        for name in ("w", "b"):
            assert attended.vote(name, "b", 2).exit == 0
        attended.done("b", "promote", term=2)
        attended.done("w", "follow", upstream="b", term=2)
        assert attended.sql("b", "INSERT INTO t VALUES (2); SELECT count(*) FROM t;") == "2"

    def test_primary_stops_if_its_state_file_is_missing(self, attended: Nodes) -> None:
        eventually(lambda: admits_clients(attended, "b"))
        attended.sh("b", f"rm {STATE}")
        eventually(lambda: postgres_is_stopped(attended, "b"))


@soak
def test_primary_stops_if_its_state_file_is_corrupt(attended: Nodes) -> None:
    attended.sh("a", f"echo nonsense > {STATE}")
    eventually(lambda: postgres_is_stopped(attended, "a"))


def test_agents_that_wait_for_initdb_sleep_between_their_heartbeats(tmp_path: Path) -> None:
    """With ticks, ten a second, each agent's loop would wake up more than twice as often."""
    with three_nodes(tmp_path, agents=True) as nodes:
        containers = [f"{nodes.prefix}-{name}" for name in "abw"]

        def are_asleep() -> bool:
            before = usage.sample(containers)
            time.sleep(5.0)
            return usage.sample(containers).per_second(before)["pgha-agent"] < 3 * 12

        eventually(are_asleep, timeout_s=60.0)
