"""Streams a program's output or a file to programs on several hosts in parallel.

The data is buffered in an unlinked temporary file until the last host has received it. So a slow
host does not delay the others, memory use stays small, and nothing is left on disk however the
process ends.
"""

from __future__ import annotations

import contextlib
import os
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import BinaryIO

from pgha.commands.base import Command
from pgha.hosts.host import Host, Stream, raise_for_status
from pgha.hosts.processes import POLL_INTERVAL_S
from pgha.messages.errors import Failed, PghaError, Unreachable
from pgha.time_scale import scaled
from pgha.waiting import at_once

# Timeout for starting a remote program, which may include opening an SSH connection.
_START_S = scaled(15.0)
# Timeout for terminating the programs on remote hosts.
_STOP_S = scaled(4.0)
_PIECE_BYTES = 256 * 1024
# The overall timeout of a transfer that keeps making progress.
_TOTAL_TIMEOUT_S = 86_400.0

# Reports progress, from any thread: the host's name, the bytes sent, and the total bytes (None if
# not known yet).
OnProgress = Callable[[str, int, int | None], None]


def ignore_progress(name: str, sent_bytes: int, total_bytes: int | None) -> None:
    """Ignore a progress report."""


# Called when a host is done, with the duration in seconds or with the host's error.
OnDone = Callable[[Host, float | PghaError], None]


@dataclass(frozen=True)
class StallTimeouts:
    """The timeouts for a transfer that makes no progress.

    moving_s: the timeout while data is being transferred.
    working_s: the timeout before the source's first byte and after a target's last byte, while
        Docker is preparing or processing the data.
    """

    moving_s: float
    working_s: float


def relay(
    source: tuple[Host, Command] | Path,
    targets: Mapping[Host, Command],
    timeouts: StallTimeouts,
    on_progress: OnProgress,
    on_done: OnDone,
) -> None:
    """Stream the output of `source` to every target, and report each result to `on_done`.

    If the source fails, its error is raised: no target has then received all the data, and
    `on_done` is not called for that error. Unfinished programs are terminated, also on an
    interrupt.
    """
    _Relay(source, targets, timeouts, on_done).run(on_progress)


class Spool:
    """A temporary file that one thread fills while others read it, or an existing complete file.

    error: the error that aborted the writing, if any.
    """

    def __init__(self, path: Path | None = None) -> None:
        # The file stays open until `close`, because the relay's threads share it.
        self._file: BinaryIO = path.open("rb") if path else _create_spool_file()
        self._changed = threading.Condition()
        self._size = path.stat().st_size if path else 0
        self._complete = path is not None
        self.error: PghaError | None = None

    @property
    def total(self) -> int | None:
        """The total size in bytes, or None while data is still being added."""
        return self._size if self._complete else None

    def add(self, data: bytes) -> None:
        """Append data and wake the readers.

        Raises Failed if the disk is full.
        """
        unwritten = memoryview(data)
        try:
            while unwritten:
                unwritten = unwritten[self._file.write(unwritten) :]
        except OSError as error:
            raise Failed(
                "Could not buffer the image in "
                f"{_spool_directory() or tempfile.gettempdir()} on this "
                f"machine: {error.strerror}. Set TMPDIR to use a different directory."
            ) from None
        with self._changed:
            self._size += len(data)
            self._changed.notify_all()

    def complete(self) -> None:
        """Mark the data as complete, so that readers see end of file."""
        with self._changed:
            self._complete = True
            self._changed.notify_all()

    def fail(self, error: PghaError) -> None:
        """Abort the transfer, so that every read raises `error` from now on."""
        with self._changed:
            self.error = self.error or error
            self._changed.notify_all()

    def read(self, offset: int) -> bytes:
        """Return the next chunk at `offset`, waiting for data if necessary; b"" at end of file."""
        with self._changed:
            self._changed.wait_for(lambda: self.error or self._complete or self._size > offset)
            if self.error is not None:
                raise self.error
        return os.pread(self._file.fileno(), _PIECE_BYTES, offset)

    def close(self) -> None:
        self._file.close()


def _create_spool_file() -> BinaryIO:
    return tempfile.TemporaryFile(dir=_spool_directory(), buffering=0)


def _spool_directory() -> str | None:
    """Return /var/tmp, or None (the default) if TMPDIR is set or /var/tmp is not writable.

    Many systems, including Debian 13, keep /tmp in memory, while /var/tmp is always on disk.
    """
    usable = "TMPDIR" not in os.environ and os.access("/var/tmp", os.W_OK | os.X_OK)
    return "/var/tmp" if usable else None


class _HostTransfer:
    """One host's side of the transfer, with the deadline of its current operation."""

    def __init__(self, host: Host, command: Command) -> None:
        self.host, self.command = host, command
        self.late: Unreachable | None = None
        self._stream: Stream | None = None
        self._awaited: tuple[float, str] | None = None

    def open(self) -> Stream:
        self._stream = self.host.open(self.command, timeout_s=_START_S)
        return self._stream

    @contextlib.contextmanager
    def time_limit(self, limit_s: float, activity: str) -> Iterator[None]:
        """Set a timeout for the host's operation in the `with` block.

        activity: the end of the error message "timed out after N s …".
        """
        self._awaited = (time.monotonic() + limit_s, f"timed out after {limit_s:g} s {activity}")
        try:
            yield
        except PghaError as error:
            raise self.late or error from None
        finally:
            self._awaited = None

    def look(self) -> None:
        """Abort the host's transfer if its deadline has passed, unblocking the waiting thread."""
        awaited = self._awaited
        if awaited is None or time.monotonic() < awaited[0]:
            return
        self._awaited = None
        self.late = Unreachable(f"{self.host.name} {awaited[1]}.")
        self.stop()
        # Only closing the connection unblocks a write that hangs inside Paramiko.
        self.host.close()

    def stop(self) -> None:
        if self._stream is not None:
            self._stream.close()


class _Relay:
    def __init__(
        self,
        source: tuple[Host, Command] | Path,
        targets: Mapping[Host, Command],
        timeouts: StallTimeouts,
        on_done: OnDone,
    ) -> None:
        self._timeouts, self._on_done = timeouts, on_done
        self._targets = [_HostTransfer(host, command) for host, command in targets.items()]
        self._source = None if isinstance(source, Path) else _HostTransfer(*source)
        self._spool = Spool(source if isinstance(source, Path) else None)
        self._feeding = set(self._targets)
        self._finished = threading.Event()

    def run(self, moved: OnProgress) -> None:
        source = self._source

        jobs = {leg: partial(self._write_target, leg, moved) for leg in self._targets}
        if source is not None:
            jobs[source] = partial(self._read_source, source)
        legs = list(jobs)
        threading.Thread(target=self._enforce_timeouts, args=(legs,), daemon=True).start()
        try:
            answers = at_once(jobs, timeout_s=_TOTAL_TIMEOUT_S, stop=lambda: self._abort_all(legs))
        finally:
            self._finished.set()
        self._spool.close()
        failed = answers.get(source) if source is not None else None
        if isinstance(failed, PghaError):
            raise failed

    def _read_source(self, source: _HostTransfer) -> None:
        """Copy the source program's output into the spool."""
        try:
            stream = source.open()
            stream.eof()
            limit_s = self._timeouts.working_s
            while True:
                with source.time_limit(limit_s, "without sending data"):
                    piece = stream.read()
                if not self._feeding:
                    return
                if not piece:
                    break
                self._spool.add(piece)
                limit_s = self._timeouts.moving_s
            with source.time_limit(self._timeouts.moving_s, "while finishing the transfer"):
                result = stream.end()
                raise_for_status(source.host.name, source.command, result)
        except PghaError as error:
            self._spool.fail(error)
            raise
        finally:
            source.stop()
        self._spool.complete()
        self._on_done(source.host, result.seconds)

    def _write_target(self, target: _HostTransfer, on_progress: OnProgress) -> None:
        """Copy the spool's data into a target program's standard input."""
        sent, name = 0, target.host.name
        try:
            stream = target.open()
            while piece := self._spool.read(sent):
                with target.time_limit(self._timeouts.moving_s, "without accepting data"):
                    stream.write(piece)
                sent += len(piece)
                on_progress(name, sent, self._spool.total)
            # Report again, because the total may have become known only after the last chunk.
            on_progress(name, sent, self._spool.total)
            with target.time_limit(self._timeouts.working_s, "without confirming the transfer"):
                result = stream.end()
                raise_for_status(name, target.command, result)
        except PghaError as error:
            if self._spool.error is None:
                self._on_done(target.host, error)
        else:
            self._on_done(target.host, result.seconds)
        finally:
            self._feeding.discard(target)
            target.stop()

    def _enforce_timeouts(self, transfers: list[_HostTransfer]) -> None:
        while not self._finished.wait(POLL_INTERVAL_S):
            for leg in transfers:
                leg.look()

    def _abort_all(self, transfers: list[_HostTransfer]) -> None:
        """Abort the transfer on all hosts after an interrupt."""
        self._spool.fail(Unreachable("The image transfer was interrupted."))
        at_once({leg: leg.stop for leg in transfers}, timeout_s=_STOP_S)
