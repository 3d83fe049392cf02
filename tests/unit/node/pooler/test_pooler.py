"""How a node controls its PgBouncer, tested against a fake server with PostgreSQL's protocol."""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import struct
import threading
import time
import types
from dataclasses import replace

import pytest

from pgha.node.errors import Failed
from pgha.node.pooler import databases, dns_server, following, login_service, logins, pooler, users
from pgha.node.pooler.controller import (
    BUSY_S,
    MAX_PAUSE_S,
    NO_PRIMARY_TIMEOUT_S,
    UPGRADE_SILENCE_S,
    Controller,
)
from pgha.node.pooler.rationing import Rationing
from pgha.node.proxy.routing import Contact
from pgha.node.socket_client import Server, Session, query_once
from pgha.operations.poolers import pause_pooler_steps, start_pooler_steps
from pgha.protocol import paths
from pgha.protocol.proxy import RoleReport
from tests.unit.builders import cluster, primary, provision_of, standby, witness

MEMBERS = tuple(types.SimpleNamespace(name=f"node-{n}", kind="data") for n in range(2))
NODE = types.SimpleNamespace(
    pooler_port=6432, pgport=5433, postgres_user="postgres", tls="off", nodes=MEMBERS
)
READY = b"Z\0\0\0\5I"


def message(kind, body):
    return kind + struct.pack("!I", len(body) + 4) + body


def row(*values):
    fields = (struct.pack("!i", -1 if v is None else len(v)) + (v or b"") for v in values)
    return message(b"D", struct.pack("!H", len(values)) + b"".join(fields))


class FakeServer(threading.Thread):
    """A fake server that replies to each query with a preset answer, and records the queries."""

    def __init__(self, path, answers):
        super().__init__(daemon=True)
        self.asked, self.answers, self.connections = [], answers, []
        self._socket = socket.socket(socket.AF_UNIX)
        self._socket.bind(str(path))
        self._socket.listen()
        self.start()

    def run(self):
        while True:
            session, _ = self._socket.accept()
            self.connections.append(session)
            threading.Thread(target=self._serve, args=(session,), daemon=True).start()

    def _serve(self, session):
        with session, contextlib.suppress(OSError):
            session.recv(1000)
            session.sendall(message(b"R", struct.pack("!I", 0)) + READY)
            while (query := session.recv(1000)).startswith(b"Q"):
                text = query[5:-1].decode()
                self.asked.append(text)
                if (answer := self.answers.get(text, b"")) is not None:
                    session.sendall(answer + READY)


@pytest.fixture
def speaking(tmp_path, monkeypatch):
    monkeypatch.setattr(paths, "POOLER", tmp_path)
    for name in ("DATABASES", "SEARCH", "USERS", "PAUSE_MARKER", "DATABASE_NAMES", "KEY"):
        monkeypatch.setattr(pooler, name, tmp_path / name.lower())
    pooler._console_session.cache_clear()
    pooler.write_search_file(NODE, "")
    yield FakeServer(
        tmp_path / ".s.PGSQL.6432",
        {
            "SHOW USERS": row(b"ann", None) + row("jörg".encode(), b"x"),
            "RESUME": message(b"E", b"SERROR\0Mnot paused\0\0"),
        },
    )
    pooler._console_session(6432).close()


def test_polls_share_a_connection_and_survive_a_restart(speaking):
    first = pooler.show(6432, "USERS")
    assert (pooler.pools(6432), len(speaking.connections)) == ([], 1)
    speaking.connections[0].shutdown(socket.SHUT_RDWR)
    assert (pooler.show(6432, "USERS"), len(speaking.connections)) == (first, 2)


def test_a_query_that_timed_out_is_not_repeated_and_its_connection_not_reused(speaking):
    speaking.answers["SLOW"] = None
    with contextlib.closing(Session(pooler.console(6432))) as session:
        session.ask("FIRST", 5.0)
        with pytest.raises(Failed, match="timed out"):
            session.ask("SLOW", 0.05)
        session.ask("NEXT", 5.0)
    assert len(speaking.connections) == 2


def test_query_returns_rows_unchanged_and_raises_the_server_error(speaking, tmp_path):
    server = Server(tmp_path / ".s.PGSQL.6432", "pgbouncer", "pgbouncer")
    assert query_once(server, "SHOW USERS", 5.0) == [("ann", None), ("jörg", "x")]
    with pytest.raises(Failed, match="not paused"):
        query_once(server, "RESUME", 5.0)
    with pytest.raises(Failed) as absent:
        query_once(Server(tmp_path / "nobody", "a", "b"), "SHOW USERS", 5.0)
    assert absent.value.code == "absent"


class Pooling(Controller):
    def __init__(self):
        super().__init__(6432, str)

    def route(self, primary):
        return self.turn(0.0, primary)


def commands(speaking):
    return [text for text in speaking.asked if text != "SHOW POOLS"]


def test_clients_paused_for_a_switchover_resume_on_the_new_primary(speaking):
    pooling = Pooling()
    pooling.route("node-0")
    assert "host=node-0 " in pooler.DATABASES.read_text()
    pooler.pause_clients(NODE, 1.0)
    pooling.route("node-0")  # It is still the primary.
    pooling.route(None)
    assert commands(speaking) == ["RELOAD", "SHOW VERSION", "PAUSE"]
    pooling.route("node-1")
    assert "host=node-1 " in pooler.DATABASES.read_text()
    assert commands(speaking)[3:] == ["RELOAD", "RESUME"]
    assert pooler.current_pause() is None


def test_heartbeats_of_the_outgoing_primary_do_not_resume_paused_clients(speaking):
    pooling = Pooling()
    pooler.pause_clients(NODE, 1.0, leaves="node-0")
    for heard in ("node-0", None, "node-0", None):
        pooling.route(heard)
    assert "RESUME" not in speaking.asked
    pooling.route("node-1")
    assert commands(speaking)[-2:] == ["RELOAD", "RESUME"]


def test_clients_paused_for_a_restart_resume_on_the_same_primary(speaking):
    pooling = Pooling()
    pooling.route("node-0")
    pooler.pause_clients(NODE, 1.0)
    pooling.route(None)
    pooling.route("node-0")
    assert commands(speaking) == ["RELOAD", "SHOW VERSION", "PAUSE", "RELOAD", "RESUME"]


def hosts():
    return pooler.read_databases(pooler.DATABASES).hosts


@pytest.fixture
def follow(speaking, monkeypatch):
    """Return a function that gives a pooler these reports at a time, and returns its hosts."""
    clock = types.SimpleNamespace(monotonic=lambda: 0.0)
    monkeypatch.setattr(following, "time", clock)
    reports = types.SimpleNamespace(follow=lambda peers: None, contacts={})
    monkeypatch.setattr(following, "Reports", lambda changed: reports)
    follower = following.RoleFollower(6432)

    def at(now, *sent):
        clock.monotonic = lambda: now
        reports.contacts |= {each.node: Contact(each, f"at {each.node}", now) for each in sent}
        follower.route()
        return hosts()

    at.follower = follower
    return at


def test_a_pooler_follows_the_role_feed_and_ignores_a_primary_of_an_earlier_term(follow):
    assert follow(0.0, RoleReport("node-0", 1, "node-0")) == ("node-0",)
    assert follow(0.1, RoleReport("node-1", 2, "node-1")) == ("node-1",)
    assert follow(0.2, RoleReport("node-0", 1, "node-0")) == ("node-1",)
    assert follow.follower.resolve("NODE-1") == "at node-1"


def test_a_pooler_reaches_the_new_primary_although_its_disk_is_full(follow, monkeypatch):
    def write_durably(*_, **__):
        raise OSError(errno.ENOSPC, "No space left on device")

    assert follow(0.0, RoleReport("node-0", 1, "node-0")) == ("node-0",)
    monkeypatch.setattr(pooler, "write_durably", write_durably)
    assert follow(0.1, RoleReport("node-1", 2, "node-1")) == ("node-1",)


def test_a_follower_speaks_for_a_primary_whose_image_has_no_role_feed(follow):
    assert follow(0.0, RoleReport("node-0", 2, "node-1")) == ("node-1",)


def test_a_pooler_tries_all_nodes_only_while_none_reports(follow):
    follow(0.0, RoleReport("node-1", 2, "node-1"))
    assert follow(60.0, RoleReport("node-0", 2)) == ("node-1",)
    assert follow(70.0) == ("node-1", "node-0")
    assert follow(71.0, RoleReport("node-0", 3, "node-0")) == ("node-0",)


def test_a_pooler_leaves_pgbouncer_to_an_older_agent_until_that_falls_silent(follow):
    follow(0.0, RoleReport("node-0", 1, "node-0"))
    os.utime(pooler.SEARCH, (1, 1))
    assert follow(1.0, RoleReport("node-1", 2, "node-1")) == ("node-0",)
    assert follow(2.0) == ("node-1",)


def test_only_an_upgrade_keeps_clients_paused_for_long_without_a_primary(speaking, monkeypatch):
    pooling = Pooling()
    pooler.pause_clients(NODE, 1.0)
    later = time.time() + NO_PRIMARY_TIMEOUT_S + 1
    monkeypatch.setattr(pooler.time, "time", lambda: later)
    pooling.turn(0.0, None, upgrading=True)
    pooling.turn(UPGRADE_SILENCE_S - 1, None)
    assert pooler.current_pause() is not None
    pooling.turn(UPGRADE_SILENCE_S + 1, None)
    assert pooler.current_pause() is None


def test_clients_are_resumed_even_if_resume_arrived_before_pause(speaking, monkeypatch):
    pooling, asked = Pooling(), []

    def overtaken(server, text, timeout_s):
        if text == "PAUSE":
            pooling.route("node-0")
        asked.append(text)

    monkeypatch.setattr(pooler, "query_once", overtaken)
    pooler.pause_clients(NODE, 1.0)
    pooling.route("node-1")
    assert asked == ["SHOW VERSION", "RELOAD", "RESUME", "PAUSE", "RELOAD", "RESUME"]


def test_paused_clients_resume_if_the_switchover_never_starts(speaking, monkeypatch):
    pooling = Pooling()
    pooling.route("node-0")
    pooler.pause_clients(NODE, 1.0)
    later = time.time() + MAX_PAUSE_S + 1
    monkeypatch.setattr(pooler.time, "time", lambda: later)
    pooling.route("node-0")
    assert commands(speaking) == ["RELOAD", "SHOW VERSION", "PAUSE", "RESUME"]


def test_slow_pgbouncer_is_distinguished_from_a_stopped_one(speaking, monkeypatch):
    place = paths.POOLER / ".s.PGSQL.6432"
    assert pooler.is_running(NODE) is True
    place.unlink()
    assert pooler.is_running(NODE) is False
    with socket.socket(socket.AF_UNIX) as silent:
        silent.bind(str(place))
        silent.listen()
        monkeypatch.setattr(pooler, "PROBE_S", 0.05)
        assert pooler.is_running(NODE) is None


def test_truncated_response_fails_and_removes_no_role(speaking, monkeypatch, tmp_path):
    pooler.USERS.write_text('"ann" "SCRAM"\n')
    postgres = Server(tmp_path / ".s.PGSQL.5433", "postgres", "postgres")
    with socket.socket(socket.AF_UNIX) as ending:
        ending.bind(str(postgres.path))
        ending.listen()

        def end() -> None:
            session, _ = ending.accept()
            with session:
                session.recv(1000)
                session.sendall(message(b"R", struct.pack("!I", 0)) + READY)
                session.recv(1000)
                session.sendall(row(b"ann", b"SCRAM")[:9])

        threading.Thread(target=end, daemon=True).start()
        with pytest.raises(Failed) as failed:
            logins.LoginSync(6432).turn([], lambda _: query_once(postgres, "SELECT", 5.0))
    assert failed.value.code == "silent"
    assert pooler.USERS.read_text() == '"ann" "SCRAM"\n'


VERIFIER = f"SCRAM-SHA-256$4096:c2FsdA==${'B' * 43}=:{'C' * 43}="


ACCESS = logins.Access({"ann": VERIFIER}, ["postgres", "shop"], [("shop", "ann")])


def test_blocked_users_stay_in_the_auth_file_until_pgbouncer_restarts(speaking):
    pooler.USERS.write_text(users.render({'b"o\r\nb': VERIFIER}))
    known = logins.LoginSync(6432)
    known.turn([], lambda _: ACCESS)
    known.turn([], lambda _: ACCESS)
    barred = dict.fromkeys(('b"o\r\nb', "jörg", "pgbouncer"), users.BLOCKED)
    assert users.parse(pooler.USERS.read_bytes().decode()) == {"ann": VERIFIER, **barred}
    assert speaking.asked.count("RELOAD") == 1
    logins.remove_blocked_users()
    assert users.parse(pooler.USERS.read_text()) == {"ann": VERIFIER}


def test_a_schema_change_replaces_the_connections_that_have_prepared_statements(speaking):
    """Otherwise they keep answering "cached plan must not change result type"."""
    prepared = {"shop": b"2", "unchanged": b"2", "unprepared": b"0"}
    speaking.answers["SHOW SERVERS"] = b"".join(
        row(b"S", b"ann", name.encode(), *[None] * 16, count) for name, count in prepared.items()
    )
    known = logins.LoginSync(6432)

    def reconnects(**changed):
        speaking.asked.clear()
        known.turn([], lambda _: replace(ACCESS, schemas=dict.fromkeys(prepared, "1") | changed))
        return [text for text in speaking.asked if text.startswith("RECONNECT")]

    reconnects()
    assert reconnects(shop="2", unprepared="2") == ['RECONNECT "shop"']
    assert reconnects(shop="2", unprepared="2") == []


def test_login_service_requires_the_poolers_key():
    listener, asked = socket.create_server(("127.0.0.1", 0)), []

    def source(pairs):
        asked.append(pairs)
        return ACCESS

    key, address = login_service.poolers_key(b"the agents'"), listener.getsockname()
    threading.Thread(
        target=login_service.serve, args=(listener, lambda: ("next", key), source), daemon=True
    ).start()
    with contextlib.closing(login_service.Client()) as client:
        assert client.fetch(address, key, [("shop", "ann")]) == ACCESS
        with pytest.raises(Failed):
            client.fetch(address, login_service.poolers_key(b"another"), [("a", "b")])
    assert asked == [[("shop", "ann")]]


def test_auth_file_is_reloaded_if_its_writer_died_before_the_reload(speaking):
    known = logins.LoginSync(6432)
    known.turn([], lambda _: ACCESS)
    pooler.USERS.write_text(pooler.USERS.read_text().replace(VERIFIER, users.BLOCKED))
    known.turn([], lambda _: replace(ACCESS, verifiers={}))
    assert speaking.asked.count("RELOAD") == 2


def test_unexpected_show_pools_output_raises_a_recoverable_error(speaking):
    pooler.DATABASE_NAMES.write_text('["shop"]')
    speaking.answers["SHOW POOLS"] = row(b"shop", b"ann", b"another version's column")
    with pytest.raises(Failed, match="unexpected output from PgBouncer"):
        Pooling().route("node-0")


def test_login_service_port_avoids_the_postgres_and_pgpool_ports():
    assert login_service.service_port(types.SimpleNamespace(pgport=5433, pgpool_port=5432)) == 5440
    assert login_service.service_port(types.SimpleNamespace(pgport=5441, pgpool_port=5440)) == 5442


def set_up_shares(speaking, monkeypatch, tmp_path, waits_at_blog):
    """Set up a pooler whose agent has given shop 9 of 10 connections, all of them active."""
    for name, text in (("CONFIG", "default_pool_size = 10\n"), ("KEY", "5440 key")):
        monkeypatch.setattr(pooler, name, tmp_path / name)
        getattr(pooler, name).write_text(text)
    pooler.DATABASE_NAMES.write_text('["blog", "shop"]')
    Pooling().route("node-0")

    def counts(*values):
        return (str(value).encode() for value in values)

    speaking.answers["SHOW POOLS"] = row(b"shop", b"ann", *counts(9, 0, 0, 0, 9, *[0] * 6)) + row(
        b"blog", b"ann", *counts(0, waits_at_blog, *[0] * 9)
    )
    speaking.answers["SHOW DATABASES"] = b"".join(
        row(name, *counts(*[0] * 10, limit, opened, 0, 1, 0))
        for name, limit, opened in ((b"shop", 9, 9), (b"blog", 1, 0))
    )


def test_new_rationing_instance_keeps_the_existing_shares(speaking, monkeypatch, tmp_path):
    set_up_shares(speaking, monkeypatch, tmp_path, waits_at_blog=0)
    Rationing(6432).turn(0.0, pooler.pools(6432))
    assert pooler.read_databases(pooler.DATABASES).limits["shop"] == "max_db_connections=9"


def test_a_pooler_is_polled_often_only_while_it_has_work(speaking, monkeypatch, tmp_path):
    set_up_shares(speaking, monkeypatch, tmp_path, waits_at_blog=20)
    pooling = Pooling()
    assert pooling.turn(0.0, "node-0") == BUSY_S
    speaking.answers["SHOW POOLS"] = b""
    assert pooling.turn(10.0, "node-0") >= 1.0


def test_database_limits_survive_a_change_of_hosts(speaking):
    limits = {"shop": "max_db_connections=7", "*": "max_db_connections=1"}
    pooler.write_databases(databases.DatabasesSection(("node-0",), 5433, limits))
    Pooling().route("node-1")
    assert pooler.read_databases(pooler.DATABASES) == databases.DatabasesSection(
        ("node-1",), 5433, limits
    )


@pytest.mark.parametrize("verifier", ["", "md5" + "0" * 32, VERIFIER.replace("c2Fs", "c2Fs" * 600)])
def test_malformed_verifier_blocks_only_its_own_role(verifier):
    found = users.with_blocked({"ann": verifier, "bob": VERIFIER}, ["ann"])
    assert found == {"ann": users.BLOCKED, "bob": VERIFIER}


def test_resume_is_retried_after_a_timeout(speaking, monkeypatch):
    pooling, asked = Pooling(), []
    pooler.pause_clients(NODE, 1.0)

    def late(server, text, timeout_s):
        asked.append(text)
        if asked == ["RELOAD", "RESUME"]:
            raise Failed("silent", "it is busy")

    monkeypatch.setattr(pooler, "query_once", late)
    with pytest.raises(Failed):
        pooling.route("node-1")
    assert pooler.current_pause() is not None
    pooling.route("node-1")
    assert asked == ["RELOAD", "RESUME"] * 2
    assert pooler.current_pause() is None


def test_start_starts_only_the_poolers_that_are_not_running():
    made = provision_of("POOLER_PORT=6432")
    state = cluster(primary("node-0"), standby("node-1"), witness("node-2"), of=made.topology)
    nodes = (replace(state.node("node-0"), pooler=True), *state.nodes[1:])
    state = replace(state, nodes=nodes)
    assert [s.title for s in start_pooler_steps(state, made, made.topology.names)] == [
        "Start node-1's PgBouncer"
    ]
    # Clients are paused before a switchover, but only on nodes with a running pooler.
    assert [s.title for s in pause_pooler_steps(state)] == ["Pause node-0's PgBouncer"]


def test_dns_server_returns_the_current_address_with_a_ttl_of_zero():
    known = {"node-0": "10.0.0.4"}

    def find(name):
        if name not in known:
            raise socket.gaierror
        return known[name]

    desk = dns_server.listen(("127.0.0.1", 0))
    threading.Thread(target=dns_server.serve, args=(desk, find), daemon=True).start()

    def asked(kind=1):
        question = b"id\1\0\0\1\0\0\0\0\0\0\6node-0\0" + struct.pack("!HH", kind, 1)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asker:
            asker.settimeout(60.0)
            asker.sendto(b"no question", desk.getsockname())
            asker.sendto(question, desk.getsockname())
            said = asker.recv(512)
        assert (said[:2], said[12 : len(question)]) == (b"id", question[12:])
        # The response code, the number of answers, and the answer's TTL, size and address.
        return said[3] & 15, said[7], said[len(question) + 6 :]

    assert asked() == (0, 1, b"\0\0\0\0\0\4" + bytes((10, 0, 0, 4)))
    assert asked(kind=28) == (0, 0, b"")
    del known["node-0"]
    assert asked() == (3, 0, b"")
    known["node-0"] = "10.0.0.9"
    assert asked()[2].endswith(bytes((10, 0, 0, 9)))
