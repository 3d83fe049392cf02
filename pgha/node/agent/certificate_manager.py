"""Renews this node's certificate in time, and makes the servers load the new one.

PostgreSQL reads the certificate on a reload, which no session notices. Pgpool-II reads it only at
startup. So Pgpool-II is restarted when it has no clients, or at the latest shortly before its old
certificate expires.
"""

from __future__ import annotations

import contextlib
import json
import os
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

from pgha.commands import pgpool as commands
from pgha.node import hold, process
from pgha.node.errors import VerbError
from pgha.node.pgpool import process as pgpool_process
from pgha.node.pgpool.pgpool import WITHOUT_AGENT, AgentHooks
from pgha.node.postgres.server import server as postgres
from pgha.node.state import Node, write_durably
from pgha.node.verbs import proxies, verbs
from pgha.protocol import paths
from pgha.protocol.report import CLOCK_SKEW_S, Certificate, parse_json, read_json, to_json
from pgha.time_scale import scaled

RENEWAL_EVERY_S, RENEWAL_TIMEOUT_S = 3600.0, scaled(60.0)
# If Pgpool-II's certificate expires within this time, restart it even if it has clients.
FORCE_RESTART_S = 7 * 86400.0
_ROOT = str(Path(__file__).parents[3])
# The renewal runs with Debian's Python packages, which the agent does not load.
_PROGRAM = ("env", "-C", _ROOT, "/usr/bin/python3", "-Esm", f"{__package__}.renewal")


class CertificateManager:
    """The agent's check of the certificate.

    log: writes a line to the agent's log.
    """

    def __init__(
        self, node: Node, log: Callable[[str], None], hooks: AgentHooks = WITHOUT_AGENT
    ) -> None:
        self._node, self._log, self._close = node, log, partial(proxies.close, hooks=hooks)
        self._stamp, self._due_at = 0.0, 0.0
        self._status = _recorded_status()

    def check(self) -> None:
        try:
            self._run_once(time.time())
        except (VerbError, OSError, ValueError) as error:
            self._report_error(str(error))

    def _run_once(self, now: float) -> None:
        if _files_changed_at() != self._stamp or not 0 < self._due_at - now <= RENEWAL_EVERY_S:
            self._look()
            self._stamp, self._due_at = _files_changed_at(), now + RENEWAL_EVERY_S
        if self._pgpool_needs_restart(now):
            self._log("restarting Pgpool-II to load the new certificate")
            values = {"by": "agent", "why": "a new certificate"}
            verbs.run("close", values, report=False, instead=self._close)

    def _look(self) -> None:
        done = process.run(_PROGRAM, timeout_s=RENEWAL_TIMEOUT_S)
        done.require("certificate", "Could not renew the certificate")
        status = parse_json(done.stdout, Certificate)
        if status.former is not None:
            self._log("this node has a new certificate")
            postgres.reload()
        else:
            # The operator may have supplied a new certificate.
            was = self._status
            status = replace(
                status, former=was.former if was.ends in (0.0, status.ends) else was.ends
            )
        self._record_status(status)

    def _report_error(self, why: str) -> None:
        if why != self._status.error:
            self._log(why)
            self._record_status(replace(self._status, error=why))

    def _record_status(self, status: Certificate) -> None:
        self._status = status
        with contextlib.suppress(OSError):
            write_durably(paths.CERTIFICATE_STATUS, json.dumps(to_json(status)).encode())

    def _pgpool_needs_restart(self, now: float) -> bool:
        """Tell whether Pgpool-II uses an outdated certificate and may be restarted now."""
        try:
            began = os.stat(commands.PID_FILE).st_mtime
        except FileNotFoundError:  # Pgpool-II is not running
            return False
        # After the clock was set back, a time in the future is the earlier one.
        times = (began, paths.CERTIFICATE.stat().st_mtime)
        started, changed = ((at <= now + CLOCK_SKEW_S, at) for at in times)
        if pgpool_process.main_pid() is None or started > changed:
            return False
        if hold.is_held():  # The agent would not start it again until the command has ended.
            return False
        ends = self._status.former or self._status.ends
        return pgpool_process.is_idle() or ends - now < FORCE_RESTART_S


def _files_changed_at() -> float:
    return max(file.stat().st_mtime for file in (paths.CERTIFICATE, paths.AUTHORITY))


def _recorded_status() -> Certificate:
    """Return the certificate status that the previous agent recorded."""
    return read_json(paths.CERTIFICATE_STATUS, Certificate) or Certificate(0.0)
