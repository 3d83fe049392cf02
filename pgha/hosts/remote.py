"""The Host implementation for a machine that is reached over SSH."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterator

from pgha.commands.base import Command
from pgha.hosts.credentials import Credentials
from pgha.hosts.docker_rights import (
    FORBIDDEN,
    READ_RIGHTS,
    SudoFallbackCommand,
    parse_rights,
    with_sudo_fallback,
)
from pgha.hosts.host import (
    ConnectionPool,
    Host,
    Observer,
    Result,
    Session,
    SshConnection,
    Stream,
    null_observer,
)
from pgha.hosts.locking import (
    HEARTBEAT_S,
    SILENCE_S,
    Note,
    lock_holder_command,
    locked_error,
    unusable_lock_file_error,
)
from pgha.hosts.processes import OnLine
from pgha.messages.errors import Failed, TimedOut, Unreachable
from pgha.protocol.topology import Rights
from pgha.time_scale import scaled
from pgha.waiting import Deadline

# Timeout for acquiring the cluster lock, or for learning that it is already held.
_LOCK_TIMEOUT_S = scaled(10.0)


class SshHost(Host):
    """A host that is reached over SSH, according to the user's SSH configuration."""

    def __init__(
        self,
        name: str,
        dial: Callable[[Deadline], SshConnection],
        observer: Observer = null_observer,
        credentials: Credentials | None = None,
        ssh_name: str = "",
        *,
        connect_timeout_s: float = 5.0,
        has_responded: Callable[[], bool] = bool,
    ) -> None:
        """Create the host without connecting to it.

        dial: opens a connection, or raises Unreachable.
        ssh_name: the host's name as given to `ssh`.
        has_responded: tells whether the server has responded to the latest call of `dial`.
        """
        self.name, self._ssh_name = name, ssh_name
        self.observer = observer
        self.pool = ConnectionPool(name, dial, connect_timeout_s)
        self.connect_timeout_s, self._has_responded = connect_timeout_s, has_responded
        self._rights: Rights | None = None
        self._credentials = credentials or Credentials()
        self._keepalive: _LockKeepalive | None = None

    @property
    def is_connected(self) -> bool:
        return self.pool.is_connected

    @property
    def is_logging_in(self) -> bool:
        return self.pool.is_connecting and self._has_responded()

    def connect(self) -> None:
        self.pool.connect()

    def rights(self, timeout_s: float) -> Rights:
        """Ask the host only once, because only a new login has other groups."""
        if self._rights is None:
            self._rights = parse_rights(self.answer(READ_RIGHTS, Deadline(timeout_s)).stdout)
        return self._rights

    def answer(self, command: Command, deadline: Deadline, on_line: OnLine | None = None) -> Result:
        """Run a command over a pooled connection, reconnecting once if the connection is dead."""
        wrapped = with_sudo_fallback(command, self._credentials.sudo)
        channel = self.pool.channel(deadline)
        try:
            result = channel.run(wrapped, deadline, on_line)
        except Unreachable as error:
            if not isinstance(wrapped, SudoFallbackCommand) or not wrapped.when_late:
                raise
            message = f"{error.message} {wrapped.when_late}"
            kind = TimedOut if isinstance(error, TimedOut) else Unreachable
            raise kind(message, next=error.next, details=error.details) from error
        if isinstance(wrapped, SudoFallbackCommand) and result.status == FORBIDDEN:
            self._credentials.refused.add(self.name)
        return result

    def stream(self, command: Command, deadline: Deadline) -> Stream:
        """Start a streamed command on a new channel.

        The program ends when the channel or the connection is closed.
        """
        wrapped = with_sudo_fallback(command, self._credentials.sudo)
        stream = self.pool.channel(deadline).stream(wrapped, deadline)
        if isinstance(wrapped, SudoFallbackCommand):
            stream.write(wrapped.password_line)
            if command.stdin is None:
                stream.eof()
        return stream

    @contextlib.contextmanager
    def lock(self, cluster: str, note: Note, *, check_owner: bool = True) -> Iterator[None]:
        """Hold the cluster lock through a remote process that exits if heartbeats stop."""
        self.connect()
        limit_s = max(_LOCK_TIMEOUT_S, self.connect_timeout_s)
        holder = self.pool.channel(Deadline(limit_s)).session(
            lock_holder_command(cluster, check_owner=check_owner)
        )
        hold = _LockKeepalive(holder)
        try:
            answer = holder.ask(note.to_json(), timeout_s=limit_s)
            if answer.startswith("held"):
                held_by = answer.removeprefix("held").strip()
                raise locked_error(cluster, self.name, held_by, note, self._ssh_name)
            if answer.startswith("barred"):
                raise unusable_lock_file_error(
                    cluster, answer.removeprefix("barred").strip(), self.name
                )
            if answer != "locked":
                raise Failed(f"Could not lock the cluster on {self.name}.", details=(answer,))
            self._keepalive = hold
            threading.Thread(target=hold.send_heartbeats, daemon=True).start()
            yield
        finally:
            self._keepalive = None
            hold.over.set()
            holder.close()

    @property
    def lock_lost(self) -> bool:
        """True if the remote process that holds the cluster lock has exited, or may have.

        It exits after SILENCE_S without a heartbeat, which happens if the connection dies or this
        process is suspended.
        """
        return self._keepalive is not None and self._keepalive.lost

    def close(self) -> None:
        self.pool.close()


class _LockKeepalive:
    """Keeps a remote lock alive; its holder process exits SILENCE_S after the last heartbeat.

    over: set when the lock is no longer needed.
    """

    def __init__(self, holder: Session) -> None:
        self.over = threading.Event()
        self._holder = holder
        # When the last acknowledged heartbeat was sent. The holder cannot have read it any earlier.
        self._acknowledged_at = _now()

    @property
    def lost(self) -> bool:
        """True if the holder process may have exited, so that another command may have the lock."""
        return self._left_s <= 0

    @property
    def _left_s(self) -> float:
        return self._acknowledged_at + SILENCE_S - _now()

    @property
    def _until_heartbeat_s(self) -> float:
        """The time until the next heartbeat is due.

        It counts from the last send, so a slow reply does not use up the holder's timeout.
        """
        return max(0.0, self._acknowledged_at + HEARTBEAT_S - _now())

    def send_heartbeats(self) -> None:
        """Send heartbeats to the lock holder until the lock is released or lost.

        Only a reply counts, because writing to a dead connection does not fail at first.
        """
        try:
            while not self.over.wait(self._until_heartbeat_s) and not self.lost:
                sent_at = _now()
                self._holder.ask("here", timeout_s=self._left_s)
                self._acknowledged_at = sent_at
        except Unreachable:
            self._acknowledged_at = float("-inf")


def _now() -> float:
    """Return a monotonic time in seconds that keeps advancing while the machine is suspended."""
    # CLOCK_BOOTTIME exists only on Linux.
    clock = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
    return time.clock_gettime(clock)
