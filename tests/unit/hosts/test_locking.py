"""Tests the cluster lock: the local lock file, and a remote holder that stops responding."""

from __future__ import annotations

import errno
import fcntl
import os
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from pgha.commands.base import Command
from pgha.hosts import locking
from pgha.hosts import remote as ssh_host
from pgha.hosts.host import Channel, Result, Session, Stream
from pgha.hosts.locking import hold_local_lock, note_now
from pgha.hosts.processes import OnLine
from pgha.hosts.remote import SshHost
from pgha.messages.errors import Failed, Unreachable
from pgha.waiting import Deadline, wait_until

SILENCE_S = 3.0


# The local lock file


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Redirect every cluster's lock file to a temporary path."""
    path = tmp_path / "pgha.lock"
    monkeypatch.setattr(locking, "lock_file_path", lambda cluster: str(path))
    return path


def acquire_and_release() -> None:
    with hold_local_lock("site", "node-0", note_now("me")):
        pass


def test_directory_at_the_lock_path_fails_with_the_path_and_a_hint(file: Path) -> None:
    file.mkdir()
    with pytest.raises(Failed, match=f"{file} cannot be opened: Is a directory.") as failure:
        acquire_and_release()
    assert failure.value.next == f"ls -ld {file.parent} {file}"


def test_symbolic_link_at_the_lock_path_is_not_followed(file: Path) -> None:
    file.symlink_to(file.parent / "elsewhere")
    with pytest.raises(Failed, match=f"{file} cannot be opened: "):
        acquire_and_release()
    assert not (file.parent / "elsewhere").exists()


def test_locking_fails_if_the_file_is_replaced_between_open_and_flock(
    file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The next command would lock the new file, so both would run at once."""
    really = fcntl.flock

    def replaced(descriptor: int, how: int) -> None:
        file.unlink()
        file.touch()
        really(descriptor, how)

    monkeypatch.setattr(fcntl, "flock", replaced)
    with pytest.raises(Failed, match="was replaced concurrently"):
        acquire_and_release()


def make_open_fail(monkeypatch: pytest.MonkeyPatch, number: int, flags: int) -> None:
    """Make `os.open` fail with errno `number` whenever one of `flags` is used."""
    really = os.open

    def refused(path: str, given: int, mode: int = 0o777) -> int:
        if given & flags:
            raise OSError(number, os.strerror(number), path)
        return really(path, given, mode)

    monkeypatch.setattr(os, "open", refused)


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EROFS, errno.EACCES])
def test_lock_file_that_cannot_be_created_fails_with_the_reason(
    file: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    make_open_fail(monkeypatch, number, os.O_CREAT)
    with pytest.raises(Failed, match=f"{file} cannot be opened: {os.strerror(number)}."):
        acquire_and_release()


def test_existing_lock_file_on_a_read_only_disk_can_be_locked(
    file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file.touch()
    make_open_fail(monkeypatch, errno.EROFS, os.O_RDWR)
    acquire_and_release()


# The remote lock holder


class FakeLockHolder:
    """A fake session with the remote process that holds the lock.

    silent: set to make it accept heartbeats without replying.
    ended: set to make it behave as if it had exited.
    """

    def __init__(self) -> None:
        self.silent, self.ended = threading.Event(), threading.Event()

    def ask(self, line: str, *, timeout_s: float) -> str:
        if line != "here":
            return "locked"
        if self.silent.is_set() and not self.ended.wait(timeout_s):
            raise Unreachable("It did not answer.")
        if self.ended.is_set():
            raise Unreachable("It ended.")
        return "here"

    def close(self) -> None:
        self.ended.set()


class FakeConnection:
    """A fake SSH connection whose only program is the lock holder."""

    def __init__(self, holder: FakeLockHolder) -> None:
        self._holder = holder

    def channel(self, deadline: Deadline) -> Channel:
        return self

    def session(self, words: tuple[str, ...]) -> Session:
        return self._holder

    def run(self, command: Command, deadline: Deadline, on_line: OnLine | None) -> Result:
        raise NotImplementedError

    def stream(self, command: Command, deadline: Deadline) -> Stream:
        raise NotImplementedError

    def tunnel(self, port: int, deadline: Deadline) -> object:
        raise NotImplementedError

    def close(self) -> None:
        pass


@pytest.fixture
def holder(monkeypatch: pytest.MonkeyPatch) -> FakeLockHolder:
    monkeypatch.setattr(ssh_host, "SILENCE_S", SILENCE_S)
    monkeypatch.setattr(ssh_host, "HEARTBEAT_S", SILENCE_S / 15)
    return FakeLockHolder()


@pytest.fixture
def host(holder: FakeLockHolder) -> Iterator[SshHost]:
    """Yield a host on which the cluster lock is held."""
    made = SshHost("node-0", lambda deadline: FakeConnection(holder))
    with made.lock("site", note_now("me")):
        yield made


def test_lock_is_kept_while_the_holder_answers_heartbeats(host: SshHost) -> None:
    with pytest.raises(Failed):
        wait_until(lambda: host.lock_lost, timeout_s=2 * SILENCE_S, what="it is lost")


def test_lock_counts_as_lost_if_the_holder_stops_answering_heartbeats(
    host: SshHost, holder: FakeLockHolder
) -> None:
    """This happens if the host loses power: sending on the connection does not fail."""
    holder.silent.set()
    assert not host.lock_lost
    wait_until(
        lambda: host.lock_lost, timeout_s=10 * SILENCE_S, what="the lock is known to be lost"
    )


def test_lock_counts_as_lost_as_soon_as_the_holder_exits(
    host: SshHost, holder: FakeLockHolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ssh_host, "SILENCE_S", 600.0)
    holder.ended.set()
    wait_until(lambda: host.lock_lost, timeout_s=10.0, what="the lock is known to be lost")


def test_released_lock_is_not_reported_as_lost(holder: FakeLockHolder) -> None:
    host = SshHost("node-0", lambda deadline: FakeConnection(holder))
    with host.lock("site", note_now("me")):
        holder.silent.set()
        wait_until(lambda: host.lock_lost, timeout_s=10.0, what="the lock is known to be lost")
    assert not host.lock_lost
