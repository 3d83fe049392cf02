"""The abstract interface of a host and its connections, independent of SSH and Fabric."""

from __future__ import annotations

import os
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Protocol

from pgha.commands.base import Command
from pgha.hosts.connecting import Attempt
from pgha.hosts.locking import Note, note_reader_command
from pgha.hosts.processes import OnLine
from pgha.messages.errors import CommandFailed, TimedOut, Unreachable
from pgha.messages.program_output import error_lines
from pgha.protocol.topology import Rights
from pgha.time_scale import scaled
from pgha.waiting import Deadline, IdleDeadline, waiting_for

# How much of a command line an error shows. Some command lines contain a long format string.
_SHOWN_CHARACTERS = 160

# The shell's exit code for "command not found" (POSIX, "Exit Status for Commands").
NOT_FOUND = 127


# How long to wait for the exit code of a program that stopped reading its input. Such a program has
# exited or is about to.
EXIT_WAIT_S = scaled(2.0)

_CONNECT_TIMEOUT_S = 5.0
# An open connection is replaced if it does not respond within this share of the timeout for
# connecting, which takes several round trips instead of one.
_REUSE_SHARE = 0.4


@dataclass(frozen=True)
class Result:
    """The exit code and output of a finished command.

    status: the exit code, as a shell reports it; negative if a signal killed the command.
    stdout: the command's standard output.
    stderr: the command's standard error.
    seconds: how long the command took.
    """

    status: int
    stdout: str
    stderr: str
    seconds: float


# Called with the host's or container's name before each command (with None) and after it (with the
# Result). An observer may print `Command.shown`, which masks secrets.
Observer = Callable[[str, Command, Result | None], None]


def null_observer(place: str, command: Command, result: Result | None) -> None:
    """Do nothing; this is the default Observer."""


class Channel(Protocol):
    """An SSH channel, which runs a single command or communicates with a single program."""

    def run(self, command: Command, deadline: Deadline, on_line: OnLine | None) -> Result:
        """Run a command and wait for it to finish.

        Raises Unreachable, in which case it is unknown whether the command ran.
        """

    def session(self, words: tuple[str, ...]) -> Session:
        """Start a long-running program that answers requests line by line."""

    def stream(self, command: Command, deadline: Deadline) -> Stream:
        """Start a program whose input and output are streamed as bytes.

        Raises Unreachable.
        """

    def close(self) -> None:
        """Close the channel."""


class Session(Protocol):
    """A long-running program that answers each request line with one reply line."""

    def ask(self, line: str, *, timeout_s: float) -> str:
        """Send a line and return the reply line.

        After this raises Unreachable, the session is unusable.
        """

    def close(self) -> None:
        """Close the program's standard input and the channel."""


class Stream(Protocol):
    """A running program whose stdin and stdout are streamed as bytes; its stderr is collected.

    Every call may block indefinitely. The caller must enforce a timeout by calling `close` from
    another thread, as `pgha.hosts.relay` does. Blocked calls then raise Unreachable or see end of
    file.
    """

    def read(self) -> bytes:
        """Return the next chunk of the program's standard output, or b"" at end of file."""

    def write(self, data: bytes) -> None:
        """Write all of `data` to the program's standard input.

        Raises Unreachable, with the program's output, if it has exited.
        """

    def eof(self) -> None:
        """Close the program's standard input, unless it is already closed."""

    def end(self) -> Result:
        """Close the program's standard input and wait for it to exit.

        Raises Unreachable.
        """

    def close(self) -> None:
        """Terminate the program if it is still running."""


class SshConnection(Protocol):
    """An open SSH connection."""

    def channel(self, deadline: Deadline) -> Channel:
        """Open a new channel.

        Raises ConnectionLost or ConnectionFull.
        """

    def tunnel(self, port: int, deadline: Deadline) -> object:
        """Return a socket forwarded to a port on the server's loopback address.

        Raises ConnectionLost or Unreachable.
        """

    def close(self) -> None:
        """Close the connection and all its channels."""


class ConnectionLost(Unreachable):
    """An SSH connection became unusable before the command was run; a new connection may work."""


class ConnectionStalled(ConnectionLost, TimedOut):
    """An SSH server did not open a channel in time. Its host may be busy rather than lost."""


class ConnectionFull(Unreachable):
    """An SSH connection has reached its session limit (sshd_config(5), MaxSessions).

    No command was run. The limit is per connection, so another connection may work.
    """


class ConnectionPool:
    """SSH connections to one server, opened on first use and when all others are dead or full.

    connect_timeout_s: the limit for opening a connection, however long its user can wait.
    """

    def __init__(
        self,
        name: str,
        connect: Callable[[Deadline], SshConnection],
        connect_timeout_s: float = _CONNECT_TIMEOUT_S,
    ) -> None:
        self._name = name
        self._connect = connect
        self._connect_timeout_s = connect_timeout_s
        self._connections: list[SshConnection] = []
        self._abandoned: list[SshConnection] = []
        self._attempt: Attempt | None = None
        self._is_retry = False
        self._lock = threading.Lock()  # One action at a time.
        self._changing = threading.Lock()  # For `_attempt`, and for adding or closing connections.

    @property
    def is_connected(self) -> bool:
        return bool(self._connections)

    @property
    def is_connecting(self) -> bool:
        """True if a connection is being opened, and the attempt before it did not fail."""
        return self._attempt is not None and self._attempt.is_running and not self._is_retry

    def attempt(self, *, additional: bool = False) -> Attempt | None:
        """Begin to open a connection, unless that is under way, and return the attempt.

        additional: do so even if a connection is open. Otherwise None is returned in that case.
        """
        with self._changing:
            if self._attempt is None or not self._attempt.is_running:
                if self._connections and not additional:
                    return None
                self._is_retry = self._attempt is not None and self._attempt.error is not None
                self._attempt = Attempt(self._name, self._add_connection)
            return self._attempt

    def _add_connection(self, attempt: Attempt) -> None:
        wire = self._connect(Deadline(self._connect_timeout_s))
        with self._changing:
            if attempt is self._attempt:
                self._connections.append(wire)
                return
        wire.close()
        raise Unreachable(f"The connection to {self._name} was closed.")

    def use[T](self, deadline: Deadline, action: Callable[[SshConnection, Deadline], T]) -> T:
        """Run a short action on a usable connection, opening one if necessary.

        Raises Unreachable, or whatever the action raises.
        """
        earlier = self._attempt
        if not self._lock.acquire(timeout=deadline.left_s):
            raise TimedOut(f"Timed out after {deadline} waiting for {self._name}.")
        try:
            tried = tuple(self._connections)
            for wire in tried:
                try:
                    # Allow a hanging server only half of the time, leaving the rest for a new
                    # connection.
                    most_s = self._connect_timeout_s * _REUSE_SHARE
                    return action(wire, deadline.share(0.5, most_s=most_s))
                except ConnectionFull:
                    continue
                except ConnectionLost:
                    # The connection may be slow rather than dead. Leave it open so that its running
                    # commands, including the lock holder, can finish.
                    self._discard(wire)
                    self._abandoned.append(wire)
            wire = self._await_connection(tried, earlier, deadline)
            try:
                return action(wire, deadline)
            except ConnectionFull:
                # A new connection got no session either, so more connections would not help.
                self._discard(wire)
                wire.close()
                raise
        finally:
            self._lock.release()

    def _discard(self, wire: SshConnection) -> None:
        with self._changing:
            self._connections = [each for each in self._connections if each is not wire]

    def _await_connection(
        self, tried: Collection[object], earlier: Attempt | None, deadline: Deadline
    ) -> SshConnection:
        """Return a connection that was not tried yet. Raises Unreachable.

        earlier: the attempt that began before the caller asked. Its failure may be out of date. A
            later one fails all that waited for it, because a server counts each rejected login.
        """
        while not (new := [each for each in self._connections if each not in tried]):
            if (latest := self._attempt) and latest is not earlier and latest.error:
                raise latest.error
            attempt = self.attempt(additional=True)
            assert attempt is not None
            if not attempt.wait(deadline):
                message = f"Timed out after {deadline} waiting for {self._name} to accept the"
                raise TimedOut(f"{message} SSH connection.")
            if attempt.error and attempt is not earlier:
                raise attempt.error
        return new[0]

    def connect(self) -> None:
        """Wait until a connection is open, or the attempt has failed. Raises Unreachable.

        An attempt that has only just timed out is not repeated, which would double the wait.
        """
        attempt = self._attempt
        if self._connections or not (attempt and attempt.has_just_timed_out):
            attempt = self.attempt()
        if attempt and attempt.wait() and attempt.error:
            raise attempt.error

    def channel(self, deadline: Deadline) -> Channel:
        """Open a new channel.

        If this raises Unreachable, no command was run.
        """
        return self.use(deadline, lambda wire, limit: wire.channel(limit))

    def close(self) -> None:
        """Close all connections, including the abandoned ones and one that is being opened."""
        with self._changing:
            wires = [*self._abandoned, *self._connections]
            self._abandoned, self._connections, self._attempt = [], [], None
        for wire in wires:
            wire.close()


class Host(ABC):
    """A machine with a Docker engine.

    Instances are thread-safe.

    connect_timeout_s: the limit for each part of connecting; 0 if the host needs no connection.
    """

    name: str
    observer: Observer
    connect_timeout_s = 0.0

    @property
    def is_connected(self) -> bool:
        """True if a command needs no login first."""
        return True

    @property
    def is_logging_in(self) -> bool:
        """True if the host's SSH server has responded, and the login is still under way."""
        return False

    def connect(self) -> None:
        """Wait until the host is connected, for as long as SSH_CONNECT_TIMEOUT allows.

        Every other method connects too, but waits only for its own timeout. Raises Unreachable.
        """
        return

    def rights(self, timeout_s: float) -> Rights:
        """Return what the login user may do without sudo. Raises Unreachable."""
        return Rights.ROOT if os.geteuid() == 0 else Rights.DOCKER

    def run(
        self,
        command: Command,
        *,
        timeout_s: float | IdleDeadline,
        check: bool = True,
        on_line: OnLine | None = None,
    ) -> Result:
        """Run a command as the host's login user and wait for it to finish.

        `command.user` is ignored; it applies only to containers.

        timeout_s: the time after which the command is terminated, or a Patience, which each line of
            output resets.
        on_line: called with each line of stdout and stderr as it arrives.

        Raises Unreachable on a timeout, and CommandFailed on a non-zero exit code unless `check` is
        false. A missing program exits with 127.
        """
        self.observer(self.name, command, None)
        with waiting_for(f"{self.name} to run `{abbreviate_command(command)}`"):
            if isinstance(timeout_s, IdleDeadline):
                result = self.answer(command, timeout_s, timeout_s.extend_on_output(on_line))
            else:
                result = self.answer(command, Deadline(timeout_s), on_line)
        self.observer(self.name, command, result)
        if check:
            raise_for_status(self.name, command, result)
        return result

    @abstractmethod
    def answer(self, command: Command, deadline: Deadline, on_line: OnLine | None = None) -> Result:
        """Run a command like `run`, but skip the observer and the exit code check."""

    def open(self, command: Command, *, timeout_s: float) -> Stream:
        """Start a command whose input and output are streamed as bytes.

        A command that will be written to must have `stdin` set. The value may be empty and is not
        sent. Any other command reads end of file.

        timeout_s: the timeout for starting the command only.

        Raises Unreachable. A missing program exits immediately with 127.
        """
        self.observer(self.name, command, None)
        return self.stream(command, Deadline(max(timeout_s, self.connect_timeout_s)))

    @abstractmethod
    def stream(self, command: Command, deadline: Deadline) -> Stream:
        """Start a streamed command like `open`, but without notifying the observer."""

    @abstractmethod
    def lock(
        self, cluster: str, note: Note, *, check_owner: bool = True
    ) -> AbstractContextManager[None]:
        """Hold the cluster lock on this host for the duration of the `with` block.

        note: a description of the holder, which other operators see while the lock is held.
        check_owner: whether to reject a lock file that does not belong to an operator.

        Raises Locked immediately if another process holds the lock, and UnusableLockFile if the
        lock file is unusable or rejected.
        """

    def lock_note(self, cluster: str, timeout_s: float) -> str:
        """Return the note of the cluster lock's holder on this host, or "" if it is free."""
        return self.run(
            Command(note_reader_command(cluster)), timeout_s=timeout_s, check=False
        ).stdout

    @property
    def lock_lost(self) -> bool:
        """True if this process may have lost the cluster lock that it acquired on this host."""
        return False

    @abstractmethod
    def close(self) -> None:
        """Close any open connections.

        They are reopened on the next use.
        """


def raise_for_status(target: str, command: Command, result: Result) -> None:
    """Raise CommandFailed unless the command exited with code 0."""
    if result.status == 0:
        return
    how = f"exited with code {result.status}" if result.status > 0 else "was killed"
    if result.status == NOT_FOUND:
        how = "failed: command not found"
    raise CommandFailed(
        f"On {target}, `{abbreviate_command(command)}` {how}.",
        status=result.status,
        stderr=result.stderr,
        details=error_lines(result.stderr or result.stdout),
    )


def timeout_error(target: str, command: Command, deadline: Deadline, output: str) -> TimedOut:
    """Return the error for a command that was terminated at its deadline."""
    return TimedOut(
        f"On {target}, `{abbreviate_command(command)}` {deadline.timeout_message}.",
        details=error_lines(output),
    )


def abbreviate_command(command: Command) -> str:
    """Return the command line, truncated for use in an error message."""
    shown = command.shown
    return shown if len(shown) <= _SHOWN_CHARACTERS else shown[: _SHOWN_CHARACTERS - 1] + "…"


def decode_output(data: bytes) -> str:
    return data.decode("utf-8", "replace")


def early_exit_error(name: str, command: Command, result: Result) -> Unreachable:
    """Return the error for a program that exited before reading all its input.

    Raises CommandFailed instead if its exit code is non-zero.
    """
    raise_for_status(name, command, result)
    return Unreachable(
        f"On {name}, `{abbreviate_command(command)}` exited before reading all its input."
    )


Wire = SshConnection  # Its name in earlier releases.


LostWire = ConnectionLost  # Its name in earlier releases.


Kept = ConnectionPool  # Its name in earlier releases.
