"""The protocol by which a pooler asks the primary's agent which roles may log in.

A pooler needs no node on its own host for this. Poolers are on the applications' network, and a
cluster may have no certificates. So both sides send a nonce, and derive the session's keys from the
nonces and the poolers' key. Each direction has its own key, and is encrypted and authenticated with
AES-256-GCM.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import secrets
import site
import socket
import sys
import threading
from collections.abc import Callable, Sequence
from typing import Any

from pgha.node import process
from pgha.node.errors import Failed
from pgha.node.pooler.logins import Access, Pair
from pgha.node.postgres.transfer.wal_client import NONCE_BYTES, hang_up, mac
from pgha.node.state import Node

_PORTS = (5440, 5441, 5442)
CONNECT_S, ANSWER_S = 1.0, 6.0
_SIZE_BYTES, _IV_BYTES, _TAG_BYTES = 4, 12, 16
# Both sides send this first. pgha 0.2.0 sends its nonce first, and uses another cipher.
_PROTOCOL = b"pgha logins 2\n"


def service_port(node: Node) -> int:
    """Return the agents' port for poolers: 5440, unless PostgreSQL or Pgpool-II uses it."""
    return next(port for port in _PORTS if port not in (node.pgport, node.pgpool_port))


def poolers_key(agents_key: bytes) -> str:
    """Derive the poolers' key from the agents' key.

    It is valid only for this service.
    """
    return mac(agents_key, b"poolers").hex()


class _Direction:
    """The records that one side of a session sends. Each one's nonce is its sequence number."""

    def __init__(self, key: bytes) -> None:
        # Nodes run `python3 -S`, and only those with poolers spend the memory on this library.
        sys.path += [path for path in site.getsitepackages() if path not in sys.path]
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        self._aead = AESGCM(key)
        self._nonces = (number.to_bytes(_IV_BYTES, "big") for number in itertools.count())

    def encrypt(self, plaintext: bytes) -> bytes:
        return self._aead.encrypt(next(self._nonces), plaintext, None)

    def decrypt(self, record: bytes) -> bytes:
        from cryptography.exceptions import InvalidTag

        try:
            return self._aead.decrypt(next(self._nonces), record, None)
        except InvalidTag:
            raise OSError("a message could not be decrypted with the poolers' key") from None


class _Session:
    """An encrypted exchange of JSON messages.

    Raises OSError if the peer has another key.

    keys: those that the peer may have. Its first record shows which one it has.
    key: that one.
    """

    def __init__(self, connection: socket.socket, *keys: str, asks: bool) -> None:
        self._connection, self._asks, self._untried = connection, asks, list(keys)
        own = secrets.token_bytes(NONCE_BYTES)
        connection.sendall(_PROTOCOL + own)
        if self._read(len(_PROTOCOL)) != _PROTOCOL:
            raise Failed("protocol", "cannot sync login roles: the peer's pgha version differs")
        other = self._read(NONCE_BYTES)
        self._nonces = own + other if asks else other + own
        self._use_next_key()

    def _use_next_key(self) -> None:
        self.key = self._untried.pop(0)
        question, answer = (
            _Direction(mac(self.key.encode(), _PROTOCOL, way, self._nonces))
            for way in (b"question", b"answer")
        )
        self._out, self._in = (question, answer) if self._asks else (answer, question)

    def send(self, document: object) -> None:
        body = json.dumps(document).encode()
        size = len(body).to_bytes(_SIZE_BYTES, "big")
        self._connection.sendall(self._out.encrypt(size) + self._out.encrypt(body))

    def receive(self) -> Any:
        """Receive one JSON message.

        Its size is a separate authenticated record, so a peer without the key cannot make this side
        read much.
        """
        size = int.from_bytes(self._record(_SIZE_BYTES), "big")
        return json.loads(self._record(size))

    def _record(self, size: int) -> bytes:
        record = self._read(size + _TAG_BYTES)
        while self._untried:
            with contextlib.suppress(OSError):
                plaintext, self._untried = self._in.decrypt(record), []
                return plaintext
            self._use_next_key()
        return self._in.decrypt(record)

    def _read(self, size: int) -> bytes:
        found = bytearray()
        while len(found) < size:
            if not (part := self._connection.recv(size - len(found))):
                raise ConnectionError("it closed the connection")
            found += part
        return bytes(found)


class Client:
    """A client that keeps its connection to the last agent open.

    Not thread-safe.
    """

    def __init__(self) -> None:
        self._open: tuple[tuple[str, int], str, _Session] | None = None
        self._connection = contextlib.ExitStack()

    def fetch(self, address: tuple[str, int], key: str, pairs: Sequence[Pair]) -> Access:
        """Ask an agent for the roles that may log in.

        Raises Failed: "absent" if the agent has no such service, as with an earlier image;
        "protocol" if it speaks another protocol; "silent" if it does not respond or is not the
        primary's.
        """
        try:
            if self._open is not None and self._open[:2] == (address, key):
                # The agent may have restarted, and earlier versions close after each answer.
                with contextlib.suppress(ConnectionError):
                    return _request_access(self._open[2], pairs)
            return _request_access(self._connect(address, key), pairs)
        except OSError as error:
            self.close()
            code = "absent" if isinstance(error, ConnectionRefusedError) else "silent"
            why = f"could not fetch login roles from {address[0]}: {error}"
            raise Failed(code, why) from error
        except Failed:
            self.close()
            raise

    def close(self) -> None:
        self._open = None
        self._connection.close()

    def _connect(self, address: tuple[str, int], key: str) -> _Session:
        self.close()
        connection = self._connection.enter_context(socket.create_connection(address, CONNECT_S))
        connection.settimeout(ANSWER_S)
        if sys.platform == "linux":
            # An unreachable host is noticed as early as with a new connection.
            limit_ms = int(CONNECT_S * 1000)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, limit_ms)
        self._open = address, key, _Session(connection, key, asks=True)
        return self._open[2]


def _request_access(session: _Session, pairs: Sequence[Pair]) -> Access:
    session.send(list(pairs))
    reply = session.receive()
    refused = [(database, role) for database, role in reply["refused"]]
    return Access(reply["verifiers"], reply["databases"], refused, reply["schemas"])


def serve(
    listener: socket.socket,
    keys: Callable[[], Sequence[str]],
    source: Callable[[Sequence[Pair]], Access],
) -> None:
    """Serve poolers' requests forever.

    Each address gets one unauthenticated session at a time, so that none can lock the others out.
    An authenticated session ends after ANSWER_S without a request, or when its key is dropped.
    """
    process.reset_priority()
    served: set[str] = set()

    def answer(connection: socket.socket, address: str) -> None:
        late = threading.Timer(ANSWER_S, hang_up, (connection,))
        late.daemon = True
        late.start()
        with connection, contextlib.suppress(OSError, Failed):
            try:
                session = _Session(connection, *keys(), asks=False)
                pairs = session.receive()
            finally:
                served.discard(address)
                late.cancel()
            connection.settimeout(ANSWER_S)
            while session.key in keys():
                session.send(vars(source([(database, role) for database, role in pairs])))
                pairs = session.receive()

    while True:
        with contextlib.suppress(OSError):
            connection, (address, *_) = listener.accept()
            if address in served:
                connection.close()
                continue
            served.add(address)
            threading.Thread(target=answer, args=(connection, address), daemon=True).start()
