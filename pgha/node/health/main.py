"""The health checker's loops. It runs on every node, with or without a monitor."""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections.abc import Callable
from dataclasses import replace

from pgha.node import hold, process, state
from pgha.node.contents.checker import ContentsChecker
from pgha.node.contents.temp_files import TempFileGuard
from pgha.node.errors import Failed, VerbError
from pgha.node.health import pooler_logins, probes, reserves
from pgha.node.pgpool import process as pgpool
from pgha.node.pooler import logins
from pgha.node.postgres.disk import checksums, data
from pgha.node.postgres.server import freeze
from pgha.node.state import Node
from pgha.node.supervision import procfs, progress, records
from pgha.node.supervision.fork import exit_with_thread
from pgha.node.supervision.hangs import Backoff, HangDetector, Sample
from pgha.node.verbs import probe, verbs
from pgha.protocol import paths
from pgha.protocol.report import Endpoint, Incident

PROBE_EVERY_S, RETRY_S, SCAN_EVERY_S = 15.0, 1.0, 5.0
# The time limit for a loop's own work, not counting the programs that it waits for.
WORK_S = 30.0
# Report an endpoint as untested only after this long, which outlasts a password change or a
# restart.
UNTESTED_FOR_S = 60.0
IDLE_S, SAMPLE_EVERY_S = 1.0, 0.2


class Checker:
    """Probes each endpoint in its own thread, so that a hung one does not delay the other."""

    def __init__(self) -> None:
        self._results, self._lock = dict[str, Endpoint | None](), threading.Lock()
        self._incidents, self._backoff = records.Incidents(paths.INCIDENTS["health"]), Backoff()

    def watch(self, name: str, run: Callable[[Node, str], Endpoint | None]) -> None:
        found, tested_at = None, time.monotonic()
        while True:
            progress.beat(PROBE_EVERY_S + WORK_S)
            time.sleep(RETRY_S if found and found.is_failing else PROBE_EVERY_S)
            found = _probe_endpoint(name, run, found)
            if found is None or found.result != Endpoint.UNTESTED:
                tested_at = time.monotonic()
            elif time.monotonic() - tested_at < UNTESTED_FOR_S:
                found = None
            with self._lock:
                self._results[name] = found
                records.record_probes(tuple(filter(None, self._results.values())))
            progress.beat(WORK_S)
            if found and (name, found.result) == (Endpoint.PGPOOL, Endpoint.TIMEOUT):
                self._restart_pgpool()

    def _restart_pgpool(self) -> None:
        """Stop a hung Pgpool-II, unless a command holds the agent.

        The agent restarts it.
        """
        if (
            _pgpool_is_idle()
            and not hold.is_held()
            and self._backoff.allow_restart(time.monotonic())
        ):
            records.log_line("Pgpool-II is hung; restarting it")
            verbs.run("close", {"by": "main", "why": "it is hung"}, report=False)
            self._incidents.add(pgpool.PROGRAM, Incident.RESTARTED)

    def scan(self) -> None:
        resumer, read_at = procfs.Resumer(), time.monotonic()
        while True:
            progress.beat(2 * SCAN_EVERY_S)
            time.sleep(SCAN_EVERY_S)
            for program in set(resumer.resume(_may_resume)):
                records.log_line(f"{program} was stopped by a signal; resumed it")
                self._incidents.add(program, Incident.RESUMED)
            if time.monotonic() - read_at >= PROBE_EVERY_S:
                read_at = time.monotonic()
                progress.beat(WORK_S)
                _remember_checksum_failures()


def _probe_endpoint(
    name: str, run: Callable[[Node, str], Endpoint | None], last: Endpoint | None = None
) -> Endpoint | None:
    """Probe an endpoint.

    Return None if it need not serve now, or changed during the probe.
    """
    agent, node = probe.agent_status(), state.read_node()
    if agent.leader is None or paths.INITIALISING.exists():
        return None
    generation = records.generation(name, agent, node.pooler_port)
    try:
        # Each blocked probe would keep a Pgpool-II process and its connection busy.
        was_slow = last is not None and last.result == Endpoint.PRIMARY_SLOW
        is_locked = was_slow and probes.is_database_locked(node, agent.leader)
        locked = Endpoint(name, Endpoint.PRIMARY_SLOW, Endpoint.DATABASE_LOCKED)
        found = locked if is_locked else run(node, agent.leader)
    except (VerbError, OSError) as error:
        found = Endpoint(name, Endpoint.UNTESTED, str(error))
    same = generation == records.generation(name, probe.agent_status(), node.pooler_port)
    return replace(found, generation=generation) if found and same else None


def _pgpool_is_idle() -> bool:
    """Tell whether Pgpool-II's free children ignore clients, rather than wait for a CPU."""
    detector = HangDetector(IDLE_S)

    def idle() -> bool:
        busy = any(procfs.sample(pid).busy for pid in pgpool.free_children())
        return detector.is_hung(time.monotonic(), Sample(busy, 0.0))

    return process.holds_within(idle, 3 * IDLE_S, SAMPLE_EVERY_S)


def _may_resume(program: str) -> bool:
    """Tell whether a stopped process may be resumed.

    Only the agent resumes a primary that it froze, since another node may have replaced that
    primary (docs/safety.md, rule 4).
    """
    if program != "postgres" or data.has_standby_signal():
        return True
    postmaster = data.postmaster_pid()
    return postmaster is not None and not freeze.is_suspended(postmaster)


def _remember_checksum_failures() -> None:
    """Record checksum failures, because PostgreSQL loses its statistics in a crash."""
    # Ignore errors: the node's report already shows an unresponsive PostgreSQL or an unwritable
    # disk.
    with contextlib.suppress(Failed, OSError):
        if data.accepts_connections():
            ((at,),) = logins.query(state.read_node(), checksums.LAST_FAILURE)
            checksums.note_failure(float(at or 0))


def main() -> int:
    """Run the health checker, in a fork of the main process."""
    os.umask(0o077)
    process.reset_priority()
    threading.excepthook = exit_with_thread
    checker = Checker()
    endpoints = {Endpoint.PGPOOL: probes.probe_pgpool, Endpoint.POOLER: probes.probe_pooler}
    for each in endpoints.items():
        threading.Thread(target=checker.watch, args=each, daemon=True).start()
    if state.read_node().kind != "witness":
        guard = TempFileGuard()
        contents = ContentsChecker(guard.recently_ended_bytes)
        for work in (guard.run, contents.run, pooler_logins.run, reserves.run):
            threading.Thread(target=work, daemon=True).start()
    checker.scan()
    return 0
