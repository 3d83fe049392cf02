"""Runs the user's check command on the operator's machine."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator

from pgha.messages.errors import Refused
from pgha.messages.program_output import error_lines
from pgha.operations.drill.measures import PASSES_IN_A_ROW, CheckRun, check_passed_at
from pgha.time_scale import scaled
from pgha.waiting import Deadline

FIRST_RUN_S, LEAST_LIMIT_S, PAUSE_S, POLL_S = scaled(120.0), scaled(10.0), 0.2, 0.02
# A pool may still have broken connections from an earlier failover.
FIRST_FAILURES = 10


class Check:
    """A shell command that passes reliably. The constructor raises Refused if it does not.

    usual_s: how long one run takes.
    """

    def __init__(self, command: str) -> None:
        self._command, runs, limit = command, list[CheckRun](), Deadline(FIRST_RUN_S)
        while check_passed_at(runs, 0.0) is None:
            run, output = self._run(FIRST_RUN_S, threading.Event())
            runs.append(run)
            failures = sum(not each.passed for each in runs)
            if not run.passed and (failures > FIRST_FAILURES or limit.passed):
                raise Refused(
                    f"The check fails even before the first fault: {failures} of {len(runs)} runs "
                    f"failed, and {PASSES_IN_A_ROW} in a row must pass.",
                    next="repair the application, or correct --check",
                    details=error_lines(output),
                    unchanged=True,
                )
            time.sleep(PAUSE_S)
        self.usual_s = max(each.ended - each.began for each in runs[-PASSES_IN_A_ROW:])

    @contextlib.contextmanager
    def repeating(self) -> Iterator[list[CheckRun]]:
        """Run the command again and again during the block; yield the growing list of runs."""
        runs, over = list[CheckRun](), threading.Event()

        def repeat() -> None:
            while not over.wait(PAUSE_S):
                runs.append(self._run(max(LEAST_LIMIT_S, 3 * self.usual_s), over)[0])

        thread = threading.Thread(target=repeat, daemon=True)
        thread.start()
        try:
            yield runs
        finally:
            over.set()
            thread.join()

    def _run(self, limit_s: float, over: threading.Event) -> tuple[CheckRun, str]:
        began, limit = time.monotonic(), Deadline(limit_s)
        with tempfile.TemporaryFile() as output:
            child = subprocess.Popen(
                ("/bin/sh", "-c", self._command),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
            try:
                while child.poll() is None and not limit.passed and not over.wait(POLL_S):
                    continue
            finally:
                if is_late := child.poll() is None:
                    with contextlib.suppress(ProcessLookupError, PermissionError):
                        os.killpg(child.pid, signal.SIGKILL)
            run = CheckRun(began, time.monotonic(), child.wait() == 0)
            output.seek(0)
            why = limit.timeout_message if is_late else f"exited with code {child.returncode}"
            return run, f"{output.read().decode(errors='replace')}\nIt {why}."
