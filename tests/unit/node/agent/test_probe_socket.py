"""The agent's Unix socket, and how a command on the same machine connects to it."""

import json
import os
from dataclasses import replace
from pathlib import Path

import pytest

from pgha.commands.docker_output import parse_inspect
from pgha.hosts.local_agent import LocalAgentSession, connect_local_agent
from pgha.messages.errors import Unreachable
from pgha.node import hold
from pgha.node.agent.probe_socket import ProbeSocket
from pgha.protocol import paths
from pgha.waiting import wait_until

CONTAINER = parse_inspect('{"Id": "4f", "Name": "/pg-node-0", "State": {"Status": "running"}}')


@pytest.fixture
def place(tmp_path: Path) -> Path:
    place = tmp_path / "agent.sock"
    ProbeSocket(place).start()
    return place


def connect_locally(
    monkeypatch: pytest.MonkeyPatch, place: Path, cgroup: str
) -> LocalAgentSession | None:
    """Connect to the agent as if this test process were a container's main process."""
    read = Path.read_text

    def of(self: Path, *how: str) -> str:
        return cgroup if self.name == "cgroup" else read(self, *how)

    monkeypatch.setattr(Path, "read_text", of)
    return connect_local_agent(replace(CONTAINER["pg-node-0"], pid=os.getpid()), place)


def test_the_socket_answers_probe_and_rejects_other_verbs_and_bad_requests(
    monkeypatch: pytest.MonkeyPatch, place: Path
) -> None:
    agent = connect_locally(monkeypatch, place, "0::/docker/4f")
    assert agent is not None
    for _ in range(2):
        told = json.loads(agent.ask('{"verb": "probe"}', timeout_s=30.0))
        assert (told["ok"], told["report"]["node"]) == (True, "")
    for line in ('{"verb": "halt", "args": {"services": "all"}}', "[]", "nonsense"):
        refused = json.loads(agent.ask(line, timeout_s=30.0))
        assert (refused["ok"], refused["code"]) == (False, "usage")
    agent.close()
    with pytest.raises(Unreachable):
        agent.ask('{"verb": "probe"}', timeout_s=30.0)


def test_the_socket_is_not_used_if_the_pid_belongs_to_another_local_process(
    monkeypatch: pytest.MonkeyPatch, place: Path
) -> None:
    """A remote Docker engine's PIDs may belong to unrelated processes on this machine."""
    assert connect_locally(monkeypatch, place, "0::/user.slice") is None


def test_no_local_connection_is_made_if_the_socket_does_not_exist(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    assert connect_locally(monkeypatch, tmp_path / "nothing", "0::/docker/4f") is None


def test_a_clients_hold_on_the_agent_lasts_until_that_client_disconnects(
    monkeypatch: pytest.MonkeyPatch, place: Path, tmp_path: Path
) -> None:
    monkeypatch.setattr(paths, "HOLD", tmp_path / "hold.lock")
    one, other = (connect_locally(monkeypatch, place, "0::/docker/4f") for _ in range(2))
    assert one is not None
    assert other is not None
    for agent in (one, other):
        agent.ask('{"verb": "hold", "args": {"reason": "a command"}}', timeout_s=30.0)
    other.ask('{"verb": "release"}', timeout_s=30.0)
    assert hold.is_held()
    one.close()
    wait_until(lambda: not hold.is_held(), timeout_s=30.0, what="nobody holds it")
