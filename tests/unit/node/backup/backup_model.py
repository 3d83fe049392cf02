"""A model of PostgreSQL's WAL, of a repository, and of a replay, for stories without containers.

The replay knows only what PostgreSQL knows: a backup, a history file, and the files that it gets.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field, replace

from pgha.commands.lsn import SEGMENT_BYTES, parse_lsn, segment_name, show_lsn
from pgha.node.backup import lives, route
from pgha.node.backup.lives import Life
from pgha.node.backup.route import Record, Route
from pgha.protocol import lineage
from pgha.protocol.lineage import Legs, Mark, Segment
from pgha.protocol.recovery import Backup, RecoveryTarget

HEADER_BYTES, RECORD_BYTES = 40, 64
# The kinds of record that `waldump` tells.
TOLD = ("commit", "point")

Records = tuple[Record, ...]


class Broken(AssertionError):
    """A promise does not hold."""


def require(holds: object, promise: str) -> None:
    if not holds:
        raise Broken(promise)


def rows_of(data: Records) -> tuple[int, ...]:
    """Each commit writes one row, whose number is the transaction's."""
    return tuple(int(record.name) for record in data if record.kind == "commit")


@dataclass
class Server:
    """A primary. data: its commits and restore points. begun: the records of its open segment.
    waiting: finished segments, with the time at which they were finished."""

    stanza: str
    timeline: int = 1
    history: str = ""
    lsn: int = SEGMENT_BYTES
    data: Records = ()
    begun: Records = ()
    waiting: tuple[tuple[Segment, Records, float], ...] = ()

    def write(self, kind: str, at: float = 0.0, name: str = "") -> Record:
        record = Record(self.lsn + (0 if self.begun else HEADER_BYTES), kind, at, name)
        self.lsn, self.begun = record.lsn + RECORD_BYTES, (*self.begun, record)
        if kind in TOLD:
            self.data += (record,)
        return record

    def switch(self, now: float) -> None:
        start = self.write("switch").lsn // SEGMENT_BYTES * SEGMENT_BYTES
        segment = Segment(self.stanza, segment_name(self.timeline, start, SEGMENT_BYTES))
        self.waiting += ((segment, self.begun, now),)
        self.lsn, self.begun = start + SEGMENT_BYTES, ()

    def promote(self, timeline: int) -> None:
        self.history += f"{self.timeline}\t{show_lsn(self.lsn)}\tno recovery target specified\n"
        self.timeline = timeline

    def begin_life(self, stanza: str, timeline: int, mark: Mark) -> None:
        self.promote(timeline)
        self.stanza, self.history = stanza, lineage.with_mark(self.history, mark)


@dataclass
class Stanza:
    """legs, end: of the newest segment. expired: WAL before its oldest backup was removed."""

    born: float
    legs: Legs = ()
    end: int = 0
    complete: float | None = None
    seen: float = 0.0
    backups: tuple[Backup, ...] = ()
    expired: bool = False


@dataclass
class Repository:
    """broken: files that are missing or damaged. known: those of them that an audit has noted.
    contents: the data at the beginning of each backup, by its label."""

    stanzas: dict[str, Stanza] = field(default_factory=dict)
    files: dict[Segment, Records] = field(default_factory=dict)
    contents: dict[str, Records] = field(default_factory=dict)
    broken: set[Segment] = field(default_factory=set)
    known: set[Segment] = field(default_factory=set)

    def ship(self, server: Server, now: float) -> None:
        stanza = self.stanzas[server.stanza]
        for segment, records, finished in server.waiting:
            self.files[segment] = records
            stanza.end, stanza.complete = segment.start + SEGMENT_BYTES, math.floor(finished)
        if not stanza.legs or stanza.legs[-1].timeline != server.timeline:
            stanza.legs = lineage.legs_of(server.stanza, server.timeline, server.history)
        stanza.seen, server.waiting = now, ()

    def expire(self, name: str) -> None:
        """Keep a stanza's newest backup, and the WAL from there on."""
        stanza = self.stanzas[name]
        if stanza.backups:
            stanza.backups, stanza.expired = stanza.backups[-1:], True
            begin = stanza.backups[0].start - HEADER_BYTES
            for file in [f for f in self.files if f.stanza == name and f.start < begin]:
                del self.files[file]

    def lives_of(self, cluster: str) -> list[Life]:
        return [self.life(name) for name in self.stanzas if lineage.life_in(cluster, name)]

    def life(self, name: str) -> Life:
        """As `survey.life` reads it."""
        own, backups = self.stanzas[name], {}
        for leg in reversed(own.legs):
            stanza = self.stanzas[leg.stanza]
            backups[leg.stanza] = stanza.backups
            if stanza.expired and leg.mark:
                break
        faults = frozenset(fault for fault in self.known if fault.stanza in backups)
        leading = lives.leading_to(own.legs, backups)
        return Life(
            name, own.legs, own.born, own.end, leading, faults, None, own.complete, own.seen
        )


class Wal:
    """As `store.Log`: it learns that a file is damaged by reading it."""

    def __init__(self, there: Repository, life: Life) -> None:
        self._there, self._legs = there, life.legs
        self._files: dict[int, tuple[Records | None, bool]] = {}
        self.damaged: set[int] = set()

    def _file(self, start: int) -> tuple[Records | None, bool]:
        """Return what can be read of a segment, and whether it passes for whole."""
        if start not in self._files:
            there, segment = self._there, lineage.segment_at(self._legs, start)
            records = there.files.get(segment)
            told = None
            if records is not None and segment not in there.broken:
                told = tuple(record for record in records if record.kind in TOLD)
            self._files[start] = told, records is not None and segment not in there.known
        return self._files[start]

    def has(self, start: int) -> bool:
        return start not in self.damaged and self._file(start)[1]

    def records(self, start: int) -> Records | None:
        records = self._file(start)[0]
        if records is None:
            self.damaged.add(start)
        return records


def restore(there: Repository, life: Life, found: Route) -> tuple[Route, Server]:
    """As `replay.Replay.run` with a loss accepted: it is told no more than the LSN to stop at.

    Raises Refused("lost"), Broken.
    """
    wal, lost = Wal(there, life), found.lost
    found = route.route(life, wal, RecoveryTarget("lsn", show_lsn(found.stop)))
    while isinstance(reached := replay(there, life, found), int):
        require(reached not in wal.damaged, "the replay gets the files that it needs")
        wal.damaged.add(reached)
        lost, found = found.lost or lost, route.to_lsn(life, wal, found.stop)
    return replace(found, lost=found.lost or lost), reached


def replay(there: Repository, life: Life, found: Route) -> Server | int:
    """Return the server at the target; or the start of the segment that it could not read."""
    backup, legs = found.backup, route.legs_to(life, found)
    served, history = dict(route.files(life, found)), lineage.history_of(legs)
    lines = [line.split("\t") for line in history.splitlines()]
    left = [(int(line[0]), parse_lsn(line[1])) for line in lines]
    left.append((legs[-1].timeline, 1 << 63))
    require(
        any(timeline == backup.timeline and backup.stop <= end for timeline, end in left),
        "the backup leads to the log",
    )
    data, consistent = there.contents[backup.label], False
    for start in range(backup.start - HEADER_BYTES, life.end, SEGMENT_BYTES):
        timeline = next(timeline for timeline, end in left if end >= start + SEGMENT_BYTES)
        file = served.get(segment_name(timeline, start, SEGMENT_BYTES))
        if file not in there.files or file in there.broken:
            return start
        for count, record in enumerate(there.files[file], start=1):
            data += (record,) if record.kind in TOLD else ()
            consistent = consistent or (record.kind, record.name) == ("end", backup.label)
            if consistent if found.at_backup else record.lsn >= found.stop:
                require(consistent, "the backup leads to the log")
                end, begun = record.lsn + RECORD_BYTES, there.files[file][:count]
                return Server(legs[-1].stanza, legs[-1].timeline, history, end, data, begun)
    raise Broken("the replay reaches its target")
