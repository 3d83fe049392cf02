"""Requests WAL for an election, or Pgpool-II's roles, from another node's agent.

The client proves that it knows the cluster's key with an HMAC over the server's nonce. The stream
ends with an HMAC over its whole content and the client's nonce. SSH does the same in ten times the
time, and is the fallback if the other agent is not running.
"""

from __future__ import annotations

import contextlib
import hashlib
import hmac
import json
import secrets
import socket
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import IO, Any, cast

from pgha.node.errors import Failed
from pgha.node.state import Node
from pgha.protocol import paths

PORT = 5439
NONCE_BYTES = MAC_BYTES = 32
CONNECT_S = 1.0
# The other node must find the end of its WAL before it answers.
ANSWER_S = 10.0
# The timeout for, and the maximum number of, clients that have not proved yet that they know the
# key.
AUTHENTICATION_S, MAX_UNAUTHENTICATED = 2.0, 32
REQUEST_BYTES = 4096
# After this byte, both sides switch to TLS.
START_TLS = b"T"
# The header names each file of the stream and each timeline of the history, so it can be large.
HEADER_BYTES = 64 * 1024 * 1024


def key() -> bytes:
    """Read the cluster's agent key, which `init` has created."""
    return paths.AGENT_KEY.read_bytes().strip()


def mac(secret: bytes, *parts: bytes) -> bytes:
    return hmac.new(secret, b"\0".join(parts), hashlib.sha256).digest()


class HmacStream:
    """A stream wrapper that computes an HMAC of all bytes read or written."""

    def __init__(self, stream: IO[bytes], secret: bytes, nonce: bytes) -> None:
        self._stream = stream
        self._hash = hmac.new(secret, nonce, hashlib.sha256)

    def write(self, part: bytes | memoryview) -> int:
        self._hash.update(part)
        return self._stream.write(part)

    def read(self, size: int) -> bytes:
        part = self._stream.read(size)
        self._hash.update(part)
        return part

    def readline(self) -> bytes:
        line = self._stream.readline(HEADER_BYTES)
        self._hash.update(line)
        return line

    def flush(self) -> None:
        self._stream.flush()

    def digest(self) -> bytes:
        return self._hash.digest()


def hang_up(session: socket.socket) -> None:
    with contextlib.suppress(OSError):  # The connection may already be closed.
        session.shutdown(socket.SHUT_RDWR)


def signed_fields(request: dict[str, Any]) -> bytes:
    """Return the fields of a request that its HMAC covers, serialized."""
    names = ("cluster", "to", "timeline", "lsn", "nonce")
    # An older agent that does not know `wants` computes a different HMAC, and so sends nothing.
    wants = [request["wants"]] if "wants" in request else []
    return json.dumps([*(request[name] for name in names), *wants]).encode()


def start_tls(session: socket.socket) -> socket.socket:
    """Switch a connection to TLS, and verify that the peer is a node of this cluster."""
    import ssl  # Imported late: the agent of a cluster without TLS does not need it.

    context = ssl.create_default_context(cafile=str(paths.AUTHORITY))
    # No host name check is needed, since only nodes have certificates from this authority.
    context.check_hostname = False
    # As lenient as libpq. Python 3.13 would reject an authority without keyUsage, which is what
    # `openssl req` creates.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context.wrap_socket(session)


@dataclass(frozen=True)
class IncomingStream:
    """An incoming `hand_out` stream.

    verify: call this after reading the whole stream. It raises Failed("source") if the HMAC does
        not match.
    """

    stream: IO[bytes]
    verify: Callable[[], None]


@contextlib.contextmanager
def ask(
    node: Node,
    source: str,
    timeline: int = 0,
    lsn: int = 0,
    most: int = 0,
    *,
    wants: str = "",
    secret: bytes = b"",
) -> Iterator[IncomingStream]:
    """Request the WAL that node `source` has after (timeline, lsn) from its agent.

    most: the maximum number of segments, if that agent supports such a limit.
    wants: instead of WAL, request `roles` (those that its Pgpool-II knows) or `own passwords`
        (those of the cluster's own roles).
    secret: the key to sign with, instead of this node's current one.

    Raises Failed("no-courier") if the agent does not respond; nothing has been read then.
    """
    secret, nonce = secret or key(), secrets.token_bytes(NONCE_BYTES)
    encrypts = node.connects_with_tls
    request = {
        "cluster": node.cluster,
        "to": source,
        "timeline": timeline,
        "lsn": lsn,
        "nonce": nonce.hex(),
        "most": most,
        **({"wants": wants} if wants else {}),
        **({"encrypted": True} if encrypts else {}),
    }
    try:
        session = socket.create_connection((node.member(source).address, PORT), CONNECT_S)
        session.settimeout(ANSWER_S)
        stream = session.makefile("rwb")
        challenge = stream.read(NONCE_BYTES)
        proof = mac(secret, challenge, signed_fields(request)).hex()
        stream.write(json.dumps({**request, "mac": proof}).encode() + b"\n")
        stream.flush()
        if encrypts:
            if stream.read(1) != START_TLS:
                raise OSError("it rejected this node's key, or does not support TLS")
            session = start_tls(session)
            stream = session.makefile("rwb")
    except OSError as error:
        raise Failed("no-courier", f"The agent of {source} is unreachable: {error}.") from error
    signing = HmacStream(cast(IO[bytes], stream), secret, nonce)

    def verify() -> None:
        if not hmac.compare_digest(stream.read(MAC_BYTES), signing.digest()):
            raise Failed("source", f"The WAL transfer from {source} failed its HMAC check.")

    with session, stream:
        try:
            yield IncomingStream(cast(IO[bytes], signing), verify)
        except OSError as error:
            raise Failed("source", f"{source} stopped sending WAL: {error}.") from error
