"""Finds the logins that PostgreSQL, Pgpool-II and PgBouncer keep rejecting, in their logs."""

from __future__ import annotations

import re
import time
from collections.abc import Collection, Iterator, Sequence
from ipaddress import IPv4Address, IPv4Network
from itertools import pairwise
from pathlib import Path

from pgha.commands.pgpool import PASSWD_FILE, passwd_users
from pgha.node.state import Node
from pgha.node.supervision import records
from pgha.protocol import paths
from pgha.protocol.report import RejectedLogin, read_json

# Rejections recur if there were TIMES of them, at least MIN_GAP_S and at most MAX_GAP_S apart.
MIN_GAP_S, MAX_GAP_S, TIMES = 15.0, 660.0, 5
MIN_QUIET_S, MAX_KEYS = 120.0, 500
_ROLE, _HOST = r"(?P<role>[^\n]{1,63}?)", r"(?P<host>[0-9.]{7,15})"
_WHO = rf'for host "{_HOST}", user "{_ROLE}", database "(?P<database>[^\n]{{0,63}})"'
_POOLER = rf"/{_ROLE}@{_HOST}:\d+ pooler error:"
# Pgpool-II and PgBouncer name no role when they reject a client without TLS.
_MESSAGES = tuple(
    (reason, re.compile(text))
    for reason, text in (
        ("password", rf'(?:FATAL|ERROR):  password authentication failed for user "{_ROLE}"\n'),
        ("password", rf'DETAIL:  username "{_ROLE}" or password does not exist in backend'),
        ("password", rf"{_POOLER} SASL authentication failed"),
        ("tls", rf"FATAL:  (?:no )?pg_hba\.conf (?:entry|rejects connection) {_WHO}, no encr"),
        ("tls", r"FATAL:  TLS is required"),
        ("tls", rf"@{_HOST}:\d+ pooler error: SSL required"),
        ("allow", rf"FATAL:  pg_hba\.conf rejects connection {_WHO}, SSL encryption"),
        ("allow", rf"DETAIL:  no pool_hba\.conf entry {_WHO}, SSL on"),
        ("allow", rf"{_POOLER} login rejected"),
    )
)
_REFUSAL = re.compile(rf"FATAL:  (?:no )?pg_hba\.conf (?:entry|rejects connection) {_WHO}")
_ANY = re.compile(rb"FATAL:  |authentication failed|pooler error")


def _text(file: Path) -> str:
    try:
        return file.read_text(errors="replace")
    except OSError:
        return ""


def _rejections(log: str) -> Iterator[RejectedLogin]:
    for reason, pattern in _MESSAGES:
        for found in pattern.finditer(log):
            role, host = (found.groupdict().get(key, "") for key in ("role", "host"))
            if "pg_hba" not in found[0] or _gate_admits(host):
                yield RejectedLogin(role, reason, host)


def _gate_admits(host: str) -> bool:
    """In a failover the gate rejects everybody, and a standby's gate rejects Pgpool-II."""
    gate = _text(paths.GATE)
    return bool(gate) and f" {host}/" not in gate


def note_refusal(log: bytes) -> None:
    """Record the last login in these lines that PostgreSQL's access rules have rejected."""
    if b"pg_hba.conf" in log:
        found = list(_REFUSAL.finditer(log.decode(errors="replace")))
        if refused := next((each for each in found[::-1] if _gate_admits(each["host"])), None):
            records.write(paths.REFUSED_LOGIN, (refused["role"], refused["database"]))


class RejectedLogins:
    """Remembers in `file` when each role was rejected for each reason."""

    def __init__(self, file: Path) -> None:
        self._file, self._seen = file, dict[tuple[str, ...], tuple[str, tuple[float, ...]]]()

    def add(self, log: bytes, now: float) -> None:
        """Take note of complete lines of the log."""
        for each in _rejections(log.decode(errors="replace") + "\n") if _ANY.search(log) else ():
            # Without a role, only the address tells an application from a stranger.
            key = (each.role, each.reason, "" if each.role else each.address)
            times = self._seen.get(key, ("", ()))[1]
            if times and now - times[-1] < MIN_GAP_S:
                continue
            times = (*times, now)[-TIMES:] if times and now - times[-1] < MAX_GAP_S else (now,)
            if key not in self._seen and len(self._seen) >= MAX_KEYS:
                self._forget_one(now)
            self._seen[key] = each.address, times
            if len(times) == TIMES:
                rows = [(*k[:2], *v) for k, v in self._seen.items() if len(v[1]) == TIMES]
                records.write(self._file, rows)

    def _forget_one(self, now: float) -> None:
        """Forget the rarest name, so that a scanner's many names do not displace a real role."""
        recent = {k: sum(now - t < MAX_GAP_S for t in ts) for k, (_, ts) in self._seen.items()}
        del self._seen[min(recent, key=recent.__getitem__)]


def continues(times: Sequence[float], now: float) -> bool:
    """Tell whether rejections have not been absent for three of their longest intervals."""
    return 0 <= now - times[-1] < max(MIN_QUIET_S, *(3 * (b - a) for a, b in pairwise(times)))


def recurring(node: Node, more_roles: Collection[str]) -> tuple[RejectedLogin, ...]:
    """Return the continuing rejections of applications' roles.

    A rejection without a role counts only if it cannot have come through a published port.
    more_roles: existing roles that Pgpool-II does not know.
    """
    kind, now = tuple[tuple[str, str, str, tuple[float, ...]], ...], time.monotonic()
    rows = (row for file in paths.REJECTED_LOGINS.values() for row in read_json(file, kind) or ())
    if not (found := [RejectedLogin(*row[:3]) for row in rows if continues(row[3], now)]):
        return ()
    roles = {*more_roles, *passwd_users(_text(Path(PASSWD_FILE)))}
    roles -= {node.postgres_user, node.replication_user}

    def is_inside(address: str) -> bool:
        try:
            return not node.inside or any(
                IPv4Address(address) in IPv4Network(n) for n in node.inside
            )
        except ValueError:  # Pgpool-II logs no address.
            return False

    return tuple(e for e in found if (e.role in roles if e.role else is_inside(e.address)))
