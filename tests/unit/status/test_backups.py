"""Tests of the backup summary and the backup problems in `status`."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pgha.messages.errors import Refused
from pgha.operations.backup import backup, rehearsal, temporary_server_nodes
from pgha.protocol.report import BackupRun, Backups, Rehearsal
from pgha.status.backups import (
    backup_problems,
    backups_as_dict,
    format_backup_summary,
    repository_status,
    with_restorable_range,
)
from pgha.status.state import ClusterState
from tests.unit.builders import cluster, primary, standby, witness

DAY = 86_400.0
FINE = Backups(
    checked_at=3 * DAY,
    ships=True,
    newest=2 * DAY,
    restores_from=DAY,
    shipped_to=3 * DAY,
    life="db.1",
)


def cluster_with_backups(**told: Backups) -> ClusterState:
    """Return a healthy cluster whose nodes (node_0, node_1, node_2) report these backup states."""
    state = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    nodes = []
    for node in state.nodes:
        assert node.report is not None
        word = told.get(node.name.replace("-", "_"))
        nodes.append(replace(node, report=replace(node.report, backups=word)))
    return state.with_nodes(*nodes)


def problem_codes(state: ClusterState) -> list[str]:
    return [problem.code for problem in backup_problems(state)]


def test_cluster_without_a_repository_has_no_backup_status():
    assert repository_status(cluster_with_backups()) is None
    assert problem_codes(cluster_with_backups()) == []
    assert backups_as_dict(None) is None


def test_status_merges_the_uploaders_wal_range_with_another_nodes_newer_backup():
    newer = replace(FINE, checked_at=2.9 * DAY, ships=False, newest=2.5 * DAY, shipped_to=1.0)
    found = repository_status(cluster_with_backups(node_1=newer, node_2=FINE))
    assert found is not None
    assert (found.shipped_to, found.newest) == (3 * DAY, 2.5 * DAY)
    assert format_backup_summary(found) == (
        "Last backup: 1970-01-03 12:00:00Z. Point-in-time recovery is possible from 1970-01-02 "
        "00:00:00Z to 1970-01-04 00:00:00Z."
    )


def test_status_says_if_its_restorable_range_starts_at_a_restore():
    found = repository_status(cluster_with_backups(node_2=replace(FINE, starts_at_restore=True)))
    assert "times before the last restore" in format_backup_summary(found)


@pytest.mark.parametrize(
    ("told", "expected"),
    [
        (FINE, []),
        (Backups(), []),  # The repository has not been checked yet.
        (replace(FINE, newest=None), ["no-backup"]),
        (replace(FINE, newest=-6 * DAY), ["backup-old"]),
        (replace(FINE, gaps=2, restores_from=None), ["backup-gap"]),
        (replace(FINE, gaps=2), []),  # A later backup has started a new recovery range.
        (replace(FINE, bad_pages=True), ["backup-damaged"]),
        (replace(FINE, error="no route"), ["backup-stuck"]),
        (replace(FINE, duplicates=("0000d111",)), ["cluster-duplicate"]),
        (replace(FINE, waiting=64), ["backup-behind"]),
        (replace(FINE, run=BackupRun("", False, error="it failed")), ["backup-failed"]),
    ],
)
def test_each_obstacle_to_a_restore_is_reported_as_a_problem(told: Backups, expected: list[str]):
    assert problem_codes(cluster_with_backups(node_1=told)) == expected


@pytest.mark.parametrize(
    ("life", "begin", "expected"),
    [
        ("db.1", 100.0, 100.0),
        ("db.1", 200.0, 200.0),
        ("db.1", 201.0, None),  # No WAL was uploaded since the backup.
        ("db.1", None, None),
        (None, 100.0, 101.0),  # An image that predates backup histories.
        (None, 200.0, None),
    ],
)
def test_recovery_range_contains_only_restorable_seconds(life, begin, expected):
    told = Backups(restores_from=begin, shipped_to=200.0, life=life)
    assert with_restorable_range(told).restores_from == expected


def test_report_about_the_previous_backup_history_is_ignored():
    new = Backups(checked_at=DAY, life="db.2")
    assert problem_codes(cluster_with_backups(node_0=new, node_2=FINE)) == ["no-backup"]


def test_backup_runs_on_a_standby():
    state = cluster_with_backups(node_0=FINE, node_1=FINE, node_2=FINE)
    assert [s.node for s in backup(state, "x", "due", configured=True).steps] == ["node-1"]


def test_a_backup_is_tested_on_the_witness_or_else_a_standby():
    state = cluster_with_backups(node_0=FINE, node_1=FINE, node_2=FINE)
    assert [s.node for s in rehearsal(state, "x").steps] == ["node-2"]
    assert (
        temporary_server_nodes(cluster_with_backups(node_0=FINE, node_1=FINE))[0].name == "node-1"
    )


def test_failed_test_restore_is_reported_until_one_succeeds():
    failed = replace(FINE, rehearsal=Rehearsal(DAY, 9.0, "label", "it is damaged"))
    assert problem_codes(cluster_with_backups(node_2=failed)) == ["rehearsal-failed"]
    worked = cluster_with_backups(node_2=replace(FINE, rehearsal=Rehearsal(DAY, 9.0, "label", "")))
    assert problem_codes(worked) == []
    found = repository_status(worked)
    assert found is not None
    assert "last test restore 1970-01-02 00:00:00Z." in format_backup_summary(found)


def test_backup_is_refused_while_another_is_running():
    at_work = replace(FINE, run=BackupRun("x", running=True))
    state = cluster_with_backups(node_0=FINE, node_1=at_work, node_2=FINE)
    with pytest.raises(Refused, match="node-1 is already taking a backup"):
        backup(state, "y", "due", configured=True)


def test_backup_suggests_apply_if_the_nodes_have_no_repository_yet():
    with pytest.raises(Refused) as refusal:
        backup(cluster_with_backups(), "x", "due", configured=True)
    assert refusal.value.next == "inv apply"
    with pytest.raises(Refused, match="BACKUP_REPO is empty"):
        backup(cluster_with_backups(), "x", "due", configured=False)


def test_a_problem_names_the_repository_if_there_are_two():
    state = cluster_with_backups(node_2=FINE)
    node = state.node("node-2")
    second = replace(FINE, repository=2, error="no route", is_directory=True)
    report = replace(node.report, backups_2=second)
    (problem,) = backup_problems(state.with_nodes(replace(node, report=report)))
    assert (problem.code, problem.message.partition(":")[0]) == ("backup-stuck", "BACKUP_2_REPO")
    assert "BACKUP_2_REPO is mounted" in problem.remedy
