"""Tests ConnectionPool, which opens another SSH connection if one is dead, slow or full."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from pgha.hosts.host import Channel, ConnectionFull, ConnectionLost, ConnectionPool
from pgha.messages.errors import TimedOut, Unreachable
from pgha.waiting import Deadline


class FakeConnection:
    def __init__(self) -> None:
        self.answers, self.closed, self.full = True, False, False

    def channel(self, deadline: Deadline) -> Channel:
        raise NotImplementedError

    def tunnel(self, port: int, deadline: Deadline) -> object:
        raise NotImplementedError

    def close(self) -> None:
        self.closed = True

    def ask(self) -> FakeConnection:
        """Return this connection, so that the test can see which one handled the request."""
        if self.full:
            raise ConnectionFull("It refuses a channel.")
        if not self.answers:
            raise ConnectionLost("The connection is lost.")
        return self


class RecordingPool:
    """A connection pool that records every fake connection it opens."""

    def __init__(self) -> None:
        self.wires: list[FakeConnection] = []
        self.kept = ConnectionPool("node-0", self._connect)

    def _connect(self, deadline: Deadline) -> FakeConnection:
        self.wires.append(FakeConnection())
        return self.wires[-1]

    def ask(self) -> FakeConnection:
        def action(wire: object, limit: Deadline) -> FakeConnection:
            assert isinstance(wire, FakeConnection)
            return wire.ask()

        return self.kept.use(Deadline(5), action)


def test_connection_is_opened_once_and_reused() -> None:
    host = RecordingPool()
    assert host.ask() is host.ask()
    assert len(host.wires) == 1


def test_unresponsive_connection_is_replaced_but_left_open() -> None:
    """The host may only be busy, and the lock holder runs over that same connection."""
    host = RecordingPool()
    first = host.ask()
    first.answers = False
    second = host.ask()
    assert second is not first
    assert not first.closed
    host.kept.close()
    assert (first.closed, second.closed) == (True, True)


def test_losing_a_new_connection_raises_unreachable_without_a_retry() -> None:
    host = RecordingPool()

    def action(wire: object, limit: Deadline) -> None:
        raise ConnectionLost("The connection is lost.")

    with pytest.raises(Unreachable):
        host.kept.use(Deadline(5), action)
    assert len(host.wires) == 1


def test_second_connection_is_opened_when_the_first_is_at_its_session_limit() -> None:
    host = RecordingPool()
    first = host.ask()
    first.full = True
    second = host.ask()
    assert second is not first
    first.full = False
    # The first connection is used again as soon as it has a free session.
    assert host.ask() is first
    assert len(host.wires) == 2
    host.kept.close()
    assert (first.closed, second.closed) == (True, True)


def test_server_that_refuses_all_sessions_raises_unreachable_each_time() -> None:
    host = RecordingPool()

    def action(wire: object, limit: Deadline) -> None:
        raise ConnectionFull("It refuses a channel.")

    for number in (1, 2):
        with pytest.raises(Unreachable):
            host.kept.use(Deadline(5), action)
        assert len(host.wires) == number
        assert host.wires[-1].closed


def test_callers_that_waited_for_the_same_failed_login_do_not_each_try_again() -> None:
    logins, rejecting = [], threading.Event()

    def connect(deadline):
        logins.append(deadline)
        rejecting.wait(30)
        raise Unreachable("The key was rejected.")

    pool = ConnectionPool("node-0", connect)
    with ThreadPoolExecutor(5) as threads:
        callers = [threads.submit(pool.channel, Deadline(30)) for _ in range(5)]
        with pytest.raises(TimedOut):
            pool.channel(Deadline(0.5))
        rejecting.set()
        assert {str(each.exception()) for each in callers} == {"The key was rejected."}
    assert len(logins) <= 2


def test_a_connection_that_has_just_timed_out_is_not_awaited_a_second_time() -> None:
    logins = []

    def connect(deadline):
        logins.append(deadline.timeout_s)
        raise TimedOut("The connection timed out.")

    pool = ConnectionPool("node-0", connect, 120)
    for _ in range(2):
        with pytest.raises(TimedOut):
            pool.connect()
    assert logins == [120]


def test_a_connection_that_opens_after_the_pool_was_closed_is_closed_too() -> None:
    wire, opening = FakeConnection(), threading.Event()
    pool = ConnectionPool("node-0", lambda _: opening.wait(30) and wire)
    attempt = pool.attempt()
    pool.close()
    opening.set()
    assert (attempt.wait(), wire.closed, pool.is_connected) == (True, True, False)
