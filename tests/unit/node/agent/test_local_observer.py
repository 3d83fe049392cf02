"""The agent of an idle primary caches its node's state, but notices each change immediately."""

import os
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from pgha.node import hold, pause
from pgha.node.agent import local_observer
from pgha.node.agent.disk import DiskCheck
from pgha.node.agent.login_check import LoginCheck
from pgha.node.postgres.server import gate
from pgha.node.supervision.events import Events
from pgha.protocol import paths
from pgha.protocol.report import Assignment, Role
from pgha.waiting import wait_until


@pytest.fixture
def idle(tmp_path, monkeypatch):
    for name, path in tuple(vars(paths).items()):
        if isinstance(path, Path):
            monkeypatch.setattr(paths, name, tmp_path / str(path).lstrip("/"))
    for directory in (paths.CONFIG, paths.DATA, paths.RUN):
        directory.mkdir(parents=True)
    monkeypatch.setattr(local_observer, "REREAD_S", 3600.0)
    monkeypatch.setattr("pgha.node.agent.login_check.MAX_SILENCE_S", 3600.0)
    monkeypatch.setattr(
        local_observer, "read_assignment", lambda: Assignment(term=1, role=Role.PRIMARY)
    )
    monkeypatch.setattr(local_observer.pgpool_process, "main_pid", os.getpid)
    with subprocess.Popen(["postgres"], executable="sh", stdin=subprocess.PIPE) as server:
        paths.POSTMASTER_PID.write_text(f"{server.pid}" + "\n" * 7 + "ready   \n")
        paths.GATE.write_text("open")
        paths.HOLD.touch()
        node = SimpleNamespace(
            frontend_subnet="10.0.1.0/24",
            node="node-0",
            kind="data",
            pgport=5433,
            postgres_user="postgres",
            nodes=(),
            others=(),
        )
        events = Events(*(tmp_path / file.relative_to("/") for file in local_observer.FILES))
        observer = local_observer.LocalObserver(node, LoginCheck(node), DiskCheck(), events)

        def look():
            if events.wait(0):
                observer.note_change()
            return observer.observe()

        wait_until(lambda: look() is look(), timeout_s=10, what="it is not read again")
        yield SimpleNamespace(observe=look, server=server)


def test_the_agent_notices_a_commands_hold_and_its_release(idle):
    hold.take("a test")
    held = idle.observe().held_by_command
    hold.release()
    assert (held, idle.observe().held_by_command) == (True, False)


def test_the_agent_notices_a_closed_gate(idle):
    gate.close()
    assert not idle.observe().gate_open


def test_the_agent_notices_that_failover_is_paused(idle):
    pause.begin(60, "ann", "")
    assert idle.observe().failover_paused


def test_the_agent_notices_that_postgres_is_shutting_down(idle):
    paths.POSTMASTER_PID.write_text(
        paths.POSTMASTER_PID.read_text().replace("ready   ", "stopping")
    )
    assert not idle.observe().serving


def test_the_agent_notices_a_killed_postmaster(idle):
    idle.server.kill()
    idle.server.wait()
    assert not idle.observe().leads
