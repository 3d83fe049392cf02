"""Lets monitors query one another for a node's report, its failovers and its copy of the ledger."""

from __future__ import annotations

import math
import socket
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from pgha.node.monitor.failovers import Failover, parse_failovers
from pgha.node.monitor.ledger import Message
from pgha.node.state import Member, file_stamp
from pgha.node.supervision import threads
from pgha.node.verbs import probe
from pgha.protocol import paths
from pgha.protocol.report import Assignment, Report, parse_json, read_json
from pgha.protocol.topology import PEER_PORT
from pgha.time_scale import scaled

CONNECT_S, ANSWER_S = scaled(2.0), scaled(6.0)
# A node is probed at most this often, however many monitors ask.
MIN_PROBE_INTERVAL_S = 1.0
MOST_BYTES = 4 * 1024 * 1024


@dataclass(frozen=True)
class PeerReply:
    """One monitor's reply to another.

    age_s: the age of the report.
    proxies: the hosts whose proxies are in contact with the node; None from an older image.
    watched: the hosts whose proxies have ever been in contact with a node.
    """

    report: Report
    age_s: float
    failovers: tuple[Failover, ...] = ()
    ledger: tuple[Message, ...] = ()
    proxies: tuple[str, ...] | None = None
    watched: tuple[str, ...] = ()


@dataclass(frozen=True)
class _DatedReport:
    """A report, and its time by the monotonic clock."""

    at: float
    report: Report


class LocalReporter:
    """Gives the health checker's report, and probes only if the caller needs a newer one."""

    def __init__(self, name: str) -> None:
        self._name, self._probing = name, threading.Lock()
        self._last, self._stamp = _DatedReport(-math.inf, Report(name, Assignment())), 0
        self._journal: tuple[tuple[int, ...], tuple[Failover, ...]] = (), ()

    def build_reply(self, age_s: float) -> PeerReply:
        with self._probing:
            if self._stamp != (stamp := file_stamp(paths.REPORT)):
                self._stamp, found = stamp, read_json(paths.REPORT, _DatedReport)
                self._last = found if found and found.at > self._last.at else self._last
            if time.monotonic() - self._last.at > max(age_s, MIN_PROBE_INTERVAL_S):
                report = probe.without_hints(probe.probe(limit_s=probe.PERIODIC_TIMEOUT_S))
                self._last = _DatedReport(time.monotonic(), report)
            return PeerReply(
                self._last.report,
                time.monotonic() - self._last.at,
                self._failovers(),
                proxies=_read_hosts(paths.PROXIES),
                watched=_read_hosts(paths.WATCHED_PROXIES) or (),
            )

    def _failovers(self) -> tuple[Failover, ...]:
        files = [f for f in (paths.JOURNAL.with_suffix(".jsonl.1"), paths.JOURNAL) if f.exists()]
        try:
            sizes = tuple(file.stat().st_size for file in files)
            if sizes != self._journal[0]:
                lines = (x for file in files for x in file.read_text(errors="replace").splitlines())
                self._journal = sizes, parse_failovers(lines, self._name)
        except FileNotFoundError:
            pass  # The journal is being rotated; the next call reads it.
        return self._journal[1]


def _read_hosts(file: Path) -> tuple[str, ...] | None:
    try:
        return tuple(file.read_text(errors="replace").split())
    except OSError:
        return None


def ask_all(members: Sequence[Member], age_s: float) -> dict[str, PeerReply]:
    """Ask all members in parallel for reports no older than `age_s`; return the replies by name."""
    replies = dict[str, PeerReply]()

    def ask(member: Member) -> None:
        if (
            word := _request_peer_report(member.address, age_s)
        ) and word.report.node == member.name:
            replies[member.name] = word

    end = time.monotonic() + CONNECT_S + ANSWER_S
    for done in [threads.start(partial(ask, each)) for each in members]:
        done.wait(max(0.0, end - time.monotonic()))
    return dict(replies)


def _request_peer_report(address: str, age_s: float) -> PeerReply | None:
    try:
        with socket.create_connection((address, PEER_PORT), CONNECT_S) as peer:
            peer.settimeout(ANSWER_S)
            peer.sendall(f"GET /{age_s:.0f} HTTP/1.0\r\n\r\n".encode())
            with peer.makefile("rb") as answer:
                body = answer.read(MOST_BYTES).partition(b"\r\n\r\n")[2]
        return parse_json(body, PeerReply)
    except (OSError, ValueError):
        return None
