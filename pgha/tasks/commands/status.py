"""The command `status`, which shows the cluster's health and what to do about problems."""

from __future__ import annotations

import threading
from functools import partial
from typing import TYPE_CHECKING

from invoke.context import Context

from pgha.limits import PATIENT_S
from pgha.messages.errors import Usage
from pgha.status.connectivity import busy_nodes
from pgha.status.verdict import Verdict, is_state_unknown
from pgha.tasks.interrupts import Interrupted
from pgha.tasks.session import Session, TaskResult, Work
from pgha.tasks.task import Group, cluster_task
from pgha.time_scale import scaled
from pgha.waiting import Deadline

if TYPE_CHECKING:
    from pgha.status.document import Status

REFRESH_S = 1.0
# How long to retry while no node responds, in addition to SSH_CONNECT_TIMEOUT. A busy machine may
# need this long, and each attempt ends after 3 s.
FIRST_RESPONSE_S = scaled(7.0)
# How long to retry while nodes are running but respond too slowly.
BUSY_S = scaled(10.0)


@cluster_task(
    "status",
    group=Group.INSPECT,
    examples={
        "status -e prod": "Show the cluster of env/prod.env.",
        "status --json -e prod": "Print JSON for a monitoring script.",
    },
    help={
        "watch": f"Refresh every {REFRESH_S:.0f} s, until Ctrl-C.",
        "strict": "Exit with code 4 for warnings too, such as a failed backup.",
    },
)
def status(
    c: Context,
    env: str | None = None,
    watch: bool = False,
    json: bool = False,
    strict: bool = False,
) -> Work:
    """Show the cluster's health, and what to do next.

    The exit code is 0 if the cluster is healthy, 4 if it is degraded, and 5 if it is down or has a
    split brain.
    """
    if watch and json:
        raise Usage("--json and --watch cannot be used together.")

    return partial(_watch if watch else _show_once, strict=strict)


def _with_exit_code(seen: Status, strict: bool) -> TaskResult:
    degraded = Verdict.DEGRADED.exit_code if strict and seen.needs_a_person else 0
    return TaskResult(seen, seen.exit_code or degraded)


def _show_once(session: Session, *, strict: bool = False) -> TaskResult:
    with session.observed_cluster() as cluster:
        seen = cluster.status()
        limit = Deadline(FIRST_RESPONSE_S + cluster.settings.ssh_connect_timeout)
        if is_state_unknown(seen.state):
            session.printer.say_if_terminal(f"No node has responded yet. Waiting up to {limit}.")
        while is_state_unknown(seen.state) and limit.left_s >= PATIENT_S:
            seen = cluster.status()
        # A slow response is not a fault, and must not trigger an alert or a repair.
        limit = Deadline(BUSY_S)
        while seen.exit_code and (slow := busy_nodes(seen.state)) and not limit.passed:
            session.printer.say_if_terminal(f"Waiting for {' and '.join(slow)} to respond.")
            seen = cluster.status(patient=True)
        session.printer.status(seen)
        return _with_exit_code(seen, strict)


def _watch(session: Session, *, strict: bool = False) -> TaskResult:
    """Refresh the status until Ctrl-C, then exit quietly with the last status's exit code.

    If nodes were too busy to respond in time, the next refresh waits longer for them.
    """
    last, slow, pause = TaskResult(None, 0), False, threading.Event()
    with session.observed_cluster() as cluster:
        try:
            with session.printer.watching() as show:
                while True:
                    seen = cluster.status(patient=slow)
                    last = _with_exit_code(seen, strict)
                    slow = not seen.state.answering or bool(busy_nodes(seen.state))
                    show(seen)
                    pause.wait(REFRESH_S)
        except Interrupted:
            return last
