"""The lease, which ends a command's hold within seconds if the command falls silent.

A hold without a lease, as older versions and `upgrade` take it, has only the limit of `hold`.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import threading
import time
from dataclasses import asdict, dataclass, replace

from pgha.node.errors import Failed, VerbError
from pgha.node.state import read_assignment
from pgha.protocol import paths
from pgha.time_scale import scaled

LEASE_S = scaled(5.0)
# Every write has this size, so that a reader needs no lock.
_RECORD_BYTES = 256


@dataclass(frozen=True)
class Lease:
    """A command's lease on this node.

    token, firm: as for the verb `lease`.
    renewed_at: by the monotonic clock.
    seen: the part of the assignment that the command relies on, as of the last renewal.
    """

    token: str
    firm: bool
    renewed_at: float
    seen: str

    def has_expired(self, now: float) -> bool:
        return now - self.renewed_at >= LEASE_S

    def may_continue_as(self, new: Lease) -> bool:
        """Tell whether the command may continue: the agent cannot have overtaken its plan."""
        undisturbed = not self.has_expired(new.renewed_at) or (
            not self.firm and self.seen == new.seen
        )
        return self.token == new.token and undisturbed


class _Session(threading.local):
    token = ""


_session = _Session()


def current() -> Lease | None:
    try:
        return Lease(**json.loads(paths.LEASE.read_bytes()))
    except (OSError, ValueError):
        return None


def take(token: str, firm: bool | None) -> str:
    """Take or renew a lease; None keeps its kind. Raises Failed("lease-expired"), OSError."""
    is_renewal, _session.token, seen = _session.token == token, token, ""
    with contextlib.suppress(VerbError):  # The command may be about to repair the assignment.
        assignment = read_assignment()
        seen = f"{assignment.term} {assignment.doors}"
    with open(os.open(paths.LEASE, os.O_RDWR | os.O_CREAT, 0o600), "r+b", buffering=0) as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        old, new = current(), Lease(token, bool(firm), time.monotonic(), seen)
        if old and (is_renewal or old.token == token):
            if not old.may_continue_as(new):
                raise Failed(
                    "lease-expired",
                    f"This command was silent for over {LEASE_S:g} s, so the nodes have continued "
                    "without it.",
                )
            new = replace(new, firm=old.firm) if firm is None else new
        file.write(json.dumps(asdict(new)).encode().ljust(_RECORD_BYTES))
    return "the hold ends if this command falls silent"


def renew() -> None:
    """Renew this session's lease, if it has one. Raises Failed("lease-expired")."""
    if _session.token:
        with contextlib.suppress(OSError):  # Parallel queries may have filled the file system.
            take(_session.token, None)


def remove_unless_own() -> None:
    """Remove the lease file, unless this session has taken a lease.

    A command may hold the agent without a lease. An expired lease that an earlier command left
    behind would otherwise end that hold.
    """
    if not _session.token:
        paths.LEASE.unlink(missing_ok=True)


def forget() -> None:
    _session.token = ""
