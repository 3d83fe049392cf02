"""Connects directly to the agent's socket in a local container, without starting a process.

This works only for root, and only if the Docker engine runs on the local machine.
"""

from __future__ import annotations

import contextlib
import os
import socket
from pathlib import Path

from pgha.commands.docker_output import ContainerInfo
from pgha.messages.errors import Unreachable
from pgha.waiting import Deadline

CHUNK_BYTES = 65536


def connect_local_agent(container: ContainerInfo, socket_path: Path) -> LocalAgentSession | None:
    """Connect to the agent of a local container, or return None if that is not possible.

    socket_path: the path of the agent's socket inside the container.
    """
    process = Path(f"/proc/{container.pid}")
    found = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        # With a remote engine (DOCKER_HOST), the PID would belong to an unrelated local process.
        if container.id and container.id in (process / "cgroup").read_text():
            found.connect(f"{process}/root{socket_path}")
            return LocalAgentSession(container.name, found)
    except OSError:
        pass
    found.close()
    return None


def can_connect_directly() -> bool:
    return os.geteuid() == 0


class LocalAgentSession:
    """A Session with the agent of a local container, over its Unix socket."""

    def __init__(self, name: str, connection: socket.socket) -> None:
        self._name, self._connection = name, connection
        self._buffer = b""

    def ask(self, line: str, *, timeout_s: float) -> str:
        limit = Deadline(timeout_s)
        try:
            self._connection.settimeout(max(limit.left_s, 0.001))
            self._connection.sendall(line.encode() + b"\n")
            while b"\n" not in self._buffer:
                self._connection.settimeout(max(limit.left_s, 0.001))
                piece = self._connection.recv(CHUNK_BYTES)
                if not piece:
                    raise Unreachable(f"The pgha agent on {self._name} closed the connection.")
                self._buffer += piece
        except OSError as error:
            raise Unreachable(f"The pgha agent on {self._name} is unreachable: {error}.") from None
        answer, _, self._buffer = self._buffer.partition(b"\n")
        return answer.decode("utf-8", "replace")

    def close(self) -> None:
        with contextlib.suppress(OSError):
            self._connection.close()
