"""Ships finished WAL to the repository, and looks whether any is missing there."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.commands.lsn import SEGMENT_BYTES, segment_start
from pgha.node import paths
from pgha.node.backup import catalog, repository, row
from pgha.node.backup.catalog import Backup, Catalog
from pgha.node.errors import VerbError
from pgha.node.lock import locked
from pgha.node.postgres import data
from pgha.node.report import Backups, Role
from pgha.node.state import Node, read_assignment

# So often the whole row is compared with what the repository has.
CHECK_S = 300.0
# After a fault of the repository.
AGAIN_S = 10.0
BESIDE, AT_ONCE = 4, 16
WHOLE = 24
# For so long another process of this node may ship its segments.
TURN_S = repository.PUSH_S * AT_ONCE / BESIDE


class Shipping:
    """What one node knows of the repository. told: for `status`."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._there: set[str] = set()
        self._catalog = Catalog(known=False)
        self._first: int | None = None
        self._checked = self._again = float("-inf")
        self._seen: tuple[int, ...] = ()
        self.told = Backups()
        # The backups from which the WAL leads to now without a gap, when it was last looked at.
        self.whole: tuple[Backup, ...] = ()
        self.timeline = 0

    @property
    def begun(self) -> bool:
        """Whether the cluster has its part of the repository. Its primary makes it; until this node
        has seen it, no backup can be made here."""
        return self._catalog.known

    def check_soon(self) -> None:
        """The repository changed, or somebody wants to know."""
        self._checked = self._again = float("-inf")

    def turn(self, ships: bool) -> bool:
        """Look once, and ship what lacks; whether there is more to do. ships: it is this node's
        duty; another node only fills gaps, when it looks at the whole row."""
        now = time.monotonic()
        due = now - self._checked > CHECK_S
        if now < self._again or not (ships or due):
            return False
        if self._node.kind != "witness" and not data.has_data():
            return False  # it is being made
        try:
            # While nobody writes this is all that it costs.
            seen = tuple(place.stat().st_mtime_ns for place in _places(self._node))
            if not due and seen == self._seen:
                return False
            if due:
                self._check()
                self._checked = now
            more = self._ship(ships)
            self._seen = () if more else seen
            return more
        except VerbError as error:
            self._fail(error.message)
        except OSError as error:
            self._fail(f"{error.filename}: {error.strerror}")
        return False

    def _fail(self, why: str) -> None:
        self._again = time.monotonic() + AGAIN_S
        self.told = replace(self.told, error=why)

    def _check(self) -> None:
        """First the WAL, then the backups: those that are removed meanwhile ask for no WAL."""
        there = repository.archived(self._node.cluster)
        found = repository.look(self._node.cluster)
        if self._node.kind != "witness":
            repository.require_own(self._node, found)
            if not found.known and read_assignment().role is Role.PRIMARY:
                repository.begin(self._node)
                found = repository.look(self._node.cluster)
        self._there, self._catalog = set(there), found

    def _ship(self, ships: bool) -> bool:
        if not self._catalog.known:
            # The primary makes the cluster's part of the repository.
            self._checked, self._again = float("-inf"), time.monotonic() + AGAIN_S
            return self._has_none(ships)
        here = finished(self._node)
        segments = [name for name in here if len(name) == WHOLE]
        if not segments:
            return self._has_none(ships)
        timeline, start = max(map(_place, segments))
        self.timeline = timeline
        log = _history(here, timeline)
        if log is None:
            return self._has_none(ships)  # it comes before the next segment does
        backups = catalog.leading_to(self._catalog.backups, timeline, log)
        begin = self._begin(backups, timeline, log, start)
        wanted = row.row(row.needed(timeline, log, begin, start + SEGMENT_BYTES), self._there)
        lacking = [*wanted.gaps, *(wanted.waiting if ships else ())]
        files = [name for name in row.histories(timeline) if name not in self._there]
        due = [name for name in (*files, *lacking) if name in here]
        self._push([here[name] for name in due[:AT_ONCE]])
        wanted = row.row(wanted.names, self._there)
        self._tell(wanted, here, backups, ships)
        return len(due) > AT_ONCE

    def _has_none(self, ships: bool) -> bool:
        """This node has no WAL to ship yet, and knows the backups all the same: one may be due."""
        now = time.time()
        self.told = replace(self.told, checked_at=now, ships=ships, error="", newest=self._newest)
        return False

    @property
    def _newest(self) -> float | None:
        return max((float(b.ended) for b in self._catalog.backups), default=None)

    def _begin(
        self, backups: Iterable[Backup], timeline: int, log: commands.History, newest: int
    ) -> int:
        """Where the row begins: with the oldest backup. Before the first one: with what was last
        shipped, or with the newest segment."""
        oldest = min((b.start for b in backups), default=None)
        if oldest is not None:
            return oldest
        if self._first is None:
            known = {*(t for t, _ in log), timeline}
            segments = (_place(name) for name in self._there if len(name) == WHOLE)
            self._first = max((at for t, at in segments if t in known), default=newest)
        return min(self._first, newest)

    def _push(self, files: list[Path]) -> None:
        """Several at once; each that arrived counts, also where another one failed.

        Two pgBackRest that ship one segment write the same temporary file. The first to finish
        gives it its name, and the other one fails; if they encrypt, the file may be a mixture. So
        the processes of one node take turns, and a node that fails replaces what is there.
        """
        if not files:
            return
        with locked("ship", TURN_S, paths.SHIPPING_LOCK):
            with ThreadPoolExecutor(BESIDE) as pool:
                errors = list(pool.map(self._push_one, files))
            failed = [file for file, error in zip(files, errors, strict=True) if error]
            if failed:
                repository.withdraw(self._node.cluster, failed)
            for file in failed:
                self._push_again(file)

    def _push_again(self, file: Path) -> None:
        """At each collision another process gets through, and does not try again: there are a
        worker and a command on each node at most. Raises VerbError."""
        tries = 2 * len(self._node.nodes)
        while (error := self._push_one(file)) is not None:
            repository.withdraw(self._node.cluster, [file])
            tries -= 1
            if not tries:
                raise error

    def _push_one(self, file: Path) -> VerbError | None:
        try:
            repository.push(self._node, file)
        except VerbError as error:
            # It may have been removed here meanwhile: then it is a gap for others to fill.
            return error if file.exists() else None
        self._there.add(file.name)
        return None

    def _tell(
        self, found: row.Row, here: Mapping[str, Path], backups: tuple[Backup, ...], ships: bool
    ) -> None:
        self.whole = catalog.whole(backups, found.gaps)
        last = here.get(found.last or "")
        shipped_to = self.told.shipped_to
        if last is not None:
            with contextlib.suppress(FileNotFoundError):
                shipped_to = last.stat().st_mtime
        lacking = (*found.gaps, *found.waiting)
        end = row.start_of(found.names[-1]) + SEGMENT_BYTES
        self.told = Backups(
            checked_at=time.time(),
            ships=ships,
            gaps=len(found.gaps),
            waiting=len(found.waiting),
            keeps_from=min(map(row.start_of, lacking), default=end),
            shipped_to=shipped_to,
            restores_from=min((float(b.ended) for b in self.whole), default=None),
            newest=self._newest,
        )


def _place(name: str) -> tuple[int, int]:
    return segment_start(name, SEGMENT_BYTES)


def _history(here: Mapping[str, Path], timeline: int) -> commands.History | None:
    """By its file here; None: it has yet to come. A first timeline has none."""
    if timeline == 1:
        return ()
    file = here.get(commands.history_name(timeline))
    return commands.parse_history(file.read_text()) if file is not None else None


def _places(node: Node) -> tuple[Path, ...]:
    """The directories that change when WAL is finished."""
    archive = Path(node.archive)
    return (archive,) if node.kind == "witness" else (archive, paths.DATA / "pg_wal/archive_status")


def finished(node: Node) -> dict[str, Path]:
    """The segments that nobody writes to any more, and the history files, by their names.

    PostgreSQL marks a finished segment for its archiver, on a standby too (`.done` in
    archive_status). What is in the archive, or was received by a witness, has its plain name only
    once it is complete.
    """
    found: dict[str, Path] = {}
    if node.kind != "witness":
        wal = paths.DATA / "pg_wal"
        marks = (name.rpartition(".") for name in os.listdir(wal / "archive_status"))
        found |= {name: wal / name for name, _, _ in marks if is_finished(name)}
        found |= {file.name: file for file in wal.glob("*.history")}
        found = {name: file for name, file in found.items() if file.exists()}
    archive = Path(node.archive)
    found |= {file.name: file for file in archive.iterdir() if is_finished(file.name)}
    return found


def is_finished(name: str) -> bool:
    """Whether a name is that of a whole segment or of a history file."""
    return (commands.is_segment(name) and len(name) == WHOLE) or name.endswith(".history")
