"""Decides where a proxy sends new connections, and which sessions it closes. Pure.

A silent node alone closes no session, since the network may have lost a packet or a host may be
busy. Sessions are closed only on the word of a primary.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from pgha.protocol.proxy import HEARTBEAT_S, QUEUE_SERVER, Peer, RoleReport

SILENT_S = 3 * HEARTBEAT_S
# Docker engines exchange their containers' addresses every 30 s.
UNANSWERED_S = 40.0


@dataclass(frozen=True)
class Contact:
    """The last contact with a node.

    closed: the node has closed the connection, so its host was still running.
    """

    report: RoleReport
    address: str
    at: float
    closed: bool = False

    def is_live(self, now: float) -> bool:
        return not self.closed and now - self.at < SILENT_S


@dataclass(frozen=True)
class Routes:
    """The targets of a proxy.

    primary, term: the latest primary. It keeps its sessions until another replaces it.
    is_open: that primary admits clients. Otherwise new connections wait.
    readers: the nodes for new connections to the read port.
    lost: the nodes whose host is gone, with its read and pooler sessions.
    """

    primary: str = ""
    term: int = 0
    is_open: bool = False
    readers: tuple[str, ...] = ()
    lost: tuple[str, ...] = ()

    def closes(self, backend: str, node: str) -> bool:
        if backend == "primary":
            return node != QUEUE_SERVER and self.primary not in ("", node)
        return node in self.lost


def choose_routes(before: Routes, contacts: Mapping[str, Contact], now: float) -> Routes:
    live = {name: each.report for name, each in contacts.items() if each.is_live(now)}
    silent = {name for name, each in contacts.items() if now - each.at >= SILENT_S}
    # A node speaks for itself. If only its reports fail, its followers speak for it.
    claims = [each for each in live.values() if each.primary in (each.node, *silent)]
    # A replaced primary may not know that yet. Terms go back only after a restore or `init`, and
    # then the latest primary's own term does too.
    last = contacts.get(before.primary)
    floor = min(before.term, last.report.term) if last else 0
    newest = max((c for c in claims if c.term >= floor), key=lambda c: c.term, default=None)
    replicas = tuple(sorted(name for name, each in live.items() if each.is_replica))
    if newest is None:
        return Routes(before.primary, before.term, readers=replicas)
    heard = {newest.primary, *dict(newest.hears)}
    # A pooler outlives its node's restarts.
    lost = sorted(name for name in silent - heard if not contacts[name].closed)
    return Routes(newest.primary, newest.term, True, replicas or (newest.primary,), tuple(lost))


def needs_new_address(
    open_at: float, contacts: Collection[str], unanswered_since: Mapping[str, float], now: float
) -> bool:
    """Tell whether the proxy has no primary, and has never had a reply from a running node.

    While a host rejoins its Swarm, Docker can assign an address that is in use on another host.
    Replies then go there, until the container is restarted.

    open_at: when it last had a primary, or else its start.
    """
    times = (since for name, since in unanswered_since.items() if name not in contacts)
    return now - max(open_at, min(times, default=now)) >= UNANSWERED_S


def is_revoked(clients: Collection[Peer], backend: str) -> bool:
    """Tell whether a gateway's backend, such as `postgres-FINGERPRINT`, is a removed host's."""
    fingerprint = backend.partition("-")[2]
    return bool(fingerprint) and all(fingerprint != each.fingerprint for each in clients)
