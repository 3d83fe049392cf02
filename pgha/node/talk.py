"""Asks a server at a Unix socket that knows us by our user: PostgreSQL, or PgBouncer's console.

A program takes longer to start than the answer to come, and the pooler's clients wait meanwhile.
(PostgreSQL 17, "Message Flow" and "Message Formats": a kind, a length, a body.)
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from pgha.node.errors import Failed

_VERSION = 196608
GOODBYE = b"X\0\0\0\4"


@dataclass(frozen=True)
class Server:
    """path: its socket. user, database: as whom, and where to. options: as in PGOPTIONS."""

    path: Path
    user: str
    database: str
    options: str = ""


def ask(server: Server, text: str, timeout_s: float) -> list[tuple[str | None, ...]]:
    """The rows of the answer. Raises Failed("absent") where nobody listens, Failed("silent") where
    no whole answer comes, and Failed("refused") with the server's own words."""
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as session:
            session.settimeout(timeout_s)
            session.connect(str(server.path))
            session.sendall(greeting(server.user, server.database, options=server.options))
            answers = messages(session)
            _answer(server, answers)
            question = text.encode() + b"\0"
            session.sendall(b"Q" + struct.pack("!I", 4 + len(question)) + question)
            rows = _answer(server, answers)
            session.sendall(GOODBYE)
            return rows
    except (FileNotFoundError, ConnectionRefusedError) as error:
        raise Failed("absent", f"No process is listening on socket {server.path}") from error
    except OSError as error:
        why = error.strerror or error
        raise Failed("silent", f"Could not query the server on {server.path}: {why}") from error


def _answer(server: Server, answers: Iterator[tuple[bytes, bytes]]) -> list[tuple[str | None, ...]]:
    """What comes until the server is ready for the next question."""
    rows: list[tuple[str | None, ...]] = []
    for kind, body in answers:
        if kind == b"E":
            raise Failed("refused", error_fields(body).get("M", "refused"))
        if kind == b"D":
            rows.append(tuple(_values(body)))
        if kind == b"Z":
            return rows
    raise Failed("silent", f"The server on socket {server.path} disconnected while responding")


def greeting(user: str, database: str, **more: str) -> bytes:
    """The first message of a session. more: its other parameters; empty ones are left out."""
    given = {"user": user, "database": database, **more}
    words = "".join(f"{name}\0{value}\0" for name, value in given.items() if value).encode() + b"\0"
    return struct.pack("!II", 8 + len(words), _VERSION) + words


def messages(session: socket.socket) -> Iterator[tuple[bytes, bytes]]:
    """Each whole one, until the server ends the session."""
    with session.makefile("rb") as stream:
        while len(head := stream.read(5)) == 5:
            kind, size = struct.unpack("!cI", head)
            if len(body := stream.read(size - 4)) < size - 4:
                return
            yield kind, body


def error_fields(body: bytes) -> dict[str, str]:
    """By their letters: C is the SQLSTATE, M what people read."""
    parts = (part.decode(errors="replace") for part in body.split(b"\0"))
    return {part[:1]: part[1:] for part in parts if part}


def _values(body: bytes) -> Iterator[str | None]:
    (count,), at = struct.unpack_from("!H", body), 2
    for _ in range(count):
        (size,), at = struct.unpack_from("!i", body, at), at + 4
        if size < 0:
            yield None
        else:
            yield body[at : at + size].decode(errors="replace")
            at += size
