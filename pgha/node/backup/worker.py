"""The process that looks after backups, beside every node: it ships WAL where that is its duty,
fills gaps, and makes the backups that are due. main keeps it."""

from __future__ import annotations

import json
import os
import sys
import threading
import time
import traceback
from dataclasses import dataclass, replace

from pgha.node import paths, process, state
from pgha.node.backup import catalog, duty, making, rehearsing
from pgha.node.backup.making import Request
from pgha.node.backup.shipping import AGAIN_S, Shipping
from pgha.node.errors import VerbError
from pgha.node.report import BackupRun, Rehearsal, to_json
from pgha.node.state import Node

PAUSE_S = 0.5
# The primary tries three times in it to make the cluster's part of the repository.
BEGUN_S = 3 * AGAIN_S


def say(text: str) -> None:
    """A line in the container's log."""
    print(f"pgha-backup: {text}", file=sys.stderr, flush=True)


@dataclass(frozen=True)
class Around:
    """What this node's agent hears: who is alive, itself included, and who leads."""

    alive: frozenset[str]
    primary: str | None


def around(node: Node) -> Around:
    """By the agent's file; nobody is alive where it does not run."""
    try:
        told = json.loads(paths.AGENT.read_text())
        return Around(frozenset((*told["hears"], node.node)), told["leader"])
    except (OSError, ValueError, KeyError):
        return Around(frozenset(), None)


def _settings() -> tuple[int, ...]:
    """What changes when they do."""
    return tuple(file.stat().st_mtime_ns for file in (paths.NODE, paths.BACKUP_CONF))


class Worker:
    """Ships in one thread, backs up in another: a backup of hours waits for the WAL of its end."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._shipping = Shipping(node)
        self._run: BackupRun | None = None
        self._rehearsal: Rehearsal | None = rehearsing.last()
        # When the last backup began, and from when on one that failed is made again.
        self._made = self._again = 0.0
        self._told = self._said = ""
        self._lock = threading.Lock()

    def ship(self) -> None:
        """Until the node has other settings: main starts the next worker with those."""
        made = _settings()
        while self._busy or _settings() == made:
            seen = around(self._node)
            ships = duty.shipper(self._node.nodes, seen.alive, seen.primary) == self._node.node
            more = self._shipping.turn(ships)
            self._tell()
            if not more:
                time.sleep(PAUSE_S)

    @property
    def _busy(self) -> bool:
        return self._run is not None and self._run.running

    def work(self) -> None:
        """For ever: what operators ask for, and what is due by itself."""
        while True:
            seen = around(self._node)
            wanted = making.asked() or self._due(seen)
            if wanted is not None and seen.primary is not None:
                self._do(wanted, seen.primary)
            time.sleep(PAUSE_S)

    def _due(self, seen: Around) -> Request | None:
        """What BACKUP_SCHEDULE and BACKUP_REHEARSE ask of this node now."""
        told, node = self._shipping.told, self._node
        # Who has not looked yet does not know what there is.
        if told.checked_at is None or told.error:
            return None
        if node.kind == "witness":
            last = self._rehearsal.at if self._rehearsal else None
            due = told.newest and catalog.rehearsal_is_due(
                node.backup_rehearse_days, last, time.time()
            )
            return Request("", rehearse=True) if due else None
        mine = duty.backed_up(node.nodes, seen.alive, seen.primary) == node.node
        if not mine or not self._shipping.begun:
            return None
        now, began = time.time(), max(self._made, told.newest or 0.0) or None
        due = now >= self._again and catalog.is_due(node.backup_schedule, began, now)
        return Request("") if due else None

    def _do(self, wanted: Request, primary: str) -> None:
        if wanted.rehearse:
            self._tell_run(BackupRun(wanted.request, running=True))
            # Another node may have made a backup since this one looked.
            now = Shipping(self._node)
            now.turn(ships=False)
            newest = now.whole[-1] if now.whole else None
            found = rehearsing.rehearse(self._node, newest, now.timeline, now.told.error)
            self._rehearsal = found
            self._run = BackupRun(wanted.request, False, found.label, found.error)
            did = f"restored {found.label} and read it"
        else:
            self._wait_until_begun(wanted)
            began = time.time()
            self._run = making.make(self._node, primary, wanted, self._tell_run)
            if self._run.error:
                self._again = catalog.again_from(began, time.time())
            else:
                self._made = began
            self._shipping.check_soon()
            did = f"made the backup {self._run.label}"
        paths.BACKUP_WANTED.unlink(missing_ok=True)
        say(self._run.error or did)
        self._tell()

    def _wait_until_begun(self, wanted: Request) -> None:
        """Just after `init` or `apply` an operator may ask before the primary has made the
        cluster's part of the repository. If it never does, the backup fails and says what lacks."""
        self._tell_run(BackupRun(wanted.request, running=True))
        for _ in range(round(BEGUN_S / PAUSE_S)):
            if self._shipping.begun:
                return
            self._shipping.check_soon()
            time.sleep(PAUSE_S)

    def _tell_run(self, run: BackupRun) -> None:
        self._run = run
        self._tell()

    def _tell(self) -> None:
        """For `probe`."""
        with self._lock:
            told = replace(self._shipping.told, run=self._run, rehearsal=self._rehearsal)
            if told.error and told.error != self._said:
                say(told.error)
            self._said = told.error
            text = json.dumps(to_json(told))
            if text != self._told:
                beside = paths.BACKUP.with_name("backup.json.new")
                beside.write_text(text)
                beside.replace(paths.BACKUP)
                self._told = text


def _end_with_thread(broken: threading.ExceptHookArgs) -> None:
    """A thread that died leaves a worker that does half its work: main starts another one."""
    lines = traceback.format_exception(broken.exc_type, broken.exc_value, broken.exc_traceback)
    say(f"a thread broke: {''.join(lines)}")
    os._exit(1)


def main() -> int:
    """Run until main ends it."""
    os.umask(0o077)
    process.be_calm()
    try:
        worker = Worker(state.read_node())
    except VerbError as error:
        say(error.message)
        return 1
    threading.excepthook = _end_with_thread
    threading.Thread(target=worker.work, daemon=True).start()
    worker.ship()
    return 0
