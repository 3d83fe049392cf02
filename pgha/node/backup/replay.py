"""Extracts a backup and replays the WAL up to one record, for every restore and rehearsal.

It needs all of VOLUME, which must be empty at first. Replay creates tablespaces at the paths that
the WAL names, so the live data must not be mounted there.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.commands.lsn import SEGMENT_BYTES, format_lsn
from pgha.commands.postgres import PRIVATE_CLUSTER_NAME
from pgha.commands.standby_limits import parse_primary_settings
from pgha.node import process
from pgha.node.backup import catalog, repository, route, survey
from pgha.node.backup import commands as pgbackrest
from pgha.node.backup.route import Route
from pgha.node.backup.store import Store, WalReader
from pgha.node.errors import Failed, Refused
from pgha.node.postgres.disk import data, placeholders, tablespaces, wal
from pgha.node.postgres.private_server import SQL_S, PrivateServer, write_configuration
from pgha.protocol import lineage, paths
from pgha.protocol.recovery import Backup, RecoveryTarget, missing_wal_message

DATA, SILENT_S = paths.INCOMING_DATA, 600.0
# Replay fails if more transactions are prepared at once, and the limit may have been raised since
# the backup.
MAX_PREPARED_TRANSACTIONS = 2000
# Include the user's settings, which name the libraries that the data needs. Each replication origin
# takes a slot.
_BASE = f"max_replication_slots = 1000\ninclude_if_exists '{paths.SETTINGS_CONF}'"
# wal_keep_size: keep the new timeline's first segment, even if a second one is started.
# wal_recycle: a segment that was fetched beyond the target would be renamed to the same position on
# the new timeline, and look as if that timeline had already reached it.
# shared_buffers: another server may be running on this host. fsync: the whole file system is synced
# at the end.
_SETTINGS = {
    "wal_keep_size": "256MB",
    "wal_recycle": "off",
    "shared_buffers": "128MB",
    "fsync": "off",
    "cluster_name": PRIVATE_CLUSTER_NAME,
}
# Failures that an older backup would hit too: pgBackRest's PathCreateError and FileWriteError, and
# a timeout.
_LOCAL_FAILURES = (47, 64, process.TIMED_OUT)
# PostgreSQL 17, tablespace.c, create_tablespace_directories; xlogarchive.c.
_NO_DIRECTORY = re.compile(r'FATAL:  directory "(.*)" does not exist')
_FETCHED = re.compile(r'restored log file "([0-9A-F]{24})" from archive')
_ERROR = re.compile(r"(?:FATAL|PANIC):  (.*)")


class Replay:
    """One recovery to a target.

    After `run`, `server` is a primary with the restored data.
    server: the private PostgreSQL server that replays the WAL.
    life: the backup history that is restored.
    wal: reads that history's WAL.
    term: the number of the new timeline.
    passed_over: the reasons why newer backups were skipped.
    links: the symbolic links created outside VOLUME for tablespaces.
    database: the OID of the only database that is needed; 0 for all.
    architecture: the CPU architecture on which the backup was taken.
    """

    def __init__(
        self, stanza: str, end: survey.WalEnd | None, server: PrivateServer, volume: Path
    ) -> None:
        self.volume, self.data = volume, volume / DATA.name
        self.server, store = server, Store()
        self.life = survey.read_life(store, stanza, end)
        self.wal = WalReader(store, self.life, server.place)
        self.term = self.life.legs[-1].timeline + 1
        self.passed_over: list[str] = []
        self.links: list[Path] = []
        self.database, self.architecture = 0, ""

    @property
    def bindir(self) -> str:
        """The directory of the binaries for the data's major version.

        Raises Failed("restore").
        """
        version = (self.data / "PG_VERSION").read_text().strip()
        if not (data.LIBRARY / version / "bin/postgres").exists():
            raise Failed("restore", f"The backup needs POSTGRES_VERSION={version}.")
        return str(data.LIBRARY / version / "bin")

    def stop(self) -> None:
        if not self.server.stop():
            raise Failed("restore", "PostgreSQL did not shut down cleanly.")

    def run(self, target: RecoveryTarget, term: int = 0) -> Route:
        """Recover to `target`, and return the backup used and the point reached.

        term: the number of the new timeline; 0 for the next one.

        Raises Refused("loss"), Refused as `route.find_route` does, Failed.
        """
        self.term = term or self.term
        found = route.find_route(self.life, self.wal, target)
        while True:
            if found.lost and not target.accepts_loss:
                why = (*self.passed_over, missing_wal_message(found.lost, found.moment))
                raise Refused("loss", " ".join(why))
            if self._unpack(found.backup) and self._recover(found):
                self._require_target_reached(found)
                return found
            again = route.route_to_lsn(self.life, self.wal, found.stop)
            found = replace(again, lost=again.lost or found.lost)

    def _unpack(self, backup: Backup) -> bool:
        """Extract a backup; return False if an older one should be tried.

        Raises Failed("restore").
        """
        self.remove_links()
        empty_directory(self.volume)
        self.data.mkdir(mode=0o700)
        details = repository.backup_details(backup.stanza, backup.label)
        self.architecture = catalog.parse_architecture(details)
        places = catalog.parse_tablespaces(details)
        others = catalog.skippable_databases(details, self.database) if self.database else ()
        moved = {
            n: str(self._substitute_location(Path(p)))
            for n, p in places.items()
            if not self._can_keep_location(Path(p))
        }
        locks = str(self.server.place)
        words = pgbackrest.restore(
            backup.stanza, backup.label, str(self.data), locks, moved, others
        )
        done = process.run(
            (*self.server.nice, *words), timeout_s=SILENT_S, dies_with_us=True, moves_data=True
        )
        if done.status == 0:
            data.clear_configuration(self.data)
            return True
        why = f"Could not extract backup {backup.label}: {repository.error_message(done)}."
        self.passed_over.append(why)
        older = tuple(other for other in self.life.backups if other.stop < backup.stop)
        if not older or done.status in _LOCAL_FAILURES:
            raise Failed("restore", " ".join(dict.fromkeys((self.passed_over[0], why))))
        self.life = replace(self.life, backups=older)
        return False

    def _recover(self, plan: Route) -> bool:
        """Replay the WAL; return False if it turns out to be damaged.

        Raises Failed("restore").
        """
        settings = self._prepare_recovery(plan)
        while not self._start(settings):
            lacking = _NO_DIRECTORY.search(self.server.said)
            if lacking and not os.path.lexists(lacking[1]):
                self._create_tablespace_directory(Path(lacking[1]))
            elif self._finds_new_damage(plan):
                return False
            else:
                why = next(iter(_ERROR.findall(self.server.said)), "the server exited")
                raise Failed("restore", f"PostgreSQL cannot replay the WAL: {why}.")
        return True

    def _start(self, recovery: dict[str, str]) -> bool:
        control = process.run(commands.controldata(self.bindir, str(self.data)), timeout_s=SQL_S)
        prepared = parse_primary_settings(control.stdout).get("max_prepared_transactions", 0)
        limit = {"max_prepared_transactions": str(max(prepared, MAX_PREPARED_TRANSACTIONS))}
        write_configuration(self.server.place, _BASE, {**_SETTINGS, **limit, **recovery})
        return self.server.start(self.bindir, self.data)

    def _prepare_recovery(self, plan: Route) -> dict[str, str]:
        """Write the history files and the list of segments, and return the recovery settings."""
        legs, directory = route.replayed_timelines(self.life, plan), self.data / "pg_wal"
        for number, leg in enumerate(legs[1:], start=2):
            history = lineage.format_timeline_history(legs[:number])
            (directory / commands.history_file_name(leg.timeline)).write_text(history)
        timeline = legs[-1].timeline
        placeholders.write_history_files(directory, timeline, range(timeline + 1, self.term))
        (self.data / "recovery.signal").touch()
        files, table = list(route.segments_to_serve(self.life, plan)), self.server.place / "files"
        table.write_text("".join(f"{name} {file.stanza} {file.name}\n" for name, file in files))
        target = {"recovery_target_lsn": format_lsn(plan.stop)}
        return {
            **({"recovery_target": "immediate"} if plan.at_backup else target),
            "recovery_target_timeline": str(timeline),
            "recovery_target_action": "promote",
            "restore_command": pgbackrest.restore_command(str(self.data), str(table)),
            # No prefetch if a segment is served under another name: after the target it has pages
            # of a timeline that the replay does not know.
            "recovery_prefetch": "off" if any(n != file.name for n, file in files) else "try",
        }

    def _create_tablespace_directory(self, location: Path) -> None:
        """Create the directory that a CREATE TABLESPACE in the WAL expects to exist.

        If its path cannot be kept, it becomes a link to a substitute directory in VOLUME.
        """
        if self._can_keep_location(location):
            location.mkdir(mode=0o700, parents=True)
            return
        self._substitute_location(location).mkdir(mode=0o700)
        location.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        location.symlink_to(self._substitute_location(location))
        self.links.append(location)

    def remove_links(self) -> None:
        """Remove the tablespace links that were created outside VOLUME."""
        while self.links:
            self.links.pop().unlink()

    def _finds_new_damage(self, plan: Route) -> bool:
        """Tell whether a segment near the point where replay stopped turns out to be damaged."""
        fetched = map(lineage.segment_start_lsn, _FETCHED.findall(self.server.said))
        first, known = lineage.segment_floor(plan.backup.start), set(self.wal.damaged)
        last = max(fetched, default=first)
        end = min(last + 2 * SEGMENT_BYTES, self.life.end)
        for start in range(max(first, last - SEGMENT_BYTES), end, SEGMENT_BYTES):
            self.wal.fetch_segment(start)
        return self.wal.damaged != known

    def _require_target_reached(self, plan: Route) -> None:
        """Raise Failed("restore") unless the new timeline begins after the target record.

        Then point the tablespaces that went through a temporary link at their real directories.
        """
        history = wal.read_history(self.data / "pg_wal", self.term)
        timeline = route.replayed_timelines(self.life, plan)[-1].timeline
        if not history or history[-1][0] != timeline or history[-1][1] <= plan.stop:
            raise Failed("restore", f"WAL replay did not reach target LSN {format_lsn(plan.stop)}.")
        for number, place in tablespaces.locations(self.data).items():
            if place in self.links:
                tablespaces.link(self.data, number, self._substitute_location(place))

    def _can_keep_location(self, location: Path) -> bool:
        """Tell whether a tablespace can keep its path: in the volume, but not in the data."""
        return self.volume in location.parents and not location.is_relative_to(paths.DATA)

    def _substitute_location(self, location: Path) -> Path:
        """Return a tablespace's substitute: `/mnt/fast` → `VOLUME/tablespace-mnt-fast`."""
        return self.volume / "-".join(("tablespace", *location.parts[1:]))


@contextlib.contextmanager
def replaying(
    stanza: str,
    end: survey.WalEnd | None,
    user: str,
    log: Path,
    *,
    calm: bool = False,
    volume: Path = paths.VOLUME,
) -> Iterator[Replay]:
    """Yield a Replay, and stop its server afterwards.

    If anything fails, VOLUME is emptied and the file `log` is kept.

    end: the end of the stanza's WAL, if known.
    user: the superuser.
    volume: the directory to use in place of VOLUME, if the WAL creates no tablespace.
    calm: run at low priority, because no user is waiting.

    Raises Refused("has-data") unless VOLUME is empty.
    """
    if any(volume.iterdir()):
        raise Refused("has-data", f"Cannot restore into {volume}: it is not empty.")
    log.unlink(missing_ok=True)
    with tempfile.TemporaryDirectory(prefix="pgha-replay-") as place:
        replay = Replay(
            stanza, end, PrivateServer(user, Path(place), log, low_priority=calm), volume
        )
        try:
            yield replay
        except BaseException:
            replay.server.stop(at_once=True)
            empty_directory(volume)
            raise
        finally:
            replay.server.stop(at_once=True)
            replay.remove_links()
    log.unlink(missing_ok=True)


def empty_directory(directory: Path) -> None:
    """Delete everything inside a directory."""
    for entry in directory.iterdir():
        if entry.is_dir() and not entry.is_symlink():
            shutil.rmtree(entry)
        else:
            entry.unlink()
