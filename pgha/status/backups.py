"""Merges the nodes' reports on the backup repository, and finds backup problems.

Pure.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from pgha.messages.advice import Remedy, inv
from pgha.messages.problem import Problem
from pgha.messages.repositories import (
    BACKUP_REPO,
    location_variable,
    rename_variables,
)
from pgha.messages.shown import format_size
from pgha.protocol.report import BackupRun, Backups, Rehearsal
from pgha.protocol.topology import Kind
from pgha.status.state import ClusterState, NodeState

DAY_S = 86_400.0
# Without a schedule, a backup counts as overdue after this long: a full one is due every week.
UNSCHEDULED_OVERDUE_S = 8 * DAY_S
# With BACKUP_SCHEDULE, a backup is due every day, and counts as overdue after this long.
SCHEDULED_OVERDUE_S = DAY_S + 7200.0
# 64 WAL segments are 1 GB. That much queues up only if uploads are failing or too slow.
BACKLOG_WARNING_SEGMENTS = 64
_LOST_METADATA = re.compile(
    r"FileMissingError.*(archive|backup)\.info|(archive|backup)\.info (is missing|cannot be opened)"
    r"|(archive|backup) directory not empty"
)
UNRECOGNIZED = re.compile("no longer contains any data|sees none of this|an outdated copy")
REHEARSE = inv("restore", rehearse=True)
EXPIRE = inv("backup", expire=True)
NEW_REHEARSAL = inv("backup", full=True).then(REHEARSE)
RECHECK = Remedy("correct the data, or the checks file and ", inv("apply"), "; then ", REHEARSE)
LOST_METADATA_REMEDY = (
    Remedy("put the missing files back, or set ", BACKUP_REPO, " to a new, empty location")
    .then(inv("apply"))
    .then(inv("backup", full=True), ". The old files stay")
)


def repository_views(state: ClusterState) -> dict[int, ClusterState]:
    """Return, for each repository that a node reports, the state in which it is `backups`."""
    if not any(node.report and node.report.backups_2 for node in state.nodes):
        return {1: state}

    def view(number: int) -> ClusterState:
        nodes = (
            replace(n, report=n.report and n.report.for_repository(number)) for n in state.nodes
        )
        return replace(state, nodes=tuple(nodes))

    return {number: view(number) for number in (1, 2)}


def second_repository_status(state: ClusterState) -> Backups | None:
    view = repository_views(state).get(2)
    return repository_status(view) if view else None


def problem_for_repository(problem: Problem, number: int) -> Problem:
    """Reword a problem of the first repository, so that it is about repository `number`."""
    message = rename_variables(problem.message, number)
    remedy = Remedy(problem.remedy).for_repository(number)
    subject = f"{location_variable(number) * (number > 1)} {problem.subject}".strip()
    return replace(problem, message=message, remedy=remedy, subject=subject)


def summary_lines(state: ClusterState) -> Iterator[str]:
    """Yield the lines of `status` about each repository and its running backup."""
    for number, view in (views := repository_views(state)).items():
        found = repository_status(view)
        for line in filter(
            None, (format_backup_summary(found) if found else "", *progress_lines(view))
        ):
            yield f"{location_variable(number)}: " * (len(views) > 1) + line


def repository_status(state: ClusterState) -> Backups | None:
    """Merge the nodes' reports into one status of the backup repository.

    The result is based on the node that uploads WAL, because that node checks the repository
    continuously. Another node may know of backups taken since that check. Returns None if there is
    no repository, or no node reports on it.
    """
    reported = [n.report.backups for n in state.answering if n.report and n.report.backups]
    # After `init -f` or a restore, a node may still report the previous backup history (life).
    own = state.primary.report.backups if state.primary and state.primary.report else None
    reported = [b for b in reported if not (own and own.life and b.life) or b.life == own.life]
    checked = sorted(
        (b for b in reported if b.checked_at is not None), key=lambda b: b.checked_at or 0
    )
    if not checked:
        return reported[0] if reported else None
    uploader = next((b for b in reversed(checked) if b.ships), checked[-1])
    # A node still counts an incomplete backup as its newest until it checks the repository again.
    lost_at = max(b.lost_at or 0 for b in checked)
    latest = max(checked, key=lambda b: (not lost_at or b.newest != lost_at, b.newest or 0))
    best_informed = uploader if latest.newest == uploader.newest else latest
    found = replace(
        uploader,
        newest=best_informed.newest,
        restores_from=best_informed.restores_from,
        starts_at_restore=best_informed.starts_at_restore,
        bad_pages=best_informed.bad_pages,
    )
    return replace(
        with_restorable_range(found), rehearsal=latest_rehearsal(state), lost_at=lost_at or None
    )


def with_restorable_range(backups: Backups) -> Backups:
    """Narrow a node's reported recovery range to the seconds that can really be restored.

    An image that predates backup histories (lives) starts the range within the backup's last
    second. The range is empty if no WAL has been uploaded since the backup.
    """
    begin = backups.restores_from
    if begin is not None and backups.life is None:
        begin += 1
    empty = begin is None or (backups.shipped_to is not None and begin > backups.shipped_to)
    return replace(backups, restores_from=None if empty else begin)


def latest_rehearsal(state: ClusterState) -> Rehearsal | None:
    """Return the most recent test restore that any node reports."""
    reported = (n.report.backups for n in state.answering if n.report and n.report.backups)
    found = (each.rehearsal for each in reported if each.rehearsal)
    return max(found, key=lambda r: r.at, default=None)


def running_backups(state: ClusterState) -> Iterator[tuple[NodeState, BackupRun]]:
    """Yield each backup in progress, with the node that runs it."""
    return ((node, run) for node, run in _latest_backup_runs(state) if run.running)


def _latest_backup_runs(state: ClusterState) -> Iterator[tuple[NodeState, BackupRun]]:
    """Yield each data node's latest backup run.

    The witness is skipped, because its runs are test restores.
    """
    for node in state.answering:
        run = node.report.backups.run if node.report and node.report.backups else None
        if run is not None and node.kind is Kind.DATA:
            yield node, run


def progress_lines(state: ClusterState) -> Iterator[str]:
    for node, run in running_backups(state):
        done = (
            f": {format_size(run.done_bytes)} of {format_size(run.total_bytes)}"
            if run.total_bytes
            else ""
        )
        yield f"A backup is running on {node.name}{done}."


def running_backups_as_dicts(state: ClusterState) -> list[dict[str, Any]]:
    return [
        {"node": node.name, "done_bytes": run.done_bytes, "total_bytes": run.total_bytes}
        | ({"repository": number} if number > 1 else {})
        for number, view in repository_views(state).items()
        for node, run in running_backups(view)
    ]


def has_lost_metadata(error: str) -> bool:
    """Tell whether a node's error means that archive.info or backup.info is missing."""
    return _LOST_METADATA.search(error) is not None


def backup_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield the backup problems that prevent a restore now, or will prevent one later."""
    for number, view in (views := repository_views(state)).items():
        for each in _repository_problems(view):
            message = "BACKUP_REPO: " * (len(views) > 1) + each.message
            yield problem_for_repository(replace(each, message=message), number)


def _repository_problems(state: ClusterState) -> Iterator[Problem]:
    found = repository_status(state)
    if found is None:
        if state.topology.has_one_node and state.is_made:
            message = "Backups are not configured, and this node has the only copy of the data."
            yield Problem(
                "no-repository", None, message, Remedy("set BACKUP_REPO").then(inv("apply"))
            )
        elif state.topology.swarm and state.is_made:
            message = "Backups are not configured, so data deleted by mistake cannot be restored."
            yield Problem(
                "no-repository", None, message, Remedy("set BACKUP_REPO").then(inv("apply"))
            )
        return
    yield from _access_problems(state, found)
    yield from _retention_problems(found)
    if found.duplicates:
        message = (
            f"Another cluster of this name is running too (backup history {found.duplicates[0]}), "
            "such as the old hosts after a disaster recovery. Applications may write to either."
        )
        remedy = Remedy(
            "shut down the hosts of the one that you do not use; ", inv("backups"), " lists both"
        )
        yield Problem("cluster-duplicate", None, message, remedy)
    if found.waiting >= BACKLOG_WARNING_SEGMENTS:
        message = f"{found.waiting * 16} MB of WAL is waiting for upload to the backup repository."
        yield Problem("backup-behind", None, message, inv("backups"))
    # Gaps in the WAL need no action once a later backup has started a new recovery range.
    if found.gaps and found.restores_from is None:
        message = (
            f"{found.gaps} WAL segments are missing or damaged in the repository, and no node "
            "has them. Point-in-time recovery past the gap is not possible."
        )
        yield Problem("backup-gap", None, message, inv("backup", full=True))
    if found.bad_pages:
        message = (
            "The last backup contains corrupt pages (checksum failures). Both the backup and its "
            "source node are affected. The nodes' logs show which node and files."
        )
        yield Problem("backup-damaged", None, message, inv("backups"))
    if found.future_at is not None:
        message = (
            f"A backup is dated {format_utc_time(found.future_at)}, so a host's clock is or was "
            "wrong. No backup can be taken before that time."
        )
        yield Problem(
            "backup-future", None, message, Remedy("check the hosts' clocks").then(EXPIRE)
        )
        return
    yield from _failed_run_problems(state, found.newest)
    if found.checked_at is None or found.error:
        return
    if found.lost_at is not None and found.lost_at > (found.newest or 0.0):
        message = (
            f"The last backup, taken at {format_utc_time(found.lost_at)}, cannot be "
            "restored: files that it "
            "needs are gone from the repository."
        )
        yield Problem("backup-incomplete", None, message, inv("backup", full=True))
    elif found.newest is None:
        yield Problem("no-backup", None, "There is no backup yet.", inv("backup"))
    elif found.checked_at - found.newest > (
        SCHEDULED_OVERDUE_S if _expects_daily_backup(state) else UNSCHEDULED_OVERDUE_S
    ):
        message = f"A backup is overdue: the last one was taken at {format_utc_time(found.newest)}."
        yield Problem("backup-old", None, message, inv("backup"))


def _access_problems(state: ClusterState, found: Backups) -> Iterator[Problem]:
    """Yield a problem if any node cannot use the repository, since each has its turn at it."""
    reported = {n.name: n.report.backups for n in state.answering if n.report and n.report.backups}
    if not (failing := [name for name, each in reported.items() if each.error]):
        return
    error = found.error or reported[failing[0]].error
    where = f" on {', '.join(failing)}" if len(failing) < len(reported) else ""
    message = f"The backup repository cannot be used{where}: {error}."
    remedy = LOST_METADATA_REMEDY if has_lost_metadata(error) else inv("backups")
    is_directory = any(each.is_directory for each in reported.values())
    if UNRECOGNIZED.search(error) and not is_directory:
        remedy = LOST_METADATA_REMEDY
    elif is_directory and not has_lost_metadata(error):
        # A container keeps the mount that it was started with.
        restart = inv("restart", node=failing[0] if len(failing) == 1 else None)
        remedy = Remedy("make sure that ", BACKUP_REPO, " is mounted and writable").then(restart)
        if UNRECOGNIZED.search(error):
            message += " Nothing is stored there. If it is lost, set BACKUP_REPO to a new location."
    yield Problem("backup-stuck", None, message, remedy)


def _retention_problems(found: Backups) -> Iterator[Problem]:
    if lowered := found.lowered:
        days = math.ceil(lowered.left_s / DAY_S)
        message = (
            f"The retention {lowered.configured} keeps fewer backups than "
            f"{lowered.confirmed or 'the repository has'}. It takes effect in {days} "
            f"day{'s' * (days > 1)}, and then deletes the others."
        )
        remedy = Remedy("raise it again and run ", inv("apply"), ", or confirm it with ", EXPIRE)
        yield Problem("retention-lowered", None, message, remedy, subject=lowered.configured)


def _expects_daily_backup(state: ClusterState) -> bool:
    """Tell whether daily backups are scheduled and no backup is running."""
    reports = [n.report for n in state.answering if n.report]
    running = any(r.backups and r.backups.run and r.backups.run.running for r in reports)
    return any(report.backup_schedule for report in reports) and not running


def _failed_run_problems(state: ClusterState, newest: float | None) -> Iterator[Problem]:
    tried = latest_rehearsal(state)
    if tried is not None and tried.error:
        message = f"The test restore of backup {tried.label} failed: {tried.error}."
        replaced = newest is not None and newest > tried.at
        remedy = RECHECK if tried.failed_checks else REHEARSE if replaced else NEW_REHEARSAL
        yield Problem("rehearsal-failed", None, message, remedy)
    for node, run in _latest_backup_runs(state):
        superseded = newest is not None and run.ended_at is not None and newest > run.ended_at
        if run.error and not run.cancelled and not superseded:
            message = f"The last backup attempt on {node.name} failed: {run.error}."
            yield Problem("backup-failed", node.name, message, inv("backup"))


def format_utc_time(seconds: float) -> str:
    """Format a Unix time in UTC, in a form that `inv restore --to` accepts."""
    return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%d %H:%M:%SZ")


def format_backup_summary(backups: Backups) -> str:
    """Return the backup summary line of `status`, or "" if there is no backup."""
    if backups.newest is None:
        return ""
    text = f"Last backup: {format_utc_time(backups.newest)}"
    if backups.rehearsal is not None and not backups.rehearsal.error:
        text += f", last test restore {format_utc_time(backups.rehearsal.at)}"
    if backups.restores_from is None or backups.shipped_to is None:
        return f"{text}."
    span = f"{format_utc_time(backups.restores_from)} to {format_utc_time(backups.shipped_to)}"
    if backups.starts_at_restore:
        span += "; the list of backups shows times before the last restore"
    return f"{text}. Point-in-time recovery is possible from {span}."


def backups_as_dict(backups: Backups | None) -> dict[str, Any] | None:
    """Return the `backups` object of `status --json`."""
    if backups is None:
        return None
    return {
        "last": format_iso_time(backups.newest),
        "from": format_iso_time(backups.restores_from),
        "to": format_iso_time(backups.shipped_to),
        "missing_segments": backups.gaps,
        "waiting_segments": backups.waiting,
        "error": backups.error or None,
        "rehearsed": format_iso_time(backups.rehearsal.at) if backups.rehearsal else None,
        "rehearsal_error": (backups.rehearsal.error or None) if backups.rehearsal else None,
    }


def format_iso_time(seconds: float | None) -> str | None:
    """Format a Unix time as ISO 8601 in UTC, for JSON output."""
    return None if seconds is None else datetime.fromtimestamp(seconds, UTC).isoformat()
