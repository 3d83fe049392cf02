"""How a pooler asks the primary's agent who may log in. It needs no node of its own for that.

Poolers are on the applications' network, and a cluster may have no certificates. So both sides
send a random number, and derive the keys of this session from these and the poolers' key. Each
message is encrypted with a stream of SHAKE-256, and then signed with HMAC-SHA-256.
"""

from __future__ import annotations

import contextlib
import hashlib
import hmac
import json
import secrets
import socket
import threading
from collections.abc import Callable, Sequence
from dataclasses import asdict
from typing import Any

from pgha.node import process
from pgha.node.errors import Failed
from pgha.node.pooler.logins import Access, Pair
from pgha.node.postgres.transfer.wal_client import MAC_BYTES, NONCE_BYTES, hang_up, mac
from pgha.node.state import Node

_PORTS = (5440, 5441, 5442)
CONNECT_S, ANSWER_S = 1.0, 6.0
_SIZE_BYTES = 4


def port_of(node: Node) -> int:
    """Return the agents' port for poolers: 5440, unless users have chosen that for a server."""
    return next(port for port in _PORTS if port not in (node.pgport, node.pgpool_port))


def poolers_key(agents_key: bytes) -> str:
    """Return the poolers' key. It opens this service and nothing else."""
    return mac(agents_key, b"poolers").hex()


class _Session:
    """One question and its answer. Raises OSError if the other side does not know the key."""

    def __init__(self, connection: socket.socket, key: str, *, asks: bool) -> None:
        self._connection = connection
        own = secrets.token_bytes(NONCE_BYTES)
        connection.sendall(own)
        other = self._read(NONCE_BYTES)
        both = own + other if asks else other + own
        question, answer = (mac(key.encode(), way, both) for way in (b"question", b"answer"))
        self._out, self._in = (question, answer) if asks else (answer, question)

    def send(self, document: object) -> None:
        body = _cipher(self._out, json.dumps(document).encode())
        size = len(body).to_bytes(_SIZE_BYTES, "big")
        signed = size, mac(self._out, b"size", size), body, mac(self._out, b"body", body)
        self._connection.sendall(b"".join(signed))

    def receive(self) -> Any:
        """The size is signed by itself: a stranger cannot make us read much."""
        size = int.from_bytes(self._signed(b"size", _SIZE_BYTES), "big")
        return json.loads(_cipher(self._in, self._signed(b"body", size)))

    def _signed(self, what: bytes, size: int) -> bytes:
        part = self._read(size)
        if not hmac.compare_digest(self._read(MAC_BYTES), mac(self._in, what, part)):
            raise OSError("it does not know the poolers' key")
        return part

    def _read(self, size: int) -> bytes:
        found = bytearray()
        while len(found) < size:
            if not (part := self._connection.recv(size - len(found))):
                raise OSError("it ended the session")
            found += part
        return bytes(found)


def _cipher(key: bytes, text: bytes) -> bytes:
    """Encrypt or decrypt. A key serves for one message."""
    stream = hashlib.shake_256(mac(key, b"cipher")).digest(len(text))
    return (int.from_bytes(text, "big") ^ int.from_bytes(stream, "big")).to_bytes(len(text), "big")


def fetch(address: tuple[str, int], key: str, pairs: Sequence[Pair]) -> Access:
    """Ask an agent. Raises Failed("absent") if it has no such service, as with an earlier image,
    and Failed("silent") if it does not answer or is not the primary's."""
    try:
        with socket.create_connection(address, CONNECT_S) as connection:
            connection.settimeout(ANSWER_S)
            session = _Session(connection, key, asks=True)
            session.send(list(pairs))
            told = session.receive()
    except OSError as error:
        code = "absent" if isinstance(error, ConnectionRefusedError) else "silent"
        raise Failed(code, f"{address[0]} does not say who may log in: {error}") from error
    return Access(told["verifiers"], told["databases"], [(d, r) for d, r in told["refused"]])


def serve(listener: socket.socket, key: str, source: Callable[[Sequence[Pair]], Access]) -> None:
    """Answer for ever. Each address has one session at a time, so none keeps the others out."""
    process.be_calm()
    served: set[str] = set()

    def answer(connection: socket.socket, address: str) -> None:
        late = threading.Timer(ANSWER_S, hang_up, (connection,))
        late.daemon = True
        late.start()
        with connection, contextlib.suppress(OSError, Failed):
            try:
                session = _Session(connection, key, asks=False)
                access = source([(database, role) for database, role in session.receive()])
                session.send(asdict(access))
            finally:
                served.discard(address)
                late.cancel()

    while True:
        with contextlib.suppress(OSError):
            connection, (address, *_) = listener.accept()
            if address in served:
                connection.close()
                continue
            served.add(address)
            threading.Thread(target=answer, args=(connection, address), daemon=True).start()
