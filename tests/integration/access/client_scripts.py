"""Clients that cancel statements or keep connecting, for the tests of several endpoints."""

from __future__ import annotations

import json
import subprocess
from contextlib import contextmanager

from tests.client.client import docker

PRELUDE = """
import os, socket, struct, sys, threading, time
import psycopg
def connect(url=sys.argv[1], **more):
    return psycopg.connect(url, autocommit=True, **more)
def until(condition):
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.1)
"""
# libpq sends a cancel request to its session's address, so a relay redirects it to the address
# under test.
RELAY = """
desk, target = socket.create_server(("127.0.0.1", 0)), []
def carry(a, b):
    try:
        while data := a.recv(65536):
            b.sendall(data)
        b.shutdown(socket.SHUT_WR)
    except OSError:
        pass
def relay():
    while True:
        a, b = desk.accept()[0], socket.create_connection(target[-1].split(":"))
        for ends in (a, b), (b, a):
            threading.Thread(target=carry, args=ends, daemon=True).start()
threading.Thread(target=relay, daemon=True).start()
def at(address):
    target.append(address)
    return connect(host="127.0.0.1", port=desk.getsockname()[1])
watcher = connect()
def sleep_in(session):
    session.pgconn.send_query(b"DO $$ BEGIN PERFORM pg_sleep(5); END $$")
    asleep = "/*NO LOAD BALANCE*/ SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
    until(lambda: watcher.execute(asleep).fetchone())
def outcome(session):
    until(lambda: session.pgconn.consume_input() or not session.pgconn.is_busy())
    print((session.pgconn.get_result().error_field(ord("C")) or b"done").decode())
    session.pgconn.get_result()
"""
CANCELLED = "57014"
CANCEL_EVERYWHERE = """
for own in sys.argv[2:]:
    with at(own) as session:
        for other in sys.argv[2:]:
            sleep_in(session)
            target.append(other)
            session.cancel_safe()
            outcome(session)
"""


def run_python(container, url, script, *words):
    """Run a script whose `connect()` opens a session at the URL, and return its output lines."""
    program = ("timeout", "120", "python3", "-", url, *map(str, words))
    said = docker("exec", "-i", container, *program, stdin=PRELUDE + script, timeout_s=150.0)
    return said.splitlines()


def assert_cancels_work(container, url, *addresses):
    """Assert that a statement at each HOST:PORT is cancelled by a request to each of them."""
    found = run_python(container, url, RELAY + CANCEL_EVERYWHERE, *addresses)
    assert found == [CANCELLED] * len(addresses) ** 2


def assert_switchovers_refuse_nobody(cluster, times):
    with nobody_is_refused(cluster):
        for _ in range(times):
            before = cluster.wait_for_verdict("healthy")["primary"]
            cluster.inv("failover")
            assert cluster.wait_for_verdict("healthy")["primary"] != before
            assert cluster.client.psql("SELECT pg_is_in_recovery()") == "f"


@contextmanager
def nobody_is_refused(cluster):
    """Connect every 10 ms to both addresses that `dsn` prints, and assert that all succeed."""
    urls = [cluster.inv("dsn", "--inside", *flags).stdout.strip() for flags in ((), ("--pooler",))]
    words = docker.words("exec", "-i", cluster.client.name, "python3", "/client/connecting.py")
    pipe = subprocess.PIPE
    with subprocess.Popen((*words, *urls), stdin=pipe, stdout=pipe, text=True) as clients:
        yield
        output, _ = clients.communicate(timeout=60)
    for url, result in zip(urls, json.loads(output), strict=True):
        assert list(result["outcomes"]) == ["connected"], (url, result, cluster.said())
