"""The restore of a drill, which is a rehearsal whose figures are kept."""

from __future__ import annotations

from pgha.cluster.context import Context
from pgha.cluster.procedures.backup.backups import rehearse_backup
from pgha.limits import HEALTHY_S
from pgha.messages.advice import inv
from pgha.messages.errors import PghaError
from pgha.operations.drill.result import (
    RESTORE,
    DrillFailure,
    DrillRestore,
)
from pgha.protocol.report import Rehearsal
from pgha.status.backups import RECHECK, latest_rehearsal
from pgha.waiting import wait_until


def restore_and_check(context: Context, failures: list[DrillFailure]) -> DrillRestore | None:
    """Rehearse a restore, and add what fails to `failures`."""
    earlier = latest_rehearsal(context.access.whole(patient=True))

    def result() -> Rehearsal | None:
        newest = latest_rehearsal(context.access.whole(patient=True))
        return newest if newest != earlier else None

    try:
        rehearse_backup(context, dry_run=False)
    except PghaError as error:
        failures.append(DrillFailure("restore-failed", RESTORE, error.in_full, error.next))
    try:
        # A node reports the result of a helper container a moment later.
        tried = wait_until(result, timeout_s=HEALTHY_S, what="a node reports the test restore")
    except PghaError as error:
        if not failures:
            failures.append(DrillFailure("restore-failed", RESTORE, error.message, inv("status")))
        return None
    if tried is None or tried.restored_s is None or tried.newest_commit is None:
        return None
    if tried.failed_checks:
        texts = (f"The check {each}." for each in tried.failed_checks)
        failures[:] = (DrillFailure("sql-check-failed", RESTORE, each, RECHECK) for each in texts)
    age_s = round(max(0.0, tried.at - tried.newest_commit), 1)
    return DrillRestore(tried.label, tried.restored_s, age_s, tried.checks, tried.failed_checks)
