"""Receives the data nodes' role reports, directly or through their gateways."""

from __future__ import annotations

import contextlib
import socket
import ssl
import threading
import time
from collections.abc import Callable, Collection, Iterator
from dataclasses import replace
from pathlib import Path

from pgha.node.proxy.routing import SILENT_S, Contact
from pgha.protocol.proxy import NAME_EVERY_S, VOLUME, Peer, ProxyConfig, RoleReport
from pgha.protocol.report import parse_json

IDENTITY = VOLUME / "identity.pem"
RETRY_S, MAX_LINE_BYTES = 0.5, 1 << 17


def _connect(peer: Peer, host: str, service: str, identity: Path = IDENTITY) -> socket.socket:
    session = socket.create_connection((socket.gethostbyname(host), peer.port), SILENT_S)
    if not peer.certificate:
        return session
    # The gateway's own certificate is the only trusted one, so its name does not matter.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(cadata=peer.certificate)
    context.load_cert_chain(identity)
    return context.wrap_socket(session, server_hostname=service)


def fetch_offer(peer: Peer, identity: Path = IDENTITY) -> ProxyConfig | None:
    """Return a gateway's configuration for application hosts; None if it is unreachable."""
    try:
        with _connect(peer, peer.host, "offer", identity) as session:
            return parse_json(session.makefile("rb").readline(MAX_LINE_BYTES), ProxyConfig)
    except (OSError, ValueError):
        return None


def fetch_connection_ids(gateway: Peer, ports: Collection[int]) -> dict[int, str]:
    """Return the IDs of a gateway's connections by their source ports.

    Raises OSError or ValueError if it is unreachable or does not reply.
    """
    with _connect(gateway, gateway.host, "trace") as session:
        session.sendall(f"{' '.join(map(str, ports))}\n".encode())
        reply = session.makefile("rb").readline(MAX_LINE_BYTES)
    return dict(parse_json(reply, tuple[tuple[int, str], ...]))


class Reports:
    """Keeps a connection to each data node, in a thread of its own.

    changed: is set when a report differs from the last, or a connection ends.
    trace: returns the answers to a node's `rejected_ports`. It may wait.
    host: the name with which this proxy replies to the reports.
    """

    def __init__(
        self,
        changed: threading.Event,
        trace: Callable[[Peer, Collection[int]], list[str]] = lambda _node, _ports: [],
    ) -> None:
        self._changed, self._trace, self.host = changed, trace, ""
        self._threads, self._contacts = dict[Peer, threading.Thread](), dict[Peer, Contact]()
        self._unanswered = dict[Peer, float]()

    def follow(self, peers: tuple[Peer, ...]) -> None:
        self._threads = {peer: each for peer, each in self._threads.items() if peer in peers}
        for peer in (each for each in peers if each not in self._threads):
            # A gateway whose pinned certificates have changed is still in contact.
            for known in list(self._contacts):
                if known != peer and replace(known, certificate=peer.certificate) == peer:
                    self._contacts[peer] = self._contacts.pop(known)
            self._threads[peer] = threading.Thread(target=self._run, args=(peer,), daemon=True)
            self._threads[peer].start()

    @property
    def contacts(self) -> dict[str, Contact]:
        return {p.name: each for p, each in dict(self._contacts).items() if p in self._threads}

    @property
    def unanswered_since(self) -> dict[str, float]:
        """Since when connections have timed out to each node whose name Docker's DNS knows."""
        found = dict(self._unanswered).items()
        return {p.name: at for p, at in found if p in self._threads and not p.certificate}

    def _open(self, peer: Peer, host: str) -> socket.socket:
        since = self._unanswered.pop(peer, time.monotonic()) if host == peer.host else None
        try:
            return _connect(peer, host, "roles")
        except TimeoutError:
            if since is not None:
                self._unanswered[peer] = since
                self._changed.set()
            raise

    def _is_wanted(self, peer: Peer) -> bool:
        return self._threads.get(peer) is threading.current_thread()

    def _run(self, peer: Peer) -> None:
        while self._is_wanted(peer):
            for host in dict.fromkeys(self._hosts(peer)):
                # The node is down, or another container has its address now.
                with contextlib.suppress(OSError, ValueError):
                    self._receive(peer, host)
            time.sleep(RETRY_S)

    def _hosts(self, peer: Peer) -> Iterator[str]:
        """Yield a node's name and known addresses: Swarm can forget a name (moby#53141)."""
        yield peer.host
        for name, each in () if peer.certificate else self.contacts.items():
            heard = dict(each.report.hears).get(peer.name)
            yield each.address if name == peer.name else heard or peer.host

    def _answer(self, peer: Peer, ports: Collection[int], answers: list[str]) -> None:
        # Without an answer the node names only this host. Routing never depends on it.
        with contextlib.suppress(OSError, ValueError):
            answers += self._trace(peer, ports)

    def _receive(self, peer: Peer, host: str) -> None:
        with self._open(peer, host) as session, session.makefile("rb") as lines:
            address, last, report, named_at = session.getpeername()[0], b"", None, -NAME_EVERY_S
            asked, answers = set[int](), list[str]()
            # A node that exits before it has read a reply resets the connection.
            with contextlib.suppress(ConnectionResetError, BrokenPipeError):
                while (line := lines.readline(MAX_LINE_BYTES)) and self._is_wanted(peer):
                    report = report if report and line == last else parse_json(line, RoleReport)
                    if report.node != peer.name:
                        return
                    self._contacts[peer] = Contact(report, address, now := time.monotonic())
                    if line != last:
                        last = line
                        self._changed.set()
                    if ports := set(report.rejected_ports) - asked:
                        how = (peer, ports, answers)
                        threading.Thread(target=self._answer, args=how, daemon=True).start()
                    asked, is_due = set(report.rejected_ports), now - named_at >= NAME_EVERY_S
                    if report.takes_names and self.host and (answers or is_due):
                        named_at, words = now, [answers.pop() for _ in range(len(answers))]
                        session.sendall(f"{' '.join((*words, self.host))}\n".encode())
            if report and self._is_wanted(peer):
                self._contacts[peer] = replace(self._contacts[peer], closed=True)
                self._changed.set()
