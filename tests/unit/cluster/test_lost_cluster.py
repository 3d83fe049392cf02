"""How long a restore waits before it takes a cluster for lost."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from pgha.cluster import lost_cluster
from pgha.node.backup.shipping import ALIVE_S
from tests.unit.builders import provision_of

NOW = 86_400.0


@pytest.mark.parametrize(
    ("last_write", "is_running", "waited_s"),
    [
        (lambda now: now // ALIVE_S * ALIVE_S, True, ALIVE_S),
        (lambda _: NOW, False, lost_cluster.SILENT_S),
        (lambda _: NOW - 3600, False, 0.0),
    ],
    ids=["idle", "just lost", "long lost"],
)
def test_a_cluster_is_lost_after_a_longer_silence_than_an_idle_one_keeps(
    monkeypatch, last_write, is_running, waited_s
):
    clock = [NOW]

    def sleep(seconds):
        clock[0] += seconds

    def read_descriptions(*_):
        return {"descriptions": {"db.1": {"at": last_write(clock[0])}}}

    fake = SimpleNamespace(time=lambda: clock[0], monotonic=lambda: clock[0], sleep=sleep)
    monkeypatch.setattr(lost_cluster, "time", fake)
    monkeypatch.setattr(lost_cluster, "read_descriptions", read_descriptions)
    provision = provision_of("BACKUP_REPO=/backups")
    access = SimpleNamespace(
        provision=provision, settings=provision.settings, using_repository=nullcontext
    )
    assert lost_cluster.is_still_running(access, "db", print) is is_running
    assert clock[0] - NOW == waited_s
