"""The periodic checks of the databases' contents, in a thread of the health checker.

The cheap checks need one query about the whole server. The slow ones need a session in each
database. They run at low priority, when that database has changed, and within a budget of time.
"""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, NoReturn

from pgha.node import state
from pgha.node.contents import files, queries
from pgha.node.contents.files import DatabaseDirectory, Scan
from pgha.node.contents.findings import missing_files
from pgha.node.contents.libraries import unloadable
from pgha.node.errors import Failed, VerbError
from pgha.node.postgres.disk import data
from pgha.node.state import Node
from pgha.node.supervision import progress, records
from pgha.programs import contents
from pgha.protocol import paths
from pgha.protocol.contents import (
    DatabaseContents,
    ExhaustedSequence,
    FailingSubscription,
    Findings,
    Inventory,
    UnloadableLibrary,
)
from pgha.protocol.report import from_json, to_json

CHECK_EVERY_S, RESCAN_EVERY_S = 10.0, 3600.0
# Slow checks get this share of the time. What they have not used accumulates for BURST_S.
BUDGET_SHARE, BURST_S = 0.005, 400.0
# A subscription is failing once this many checks in a row have seen it in trouble.
FAILING_CHECKS = 3
# A report has at most this many findings of each kind.
MOST_FINDINGS = 20

_WRITES = """(SELECT json_object_agg(datname, tup_inserted + tup_updated + tup_deleted)
 FROM pg_stat_database WHERE datname IS NOT NULL)"""
# PostgreSQL 17 does not count failures to connect, so a worker that receives nothing counts too.
_SUBSCRIPTIONS = """to_json(ARRAY(SELECT json_build_array(s.subname, datname,
   apply_error_count + sync_error_count, NOT subenabled, EXISTS (SELECT FROM pg_stat_subscription w
     WHERE w.subid = s.oid AND relid IS NULL AND received_lsn IS NOT NULL))
 FROM pg_subscription s JOIN pg_database d ON d.oid = subdbid
 JOIN pg_stat_subscription_stats ON subid = s.oid WHERE NOT pg_is_in_recovery()
 AND (subenabled OR subdisableonerr AND apply_error_count + sync_error_count > 0)))"""


class Budget:
    """Limits slow work to a share of the time."""

    def __init__(self) -> None:
        self._spent_until = -math.inf

    def allows(self, now: float) -> bool:
        return self._spent_until <= now

    def spend(self, now: float, seconds: float) -> None:
        """On a busy machine a check takes long, but that must not end all checks for hours."""
        until = max(self._spent_until, now - BURST_S) + seconds / BUDGET_SHARE
        self._spent_until = min(until, now + BURST_S)


class SubscriptionWatch:
    """Tells a subscription that fails repeatedly from one that has had errors in the past."""

    def __init__(self) -> None:
        # By name and database: its error count, and the checks in a row that saw it in trouble.
        self._seen: Mapping[tuple[str, str], tuple[int, int]] = {}

    def failing(self, rows: Sequence[Sequence[Any]]) -> tuple[FailingSubscription, ...]:
        """rows: name, database, error count, whether it is disabled, whether it is receiving."""
        seen, found = dict[tuple[str, str], tuple[int, int]](), list[FailingSubscription]()
        for name, database, errors, disabled, receiving in rows:
            errors_before, checks = self._seen.get((name, database), (0, 0))
            checks = checks + 1 if errors > errors_before or not receiving else 0
            seen[name, database] = errors, checks
            if checks >= FAILING_CHECKS:
                found.append(FailingSubscription(name, database, errors, disabled))
        self._seen = seen
        return tuple(found)


@dataclass(frozen=True)
class _Inspection:
    """The last slow check of a database. stamp: a value that changes with its contents."""

    stamp: object = None
    at: float = -math.inf
    libraries: tuple[UnloadableLibrary, ...] = ()
    sequences: tuple[ExhaustedSequence, ...] = ()


class ContentsChecker:
    """temp_files_bytes: returns the finding of that name."""

    def __init__(self, temp_files_bytes: Callable[[], int]) -> None:
        self._temp_files_bytes = temp_files_bytes
        self._budget, self._subscriptions = Budget(), SubscriptionWatch()
        self._inspections = dict[str, _Inspection]()

    def run(self) -> NoReturn:
        recorded = None
        while True:
            progress.beat(CHECK_EVERY_S + 2 * queries.QUERY_S)
            time.sleep(CHECK_EVERY_S)
            # The report itself says if PostgreSQL does not answer, or if the disk is not writable.
            with contextlib.suppress(VerbError, OSError):
                if data.accepting() and (found := self._check(state.read_node())) != recorded:
                    records.write(paths.FINDINGS, to_json(found))
                    recorded = found

    def _check(self, node: Node) -> Findings:
        run = queries.runner(node)
        rows, writes, subscriptions, standby = queries.select_shared(
            run, files.DATABASES, _WRITES, _SUBSCRIPTIONS, "to_json(pg_is_in_recovery())"
        )
        existing = [DatabaseDirectory(*row) for row in rows]
        self._inspections = {d.name: self._inspections.get(d.name, _Inspection()) for d in existing}
        stamps = {d: (writes.get(d.name), standby, _modified(d)) for d in existing}
        scans = {d.name: scan for d in existing if (scan := files.scan_directory(run, d)).missing}
        files.record(existing, scans)
        for name, scan in self._inspect_due(node, stamps):
            files.record(existing, {name: scan})
        done = self._inspections
        sequences = ((name, each) for name in done for each in done[name].sequences)
        libraries = dict.fromkeys(each for name in done for each in done[name].libraries)
        return Findings(
            libraries=tuple(libraries)[:MOST_FINDINGS],
            sequences=tuple(sequences)[:MOST_FINDINGS],
            subscriptions=self._subscriptions.failing(subscriptions)[:MOST_FINDINGS],
            temp_files_bytes=self._temp_files_bytes(),
        )

    def _inspect_due(
        self, node: Node, stamps: Mapping[DatabaseDirectory, object]
    ) -> Iterator[tuple[str, Scan]]:
        """Inspect the databases that have changed, the one that has waited longest first."""
        run, damaged = queries.runner(node, low_priority=True), missing_files()
        for database in sorted(stamps, key=lambda each: self._inspections[each.name].at):
            name, begun, last = database.name, time.monotonic(), self._inspections[database.name]
            is_current = last.stamp == stamps[database] and begun < last.at + RESCAN_EVERY_S
            if is_current and all(each.database != name for each in damaged):
                continue
            if not self._budget.allows(begun):
                return
            # If it is locked or was dropped, its earlier findings stay until its next turn.
            self._inspections[name] = replace(last, at=begun)
            with contextlib.suppress(Failed):
                yield name, (scan := files.scan(run, database))
                found = _Inspection() if scan.relations is None else _inspect(run, name)
                self._inspections[name] = replace(found, stamp=stamps[database], at=begun)
            self._budget.spend(time.monotonic(), time.monotonic() - begun)


def _modified(database: DatabaseDirectory) -> tuple[int, ...]:
    """A directory's timestamp changes when a file in it is created or removed."""
    in_tablespaces = paths.DATA.glob(f"pg_tblspc/*/*/{database.path.rpartition('/')[2]}")
    return tuple(map(state.file_stamp, (paths.DATA / database.path, *in_tablespaces)))


def _inspect(run: contents.Sql, name: str) -> _Inspection:
    document = contents.read_database(run, {"name": name, "locales": ()})
    if not data.in_recovery_by_file():
        document["sequences"] = contents.read_sequences(run, name)
    database: DatabaseContents = from_json(document, DatabaseContents)
    libraries = unloadable(Inventory(data.newest_major(), databases=(database,)))
    return _Inspection(libraries=libraries, sequences=database.sequences)
