"""The backup worker, a process on every node that the container's main process supervises.

It uploads WAL if this node is the designated uploader, fills gaps, and takes the backups that are
due.
"""

from __future__ import annotations

import json
import os
import sys
import threading
import time
from dataclasses import dataclass, replace
from pathlib import Path

from pgha.node import process, state
from pgha.node.backup import (
    backup_job,
    catalog,
    description,
    duty,
    identity,
    local,
    rehearsing,
    scratch,
    selected,
)
from pgha.node.backup.audit import Audit, verify_points
from pgha.node.backup.backup_job import Request
from pgha.node.backup.shipping import RETRY_S, STANZA_POLL_S, Shipping
from pgha.node.errors import VerbError
from pgha.node.state import Node
from pgha.node.supervision import progress, schedule
from pgha.node.supervision.events import Events
from pgha.node.supervision.fork import exit_with_thread
from pgha.protocol import paths
from pgha.protocol.report import CLOCK_SKEW_S, BackupRun, Rehearsal, to_json

PAUSE_S = 0.5
# How long a job waits for the stanza: enough for the primary to try three times to create it.
STANZA_WAIT_S = 3 * RETRY_S
# How often the uploading node reads a sample of the archived WAL back.
AUDIT_S = 600.0
_CHECK = schedule.BACKUP_WORK


def log_message(text: str) -> None:
    """Write a line to the container's log."""
    which = "BACKUP_2_REPO: " * (selected.files().number == 2)
    print(f"pgha-backup: {which}{text}", file=sys.stderr, flush=True)


@dataclass(frozen=True)
class ClusterView:
    """The cluster as this node's agent sees it.

    alive: the nodes from which it receives heartbeats, and this node.
    primary: the current primary, if any.
    """

    alive: frozenset[str]
    primary: str | None


def read_cluster_view(node: Node) -> ClusterView:
    """Read the agent's view of the cluster from its status file; empty if the agent is down."""
    try:
        agent = json.loads(paths.AGENT.read_text())
        return ClusterView(frozenset((*agent["hears"], node.node)), agent["leader"])
    except (OSError, ValueError, KeyError):
        return ClusterView(frozenset(), None)


def _settings_mtimes() -> tuple[int, ...]:
    """Return the modification times of the settings files, to detect a change."""
    return tuple(file.stat().st_mtime_ns for file in (paths.NODE, selected.files().conf))


def _description_stamps() -> tuple[int, ...]:
    return tuple(map(state.file_stamp, description.FILES))


class Worker:
    """Uploads WAL in one thread, and runs backups in another.

    A backup can take hours, and cannot finish until its last WAL has been uploaded.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._shipping = Shipping(node)
        self._is_directory = identity.is_directory()
        self._run: BackupRun | None = None
        self._rehearsal: Rehearsal | None = rehearsing.last_result()
        # When the last backup began, and the earliest monotonic time to retry a failed one.
        self._last_backup_at = self._retry_at = 0.0
        # The last monotonic time at which the scheduled backups were another node's job.
        self._others_job_at = float("-inf")
        self._written_status = self._logged_error = ""
        self._lock, own = threading.Lock(), selected.files()
        wal = (directory / "*" for directory in local.watched_directories(node))
        inputs = (own.conf, own.changed, own.rehearsal_result, *description.FILES)
        self._uploads, self._jobs = Events(*_CHECK.files, *wal, *inputs), Events(own.wanted)

    def upload_loop(self) -> None:
        """Upload WAL until the settings change; the main process then starts a new worker."""
        made, rehearsed, described = _settings_mtimes(), 0, _description_stamps()
        while self._busy or _settings_mtimes() == made:
            progress.beat(_CHECK.period_s + _CHECK.limit_s)
            if selected.files().changed.exists():
                selected.files().changed.unlink()
                self._shipping.check_soon()
            if (stamps := _description_stamps()) != described:
                described = stamps
                self._shipping.check_soon()
            # A helper container may have recorded a test restore.
            if (stamp := state.file_stamp(selected.files().rehearsal_result)) != rehearsed:
                rehearsed, self._rehearsal = stamp, rehearsing.last_result()
            seen = read_cluster_view(self._node)
            ships = duty.wal_uploader(self._node.nodes, seen.alive, seen.primary) == self._node.node
            more = self._shipping.run_once(ships, serves=seen.primary is not None)
            self._write_status()
            if not more:
                is_ready = self._shipping.stanza_state and not self._shipping.status.error
                self._uploads.wait(_CHECK.period_s if is_ready else STANZA_POLL_S)

    def _check_soon(self) -> None:
        self._shipping.check_soon()
        self._uploads.notify()

    @property
    def _busy(self) -> bool:
        return self._run is not None and self._run.running

    def job_loop(self) -> None:
        """Run requested jobs, scheduled jobs and audits forever."""
        scratch.remove_unused(Path(self._node.archive))
        audit, audited = Audit(), time.monotonic()
        while True:
            if time.monotonic() - audited > AUDIT_S:
                self._audit(audit)
                scratch.remove_unused(Path(self._node.archive))
                audited = time.monotonic()
            seen = read_cluster_view(self._node)
            wanted = backup_job.pending_request() or self._due_job(seen)
            if wanted is not None and seen.primary is not None:
                self._run_job(wanted, seen.primary)
            self._jobs.wait(PAUSE_S if wanted else _CHECK.period_s)

    def _audit(self, audit: Audit) -> None:
        found = self._shipping.shipped_range()
        if found is None or not self._shipping.status.ships:
            return
        try:
            audit.turn(self._node, *found)
            verify_points(self._node, found[0], sample=True)
            audit.check_backup_files(found[0][-1].stanza)
        except (VerbError, OSError) as error:
            log_message(f"could not read back uploaded WAL: {error}")
        self._check_soon()

    def _due_job(self, view: ClusterView) -> Request | None:
        """Return the job that BACKUP_SCHEDULE or BACKUP_REHEARSE makes due on this node, if any."""
        listed_at, status, node = self._shipping.listed_at, self._shipping.status, self._node
        # Without a successful check of the repository, the existing backups are unknown.
        if status.checked_at is None or status.error:
            return None
        if node.kind == "witness":
            return Request("", rehearse=True) if self._rehearsal_is_due() else None
        mine = duty.backup_source(node.nodes, view.alive, view.primary) == node.node
        if not mine:
            self._others_job_at = time.monotonic()
        if not mine or self._shipping.stanza_state is None:
            return None
        now = time.time()
        last = self._last_backup_at if self._last_backup_at <= now else 0.0
        began = max(last, status.newest or 0.0) or None
        due = time.monotonic() >= self._retry_at and catalog.scheduled_backup_is_due(
            node.backup_schedule, began, now
        )
        if due and listed_at < self._others_job_at:
            # The other node may have taken this backup since the repository was last listed.
            self._check_soon()
            return None
        return Request("") if due else None

    def _rehearsal_is_due(self) -> bool:
        status, last = self._shipping.status, self._rehearsal.at if self._rehearsal else None
        due = catalog.rehearsal_is_due(self._node.backup_rehearse_days, last, time.time())
        return due and bool(status.newest) and not status.error

    def rehearsal_loop(self) -> None:
        """Run the automatic test restores on a data node, without delaying its backups."""
        node = self._node
        while True:
            time.sleep(_CHECK.period_s)
            seen, place = read_cluster_view(node), self._shipping.stanza_state
            mine = duty.backup_source(node.nodes, seen.alive, seen.primary) == node.node
            if not (mine and seen.primary and place and place.backups and self._rehearsal_is_due()):
                continue
            if not rehearsing.tablespaces_changed_since(place.backups[-1]):
                self._rehearsal = found = rehearsing.rehearse(node, place.stanza, beside_data=True)
                log_message(found.error or f"restored and checked {found.label}")

    def _run_job(self, job: Request, primary: str) -> None:
        selected.files().cancelled.unlink(missing_ok=True)
        stanza, began, since = self._wait_for_stanza(job), time.time(), time.monotonic()
        if stanza is None:
            why = self._shipping.status.error or "The primary has not set up the repository yet"
            self._run, did = BackupRun(job.request, running=False, error=why), ""
        elif job.rehearse:
            self._rehearsal = found = rehearsing.rehearse(self._node, stanza)
            self._run = BackupRun(job.request, False, found.label, found.error)
            did = f"restored and checked {found.label}"
        else:
            self._run = backup_job.take_backup(self._node, stanza, primary, job, self._report_run)
            did = f"{'released' if job.release else 'took'} the backup {self._run.label}"
        self._run = replace(self._run, ended_at=time.time())
        if job.release:  # The command reports its error; `status` would take it for a backup's.
            self._run = replace(self._run, cancelled=True)
        # A scheduled backup that was cancelled is not tried again until the next one is due.
        if self._run.error and not self._run.cancelled:
            self._retry_at = catalog.retry_time(since, time.monotonic())
        elif not (job.rehearse or job.release):
            self._last_backup_at = began
        self._check_soon()
        selected.files().wanted.unlink(missing_ok=True)
        log_message(self._run.error or did)
        self._write_status()

    def _wait_for_stanza(self, job: Request) -> str | None:
        """Return the current stanza, waiting up to STANZA_WAIT_S for it; None on timeout.

        Just after `init`, `apply` or a restore, an operator may request a job before the primary
        has created the stanza.
        """
        self._report_run(BackupRun(job.request, running=True))
        for _ in range(round(STANZA_WAIT_S / PAUSE_S)):
            if place := self._shipping.stanza_state:
                return place.stanza
            self._check_soon()
            time.sleep(PAUSE_S)
        return None

    def _report_run(self, run: BackupRun) -> None:
        self._run = run
        self._write_status()

    def _write_status(self) -> None:
        """Write the backup status to the file that `probe` reads, and log a new error."""
        with self._lock:
            if self._rehearsal and self._rehearsal.at > time.time() + CLOCK_SKEW_S:
                self._rehearsal = None  # Otherwise it would hide or prevent all later ones.
            status = replace(self._shipping.status, run=self._run, rehearsal=self._rehearsal)
            status = replace(status, is_directory=self._is_directory)
            if status.error and status.error != self._logged_error:
                log_message(status.error)
            self._logged_error = status.error
            text = json.dumps(to_json(status))
            if text != self._written_status:
                state.write_atomically(selected.files().status, text.encode())
                self._written_status = text


def main(repository: int = 1) -> int:
    """Run a repository's worker until its settings change or the main process ends it."""
    os.umask(0o077)
    process.reset_priority()
    selected.select(repository)
    try:
        worker = Worker(node := state.read_node())
    except VerbError as error:
        log_message(error.message)
        return 1
    threading.excepthook = exit_with_thread
    threading.Thread(target=worker.job_loop, daemon=True).start()
    if node.backup_rehearse_days and all(each.kind != "witness" for each in node.nodes):
        threading.Thread(target=worker.rehearsal_loop, daemon=True).start()
    worker.upload_loop()
    return 0
