"""The Host implementation for the local machine."""

from __future__ import annotations

import contextlib
import os
import subprocess
import tempfile
import threading
import time
from contextlib import AbstractContextManager

from pgha.commands.base import Command
from pgha.hosts.host import (
    EXIT_WAIT_S,
    NOT_FOUND,
    Host,
    Observer,
    Result,
    Stream,
    abbreviate_command,
    decode_output,
    early_exit_error,
    null_observer,
    timeout_error,
)
from pgha.hosts.locking import Note, hold_local_lock, read_local_note
from pgha.hosts.processes import (
    CHUNK_BYTES,
    OnLine,
    ProcessTimeout,
    run_locally,
    terminate_process_group,
)
from pgha.messages.errors import Unreachable
from pgha.messages.program_output import condensed
from pgha.settings.topology import LOCAL_HOST
from pgha.waiting import Deadline


class LocalHost(Host):
    """The local machine, on which commands run as subprocesses."""

    def __init__(self, observer: Observer = null_observer) -> None:
        self.name = LOCAL_HOST
        self.observer = observer

    def answer(self, command: Command, deadline: Deadline, on_line: OnLine | None = None) -> Result:
        """Run a command in its own process group, which is killed on a timeout or an interrupt."""
        try:
            ended = run_locally(command.words, command.stdin_bytes, deadline, on_line)
        except FileNotFoundError:
            ended = (NOT_FOUND, "", f"{command.words[0]}: not found")
        except ProcessTimeout as late:
            raise timeout_error(self.name, command, deadline, late.stderr) from None
        except OSError as error:
            raise Unreachable(
                f"Could not start `{abbreviate_command(command)}`: {error.strerror}."
            ) from None
        return Result(*ended, deadline.spent_s)

    def stream(self, command: Command, deadline: Deadline) -> Stream:
        """Start a streamed command; closing the stream terminates its whole process group."""
        return LocalStream(self.name, command)

    def lock(
        self, cluster: str, note: Note, *, check_owner: bool = True
    ) -> AbstractContextManager[None]:
        """Hold the cluster lock as an flock of this process."""
        return hold_local_lock(cluster, self.name, note, check_owner=check_owner)

    def lock_note(self, cluster: str, timeout_s: float) -> str:
        return read_local_note(cluster)

    def close(self) -> None:
        """Do nothing, because the local host has no connections."""


class LocalStream:
    """A Stream to a local program that runs in its own process group."""

    def __init__(self, name: str, command: Command) -> None:
        self._name, self._command = name, command
        self._begun = time.monotonic()
        # Send stderr to an unlinked temporary file. A pipe could fill up, because nothing reads it
        # while stdin is being written.
        self._stderr_file = tempfile.TemporaryFile()  # noqa: SIM115
        self._lock = threading.Lock()
        # Start the program through a shell, so that a missing one exits with 127 as it does over
        # SSH.
        self._process = subprocess.Popen(
            ("sh", "-c", 'exec "$@"', "sh", *command.words),
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._stderr_file,
            start_new_session=True,
        )
        if command.stdin is None:
            self.eof()

    def read(self) -> bytes:
        assert self._process.stdout is not None
        return os.read(self._process.stdout.fileno(), CHUNK_BYTES)

    def write(self, data: bytes) -> None:
        assert self._process.stdin is not None
        unsent = memoryview(data)
        try:
            while unsent:
                unsent = unsent[os.write(self._process.stdin.fileno(), unsent) :]
        except OSError:
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._process.wait(EXIT_WAIT_S)
            raise early_exit_error(self._name, self._command, self._build_result(b"")) from None

    def eof(self) -> None:
        assert self._process.stdin is not None
        self._process.stdin.close()

    def end(self) -> Result:
        assert self._process.stdout is not None
        self.eof()
        said = b""
        while piece := self.read():
            said = condensed(said + piece)
        self._process.wait()
        self._process.stdout.close()
        return self._build_result(said)

    def close(self) -> None:
        with self._lock:
            if self._process.poll() is None:
                terminate_process_group(self._process)

    def _build_result(self, stdout: bytes) -> Result:
        self._stderr_file.seek(0)
        complaints = decode_output(condensed(self._stderr_file.read()))
        status = self._process.poll()
        seconds = time.monotonic() - self._begun
        return Result(-1 if status is None else status, decode_output(stdout), complaints, seconds)
