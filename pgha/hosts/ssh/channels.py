"""Runs a command, a line-based session or a byte stream over one SSH channel.

The underlying channel is Paramiko's and is opened in `connect`. This module does not import
Paramiko.
"""

from __future__ import annotations

import contextlib
import select
import threading
import time

from pgha.commands.base import Command
from pgha.hosts.host import (
    EXIT_WAIT_S,
    Result,
    Session,
    Stream,
    abbreviate_command,
    decode_output,
    early_exit_error,
    timeout_error,
)
from pgha.hosts.processes import CHUNK_BYTES, LINGER_S, POLL_INTERVAL_S, OnLine, OutputCollector
from pgha.hosts.ssh.raw_channel import (
    KillProcessGroup,
    PidHeader,
    RawChannel,
    StartCommand,
    close_with_timeout,
)
from pgha.messages.errors import Unreachable
from pgha.messages.program_output import condensed, error_lines
from pgha.time_scale import scaled
from pgha.waiting import Deadline

_PIECE_BYTES = 256 * 1024
# How long a session's program may take to exit after its input is closed.
_EXIT_GRACE_S = scaled(1.0)
# How long the PID of a program that is to be killed may take to arrive. A shell that prints it
# only after the channel is closed ends with SIGPIPE, and never starts the program.
_PID_WAIT_S = scaled(1.5)


def _await_pid(channel: RawChannel, head: PidHeader, reading: threading.Lock) -> None:
    """Wait for the PID line of a program that was just started, and discard other output.

    reading: held by any thread that reads the channel, which then finds the PID itself.
    """
    limit = Deadline(_PID_WAIT_S)
    while head.pid is None and not limit.passed:
        if reading.acquire(blocking=False):
            try:
                if channel.recv_ready():
                    head.strip(channel.recv(CHUNK_BYTES))
                    continue
            finally:
                reading.release()
        if channel.status_event.wait(0.005):
            return


class SshChannel:
    """An SSH channel, which runs a single command.

    start_s: the timeout for starting a session's program.
    """

    def __init__(
        self,
        name: str,
        channel: RawChannel,
        start: StartCommand,
        kill: KillProcessGroup,
        start_s: float,
    ) -> None:
        self._name, self._start_s = name, start_s
        self._channel = channel
        self._start = start
        self._kill = kill
        self._head = PidHeader()

    def run(self, command: Command, deadline: Deadline, on_line: OnLine | None) -> Result:
        """Run a command; at the deadline its process group gets SIGTERM, then SIGKILL.

        If the connection is lost as well, the command keeps running until it writes to a closed
        pipe.
        """
        begun = time.monotonic()
        stdout, stderr = OutputCollector(on_line), OutputCollector(on_line)
        try:
            stdin = command.stdin_bytes
            self._start(self._head.shell_command(command, has_stdin=bool(stdin)), deadline)
            if stdin:
                self._send_stdin(stdin, deadline)
            whole = self._read_until_exit(stdout, stderr, deadline)
            if not whole or not self._channel.status_event.is_set():
                raise timeout_error(self._name, command, deadline, stderr.end())
            if self._channel.exit_status < 0 and not self._channel.get_transport().is_active():
                raise self._connection_lost_error(command)
        except BaseException:
            close_with_timeout(lambda: self._kill_and_close(command, deadline))
            raise
        self._channel.close()
        status = self._channel.exit_status
        if self._head.pid is None:
            raise self._not_run_error(command, stderr.end())
        return Result(status, stdout.end(), stderr.end(), time.monotonic() - begun)

    def session(self, words: tuple[str, ...]) -> Session:
        command = Command(words)
        self._start(self._head.shell_command(command, has_stdin=True), Deadline(self._start_s))
        return LineSession(self._name, command, self._channel, self._head)

    def stream(self, command: Command, deadline: Deadline) -> Stream:
        has_stdin = command.stdin is not None or bool(command.stdin_bytes)
        self._start(self._head.shell_command(command, has_stdin=has_stdin), deadline)
        return SshStream(
            self._name, command, self._channel, self._head, self._kill, has_stdin=has_stdin
        )

    def close(self) -> None:
        self._channel.close()

    def _send_stdin(self, stdin: bytes, deadline: Deadline) -> None:
        """Send standard input from a separate thread, as the command may write before it reads."""
        self._channel.settimeout(max(deadline.left_s, POLL_INTERVAL_S))

        def send() -> None:
            # It is not an error if the command closes its input without reading all of it.
            with contextlib.suppress(OSError, EOFError):
                # Send in chunks, because Paramiko copies the remaining data for each 32 kB packet.
                for begin in range(0, len(stdin), _PIECE_BYTES):
                    self._channel.sendall(stdin[begin : begin + _PIECE_BYTES])
                self._channel.shutdown_write()

        threading.Thread(target=send, daemon=True).start()

    def _read_until_exit(
        self, stdout: OutputCollector, stderr: OutputCollector, deadline: Deadline
    ) -> bool:
        """Read both outputs until they close, or until LINGER_S after the command exits.

        Return False if the deadline passes first. The extra wait is needed because a busy host may
        send the exit code before the output.
        """
        channel = self._channel
        arrival = select.poll()
        arrival.register(channel.fileno(), select.POLLIN)
        ended_at: float | None = None
        whole = True
        while not channel.eof_received and not channel.closed:
            if deadline.passed:
                whole = False
                break
            arrival.poll(min(POLL_INTERVAL_S, deadline.left_s) * 1000)
            self._read_available(stdout, stderr)
            if channel.status_event.is_set() and self._head.pid is not None:
                ended_at = ended_at or time.monotonic()
                if time.monotonic() - ended_at > LINGER_S:
                    break
        channel.status_event.wait(deadline.left_s)
        self._read_available(stdout, stderr)
        return whole

    def _read_available(self, stdout: OutputCollector, stderr: OutputCollector) -> None:
        while self._channel.recv_ready():
            stdout.append(self._head.strip(self._channel.recv(CHUNK_BYTES)))
        while self._channel.recv_stderr_ready():
            stderr.append(self._channel.recv_stderr(CHUNK_BYTES))

    def _connection_lost_error(self, command: Command) -> Unreachable:
        return Unreachable(
            f"The connection to {self._name} was lost while running "
            f"`{abbreviate_command(command)}`. The "
            "command may or may not have completed."
        )

    def _not_run_error(self, command: Command, stderr: str) -> Unreachable:
        """Return the error for a login shell that did not run the command.

        The account may have no shell (nologin(8)), or the server may force another command.
        """
        return Unreachable(
            f"Logged in to {self._name}, but the login shell did not run "
            f"`{abbreviate_command(command)}`.",
            details=error_lines(f"{self._head.noise}\n{stderr}"),
        )

    def _kill_and_close(self, command: Command, deadline: Deadline) -> None:
        """Kill the remote command if the server is still reachable, and close the channel."""
        try:
            if not deadline.passed:
                _await_pid(self._channel, self._head, threading.Lock())
            if self._head.pid is not None and not self._channel.status_event.is_set():
                self._kill(self._head.pid, command)
        finally:
            self._channel.close()


class LineSession:
    """A Session with a remote program over one SSH channel."""

    def __init__(self, name: str, command: Command, channel: RawChannel, head: PidHeader) -> None:
        self._name = name
        self._command = command
        self._channel = channel
        self._head = head
        self._buffer = b""
        self._stderr = b""
        self._lock = threading.Lock()

    def ask(self, line: str, *, timeout_s: float) -> str:
        deadline = Deadline(timeout_s)
        with self._lock:
            self._send(line, deadline)
            while b"\n" not in self._buffer:
                self._buffer += self._receive(deadline)
                if self._buffer.isspace():  # The program reports progress.
                    deadline = Deadline(timeout_s)
            answer, _, self._buffer = self._buffer.partition(b"\n")
            return answer.decode("utf-8", "replace")

    def close(self) -> None:
        """Close the program's input and wait briefly for it to exit and release its resources."""

        def close_gracefully() -> None:
            with contextlib.suppress(OSError, EOFError):
                self._channel.shutdown_write()
                self._channel.status_event.wait(_EXIT_GRACE_S)
            self._channel.close()

        close_with_timeout(close_gracefully)

    def _send(self, line: str, deadline: Deadline) -> None:
        try:
            self._channel.settimeout(max(deadline.left_s, POLL_INTERVAL_S))
            self._channel.sendall(line.encode() + b"\n")
        except OSError, EOFError:
            raise self._closed_error() from None

    def _receive(self, deadline: Deadline) -> bytes:
        self._channel.settimeout(max(deadline.left_s, 0.001))
        try:
            piece = self._channel.recv(CHUNK_BYTES)
        except TimeoutError:
            said = self._drain_stderr()
            self._channel.close()
            raise timeout_error(self._name, self._command, deadline, said) from None
        # Unread stderr would fill the channel's window and block the program.
        self._drain_stderr()
        if not piece:
            raise self._closed_error()
        return self._head.strip(piece)

    def _drain_stderr(self) -> str:
        while self._channel.recv_stderr_ready():
            self._stderr = condensed(self._stderr + self._channel.recv_stderr(CHUNK_BYTES))
        return self._stderr.decode("utf-8", "replace")

    def _closed_error(self) -> Unreachable:
        return Unreachable(
            f"On {self._name}, `{abbreviate_command(self._command)}` exited or the "
            "connection was lost.",
            details=error_lines(self._drain_stderr()),
        )


class SshStream:
    """A Stream to a remote program over one SSH channel."""

    def __init__(
        self,
        name: str,
        command: Command,
        channel: RawChannel,
        head: PidHeader,
        kill: KillProcessGroup,
        *,
        has_stdin: bool,
    ) -> None:
        self._has_stdin = has_stdin
        self._name, self._command = name, command
        self._channel, self._head, self._kill = channel, head, kill
        self._stdout = self._stderr = b""
        self._begun = time.monotonic()
        self._reading = threading.Lock()
        channel.settimeout(None)
        self._stderr_reader = threading.Thread(target=self._collect_stderr, daemon=True)
        self._stderr_reader.start()

    def read(self) -> bytes:
        while True:
            with self._reading:
                piece = self._channel.recv(CHUNK_BYTES)
                output = self._head.strip(piece)
            if output or not piece:
                return output

    def write(self, data: bytes) -> None:
        try:
            self._channel.sendall(data)
        except OSError, EOFError:
            self._channel.status_event.wait(EXIT_WAIT_S)
            raise early_exit_error(self._name, self._command, self._build_result()) from None

    def eof(self) -> None:
        if self._has_stdin:
            self._has_stdin = False
            with contextlib.suppress(OSError, EOFError):
                self._channel.shutdown_write()

    def end(self) -> Result:
        self.eof()
        while piece := self.read():
            self._stdout = condensed(self._stdout + piece)
        self._channel.status_event.wait()
        result = self._build_result()
        self._channel.close()
        return result

    def close(self) -> None:
        close_with_timeout(self._kill_and_close)

    def _kill_and_close(self) -> None:
        channel = self._channel
        try:
            _await_pid(channel, self._head, self._reading)
            if self._head.pid is not None and not channel.status_event.is_set():
                self._kill(self._head.pid, self._command)
        finally:
            channel.close()

    def _build_result(self) -> Result:
        self._stderr_reader.join(EXIT_WAIT_S)
        status = self._channel.exit_status
        if status < 0 and not self._channel.get_transport().is_active():
            raise Unreachable(
                f"The connection to {self._name} was lost while running "
                f"`{abbreviate_command(self._command)}`."
            )
        said, complaints = decode_output(self._stdout), decode_output(self._stderr)
        return Result(status, said, complaints, time.monotonic() - self._begun)

    def _collect_stderr(self) -> None:
        """Read stderr to its end. Unread, it would fill the channel and block the program."""
        # Paramiko replies to what it reads, which fails once the connection is lost.
        with contextlib.suppress(OSError, EOFError):
            while said := self._channel.recv_stderr(CHUNK_BYTES):
                self._stderr = condensed(self._stderr + said)
