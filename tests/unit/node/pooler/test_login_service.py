"""The protocol between a pooler and the primary's agent, including agents of other versions."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from types import SimpleNamespace

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from pgha.node.agent import pooler_support
from pgha.node.election.messages import Beat
from pgha.node.pooler import login_service, logins
from pgha.node.postgres.transfer.wal_client import mac
from pgha.protocol.report import Role

PROTOCOL, NONCE = b"pgha logins 2\n", bytes(32)


@pytest.fixture
def line():
    """An agent's session, the pooler's socket, and the key of each direction."""
    agent, pooler = socket.socketpair()
    with agent, pooler:
        agent.settimeout(10)
        pooler.sendall(PROTOCOL + NONCE)
        session = login_service._Session(agent, "key", asks=False)
        both = NONCE + pooler.recv(100).removeprefix(PROTOCOL)
        yield session, pooler, *(mac(b"key", PROTOCOL, w, both) for w in (b"question", b"answer"))


def encrypt_message(key, body):
    records = enumerate((len(body).to_bytes(4), body))
    return b"".join(AESGCM(key).encrypt(n.to_bytes(12), record, None) for n, record in records)


def test_both_directions_are_aes_gcm(line):
    session, pooler, question, answer = line
    pooler.sendall(encrypt_message(question, b"[1]"))
    assert session.receive() == [1]
    session.send([2])
    assert pooler.recv(100) == encrypt_message(answer, b"[2]")


@pytest.mark.parametrize("at", [0, 10, 21, -1])
def test_message_with_a_flipped_bit_is_rejected(line, at):
    session, pooler, question, _ = line
    changed = bytearray(encrypt_message(question, b"[1]"))
    changed[at] ^= 1
    pooler.sendall(changed)
    with pytest.raises(OSError, match="poolers' key"):
        session.receive()


ACCESS = logins.Access({}, ["shop"], [])


def test_client_reuses_its_connection_and_does_not_block_a_second_client():
    listener, threads = socket.create_server(("127.0.0.1", 0)), []

    def source(pairs):
        threads.append(threading.current_thread())
        return ACCESS

    threading.Thread(
        target=login_service.serve, args=(listener, lambda: ("k",), source), daemon=True
    ).start()
    with closing(login_service.Client()) as first, closing(login_service.Client()) as second:
        for client in (first, first, second):
            assert client.fetch(listener.getsockname(), "k", []) == ACCESS
    assert threads[0] is threads[1] is not threads[2]


def test_a_client_reconnects_to_an_agent_that_closes_after_each_answer():
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        ThreadPoolExecutor() as threads,
        closing(login_service.Client()) as client,
    ):
        listener.settimeout(10)
        for _ in range(2):
            asked = threads.submit(client.fetch, listener.getsockname(), "key", [])
            with listener.accept()[0] as connection:
                session = login_service._Session(connection, "key", asks=False)
                session.receive()
                session.send(vars(ACCESS))
            assert asked.result() == ACCESS


@pytest.mark.parametrize(("frontend", "answers"), [("", True), ("10.0.1.2", False)])
def test_a_standby_answers_for_the_logins_only_if_the_primary_runs_an_older_image(
    monkeypatch, frontend, answers
):
    monkeypatch.setattr(pooler_support.wal_client, "key", lambda: b"key")
    support = pooler_support.PoolerSupport(SimpleNamespace(node="b", pooler_port=6432))
    support.set_primary("a", {"a": Beat(1, Role.PRIMARY, frontend=frontend)})
    asked = []
    monkeypatch.setattr(
        logins, "read_access", lambda *_, allow_standby=False: asked.append(allow_standby) or ACCESS
    )
    support._read_access([])
    assert asked == [answers]
