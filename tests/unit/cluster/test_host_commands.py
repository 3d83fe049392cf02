"""Tests for retrying commands on hosts, and for relaying secret output between hosts."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable, Iterator
from dataclasses import replace

import pytest

from pgha.cluster import host_commands as hosting
from pgha.commands import docker, swarm
from pgha.commands.base import Command, Secret
from pgha.hosts.host import Host, Result, Stream
from pgha.hosts.locking import Note
from pgha.hosts.processes import OnLine
from pgha.messages.errors import CommandFailed, Failed
from pgha.operations.plan import Relay, Run
from pgha.operations.steps import create_and_start_container
from pgha.waiting import Deadline
from tests.unit.builders import provision_of

START = docker.start("pg-node-0")
INFO = {
    "Name": "h",
    "ServerVersion": "26.1",
    "OperatingSystem": "Debian",
    "Architecture": "x86_64",
    "NCPU": 2,
    "MemTotal": 1,
    "Driver": "overlay2",
    "DockerRootDir": "/d",
}


class ScriptedHost(Host):
    """A host that responds as scripted.

    It records all commands, and all that its observer saw.
    """

    def __init__(self, answers: Callable[[Command], tuple[int, str]]) -> None:
        self.name = "node-0"
        self.answers = answers
        self.asked: list[Command] = []
        self.shown: list[str] = []
        self.observer = self._observe

    def _observe(self, place: str, command: Command, result: Result | None) -> None:
        self.shown.append(f"{command.shown} {result}")

    def answer(self, command: Command, deadline: Deadline, on_line: OnLine | None = None) -> Result:
        self.asked.append(command)
        status, said = self.answers(command)
        return Result(status, said, "why" if status else "", 0.0)

    def stream(self, command: Command, deadline: Deadline) -> Stream:
        raise NotImplementedError

    @contextlib.contextmanager
    def lock(self, cluster: str, note: Note) -> Iterator[None]:
        yield

    def close(self) -> None:
        pass

    def count(self, command: Command) -> int:
        return self.asked.count(command)


def info(**seen: object) -> str:
    return json.dumps(INFO | {"Swarm": {"LocalNodeState": "active", **seen}})


def test_command_without_a_retry_period_fails_at_once() -> None:
    host = ScriptedHost(lambda command: (1, ""))
    with pytest.raises(CommandFailed):
        hosting.run(host, Run((START,)))
    assert host.asked == [START]


def test_container_start_is_retried_until_the_swarm_is_available() -> None:
    tries = iter((1, 1, 0))

    def answers(command: Command) -> tuple[int, str]:
        return (next(tries), "") if command == START else (0, info(LocalNodeState="pending"))

    host = ScriptedHost(answers)
    hosting.run(host, Run((START,), again_s=30.0))
    assert host.count(START) == 3


def test_start_is_retried_even_if_the_first_attempt_outlasted_the_retry_period(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    now_s, tries = 0.0, iter((1, 0))
    monkeypatch.setattr("pgha.waiting.time.monotonic", lambda: now_s)

    def answers(command: Command) -> tuple[int, str]:
        nonlocal now_s
        if command != START:
            return 0, info()
        now_s += 20.0
        return next(tries), ""

    hosting.run(ScriptedHost(answers), Run((START,), again_s=10.0))


def test_slow_attempt_that_waited_for_the_swarm_extends_the_retry_period(monkeypatch):
    now_s, tries = 0.0, iter(((1, 0.1), (1, 20.0), (1, 0.1), (0, 1.0)))
    monkeypatch.setattr("pgha.waiting.time.monotonic", lambda: now_s)
    monkeypatch.setattr(hosting, "RETRY_PAUSE_S", 0.0)

    def answers(command):
        nonlocal now_s
        if command != START:
            return 0, info()
        status, took_s = next(tries)
        now_s += took_s
        return status, ""

    host, provision = ScriptedHost(answers), provision_of("MODE=ha")
    first_start = create_and_start_container(provision, provision.topology.nodes[0], ())
    hosting.run(host, replace(first_start.action, commands=(START,)))
    assert host.count(START) == 4


def test_error_blames_the_swarm_if_it_has_lost_its_majority() -> None:
    lost = info(ControlAvailable=True, Error="no leader")
    host = ScriptedHost(lambda command: (1, "") if command == START else (0, lost))
    with pytest.raises(
        Failed, match=r"has lost the majority of its managers \(no leader\)"
    ) as seen:
        hosting.run(host, Run((START,), again_s=0.6))
    assert seen.value.next == "inv status"
    assert "container start" in seen.value.details[0]


def test_original_command_error_is_raised_if_the_swarm_is_healthy() -> None:
    host = ScriptedHost(lambda command: (1, "") if command == START else (0, info()))
    with pytest.raises(CommandFailed):
        hosting.run(host, Run((START,), again_s=0.6))
    assert host.count(START) > 1


def test_error_advises_a_docker_restart_if_the_swarm_lists_the_host_as_down() -> None:
    def answers(command: Command) -> tuple[int, str]:
        if command == swarm.own_state():
            return 0, '{"ID":"abc","Status":{"State":"down"}}\n'
        return (1, "") if command == START else (0, info(ControlAvailable=True))

    with pytest.raises(Failed, match="run systemctl restart docker on node-0") as seen:
        hosting.run(ScriptedHost(answers), Run((START,), again_s=0.6))
    assert "container start" in seen.value.details[0]


def test_start_failure_on_a_swarm_worker_names_its_managers() -> None:
    remotes = [{"NodeID": "a", "Addr": "10.0.9.3:2377"}]
    host = ScriptedHost(
        lambda command: (1, "") if command == START else (0, info(RemoteManagers=remotes))
    )
    with pytest.raises(CommandFailed) as seen:
        hosting.run(host, Run((START,), again_s=0.6))
    assert seen.value.details[-1] == (
        "Swarm worker node-0 cannot start containers until its managers respond (10.0.9.3:2377)."
    )


def test_join_token_is_relayed_between_hosts_and_hidden_from_observers() -> None:
    token = "SWMTKN-1-secret"
    source, joiner = (
        ScriptedHost(lambda command: (0, f"{token}\n")),
        ScriptedHost(lambda command: (0, "")),
    )
    join = swarm.join("10.0.9.2", "10.0.9.1:2377")
    hosting.relay(source, joiner, Relay("node-0", swarm.join_token("manager"), join, 5.0))
    assert joiner.asked[0].stdin == Secret(token)
    assert joiner.asked[0].words == join.words
    assert not any(token in line for line in (*source.shown, *joiner.shown))


def test_rotated_join_token_is_hidden_from_observers() -> None:
    host = ScriptedHost(lambda command: (0, "SWMTKN-1-new\n"))
    rotate = swarm.rotate_token("manager")
    hosting.run(host, Run((rotate,), hidden=True))
    assert host.asked == [rotate]
    assert len(host.shown) == 2
    assert not any("SWMTKN" in line for line in host.shown)


def test_failure_to_read_the_join_token_is_reported_and_no_host_joins() -> None:
    source, joiner = (
        ScriptedHost(lambda command: (1, "SWMTKN")),
        ScriptedHost(lambda command: (0, "")),
    )
    relay = Relay("node-0", swarm.join_token("manager"), swarm.join("a", "b"), 5.0)
    with pytest.raises(CommandFailed, match="join-token") as seen:
        hosting.relay(source, joiner, relay)
    assert joiner.asked == []
    assert "SWMTKN" not in str(seen.value.details)
