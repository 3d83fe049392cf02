"""Records failed repair commands on the operator's machine, to advise a stronger one next."""

from __future__ import annotations

import contextlib
import hashlib
import json
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from pgha.cluster.connections import ClusterAccess
from pgha.hosts.container_keys import cache_directory
from pgha.messages.errors import PghaError
from pgha.protocol.report import read_json, to_json
from pgha.status import escalation
from pgha.status.document import Status
from pgha.status.escalation import Attempt
from pgha.status.state import ClusterState

_REBUILD = "inv recovery --node {} --force"


@dataclass(frozen=True)
class _AttemptsFile:
    attempts: tuple[Attempt, ...] = ()


@contextlib.contextmanager
def escalate_on_failure(access: ClusterAccess, command: str, *, dry_run: bool) -> Iterator[None]:
    """Wrap a repair command, and record whether it fails.

    If it fails, its error advises a stronger remedy, and so does `status`.
    """
    try:
        yield
    except PghaError as error:
        if not dry_run and escalation.attempt_from_error(command, error, "", 0.0):
            _escalate(access, command, error)
        raise
    if not dry_run:
        # A failure on a node says nothing about the new copy that a rebuild gave it.
        earlier = _load_attempts(access)
        kept = (a for a in earlier if command not in (a.command, _REBUILD.format(a.node)))
        _store_attempts(access, tuple(kept))


def _escalate(access: ClusterAccess, command: str, error: PghaError) -> None:
    state, now = access.whole(), time.time()
    if command.startswith(escalation.FAILOVER) and state.primary and not state.overtaken:
        # A switchover is not a repair, and `status` reports any problem that it left behind.
        return
    situation = _describe_situation(access, state)
    failed = escalation.attempt_from_error(command, error, situation, now)
    assert failed is not None
    earlier = escalation.relevant_attempts(_load_attempts(access), situation, now)
    failed = replace(failed, repeated=any(each.command == command for each in earlier))
    attempts = (*(each for each in earlier if each.command != command), failed)
    _store_attempts(access, attempts)
    error.next = escalation.next_remedy(failed, attempts, state)


def with_escalation(access: ClusterAccess, status: Status) -> Status:
    """Return the status with stronger remedies in place of those that have already failed.

    The recorded failures are deleted once no problem advises those remedies any more.
    """
    if not (stored := _load_attempts(access)):
        return status
    attempts = escalation.relevant_attempts(
        stored, _describe_situation(access, status.state), time.time()
    )
    problems = escalation.escalate_problems(status.problems, attempts, status.state)
    if problems == status.problems and all(each.is_news for each in problems):
        _store_attempts(access, ())
    return replace(status, problems=problems)


def _describe_situation(access: ClusterAccess, state: ClusterState) -> str:
    return escalation.situation_fingerprint(state, access.provision.fingerprint)


def _attempts_path(access: ClusterAccess) -> Path:
    places = " ".join(f"{n.host}:{n.volumes.etc_pgpool}" for n in access.topology.nodes)
    digest = hashlib.sha256(places.encode()).hexdigest()[:16]
    return cache_directory() / "failed-remedies" / f"{access.topology.cluster}-{digest}.json"


def _load_attempts(access: ClusterAccess) -> tuple[Attempt, ...]:
    return (read_json(_attempts_path(access), _AttemptsFile) or _AttemptsFile()).attempts


def _store_attempts(access: ClusterAccess, attempts: tuple[Attempt, ...]) -> None:
    file = _attempts_path(access)
    # Without a writable home directory, only the failed command's own error advises a stronger
    # remedy, and `status` does not.
    with contextlib.suppress(OSError):
        if attempts:
            file.parent.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            file.parent.mkdir(mode=0o700, exist_ok=True)
            file.write_text(json.dumps(to_json(_AttemptsFile(attempts))))
        else:
            file.unlink(missing_ok=True)
