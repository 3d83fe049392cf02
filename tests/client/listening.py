"""Whoever reads along on a network of Docker's, and looks for some texts."""

from __future__ import annotations

import contextlib
import socket
import struct
import threading

from tests.client.engine import docker

# packet(7), socket(7)
ALL_PACKETS = 3
SOL_PACKET, ADD_MEMBERSHIP, STATISTICS, PROMISCUOUS = 263, 1, 6, 1
SO_RCVBUFFORCE = 33
# The kernel keeps this much while a busy machine does not let us read.
WAITING_BYTES = 1 << 29
LONGEST_PACKET = 1 << 17


class Listening:
    """Reads every packet on one bridge network of this machine's engine while the block runs.

    heard: each of the texts that a packet had, with what was around it the first time.
    """

    def __init__(self, network: str, *texts: str) -> None:
        self.heard: dict[str, bytes] = {}
        self._sought = {text: text.encode() for text in texts}
        identity = docker("network", "inspect", "--format", "{{.Id}}", network)
        self._bridge = f"br-{identity[:12]}"
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._listen, daemon=True)

    def __enter__(self) -> Listening:
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
        self._socket.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, WAITING_BYTES)
        self._socket.bind((self._bridge, ALL_PACKETS))
        # Otherwise a bridge shows only what is meant for this machine itself.
        membership = struct.pack("iHH8s", socket.if_nametoindex(self._bridge), PROMISCUOUS, 0, b"")
        self._socket.setsockopt(SOL_PACKET, ADD_MEMBERSHIP, membership)
        self._socket.settimeout(0.2)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._thread.join()
        self._socket.close()
        assert not self._lost, f"{self._lost} of {self.packets} packets were not read"

    def _listen(self) -> None:
        read = 0
        while not self._ended.is_set():
            read += self._read()
        self.packets, self._lost = struct.unpack(
            "II", self._socket.getsockopt(SOL_PACKET, STATISTICS, 8)
        )
        # What had come before the end, and still waits.
        while read < self.packets - self._lost:
            read += self._read()

    def _read(self) -> bool:
        """Look at the next packet; whether one came."""
        with contextlib.suppress(TimeoutError):
            packet = self._socket.recv(LONGEST_PACKET)
            for text, sought in self._sought.items():
                if (at := packet.find(sought)) >= 0:
                    self.heard.setdefault(text, packet[max(0, at - 300) : at + 100])
            return True
        return False
