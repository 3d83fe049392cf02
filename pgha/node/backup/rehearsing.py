"""Tests the newest backup: restores it, reads every table and index, and discards it.

It runs on the witness, or in a helper container. Only the automatic test of a cluster without a
witness runs beside a node's own PostgreSQL. It must not replay a CREATE TABLESPACE, which would
write into the node's tablespace.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import re
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from pgha.commands import session
from pgha.messages.shown import format_list
from pgha.node import process
from pgha.node.backup import (
    audit,
    backup_job,
    completeness,
    databases,
    replay,
    restore_checks,
    scratch,
    selected,
    survey,
)
from pgha.node.backup.replay import Replay
from pgha.node.backup.store import Store
from pgha.node.contents.libraries import unloadable_libraries
from pgha.node.errors import Failed, Refused, VerbError
from pgha.node.lock import locked
from pgha.node.postgres import private_server, sql
from pgha.node.state import Node, read_node, write_durably
from pgha.protocol import paths
from pgha.protocol.recovery import LATEST, Backup
from pgha.protocol.report import Rehearsal, read_json, to_json
from pgha.protocol.restore_checks import RestoreCheck

# How long a check may make no progress. It runs at low priority, so a busy host can starve it.
LIMIT_S = 86_400.0


def request_rehearsal(node: Node, request: str) -> str:
    """Ask the witness's backup worker to test-restore the newest backup.

    Raises Refused.
    """
    if node.kind != "witness":
        raise Refused("not-witness", f"Test restores run on the witness, not on {node.node}.")
    backup_job.submit_request(node, backup_job.Request(request, rehearse=True))
    return "test restore started"


def tablespaces_changed_since(backup: Backup) -> bool:
    """Tell whether this node may have created or dropped a tablespace since a backup began."""
    try:
        return (paths.DATA / "pg_tblspc").stat().st_mtime >= backup.began
    except OSError:
        return True


def rehearse(node: Node, stanza: str, *, beside_data: bool = False) -> Rehearsal:
    """Test-restore the newest backup, then save and return the result.

    beside_data: this container has a node's data in VOLUME.
    """
    found, error = Rehearsal(time.time(), 0.0, "", "", _repository_id()), ""
    selected.files().rehearsal_log.unlink(missing_ok=True)
    try:
        backups = survey.read_life(Store(), stanza).backups
        if not backups:
            raise Failed("no-backup", "There is no backup yet")
        found = replace(found, label=backups[-1].label)
        archive = Path(node.archive)
        # The workers of two repositories take turns.
        lock = locked("rehearse", LIMIT_S, paths.REHEARSAL_LOCK)
        space = scratch.temporary_directory if beside_data else scratch.temporary_volume
        with lock, space(archive) as place:
            scratch.require_disk_space(archive, backups[-1].size_bytes)
            found = _restore_and_check(node, stanza, place if beside_data else paths.VOLUME, found)
    except VerbError as failure:
        error = failure.message.rstrip(".")
    except OSError as failure:
        error = f"{failure.filename}: {failure.strerror}"
    if error and selected.files().rehearsal_log.exists():
        error += f". PostgreSQL's log is {selected.files().rehearsal_log} on {node.node}"
    found = replace(found, took_s=round(time.time() - found.at, 1), error=error or found.error)
    write_durably(selected.files().rehearsal_result, json.dumps(to_json(found)).encode())
    return found


def rehearse_now(node: Node, stanza: str) -> str:
    """Test-restore the newest backup in this helper container.

    Raises Failed("rehearsal").
    """
    found = rehearse(node, stanza)
    if found.error:
        raise Failed("rehearsal", f"{found.error}.")
    return f"restored and checked {found.label}"


def _repository_id() -> str:
    """Return a value that differs for another repository. All directories have the same path."""
    files = selected.files()
    lines = files.conf.read_text().splitlines()
    place = [line for line in lines if re.match("repo1-(path|s3-(bucket|end)|sftp-host=)", line)]
    with contextlib.suppress(OSError):
        place.append(str(files.mount.stat().st_ino))
    return hashlib.sha256(repr(place).encode()).hexdigest()[:16]


def last_result() -> Rehearsal | None:
    """Return the result of this node's last test restore from this repository, if any."""
    found = read_json(selected.files().rehearsal_result, Rehearsal)
    return found if found and found.repository_id in ("", _repository_id()) else None


def _restore_and_check(node: Node, stanza: str, volume: Path, begun: Rehearsal) -> Rehearsal:
    """Restore the newest backup, check its data, and return `begun` with the results.

    Segments that turn out to be damaged are repaired or added to the fault list.

    Raises VerbError for the step that failed.
    """
    user, log, since = node.postgres_user, selected.files().rehearsal_log, time.monotonic()
    with replay.replaying(stanza, None, user, log, calm=True, volume=volume) as made:
        if volume != paths.VOLUME:
            _exclude_new_tablespaces(node, made)
        try:
            route = made.run(LATEST)
        finally:
            if made.wal.damaged:
                audit.verify_segments(node, stanza, made.wal.damaged)
        if made.passed_over:
            raise Failed("rehearsal", made.passed_over[0])
        restored_s = round(time.monotonic() - since, 1)
        # The worker may have started before `apply` changed the checks.
        checks = read_node().restore_checks
        failed = _check_restored_data(made, checks)
    error = f"{len(failed)} of {len(checks)} checks failed on the data of {route.moment[:19]} UTC: "
    return replace(
        begun,
        error=error + format_list(failed, 3) if failed else "",
        restored_s=restored_s,
        newest_commit=route.last_commit or route.backup.complete,
        checks=len(checks),
        failed_checks=failed,
    )


def _exclude_new_tablespaces(node: Node, restored: Replay) -> None:
    """Limit a replay to the newest backup. Raises Failed if it could create a tablespace."""
    life = restored.life = replace(restored.life, backups=restored.life.backups[-1:])
    if not (sql.runs_as_primary(node) or completeness.wait_for_replay(node, life.end)):
        raise Failed("rehearsal", f"{node.node} is too far behind the primary to run the test")
    if not life.backups or tablespaces_changed_since(life.backups[0]):
        raise Failed("rehearsal", "A tablespace was created or dropped when the test began")


def _check_restored_data(restored: Replay, checks: Sequence[RestoreCheck]) -> tuple[str, ...]:
    """Check tables and B-trees with pg_amcheck, and the pages of other indexes by checksum.

    Return the user's checks that fail.
    """
    server, directory = restored.server, str(restored.data)
    for library in unloadable_libraries(databases.read_inventory(server.sql)):
        raise Failed("rehearsal", f"{library.message} Add its package to EXTRA_PACKAGES")
    login = ("--host", str(server.place), "--port", private_server.PORT)
    _run_checker(restored, "pg_amcheck", "--all", "--install-missing", *login, "-U", server.user)
    failed = tuple(restore_checks.failed_checks(restored, checks)) if checks else ()
    restored.stop()
    _run_checker(restored, "pg_checksums", "--check", "--pgdata", directory)
    return failed


def _run_checker(restored: Replay, program: str, *arguments: str) -> None:
    command = session.privileged(*restored.server.nice, f"{restored.bindir}/{program}", *arguments)
    done = process.run(command, timeout_s=LIMIT_S, moves_data=True, workers=restored.server.pids)
    stalled = done.status == process.TIMED_OUT
    done.require("rehearsal", "The check stalled" if stalled else "The restored data is corrupt")
