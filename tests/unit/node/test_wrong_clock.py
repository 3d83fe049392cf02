"""What a node recorded while its clock was ahead does not last until that date."""

import os
import time
from contextlib import nullcontext
from types import SimpleNamespace

from pgha.node import pause
from pgha.node.agent import certificate_manager
from pgha.node.monitor.failovers import Failover
from pgha.protocol import paths
from tests.unit.node.monitor.views import HEALTHY, Monitors

YEAR_S = 365 * 86_400


def test_a_pause_that_is_dated_in_the_future_does_not_count(monkeypatch, tmp_path):
    monkeypatch.setattr(paths, "PAUSE", tmp_path / "pause.json")
    monkeypatch.setattr(pause, "state_lock", nullcontext)
    with monkeypatch.context() as ahead:
        ahead.setattr(pause, "time", SimpleNamespace(time=lambda: time.time() + YEAR_S))
        pause.begin(60.0, "ann", "")
        assert pause.current()
    assert pause.current() is None


def test_alerts_that_are_dated_in_the_future_hold_back_no_failover_alert():
    def fail_over(term):
        nodes.failovers += (Failover(term, nodes.at, "node-0", True, "node-1", 1.0),)
        return [each.kind for each in nodes.observe_for(HEALTHY, 60)]

    nodes = Monitors()
    nodes.at += YEAR_S
    assert [fail_over(term) for term in (2, 3, 4)] == [["failover"]] * 3
    nodes.at -= YEAR_S
    assert fail_over(5) == ["failover"]


def test_the_certificate_is_checked_as_soon_as_the_clock_is_set_back(monkeypatch, tmp_path):
    monkeypatch.setattr(paths, "CERTIFICATE_STATUS", tmp_path / "status.json")
    monkeypatch.setattr(certificate_manager, "_files_changed_at", lambda: 1.0)
    manager, checks = certificate_manager.CertificateManager(None, print), []
    monkeypatch.setattr(manager, "_pgpool_needs_restart", lambda _: False)
    monkeypatch.setattr(manager, "_look", lambda: checks.append(now))
    for now in (YEAR_S, YEAR_S + 10, 20):
        manager._run_once(now)
    assert checks == [YEAR_S, 20]


def test_a_pgpool_whose_start_is_dated_in_the_future_gets_a_new_certificate(monkeypatch, tmp_path):
    monkeypatch.setattr(paths, "CERTIFICATE_STATUS", tmp_path / "status.json")
    monkeypatch.setattr(paths, "CERTIFICATE", tmp_path / "node.pem")
    monkeypatch.setattr(certificate_manager.commands, "PID_FILE", tmp_path / "pid")
    monkeypatch.setattr(certificate_manager.pgpool_process, "main_pid", lambda: 1)
    monkeypatch.setattr(certificate_manager.pgpool_process, "is_idle", lambda: True)
    now = time.time()
    for name, at in (("pid", now + YEAR_S), ("node.pem", now)):
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (at, at))
    assert certificate_manager.CertificateManager(None, print)._pgpool_needs_restart(now)
