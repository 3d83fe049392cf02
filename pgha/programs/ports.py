"""Tests Swarm's ports between hosts: listens on this host's ports and probes the peers'.

One instance runs on each host at the same time, in a helper container on the host's network. It
exits once all its probes were answered and every peer's probes have arrived, or at a timeout.

The pseudo-port `esp` is IP protocol 50. Of two hosts only one probes it, and the other replies: a
stateful firewall would take each one's probe for the reply to its own.
"""

from __future__ import annotations

import json
import socket
import sys
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

ANSWER = b"pgha answers\n"
# TRY_S: the timeout of one probe. LINGER_S: how long to keep replying after success, in case a peer
# missed its reply.
TRY_S = 0.5
LINGER_S = 0.5
ESP = "esp"
# The SPI and sequence number (RFC 4303) of a probe and of its reply. No security association has
# that SPI, so only raw sockets receive these packets.
_ESP_PROBE, _ESP_REPLY = b"pgha\0\0\0\1", b"pgha\0\0\0\2"


@dataclass(frozen=True)
class Peer:
    """Another host to probe.

    ports: the ports to probe, such as `2377/tcp`.
    listens: whether this program also listens there. If not, an accepted TCP connection is enough,
        and nothing is sent because an unrelated program would read it.
    """

    name: str
    address: str
    ports: tuple[str, ...]
    listens: bool

    @classmethod
    def of(cls, document: Mapping[str, Any]) -> Peer:
        return cls(
            str(document["name"]),
            str(document["address"]),
            tuple(document["ports"]),
            bool(document["listens"]),
        )


@dataclass
class _ProbeResults:
    """The probe results so far, shared by all threads and guarded by `change`."""

    answered: set[tuple[str, str]] = field(default_factory=set)
    heard: set[tuple[str, str]] = field(default_factory=set)
    change: threading.Condition = field(default_factory=threading.Condition)

    def add(self, to: set[tuple[str, str]], name: str, port: str) -> None:
        with self.change:
            to.add((name, port))
            self.change.notify_all()


def ports(
    name: str, listen: Sequence[str], peers: Sequence[Mapping[str, Any]], limit_s: float
) -> dict[str, Any]:
    """Listen on this host's ports, probe the peers, and return the results.

    name: this host's name, which is sent to the peers.
    listen: the local ports, each of which every peer probes.

    In the result, `taken` lists the local ports that are already in use, and `esp` if this user may
    not open a raw socket. `answered` lists the (peer, port) pairs that replied, and `heard` the
    pairs whose probes arrived here.
    """
    others = [Peer.of(document) for document in peers]
    seen, over, end = _ProbeResults(), threading.Event(), time.monotonic() + limit_s
    bound, taken = _bind_ports(listen)
    threads = [
        threading.Thread(target=_serve_probes, args=(port, each, seen, over), daemon=True)
        for port, each in bound
    ]
    probes = [(peer, p) for peer in others for p in peer.ports if p != ESP or ESP not in taken]
    threads += [
        threading.Thread(
            target=_probe_until_answered, args=(name, peer, port, seen, over), daemon=True
        )
        for peer, port in probes
    ]
    for thread in threads:
        thread.start()
    awaited = {(peer.name, port) for peer, port in probes}
    visits = {(peer.name, port) for peer in others for port, _ in bound}
    visits -= {(peer, port) for peer, port in awaited if port == ESP}
    with seen.change:
        done = seen.change.wait_for(
            lambda: awaited <= seen.answered and visits <= seen.heard, end - time.monotonic()
        )
    if done:
        time.sleep(LINGER_S)
    over.set()
    with seen.change:
        return {
            "taken": list(taken),
            "answered": sorted(map(list, seen.answered)),
            "heard": sorted(map(list, seen.heard)),
        }


def _parse_port(port: str) -> tuple[int, bool]:
    number, _, protocol = port.partition("/")
    return int(number), protocol == "tcp"


def _bind_ports(listen: Sequence[str]) -> tuple[list[tuple[str, socket.socket]], list[str]]:
    bound, taken = [], []
    for port in listen:
        try:
            each = _esp_socket() if port == ESP else _listen(*_parse_port(port))
        except OSError:
            taken.append(port)
            continue
        each.settimeout(TRY_S)
        bound.append((port, each))
    return bound, taken


def _listen(number: int, tcp: bool) -> socket.socket:
    listener = socket.socket(socket.AF_INET, socket.SOCK_STREAM if tcp else socket.SOCK_DGRAM)
    try:
        if tcp:
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(("", number))
        if tcp:
            listener.listen()
    except OSError:
        listener.close()
        raise
    return listener


def _esp_socket() -> socket.socket:
    return socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ESP)


def _receive_esp(raw: socket.socket, header: bytes) -> tuple[bytes, str]:
    """Return the text and the sender of the next packet with this header. Raises TimeoutError.

    A raw socket also receives the traffic of encrypted networks, and each packet's IP header.
    """
    end = time.monotonic() + TRY_S
    while time.monotonic() < end:
        packet, (sender, _) = raw.recvfrom(256)
        payload = packet[4 * (packet[0] & 0x0F) :]
        if payload.startswith(header):
            return payload[len(header) :], sender
    raise TimeoutError


def _serve_probes(
    port: str, listener: socket.socket, results: _ProbeResults, stop: threading.Event
) -> None:
    """Reply to the probes on one port, and record each sender's name."""
    for name in _receive_probes(port, listener, stop):
        if name:
            results.add(results.heard, name, port)
    listener.close()


def _receive_probes(port: str, listener: socket.socket, stop: threading.Event) -> Iterator[str]:
    while not stop.is_set():
        try:
            if port == ESP:
                said, sender = _receive_esp(listener, _ESP_PROBE)
                listener.sendto(_ESP_REPLY + ANSWER, (sender, 0))
            elif _parse_port(port)[1]:
                link, _ = listener.accept()
                with link:
                    link.settimeout(TRY_S)
                    said = link.recv(128)
                    link.sendall(ANSWER)
            else:
                said, origin = listener.recvfrom(128)
                listener.sendto(ANSWER, origin)
        except OSError:  # No probe arrived in time, or its sender disconnected.
            continue
        yield said.decode("utf-8", "replace").strip()


def _probe_until_answered(
    name: str, peer: Peer, port: str, results: _ProbeResults, stop: threading.Event
) -> None:
    """Probe one port of a peer repeatedly until it replies."""
    while not stop.is_set():
        begun = time.monotonic()
        try:
            answered = _probe_once(name, peer, port)
        except OSError:
            answered = False
        if answered:
            results.add(results.answered, peer.name, port)
            return
        # A refusal is immediate, so pause before retrying: the listener may not have started yet.
        stop.wait(max(0.0, TRY_S / 2 - (time.monotonic() - begun)))


def _probe_once(name: str, peer: Peer, port: str) -> bool:
    greeting = f"{name}\n".encode()
    if port == ESP:
        with _esp_socket() as raw:
            raw.settimeout(TRY_S)
            raw.connect((peer.address, 0))
            raw.send(_ESP_PROBE + greeting)
            return _receive_esp(raw, _ESP_REPLY)[0] == ANSWER
    number, tcp = _parse_port(port)
    if tcp:
        with socket.create_connection((peer.address, number), timeout=TRY_S) as link:
            if not peer.listens:
                return True
            link.sendall(greeting)
            return link.recv(len(ANSWER)) == ANSWER
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as knocker:
        knocker.settimeout(TRY_S)
        knocker.connect((peer.address, number))
        knocker.send(greeting)
        return knocker.recv(len(ANSWER)) == ANSWER


if __name__ == "__main__":
    print(json.dumps(ports(**json.load(sys.stdin))))
