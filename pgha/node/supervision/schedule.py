"""The table of a node's periodic checks, and the scheduler that runs them."""

from __future__ import annotations

import math
import random
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import NoReturn

from pgha.commands.pgpool import PID_FILE
from pgha.node import process
from pgha.node.errors import VerbError
from pgha.node.supervision import progress
from pgha.node.supervision.events import Events
from pgha.protocol import paths


@dataclass(frozen=True)
class Check:
    """When a piece of periodic work runs.

    period_s: the pause between two runs on an idle node. A run may ask for another one.
    files: a change of one of these makes it run at once.
    retry_s: the pause after an error, if that is shorter.
    limit_s: how long a run may take before its process counts as hung, unless it is busy.
    is_late: the first run waits for a period, because a starting node needs its CPU time.
    is_urgent: it keeps the priority of its process, so that busy sessions do not delay it.
    """

    period_s: float
    files: tuple[Path, ...] = ()
    retry_s: float = math.inf
    limit_s: float = 30.0
    is_late: bool = False
    is_urgent: bool = False


_ROLE = (paths.STATE, paths.POSTMASTER_PID, paths.DATA / "standby.signal")

# pgha-files
DUTIES = Check(10, (paths.NODE, paths.MONITOR, *_ROLE), retry_s=0.1, is_urgent=True)
FILE_REPAIR = Check(5, (paths.CONFIG / "*", paths.DATA / "postgresql.auto.conf"), is_late=True)
# pgha-agent: what elections depend on
DISK_WRITE = Check(3, is_urgent=True)
PRIMARY_REPLY = Check(1)
PRIMARY_LOGIN = Check(10)
STANDBY_LOGIN = Check(3, is_late=True)
PRIMARY_PORT = Check(10)
STANDBY_PORT = Check(15)
UNWATCHED_PORT = Check(300)
TIMINGS = Check(10)
PGPOOL_ROLES = Check(5, is_late=True)
CERTIFICATE = Check(10, is_late=True)
KEYS = Check(60, retry_s=1, limit_s=math.inf)
POOLER_FILES = Check(5, (paths.CERTIFICATE, paths.POOLER / "*"), retry_s=1)
# pgha-health: all checks that query PostgreSQL share one session
SESSION = Check(2)
REPORT = Check(15, is_late=True)
PGPOOL_PROBE = POOLER_PROBE = Check(15, limit_s=60, is_late=True)
UNUSED_PROXY_PROBE = Check(45)
POOLER_PASSWORDS = Check(60, (paths.POOLER_USERS,), retry_s=1)
STOPPED_PROCESSES = Check(5, limit_s=5, is_late=True)
RESERVES = Check(5, limit_s=math.inf, is_late=True)
TEMP_FILES = Check(5)
ARCHIVE_SIZE = Check(5, retry_s=1, limit_s=math.inf)
WAL_RETENTION = Check(10, _ROLE, retry_s=1)
VACUUM_HORIZON = Check(10, _ROLE, is_late=True)
SYNCHRONIZED_SLOTS = Check(1, (*_ROLE, paths.SETTINGS_CONF))
SUBSCRIPTIONS = Check(10, (*_ROLE, paths.SUBSCRIPTION_CATALOG), retry_s=1)
CONTENTS = Check(10, limit_s=40, is_late=True)
# Not role.conf and the gate, which change in every failover, while clients are waiting.
HAND_EDITS = Check(10, (*paths.AS_APPLIED, paths.DATA / "postgresql.auto.conf"))
CHECKSUMS = Check(15, is_late=True)
STATISTICS = Check(10, limit_s=math.inf, is_late=True)
# pgha-keeper
ARCHIVING = Check(10, (paths.DATA / "pg_wal/archive_status/*",), retry_s=1, limit_s=15)
# pgha-backup
BACKUP_WORK = Check(5, (paths.AGENT, paths.NODE), limit_s=15)
# pgha-monitor
LIVE_STATE = Check(2, (paths.AGENT, paths.PROBES, paths.REPORT, Path(PID_FILE)), limit_s=0.5)
# pgha-controller, in the pooler's container
POOLER_ROUTE = Check(1, (paths.POOLER / "*",), retry_s=0.1)
POOLER_LOGINS = Check(1, limit_s=60)
UNUSED_POOLER = Check(2)

# The pause of a check that has nothing to do until one of its files changes.
IDLE_S = 60.0
JITTER_S = 0.1


class Scheduler:
    """Runs one process's checks, each in its own thread, so that one that hangs delays no other.

    log: writes a line to the container's log.
    """

    def __init__(self, log: Callable[[str], None]) -> None:
        self._log, self._due = log, list[tuple[Check, threading.Event]]()

    def add(
        self, check: Check, work: Callable[[], float | None], due: threading.Event | None = None
    ) -> None:
        """Start running a check.

        work: may return the pause until its next run. An expected error is logged once.
        due: makes it run at once when it is set.
        """
        self._due.append((check, due := due or threading.Event()))
        threading.Thread(target=self._repeat, args=(check, work, due), daemon=True).start()

    def watch_files(self) -> NoReturn:
        """Make the checks run when their files change. Call this after the last `add`."""
        events = Events(*(file for check, _ in self._due for file in check.files))
        while True:
            changed = events.wait(STOPPED_PROCESSES.period_s)
            for check, due in self._due:
                if not changed.isdisjoint(check.files):
                    due.set()

    def _repeat(self, check: Check, work: Callable[[], float | None], due: threading.Event) -> None:
        if not check.is_urgent:
            process.reset_priority()
        pause_s, logged = check.period_s * check.is_late, ""
        while True:
            progress.beat(pause_s + check.limit_s)
            # Checks that wake together would keep handing each other Python's interpreter lock.
            due.wait(pause_s + random.random() * min(JITTER_S, pause_s / 20))
            due.clear()
            progress.beat(check.limit_s)
            try:
                wanted_s, trouble = work(), ""
            except (VerbError, OSError, ValueError) as error:
                # A failed write changes the watched files, which must not repeat it at once.
                time.sleep(rest_s := min(check.retry_s, 1.0))
                wanted_s, trouble = min(check.retry_s, check.period_s) - rest_s, str(error)
            if trouble and trouble != logged:
                self._log(trouble)
            pause_s, logged = check.period_s if wanted_s is None else wanted_s, trouble
