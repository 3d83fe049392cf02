"""`recover-repo`: copy an earlier state of a versioned bucket to a new location.

pgBackRest's `repo-target-time` reads such a state too, but fails on a directory with over 1,000
versions, and leaves a restored cluster no place to write to.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from functools import partial

from pgha.checks.bucket import deletions_by_minute, files_at
from pgha.cluster.context import Context
from pgha.hosts.bucket import CONNECTIONS, Storage, StorageError, Version
from pgha.messages.advice import AGAIN
from pgha.messages.errors import Refused, Usage
from pgha.messages.repositories import location_variable
from pgha.messages.shown import format_size
from pgha.operations.execute import Outcome, StepDone, unobserved_state
from pgha.operations.plan import Plan, Run, stages, unchecked_step
from pgha.operations.restore.recovery_target import parse_target, target_as_text
from pgha.settings.backups import RepositoryLocation, parse_repository
from pgha.settings.kinds import InvalidValue
from pgha.status.backups import format_utc_time

LISTED_MINUTES = 10


def recover_repository(
    context: Context, at: str | datetime | None, into: str, *, dry_run: bool
) -> Outcome:
    """See `Cluster.recover_repo`."""
    provision, listener, begun = context.access.provision, context.listener, time.monotonic()
    settings, name = (
        provision.repository_settings,
        location_variable(provision.repository),
    )
    if not settings.backup_repo.startswith("s3://"):
        raise Usage(f"{name} is not an s3:// URL. For other storage, use its own snapshots.")
    source, storage = parse_repository(settings.backup_repo), Storage(settings)
    if at is None:
        raise _missing_time_error(list(storage.versions(source)))
    moment, target = parse_target(target_as_text(at)).timestamp, _parse_destination(into, source)
    if moment is None:
        raise Usage("--at must be a time, such as '2026-12-21 03:00:00Z' or '2 hours ago'.")
    files = files_at(storage.versions(source), moment)
    if not any(each.key.endswith("/backup.info") for each in files):
        message = f"The bucket has no versions of the backups as of {format_utc_time(moment)}."
        details = ("Versioning must have been on, and the old versions must not have expired.",)
        raise Refused(message, details=details, unchanged=True)
    if storage.keys(target) - {each.key for each in files}:
        raise Refused(f"{into} has other files. Choose an empty location.", unchanged=True)
    total, home = sum(each.size_bytes for each in files), provision.topology.home
    step = unchecked_step(f"Copy {len(files):,} files, {format_size(total)}", home, Run(()))
    notes = (
        f"Set {name}={into} in the env file, with new credentials. Then check: inv backups",
        "If the hosts are lost: inv setup --to latest",
        "If they were broken into, restore without their keys, on fresh hosts: inv setup --from "
        f"backup:{provision.topology.cluster}",
    )
    plan = Plan(
        f"Recover the repository as of {format_utc_time(moment)}", stages(step), notes=notes
    )
    state = unobserved_state(provision.topology)
    if dry_run:
        return Outcome(plan, (), state, 0.0)
    listener.planned(plan)
    listener.started(step)
    # The metadata comes last, so that an unfinished copy is not mistaken for a repository.
    metadata = {each for each in files if ".info" in each.key.rpartition("/")[2]}
    pool, copied = ThreadPoolExecutor(CONNECTIONS), 0
    try:
        for part in ([each for each in files if each not in metadata], list(metadata)):
            results = pool.map(partial(storage.copy, source, target), part)
            for each, _ in zip(part, results, strict=True):
                listener.moved(home, copied := copied + each.size_bytes, total)
    except StorageError as error:
        error.next = AGAIN
        raise
    finally:
        pool.shutdown(cancel_futures=True)
    listener.finished(done := StepDone(step, time.monotonic() - begun))
    return Outcome(plan, (done,), state, done.seconds)


def _parse_destination(into: str, source: RepositoryLocation) -> RepositoryLocation:
    try:
        target = parse_repository(into) if into.startswith("s3://") else None
    except InvalidValue:
        target = None
    if target is None:
        raise Usage("--into must be the new location, as s3://BUCKET/PATH.")
    shorter, longer = sorted((f"{source.path}/", f"{target.path}/"), key=len)
    if target.host == source.host and longer.startswith(shorter):
        raise Usage("--into must be outside the damaged repository.")
    return target


def _missing_time_error(versions: Sequence[Version]) -> Usage:
    lines = tuple(
        f"From {format_utc_time(at)}, {count:,} files were deleted within a minute."
        for at, count in deletions_by_minute(versions)[-LISTED_MINUTES:]
    )
    return Usage(
        "Give a time before the damage with --at, and a new location with --into.",
        details=lines or ("The bucket records no deletions. Files may have been overwritten.",),
    )
