"""Forwards data in both directions between a local socket and a program on a host."""

from __future__ import annotations

import contextlib
import socket
import threading

from pgha.hosts.host import Stream
from pgha.messages.errors import PghaError

_CHUNK_BYTES = 65_536


def splice(client: socket.socket, stream: Stream) -> str:
    """Forward data in both directions until the program exits, then close both ends.

    Return the error message if the program failed, otherwise "".
    """
    sending = threading.Thread(target=_forward_to_stream, args=(client, stream), daemon=True)
    sending.start()
    try:
        while piece := stream.read():
            client.sendall(piece)
        shutdown_socket(client)
        sending.join()
        result = stream.end()
    except PghaError as error:
        return error.message
    except OSError:
        return ""  # The local client disconnected, which is a normal way to end.
    finally:
        shutdown_socket(client)
        stream.close()
        client.close()
    return result.stderr.strip() if result.status else ""


def _forward_to_stream(client: socket.socket, stream: Stream) -> None:
    # Ignore errors: `splice` notices the same failure when it reads, and reports it.
    with contextlib.suppress(OSError, PghaError):
        while piece := client.recv(_CHUNK_BYTES):
            stream.write(piece)
    stream.eof()


def shutdown_socket(sock: socket.socket) -> None:
    """Shut a socket down in both directions, which wakes any thread that is reading it."""
    with contextlib.suppress(OSError):  # The socket may already be closed.
        sock.shutdown(socket.SHUT_RDWR)
