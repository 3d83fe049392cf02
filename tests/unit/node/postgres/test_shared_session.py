"""The session that a process's periodic checks share, while its database is locked."""

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from pgha.node.errors import Failed
from pgha.node.postgres import shared_session
from pgha.node.socket_client import Server, Session


def test_a_check_does_not_queue_behind_a_login_that_waits_for_a_lock(tmp_path, monkeypatch):
    """Each queued check would log in next, and PostgreSQL keeps every such login."""
    monkeypatch.chdir(tmp_path)  # The path of a socket has at most 107 bytes.
    session = Session(Server(tmp_path.joinpath("s").relative_to(tmp_path), "postgres", "postgres"))
    monkeypatch.setattr(shared_session, "of", lambda node: session)
    monkeypatch.setattr(shared_session.sql, "is_locked", lambda database: True)
    monkeypatch.setattr(shared_session, "query_in", lambda node, database, *_: [(database,)])
    with ThreadPoolExecutor() as threads, socket.socket(socket.AF_UNIX) as server:
        server.bind("s")
        server.listen()
        blocked = threads.submit(session.ask, "SELECT 1", 30.0)
        with server.accept()[0] as login:
            assert login.recv(1024)
            assert shared_session.ask(None, "SELECT 1", 0.1) == [("template1",)]
        with pytest.raises(Failed):
            blocked.result()
