"""When the backup worker takes and retries the backups of BACKUP_SCHEDULE."""

from __future__ import annotations

import itertools
import json
import types

import pytest

from pgha.node.backup import worker
from pgha.protocol import paths
from pgha.protocol.report import BackupRun, Backups

DAY, TIME = 86_400, 2.5 * 3600
MEMBERS = tuple(types.SimpleNamespace(name=f"node-{n}", kind="data") for n in range(2))
NODE = types.SimpleNamespace(
    archive="/archive",
    cluster="c",
    node="node-1",
    kind="data",
    nodes=MEMBERS,
    backup_schedule="02:30",
)
PLACE = types.SimpleNamespace(stanza="c.5c1e09aa")


class DayIsOver(Exception):
    """The simulated day is over."""


@pytest.fixture
def made(tmp_path, monkeypatch):
    """Return a function that simulates a day on a standby.

    Its arguments are the errors of successive backup attempts. It returns the minutes after the
    scheduled time at which the attempts began.
    """
    files = paths.FIRST._replace(status=tmp_path / "status", wanted=tmp_path / "wanted")
    monkeypatch.setattr(worker.selected, "files", lambda: files)
    monkeypatch.setattr(worker.identity, "is_directory", lambda: True)
    monkeypatch.setattr(worker.rehearsing, "last_result", lambda: None)
    monkeypatch.setattr(worker.scratch, "remove_unused", lambda _archive: None)

    def day(*ends, takes_s=0, begun_at=0.0, primary_until=-1.0, other_backup_at=1.0):
        clock, tries, ending = [0.0], [], itertools.chain(ends, itertools.repeat(""))

        def make(_node, _stanza, _primary, wanted, _tell):
            tries.append(round((clock[0] - TIME) / 60))
            clock[0] += takes_s
            return BackupRun(wanted.request, running=False, error=next(ending))

        def sleep(seconds):
            clock[0] += 10 * seconds
            shipping.stanza_state = PLACE if clock[0] >= begun_at else None
            if clock[0] > DAY:
                raise DayIsOver

        def list_backups():
            shipping.listed_at = clock[0]
            shipping.status = Backups(checked_at=1.0, newest=other_backup_at)

        def view(_node):
            primary = "node-1" if clock[0] < primary_until else "node-0"
            return worker.ClusterView(frozenset(("node-0", "node-1")), primary)

        shipping = types.SimpleNamespace(
            status=Backups(checked_at=1.0, newest=1.0),
            listed_at=0.0,
            stanza_state=None if begun_at else PLACE,
            check_soon=list_backups,
            shipped_range=lambda: None,
        )
        monkeypatch.setattr(worker, "Shipping", lambda _node: shipping)
        monkeypatch.setattr(worker.time, "time", lambda: clock[0])
        monkeypatch.setattr(worker.time, "monotonic", lambda: clock[0])
        monkeypatch.setattr(worker.time, "sleep", sleep)
        events = types.SimpleNamespace(wait=lambda s: sleep(s / 10), notify=lambda: None)
        monkeypatch.setattr(worker, "Events", lambda *_: events)
        monkeypatch.setattr(worker.backup_job, "take_backup", make)
        monkeypatch.setattr(worker, "read_cluster_view", view)
        with pytest.raises(DayIsOver):
            worker.Worker(NODE).job_loop()
        return tries

    return day


def test_successful_scheduled_backup_runs_once_a_day(made):
    assert made() == [0]


def test_failed_scheduled_backup_is_retried_after_a_minute(made):
    assert made("the disk is full", "the disk is full") == [0, 1, 2]


def test_backup_that_fails_after_an_hour_is_retried_an_hour_later(made):
    assert made("the storage was away", takes_s=3600) == [0, 120]


def test_scheduled_backup_waits_until_the_primary_has_created_the_stanza(made):
    assert made(begun_at=TIME + 3600) == [60]


def test_a_demoted_primary_does_not_repeat_the_backup_that_the_other_node_has_taken(made):
    assert made(primary_until=TIME + 120, other_backup_at=TIME + 60) == []


def test_a_demoted_primary_takes_the_backup_that_the_other_node_has_missed(made):
    assert made(primary_until=TIME + 120) == [2]


def test_requested_backup_waits_briefly_for_the_stanza(made):
    worker.selected.files().wanted.write_text('{"request": "just after init"}')
    assert made(begun_at=120)[0] == 2 - TIME / 60


def test_requested_backup_reports_an_error_if_the_stanza_is_never_created(made):
    worker.selected.files().wanted.write_text('{"request": "just after init"}')
    assert made(begun_at=2 * DAY) == []
    run = json.loads(worker.selected.files().status.read_text())["run"]
    assert (run["running"], run["error"]) == (
        False,
        "The primary has not set up the repository yet",
    )


@pytest.mark.parametrize(
    ("days", "newest", "is_due"), [(1, 1.0, True), (1, None, False), (0, 1.0, False)]
)
def test_the_witness_rehearses_once_there_is_a_backup(made, monkeypatch, days, newest, is_due):
    shipping = types.SimpleNamespace(status=Backups(checked_at=1.0, newest=newest), listed_at=0.0)
    monkeypatch.setattr(worker, "Shipping", lambda _node: shipping)
    witness = worker.Worker(
        types.SimpleNamespace(kind="witness", archive="", backup_rehearse_days=days)
    )
    job = witness._due_job(worker.ClusterView(frozenset(), "node-0"))
    assert job == (worker.Request("", rehearse=True) if is_due else None)
