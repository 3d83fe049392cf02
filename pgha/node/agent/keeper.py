"""The keeper: the process that manages WAL on the primary and on the witness.

On a primary it archives WAL ahead of PostgreSQL's archiver, and limits the WAL that PostgreSQL
retains for disconnected nodes to what the disk can hold. On the witness it retains the WAL that a
standby may still need. The main process keeps it running.
"""

from __future__ import annotations

import contextlib
import json
import os
import sys
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from pgha.node import process, state
from pgha.node.agent.synchronized_slots import SynchronizedSlots
from pgha.node.backup import retention
from pgha.node.contents.subscriptions import SubscriptionGuard
from pgha.node.errors import VerbError
from pgha.node.postgres import sql
from pgha.node.postgres.disk import archive, data
from pgha.node.postgres.disk.archiver import SEGMENT_BYTES, Archiver
from pgha.node.postgres.server import server as postgres
from pgha.node.postgres.transfer import upstream
from pgha.node.state import Node
from pgha.node.supervision import progress
from pgha.protocol import disk_space, paths
from pgha.protocol.report import Keeper, Role, to_json

POLL_S, RETRY_S, PRUNE_S = 0.1, 1.0, 1.0
# The time limit of one iteration, not counting waits for the disk and for other programs.
ITERATION_LIMIT_S = 15.0
# How often the archive is checked if nothing has changed.
IDLE_CHECK_S = 10.0
# How long `status` reports segments that were not archived.
REPORT_SKIPPED_S = 3600.0
# The minimum interval between log lines about segments that were not archived.
LOG_INTERVAL_S = 10.0
# At least two, because PostgreSQL's archiver is working on one of the waiting segments.
MIN_WAITING_SEGMENTS = 2
# How often the witness's WAL is pruned.
WITNESS_PRUNE_S = 5.0


def log_line(text: str) -> None:
    """Write a line to the container's log."""
    print(f"pgha-keeper: {text}", file=sys.stderr, flush=True)


# --- reporting -----------------------------------------------------------------------------------


class Reporter:
    """Reports archiving and WAL retention to the log and `status`, each from its own thread."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._written: Keeper | None = None
        self._retained_bytes: int | None = None
        self._skipped, self._last_at, self._error = 0, float("-inf"), ""
        self._unlogged: list[str] = []
        self._logged_at = float("-inf")

    def record_archiving(self, now: float, skipped: tuple[str, ...], error: str) -> None:
        """Record the result of one round of archiving.

        skipped: the segments that were not archived.
        """
        if skipped:
            self._skipped, self._last_at = self._skipped + len(skipped), now
            self._unlogged += skipped
        elif now - self._last_at > REPORT_SKIPPED_S:
            self._skipped = 0
        if self._unlogged and now - self._logged_at >= LOG_INTERVAL_S:
            why = error or "WAL is written faster than it can be archived"
            log_line(
                f"not archived: {len(self._unlogged)} segments up to {self._unlogged[-1]} ({why})"
            )
            self._unlogged, self._logged_at = [], now
        if error and error != self._error:
            log_line(f"WAL archiving failed: {error}")
        self._error = error
        self._write()

    def record_retention(self, keeps_bytes: int) -> None:
        """Record the maximum amount of WAL that is retained for disconnected nodes."""
        log_line(f"retaining at most {keeps_bytes >> 20} MB of WAL for disconnected nodes")
        self._retained_bytes = keeps_bytes
        self._write()

    def _write(self) -> None:
        with self._lock:
            report = Keeper(self._skipped, self._error, self._retained_bytes)
            if report == self._written:
                return
            state.write_atomically(paths.KEEPER, json.dumps(to_json(report)).encode())
            self._written = report


# --- archiving on the primary --------------------------------------------------------------------


def max_waiting_segments(node: Node) -> int | None:
    """Return how many segments may wait to be archived.

    Older ones need not be copied, since the archive would remove them again immediately. None means
    no limit: this node's `archive_command` ignores the keeper's marker files.
    """
    if f"{paths.ARCHIVED}/%f" not in paths.POSTGRESQL_CONF.read_text():
        return None
    most = min(node.archive_max_bytes, node.wal_keep_max_bytes)
    return max(MIN_WAITING_SEGMENTS, most // SEGMENT_BYTES)


class ArchiveTask:
    """Copies a primary's WAL to its archive."""

    def __init__(self, reporter: Reporter) -> None:
        self._reporter = reporter
        self._archiver: Archiver | None = None
        self._pruned = self._again_at = float("-inf")
        self._status, self._changed = str(paths.DATA / "pg_wal/archive_status"), 0

    def run_once(self) -> float:
        """Archive waiting WAL, and return the seconds to wait.

        Raises VerbError, OSError.
        """
        # On an idle primary, this stat call is the only cost.
        changed = os.stat(self._status).st_mtime_ns
        if changed == self._changed and time.monotonic() < self._again_at:
            return POLL_S
        pause_s = self._archive()
        self._changed = changed
        self._again_at = time.monotonic() + (IDLE_CHECK_S if pause_s == POLL_S else 0.0)
        return pause_s

    def _archive(self) -> float:
        node = state.read_node()
        target = Path(node.archive)
        if self._archiver is None:
            made = Archiver(paths.DATA / "pg_wal", target, paths.ARCHIVED, None)
            made.remove_leftovers()
            self._archiver = made
        self._archiver.most = max_waiting_segments(node)  # the settings may change at runtime
        # A primary that is being fenced archives nothing, or the fencing would wait for that.
        if state.read_assignment().role is not Role.PRIMARY:
            return POLL_S
        done, now = self._archiver.run_round(), time.monotonic()
        self._reporter.record_archiving(now, done.left_out, self._archiver.error)
        if done.copy and now - self._pruned > PRUNE_S:
            # The main process prunes only every few seconds, in which a busy primary could fill a
            # small disk.
            self._pruned = now
            archive.prune(target, retention.effective_limit_bytes(node, node.archive_max_bytes))
        if self._archiver.error:
            return RETRY_S
        return 0.0 if done.copy else POLL_S


# --- WAL retention on the primary ----------------------------------------------------------------

# `copied` lists the nodes that are being copied, from the first byte until they are about to
# follow. pg_stat_progress_basebackup covers nodes with an older image.
_RETENTION_QUERY = f"""SELECT json_build_object(
 'burst', pg_size_bytes(current_setting('max_wal_size')),
 'copied', (SELECT coalesce(json_agg(host(client_addr)), '[]') FROM pg_stat_activity a
   WHERE application_name = '{upstream.COPY_APPLICATION_NAME}'
   OR EXISTS (SELECT FROM pg_stat_progress_basebackup b WHERE b.pid = a.pid)),
 'slots', (SELECT coalesce(json_object_agg(slot_name, json_build_array(active,
   (pg_current_wal_lsn() - restart_lsn)::bigint)), '{{}}')
   FROM pg_replication_slots WHERE restart_lsn IS NOT NULL));
"""


class RetentionTask:
    """Adjusts `max_slot_wal_keep_size` to the disk space, in a file that role.conf includes."""

    def __init__(self, reporter: Reporter) -> None:
        self._reporter = reporter
        self._retained_bytes: int | None = None
        # Nodes that were copied and have not caught up, and when each was last seen copying.
        self._copied: dict[str, float] = {}

    def turn(self) -> float:
        """Update the setting, and return the seconds to wait.

        Raises VerbError, OSError.
        """
        node = state.read_node()
        if not data.accepts_connections() or data.has_standby_signal():
            return RETRY_S
        seen = json.loads("".join(sql.read(node, _RETENTION_QUERY)))
        wanted = node.wal_wanted_bytes
        lifted = self._copy_needs_wal(node, seen, wanted)
        disk = archive.disk_usage(paths.DATA / "pg_wal", seen["burst"])
        keeps = disk_space.retention_limit(
            disk, wanted, lifted=lifted, before_bytes=self._retained_bytes
        )
        if keeps != self._retained_bytes:
            setting = f"max_slot_wal_keep_size = {keeps >> 20}MB\n"
            state.write_durably(paths.WAL_RETENTION_CONF, setting.encode())
            postgres.reload()
            self._retained_bytes = keeps
            self._reporter.record_retention(keeps)
        return upstream.RETENTION_CHECK_S

    def _copy_needs_wal(self, node: Node, observed: Mapping[str, Any], wanted: int) -> bool:
        """Tell whether a node is being copied, or has been and has not caught up yet."""
        now = time.monotonic()
        names = {node.name_of(address) for address in observed["copied"]}
        self._copied.update({name: now for name in names if name is not None})
        slots = {name: disk_space.Slot(*slot) for name, slot in observed["slots"].items()}
        gone = disk_space.Slot(False, 0)
        for name, at in tuple(self._copied.items()):
            slot = slots.get(node.member(name).slot, gone)
            if name not in names and not disk_space.is_exempt_from_limit(slot, wanted, now - at):
                del self._copied[name]
        return bool(names or self._copied)


# --- the witness's WAL ---------------------------------------------------------------------------

_MAX_SLOT_LAG_QUERY = """SELECT coalesce(max(pg_current_wal_lsn() - restart_lsn), 0)::bigint
 FROM pg_replication_slots WHERE wal_status <> 'lost';
"""


def prune_witness() -> float:
    """Remove WAL that no standby can still need, and return the seconds to wait.

    The witness and one standby form a majority, so the witness must keep any WAL that this standby
    may be missing. Raises VerbError, OSError.
    """
    node = state.read_node()
    directory = Path(node.archive)
    if not directory.is_dir():
        return WITNESS_PRUNE_S
    disk = archive.disk_usage(directory)
    most = max(node.archive_max_bytes, node.wal_keep_max_bytes)
    if disk.wal_bytes > most:
        lacking, primary = disk_space.wal_capacity(disk), state.read_assignment().upstream
        if primary is not None:
            with contextlib.suppress(VerbError):  # if unknown, all WAL may be needed
                connection = upstream.database_connection(node, primary)
                # Add two segments: the range begins and ends inside a segment.
                needed = int(sql.ask(connection, _MAX_SLOT_LAG_QUERY)[0]) + 2 * SEGMENT_BYTES
                lacking = min(lacking, needed)
        most = max(most, lacking)
    archive.prune(directory, retention.effective_limit_bytes(node, most))
    return WITNESS_PRUNE_S


# --- the process ---------------------------------------------------------------------------------


def run_forever(run_once: Callable[[], float]) -> None:
    """Call `run_once` forever.

    A repeated identical error is logged only once.
    """
    logged = ""
    while True:
        try:
            pause_s, trouble = run_once(), ""
        except (VerbError, OSError) as error:
            pause_s, trouble = RETRY_S, str(error)
        if trouble and trouble != logged:
            log_line(trouble)
        logged = trouble
        progress.beat(pause_s + ITERATION_LIMIT_S)
        time.sleep(pause_s)


def main(witness: bool) -> int:
    """Run until the main process terminates the keeper."""
    os.umask(0o077)
    process.reset_priority()
    if witness:
        run_forever(prune_witness)
    reporter = Reporter()
    # Separate threads, so that a hung archive disk does not block the other tasks.
    for turn in (
        RetentionTask(reporter).turn,
        SynchronizedSlots(log_line).turn,
        SubscriptionGuard(log_line).turn,
    ):
        threading.Thread(target=run_forever, args=(turn,), daemon=True).start()
    run_forever(ArchiveTask(reporter).run_once)
    return 0
