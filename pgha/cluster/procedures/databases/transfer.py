"""Helpers for `db.dump` and `db.load`: streaming with progress reports, and cleanup on failure."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

from pgha.cluster.context import Context
from pgha.commands.base import Command
from pgha.hosts.host import Host, Stream
from pgha.limits import DOCKER_S, HOST_CHECK_INTERVAL_S
from pgha.messages.errors import PghaError, Unreachable
from pgha.operations.execute import Listener
from pgha.operations.plan import Step


class ProgressMeter:
    """Reports the number of transferred bytes to a listener.

    total_bytes: the expected size; None if it is unknown.
    """

    def __init__(self, listener: Listener, name: str, total_bytes: int | None) -> None:
        self._listener, self._name, self._total_bytes = listener, name, total_bytes
        self._begun = time.monotonic()
        self.size_bytes = 0

    @property
    def seconds(self) -> float:
        return time.monotonic() - self._begun

    def add(self, piece: bytes) -> None:
        self.reach(self.size_bytes + len(piece), self._total_bytes)

    def reach(self, size_bytes: int, total_bytes: int | None) -> None:
        self.size_bytes, self._total_bytes = size_bytes, total_bytes
        self._listener.moved(self._name, self.size_bytes, self._total_bytes)

    def end(self) -> None:
        """Report the transfer as complete, which removes the progress bar."""
        self._listener.moved(self._name, self.size_bytes, self.size_bytes)


@contextmanager
def open_step_stream(context: Context, step: Step) -> Iterator[Stream]:
    """Start a step's command and yield its stream, which is closed if the host stops responding."""
    host, over = context.access.reach.host(step.node), threading.Event()
    (command,) = step.commands()
    stream = host.open(command, timeout_s=DOCKER_S)
    threading.Thread(
        target=_close_stream_if_host_dies, args=(host, stream, over), daemon=True
    ).start()
    try:
        yield stream
    finally:
        over.set()
        stream.close()


def _close_stream_if_host_dies(host: Host, stream: Stream, over: threading.Event) -> None:
    while not over.wait(HOST_CHECK_INTERVAL_S):
        try:
            host.run(Command(("true",)), timeout_s=DOCKER_S, check=False)
        except Unreachable:
            if not over.is_set():
                # This makes readers and writers fail. A blocked write ends only when the connection
                # closes.
                stream.close()
                host.close()
            return


@contextmanager
def cleanup_on_error(
    context: Context, node: str, command: Command, leftover_note: str
) -> Iterator[None]:
    """Run a cleanup command on the node's host if the block fails or is interrupted.

    leftover_note: added to the error if the cleanup fails too.
    """
    try:
        yield
    except BaseException as error:
        try:
            context.access.reach.host(node).run(command, timeout_s=DOCKER_S)
        except PghaError:
            if isinstance(error, PghaError):
                error.details = (*error.details, leftover_note)
        raise
