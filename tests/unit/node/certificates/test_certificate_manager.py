"""When the agent restarts Pgpool-II for a new certificate."""

import os
import time

from pgha.node import hold
from pgha.node.agent import certificate_manager
from pgha.protocol import paths


def test_pgpool_is_not_stopped_until_the_command_that_holds_the_agent_has_ended(
    monkeypatch, tmp_path
):
    for name in ("CERTIFICATE", "AUTHORITY", "CERTIFICATE_STATUS", "HOLD", "LEASE"):
        monkeypatch.setattr(paths, name, tmp_path / name)
    monkeypatch.setattr(certificate_manager.commands, "PID_FILE", tmp_path / "pid")
    monkeypatch.setattr(certificate_manager.pgpool_process, "main_pid", lambda: 1)
    monkeypatch.setattr(certificate_manager.pgpool_process, "is_idle", lambda: True)
    for name, age_s in (("pid", 10), ("CERTIFICATE", 0), ("AUTHORITY", 0)):
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (time.time() - age_s,) * 2)
    manager, ran = certificate_manager.CertificateManager(None, print), []
    monkeypatch.setattr(manager, "_look", lambda: None)
    monkeypatch.setattr(certificate_manager.verbs, "run", lambda verb, *_, **__: ran.append(verb))

    hold.take("apply")
    try:
        manager.check()
    finally:
        hold.release()
    assert ran == []
    manager.check()
    assert ran == ["close"]
