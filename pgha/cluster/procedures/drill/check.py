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
from pgha.operations.drill.plan import CLIENTS_S
from pgha.operations.drill.reliability import MOST_FAILING, PASSES_IN_A_ROW, CheckRun, Tally
from pgha.time_scale import scaled
from pgha.waiting import Deadline

FIRST_RUN_S, LEAST_LIMIT_S, PAUSE_S, POLL_S = scaled(120.0), scaled(10.0), 0.2, 0.02
# A pool may still have broken connections from an earlier failover.
FIRST_FAILURES, FIRST_PASSES = 10, 3
_REMEDY = "repair the application, or correct --check"


class Check:
    """A shell command that passes. The constructor raises Refused if it does not.

    usual_s: how long one run takes.
    baseline: its runs before the first fault.
    last_failure: the end of the output of its last repeated run that failed.
    """

    def __init__(
        self, command: str, when: str = "even before the first fault", baseline_s: float = 0.0
    ) -> None:
        """when: completes the message "The check fails".

        baseline_s: the least time for which its reliability is measured.
        """
        self._command, self._when, self._baseline_s = command, when, baseline_s
        runs, limit = list[CheckRun](), Deadline(FIRST_RUN_S)
        while sum(each.passed for each in runs[-FIRST_PASSES:]) < FIRST_PASSES:
            run, output = self._run(FIRST_RUN_S, threading.Event())
            runs.append(run)
            failures = sum(not each.passed for each in runs)
            if not run.passed and (failures > FIRST_FAILURES or limit.passed):
                raise Refused(
                    f"The check fails {when}: {failures} of {len(runs)} runs "
                    f"failed, and {FIRST_PASSES} in a row must pass.",
                    next=_REMEDY,
                    details=error_lines(output),
                    unchanged=True,
                )
            time.sleep(PAUSE_S)
        self.usual_s = max(each.ended - each.began for each in runs[-FIRST_PASSES:])
        self.baseline, self.last_failure = Tally(), tuple[str, ...]()

    @contextlib.contextmanager
    def measuring_baseline(self) -> Iterator[None]:
        """Run the command during the block, and for as many runs as an event needs.

        Raises Refused if it fails too often to tell a broken application from a sound one.
        """
        end = time.monotonic() + self._baseline_s
        with self.repeating() as runs:
            yield
            while len(runs) < PASSES_IN_A_ROW or time.monotonic() < end:
                time.sleep(PAUSE_S)
        self.baseline = Tally.of(runs)
        if self.baseline.share > MOST_FAILING:
            message = f"The check fails {self._when}: {self.baseline} failed."
            raise Refused(message, next=_REMEDY)

    @contextlib.contextmanager
    def repeating(self) -> Iterator[list[CheckRun]]:
        """Run the command again and again during the block; yield the growing list of runs."""
        runs, over = list[CheckRun](), threading.Event()

        def repeat() -> None:
            while not over.wait(PAUSE_S):
                run, output = self._run(max(LEAST_LIMIT_S, 3 * self.usual_s), over)
                if not over.is_set():  # The end of the block kills the command.
                    self.last_failure = self.last_failure if run.passed else error_lines(output)
                    runs.append(run)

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


def await_check(command: str) -> bool:
    """Tell whether a check passes again within the time that clients have to come back."""
    limit = Deadline(CLIENTS_S)
    while not limit.passed:
        with contextlib.suppress(Refused):
            Check(command)
            return True
    return False
