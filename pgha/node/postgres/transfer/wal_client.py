"""What one agent hands another: WAL from its disk, which an election waits for, and the roles that
Pgpool-II knows.

Who asks proves that it knows the cluster's key, by an HMAC over a number that the other one has
just made up; the stream ends with an HMAC over all of it and a number of the asker's. An SSH
session does the same in ten times the time, and is the way where the other agent does not run.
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
# The other side looks for the end of its WAL first.
ANSWER_S = 10.0
# Who has not proved yet that it knows the key.
HEARD_S, MOST_UNPROVED = 2.0, 32
REQUEST_BYTES = 4096
# The word after which both sides go on encrypted.
ENCRYPTS = b"T"
# What tells of the stream names each of its files, and each timeline that the log came by.
HEADER_BYTES = 64 * 1024 * 1024


def key() -> bytes:
    """The cluster's key, which `init` made."""
    return paths.AGENT_KEY.read_bytes().strip()


def mac(secret: bytes, *parts: bytes) -> bytes:
    return hmac.new(secret, b"\0".join(parts), hashlib.sha256).digest()


class Signing:
    """A stream that keeps an HMAC of what goes through it."""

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
    with contextlib.suppress(OSError):  # it may be over by itself
        session.shutdown(socket.SHUT_RDWR)


def words(request: dict[str, Any]) -> bytes:
    names = ("cluster", "to", "timeline", "lsn", "nonce")
    # Who does not know that word finds another proof, and hands out nothing.
    wants = [request["wants"]] if "wants" in request else []
    return json.dumps([*(request[name] for name in names), *wants]).encode()


def encrypted(session: socket.socket) -> socket.socket:
    """The same session, from now on encrypted, with a node of this cluster."""
    import ssl  # an agent of a cluster without TLS does without it

    context = ssl.create_default_context(cafile=str(paths.AUTHORITY))
    # Only nodes have certificates of that authority.
    context.check_hostname = False
    # As libpq does. Python 3.13 would refuse an authority without keyUsage, as `openssl req` makes.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context.wrap_socket(session)


@dataclass(frozen=True)
class Coming:
    """A stream of `hand_out` as it comes; `verify` once all of it has been read.

    verify raises Failed("source") where it is not the other node's.
    """

    stream: IO[bytes]
    verify: Callable[[], None]


@contextlib.contextmanager
def ask(
    node: Node, source: str, timeline: int = 0, lsn: int = 0, most: int = 0, *, wants: str = ""
) -> Iterator[Coming]:
    """What another node has beyond (timeline, lsn), from its agent; so many segments at most, where
    that one knows of such a limit. wants: `roles` for what its Pgpool-II knows instead, `own
    passwords` for the cluster's own.

    Raises Failed("no-courier") where the agent does not answer; nothing was read then.
    """
    secret, nonce = key(), secrets.token_bytes(NONCE_BYTES)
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
        proof = mac(secret, challenge, words(request)).hex()
        stream.write(json.dumps({**request, "mac": proof}).encode() + b"\n")
        stream.flush()
        if encrypts:
            if stream.read(1) != ENCRYPTS:
                raise OSError("it rejected this node's key, or does not support TLS")
            session = encrypted(session)
            stream = session.makefile("rwb")
    except OSError as error:
        raise Failed("no-courier", f"The agent of {source} is unreachable: {error}.") from error
    signing = Signing(cast(IO[bytes], stream), secret, nonce)

    def verify() -> None:
        if not hmac.compare_digest(stream.read(MAC_BYTES), signing.digest()):
            raise Failed("source", f"The WAL transfer from {source} failed its HMAC check.")

    with session, stream:
        try:
            yield Coming(cast(IO[bytes], signing), verify)
        except OSError as error:
            raise Failed("source", f"{source} stopped sending WAL: {error}.") from error
