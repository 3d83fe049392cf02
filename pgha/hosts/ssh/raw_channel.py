"""The interface of a Paramiko channel, and helpers to start and stop remote programs on one.

This module does not import Paramiko: `connect` opens the channel.
"""

from __future__ import annotations

import base64
import contextlib
import threading
from collections.abc import Callable
from typing import Protocol

from pgha.commands.base import Command
from pgha.time_scale import scaled
from pgha.waiting import Deadline, at_once

# Timeout for killing the remote program and closing the channel.
_CLOSE_TIMEOUT_S = scaled(3.0)


class _Transport(Protocol):
    def is_active(self) -> bool: ...


class RawChannel(Protocol):
    """The subset of `paramiko.Channel` that pgha uses."""

    closed: bool
    exit_status: int
    status_event: threading.Event

    @property
    def eof_received(self) -> int: ...
    def get_transport(self) -> _Transport: ...
    def settimeout(self, timeout: float | None) -> None: ...
    def fileno(self) -> int: ...
    def recv_ready(self) -> bool: ...
    def recv(self, nbytes: int) -> bytes: ...
    def recv_stderr_ready(self) -> bool: ...
    def recv_stderr(self, nbytes: int) -> bytes: ...
    def sendall(self, s: bytes) -> None: ...
    def shutdown_write(self) -> None: ...
    def close(self) -> None: ...


# Starts a command line in the remote user's shell; raises Unreachable.
StartCommand = Callable[[str, Deadline], None]
# Kills the remote process group that runs a command, using another channel.
KillProcessGroup = Callable[[int, Command], None]

# Every remote script prints this marker and its PID, then execs the program, so that it can be
# killed by PID. SSH has a request for signals (RFC 4254, "Signals"), but OpenSSH's server refuses
# it for root.
_PID_MARKER = "pgha-process:"


def wrap_for_any_shell(script: str) -> str:
    """Return a command line that makes any login shell exec `sh` and run the script.

    The server passes the line to the user's login shell, and shells differ: fish has no `$$` and
    collapses a double backslash in single quotes, and csh allows no newline in them. So the script
    is encoded as base64, and only characters that are literal in every shell are quoted.
    """
    # Pad the script with spaces to a multiple of three bytes, so that its base64 has no `=`.
    text = script.encode()
    text += b" " * (-len(text) % 3)
    coded = base64.b64encode(text).decode()
    return f"exec sh -c 'eval \"`echo {coded} | base64 -d || echo exit 127`\"'"


def close_with_timeout(action: Callable[[], None]) -> None:
    """Run an action that closes a connection or channel, waiting at most _CLOSE_TIMEOUT_S.

    An exception from a signal can arrive between Paramiko's acquiring a lock and its `try`. The
    lock is then never released, and closing the connection would block forever.
    """

    def suppressed() -> None:
        with contextlib.suppress(OSError, EOFError):
            action()

    at_once({"the end": suppressed}, timeout_s=_CLOSE_TIMEOUT_S)


class PidHeader:
    """Strips the PID line, and any output of shell startup files, from a program's stdout."""

    def __init__(self) -> None:
        self.pid: int | None = None
        self._buffer = b""

    def shell_command(self, command: Command, *, has_stdin: bool) -> str:
        """Return the line for the login shell that prints the PID and runs the command.

        has_stdin: whether pgha sends standard input to the command.

        If not, stdin is /dev/null and no EOF is sent. If a short command has already exited,
        Paramiko can send the EOF after its reply to the server's close, and OpenSSH then drops the
        whole connection ("ieof packet referred to nonexistent channel").
        """
        stdin = "" if has_stdin else " < /dev/null"
        return wrap_for_any_shell(f"echo {_PID_MARKER}$$; exec {command.quoted}{stdin}")

    @property
    def noise(self) -> str:
        """The output that arrived instead of the PID line."""
        return self._buffer.decode("utf-8", "replace")

    def strip(self, piece: bytes) -> bytes:
        """Return the part of a chunk that is the program's output; b"" until the PID is read."""
        if self.pid is not None:
            return piece
        self._buffer += piece
        _, mark, after = self._buffer.partition(_PID_MARKER.encode())
        number, newline, rest = after.partition(b"\n")
        if not mark or not newline:
            return b""
        self.pid = int(number)
        return rest
