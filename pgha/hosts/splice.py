"""Joins a socket of this machine to a program on a host, in both directions."""

from __future__ import annotations

import contextlib
import socket
import threading

from pgha.errors import PghaError
from pgha.hosts.host import Stream

_CHUNK_BYTES = 65_536


def splice(near: socket.socket, stream: Stream) -> str:
    """Pass bytes to and fro until the program ends, and close both. Return why it failed, if so."""
    sending = threading.Thread(target=_send, args=(near, stream), daemon=True)
    sending.start()
    try:
        while piece := stream.read():
            near.sendall(piece)
        hang_up(near)
        sending.join()
        result = stream.end()
    except PghaError as error:
        return error.message
    except OSError:
        return ""  # The near side has left: that is how a session may end.
    finally:
        hang_up(near)
        stream.close()
        near.close()
    return result.stderr.strip() if result.status else ""


def _send(near: socket.socket, stream: Stream) -> None:
    # `splice` sees the same end by its own reading, and reports it.
    with contextlib.suppress(OSError, PghaError):
        while piece := near.recv(_CHUNK_BYTES):
            stream.write(piece)
    stream.eof()


def hang_up(near: socket.socket) -> None:
    """End both directions, which wakes a thread that reads."""
    with contextlib.suppress(OSError):  # It is closed already.
        near.shutdown(socket.SHUT_RDWR)
