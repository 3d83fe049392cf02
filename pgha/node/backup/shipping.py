"""Uploads finished WAL to its backup history's stanza, and reports what can be restored."""

from __future__ import annotations

import math
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.commands.lsn import SEGMENT_BYTES
from pgha.node.backup import (
    audit,
    catalog,
    description,
    expiring,
    identity,
    lives,
    local,
    lost_files,
    repository,
    store,
    survey,
    upload,
    wal_range,
    waldump,
)
from pgha.node.backup.duplicates import Duplicates
from pgha.node.backup.store import Store, UploadProgress
from pgha.node.errors import Failed, VerbError
from pgha.node.state import Node, read_assignment
from pgha.protocol import lineage
from pgha.protocol.lineage import Segment, TimelineRanges
from pgha.protocol.recovery import Backup
from pgha.protocol.report import CLOCK_SKEW_S, Backups, LoweredRetention, Role
from pgha.protocol.retention_record import KEEP_ALL, NOTICE_S, RetentionRecord

# How often this node's WAL is compared with the repository.
CHECK_S = 300.0
# Retry delays: after a repository error, and while the primary has yet to create the stanza.
RETRY_S, STANZA_POLL_S = 10.0, 1.0
# How often the cluster records that it is running, even without writes. Otherwise a drill could be
# mistaken for its successor.
ALIVE_S = 60.0
# The search for a segment's first commit reads at most this many records.
FIRST_RECORDS = 1000


@dataclass(frozen=True)
class StanzaState:
    """The state of a backup history's stanza, as of the last check.

    writer: identifies this node's WAL.
    legs: the timeline ranges of that WAL.
    backups: the backups from which that WAL can be replayed.
    faults: the segments known to be missing or damaged, those of ancestors too.
    """

    writer: local.WalIdentity
    legs: TimelineRanges
    backups: tuple[Backup, ...]
    faults: frozenset[Segment]

    @property
    def stanza(self) -> str:
        return self.legs[-1].stanza

    def first_needed_lsn(self, now: float) -> int | None:
        """Return the LSN from which this history's own WAL is needed; None if no backup needs any.

        An ancestor's backup needs all WAL since the branch point. pgBackRest removes that WAL once
        this history's first backup is old enough, which takes at least a day.
        """
        own = next((backup for backup in self.backups if backup.stanza == self.stanza), None)
        inherits = bool(self.backups) and self.backups[0] != own
        if inherits and (own is None or now - own.ended < catalog.DAY_S):
            return lineage.life_start_lsn(self.legs)
        return own.start if own else None


class Shipping:
    """Uploads this node's WAL, and tracks the state of the repository.

    place: the stanza's state at the last check; None until the primary has created the stanza.
    status: the backup status that `pgha status` shows.
    listed_at: the monotonic time at which the backups in that status were listed.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._store = Store(lost_files.without_recorded_losses)
        self._progress = UploadProgress()
        self._has_history = self._has_description = False
        self._first: int | None = None
        self._checked_at = self._retry_at = float("-inf")
        self._directory_mtimes: tuple[int, ...] = ()
        self._retention: RetentionRecord | None = None
        self._duplicates, self._advances = Duplicates(), False
        self.stanza_state: StanzaState | None = None
        self.status = Backups(life="")
        self.listed_at = self._listing_began = float("-inf")

    def check_soon(self) -> None:
        """Force a check of the repository, because it changed or a fresh status is needed."""
        self._checked_at = self._retry_at = float("-inf")

    def run_once(self, ships: bool, serves: bool = False) -> bool:
        """Check once for missing WAL and upload a batch; return whether more is waiting.

        ships: this node is the designated uploader. Other nodes only fill gaps, every few minutes.
        serves: the cluster has a primary.
        """
        now = time.monotonic()
        due = now - self._checked_at > CHECK_S or ships != self.status.ships
        if (ships and serves) != self._advances:
            self._advances, self._duplicates = ships and serves, Duplicates()
            self._retention, self._directory_mtimes = None, ()
        silent = self._advances and abs(time.time() - self._progress.at) > ALIVE_S
        if now < self._retry_at:
            return False
        try:
            # While the cluster is idle, these stat calls are the only cost.
            seen = tuple(
                path.stat().st_mtime_ns
                for path in local.watched_directories(self._node)
                if path.exists()
            )
            if not due and not silent and seen == self._directory_mtimes:
                return False
            more = self._check_and_upload(ships, due=due, alive=silent)
            self._directory_mtimes = () if more else seen
            return more
        except VerbError as error:
            if error.code == "unrecognized":  # Nothing that was known about it holds.
                self.stanza_state, self.status = (
                    None,
                    Backups(time.time(), ships, life=self.status.life),
                )
            self._record_failure(error.message)
        except OSError as error:
            self._record_failure(f"{error.filename}: {error.strerror}")
        return False

    def ship_all(self) -> None:
        """Upload all finished WAL, even if another node is the uploader.

        Raises Failed("repository").
        """
        while self.run_once(ships=True):
            pass
        if self.status.error:
            raise Failed("repository", self.status.error)

    def _record_failure(self, why: str) -> None:
        self._checked_at, self._retry_at = float("-inf"), time.monotonic() + RETRY_S
        self.status = replace(self.status, error=why)

    def _check_and_upload(self, ships: bool, *, due: bool, alive: bool) -> bool:
        writer = local.read_wal_identity(self._node)
        if writer is None or (self.stanza_state and self.stanza_state.writer.life != writer.life):
            self.stanza_state = self._first = None
            self.status = Backups(life="")
        if writer is not None and (
            due or self.stanza_state is None or self.stanza_state.writer != writer
        ):
            self._refresh_stanza_state(writer)
            due = True
        if self.stanza_state is None:
            self._checked_at, self._retry_at = float("-inf"), time.monotonic() + STANZA_POLL_S
            return False
        return (ships or due) and self._upload_batch(self.stanza_state, ships, alive)

    def _refresh_stanza_state(self, writer: local.WalIdentity) -> None:
        """Drop the cached listings, and read the stanza's backups and upload progress again.

        If the stanza is new and this node is the primary, create it.
        """
        self._listing_began = time.monotonic()
        self._store = Store(lost_files.without_recorded_losses)
        stanza = local.stanza_of(self._node.cluster, writer, self._store)
        self.status = replace(self.status, life=stanza)
        identity.require_same(self._store, stanza)
        if not self._store.catalog(stanza).known:
            self.stanza_state = None
            if read_assignment().role is not Role.PRIMARY:
                return
            repository.create_stanza(self._node, stanza)
            self._store = Store(lost_files.without_recorded_losses)
        legs, self._has_description = writer.legs(stanza), False
        self._has_history = self._store.history(stanza, writer.timeline) == writer.history
        self.stanza_state = StanzaState(
            writer, legs, *survey.read_backups_and_faults(self._store, legs)
        )
        self._progress, self._checked_at = store.read_upload_progress(stanza), time.monotonic()
        self._retention = None

    def _upload_batch(self, state: StanzaState, ships: bool, alive: bool) -> bool:
        here = local.finished_files(self._node)
        wanted = self._compare_with_repository(state, here)
        # The uploader may be alive, and yet unable to reach the repository.
        uploads = ships or 0 < self._progress.at < time.time() - CHECK_S
        if uploads and not self._has_history:
            names = (commands.history_file_name(leg.timeline) for leg in state.legs)
            self._push(state, [here[name] for name in names if name in here])
            self._has_history = True
        due = [
            name for name in (*wanted.gaps, *(wanted.waiting if uploads else ())) if name in here
        ]
        self._push(state, [here[name] for name in due[: upload.BATCH_SIZE]])
        # A repair takes one segment at a time, so it leaves out those of the next batches.
        at_hand = here.keys() - due[upload.BATCH_SIZE :]
        if mendable := [f for f in state.faults if f.stanza == state.stanza and f.name in at_hand]:
            audit.verify_segments(self._node, state.stanza, mendable)
            others = (fault for fault in state.faults if fault.stanza != state.stanza)
            self.stanza_state = state = replace(
                state, faults=store.read_faults(state.stanza).union(others)
            )
        wanted = self._compare_with_repository(state, here)
        if ships and (wanted.last or "") > self._progress.segment:
            # This includes segments that this node has: it may lose them before their upload.
            skipped = (Segment(state.stanza, name) for name in wanted.gaps)
            self.stanza_state = state = _with_recorded_gaps(state, skipped)
        if ships:
            self._record_progress(state, wanted.last, here, alive)
        if ships and not self._has_description:
            description.publish(self._node, state.stanza)
            self._has_description = True
        if self._retention is None:
            self._retention = expiring.update_record(
                self._node.cluster, state.stanza, advances=self._advances
            )
        identity.remember(state.stanza, self._progress.segment, self._retention)
        if self._advances:
            self._duplicates.check(self._node.cluster, state.stanza)
        self._update_status(state, wanted, ships)
        if len(due) > upload.BATCH_SIZE and not ships:
            self.check_soon()
        return len(due) > upload.BATCH_SIZE

    def _push(self, state: StanzaState, files: list[Path]) -> None:
        upload.push(self._node, self._store, state.stanza, files)

    def _compare_with_repository(
        self, state: StanzaState, local_files: Mapping[str, Path]
    ) -> wal_range.WalRange:
        """Compare the repository with this node's WAL and all WAL since the last uploaded segment.

        The audit checks older segments.
        """
        own = (
            Segment(state.stanza, name)
            for name in local_files
            if len(name) == local.SEGMENT_NAME_LENGTH
        )
        starts = [segment.start for segment in lives.segments_on_timelines(state.legs, own)]
        if not starts:
            return wal_range.compare_with_archive((), ())
        last = lineage.segment_start_lsn(self._progress.segment) if self._progress.segment else None
        if self._first is None:
            self._first = min(last or starts[-1], starts[-1])
        needed = state.first_needed_lsn(time.time()) or self._first
        begin = max(needed, min(starts[0], last or starts[0]))
        found = list(lineage.segments_between(state.legs, begin, starts[-1] + SEGMENT_BYTES))
        there = {segment.name for segment in found if self._store.has(segment, whole=True)}
        return wal_range.compare_with_archive((segment.name for segment in found), there)

    def _record_progress(
        self, state: StanzaState, last: str | None, local_files: Mapping[str, Path], alive: bool
    ) -> None:
        said = self._progress
        if last is not None and last in local_files and last > said.segment:
            said = UploadProgress(last, self._complete_until(state, local_files[last]))
        if said != self._progress or alive:
            now = time.time()
            said = UploadProgress(said.segment, said.complete and min(said.complete, now), now)
            store.write_upload_progress(state.stanza, said)
            self._progress = said

    def _complete_until(self, state: StanzaState, last: Path) -> float:
        """Return the second until which all commits are in the segment `last` or before it.

        That is the time when the file was finished, unless this node was lagging then. So the
        result is capped by the first commit of the next segment.
        """
        finished, behind = (
            last.stat().st_mtime,
            lineage.segment_start_lsn(last.name) + SEGMENT_BYTES,
        )
        file = local.find_started_segment(self._node, lineage.segment_at(state.legs, behind).name)
        try:
            records = waldump.read_records((file,), behind, FIRST_RECORDS) if file else []
        except Failed:
            if file is None or file.exists():
                raise
            # The segment has just been finished, and renamed.
            return self._complete_until(state, last)
        commits = (record.at for record in records if record.kind == "commit")
        return float(math.floor(min(finished, next(commits, finished))))

    def _update_status(self, state: StanzaState, found: wal_range.WalRange, ships: bool) -> None:
        now, lost = time.time(), self._store.catalog(state.stanza).lost
        faults = state.faults.union(Segment(state.stanza, name) for name in found.gaps)
        needed = state.first_needed_lsn(now) or math.inf
        own = (
            fault
            for fault in lives.segments_on_timelines(state.legs, faults)
            if fault.stanza == state.stanza
        )
        end = lineage.segment_start_lsn(found.names[-1]) + SEGMENT_BYTES if found.names else None
        ends = [float(backup.ended) for backup in state.backups]
        own_ends = [float(backup.ended) for backup in self._store.catalog(state.stanza).backups]
        self.status = Backups(
            checked_at=now,
            ships=ships,
            gaps=sum(fault.start + SEGMENT_BYTES > needed for fault in own),
            waiting=len(found.waiting),
            keeps_from=min(
                map(lineage.segment_start_lsn, (*found.gaps, *found.waiting)), default=end
            ),
            shipped_to=self._progress.complete,
            restores_from=(first := lives.node_restorable_from(state.legs, state.backups, faults)),
            starts_at_restore=first != lives.restorable_from(state.legs, state.backups, faults),
            newest=max((at for at in ends if at <= now + CLOCK_SKEW_S), default=None),
            life=state.stanza,
            lost_at=max((float(backup.ended) for backup in lost), default=None),
            bad_pages=bool(state.backups) and state.backups[-1].failed,
            future_at=max((at for at in own_ends if at > now + CLOCK_SKEW_S), default=None),
            duplicates=self._duplicates.running,
            lowered=_lowered_retention(self._retention),
        )
        self.listed_at = self._listing_began

    def shipped_range(self, *, inherited: bool = False) -> tuple[TimelineRanges, int, int] | None:
        """Return the timelines, and the LSNs between which the repository must have the WAL by now.

        inherited: include the WAL of this backup history's ancestors.
        """
        place, last = self.stanza_state, self._progress.segment
        begin = place.first_needed_lsn(time.time()) if place else None
        if inherited and place and place.backups:
            begin = place.backups[0].start
        if place is None or begin is None or not last:
            return None
        return place.legs, begin, lineage.segment_start_lsn(last) + SEGMENT_BYTES


def _with_recorded_gaps(state: StanzaState, gaps: Iterable[Segment]) -> StanzaState:
    """Add missing segments to the fault list, because later checks begin after them."""
    if not (new := set(gaps) - state.faults):
        return state
    there = Store()  # Another node may have uploaded some since the cached listing.
    missing = {segment for segment in new if not there.has(segment, whole=True)}
    store.update_faults(state.stanza, missing, ())
    return replace(state, faults=state.faults | missing)


def _lowered_retention(record: RetentionRecord | None) -> LoweredRetention | None:
    if record is None or record.lower is None:
        return None
    confirmed = "" if record.confirmed.days == KEEP_ALL.days else str(record.confirmed)
    return LoweredRetention(confirmed, str(record.lower), NOTICE_S - record.announced_s)
