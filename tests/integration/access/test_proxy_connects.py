"""HAProxy without a cluster: a host stops responding as clients connect, and crowds are closed."""

from __future__ import annotations

import json

import pytest

from pgha.operations.drill.clients import Hop, original_clients
from pgha.provision.proxy import proxy_files
from pgha.settings.load import parse
from pgha.settings.proxy import ProxyAddress
from pgha.settings.topology import topology
from tests.client.client import client_image, docker
from tests.extent import first_line
from tests.integration.image import IMAGE, SOURCE
from tests.integration.real_cluster import ROOT

SETTINGS = "PUBLISH=127.0.0.2,127.0.0.3\nPOOLER_PORT=6432\nMONITOR_PORT=9630\nMONITOR_PUBLISH=on"
# Simulates a lost host with a listener whose full queue drops every SYN. Prints each client's
# result.
SCENE = """
import concurrent.futures, contextlib, socket, subprocess, sys, threading, time
OLD, NEW = "127.0.0.2", "127.0.0.3"
roles = {OLD: b"/primary", NEW: b"/replica"}
def answer(host, client):
    with client, contextlib.suppress(OSError):
        asked = client.recv(999)
        status = b"200" if roles.get(host, b"lost") in asked else b"503"
        client.send(host.encode() if asked == b"?" else b"HTTP/1.0 " + status + b" \\r\\n\\r\\n")
def serve(host, listener):
    listener.settimeout(0.05)
    while host in roles:
        with contextlib.suppress(OSError):
            threading.Thread(target=answer, args=(host, listener.accept()[0]), daemon=True).start()
    listener.listen(0)
    filler = socket.socket()
    filler.connect_ex(listener.getsockname())
    threading.Event().wait()
for host in roles:
    for port in (5433, 6432, 9630):
        listener = socket.create_server((host, port))
        threading.Thread(target=serve, args=(host, listener), daemon=True).start()
open("/tmp/cfg", "w").write(sys.stdin.read())
subprocess.run(("/usr/sbin/haproxy", "-dW", "-q", "-D", "-f", "/tmp/cfg"), check=True)
def ask(port):
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=20) as line:
            line.send(b"?")
            return line.recv(99).decode() or "closed"
    except OSError as error:
        return "hangs" if isinstance(error, TimeoutError) else "closed"
while (ask(7432), ask(7433)) != (OLD, NEW):
    pass
del roles[OLD]
with concurrent.futures.ThreadPoolExecutor(200) as pool:
    clients = []
    for tenth in range(50):
        time.sleep(0.1)
        roles[NEW] = b"/primary" if tenth > 2 else b"/replica"
        clients += (pool.submit(ask, port) for port in (7432, 7433, 7434))
print(*(each.result() for each in clients))
"""


def test_no_client_hangs_if_the_primarys_host_is_lost_while_it_connects():
    settings = parse(SETTINGS, source="-", environ=SOURCE)
    files = proxy_files(settings, topology(settings), ProxyAddress("127.0.0.1", 7432))
    run = ("run", "--rm", "-i", "--network", "none", "--entrypoint", "python3")
    got = docker(*run, client_image(settings), "-c", SCENE, stdin=files["haproxy.cfg"]).split()
    assert "hangs" not in got
    assert got[-3:] == ["127.0.0.3"] * 3


CROWD = """
import resource, socket, sys
resource.setrlimit(resource.RLIMIT_NOFILE, (8192, 8192))
listener = socket.create_server(("127.0.0.1", 2), backlog=4096)
sys.path.append("/usr/lib/pgha")
from pgha.node.proxy.haproxy import HAProxy
from pgha.protocol.proxy import ProxyConfig
haproxy = HAProxy()
text = "global\\n maxconn 4000\\nlisten crowd\\n bind :1\\n server node 127.0.0.1:2"
assert haproxy.load(ProxyConfig(text), "") == ""
haproxy.ping()
address = ("127.0.0.1", 1)
pairs = [(socket.create_connection(address, 30), listener.accept()[0]) for _ in range(2500)]
for client, server in pairs:
    server.send(b"x"), client.recv(1)
if sys.argv[1] == "reloaded":
    assert haproxy.load(ProxyConfig(text), "") == ""
    haproxy.ping()
rounds = 1
while haproxy.close_sessions(lambda backend, _: backend == "crowd"):
    rounds += 1
print(rounds)
print(sum(client.recv(1) == b"" for client, _ in pairs))
"""


@first_line
@pytest.mark.parametrize("worker", ["current", "reloaded"])
def test_thousands_of_sessions_are_closed(worker):
    container = (
        "run",
        "--rm",
        "--init",
        "--net=none",
        "--ulimit=nofile=16384",
        "--entrypoint=python3",
    )
    rounds, closed = map(int, docker(*container, IMAGE, "-c", CROWD, worker).split()[-2:])
    assert closed == 2500
    # An old worker's sessions are closed in parts, between which the routes can change. HAProxy
    # closes them asynchronously, so further rounds may list some again.
    assert rounds == 1 if worker == "current" else rounds >= 4


# The worker from before a reload loses its last client between two requests. Whether the master
# ends its reply about that worker depends on a race, so the request is repeated.
EXITS = """
import re, socket, sys
listener = socket.create_server(("127.0.0.1", 2))
sys.path.append("/usr/lib/pgha")
from pgha.node.proxy.haproxy import _MASTER, HAProxy
from pgha.protocol.proxy import ProxyConfig
haproxy, config = HAProxy(), ProxyConfig("listen primary\\n bind :1\\n server node 127.0.0.1:2")
assert haproxy.load(config, "") == ""
old = re.search("Pid: (.+)", haproxy._ask(haproxy._worker, "show info"))[1]
client, server = socket.create_connection(("127.0.0.1", 1), 30), listener.accept()[0]
server.send(b"x"), client.recv(1)
assert haproxy.load(config, "") == ""
haproxy.ping()
def closes(*_):
    client.close(), server.close()
    while re.search(f"(?m)^{old} ", haproxy._ask(_MASTER, "show proc")): pass
    return True
while haproxy.close_sessions(closes): pass
print(client.fileno() == -1 and not any(haproxy._sessions(f"@!{old}") for _ in range(1000)))
"""


@first_line
def test_an_old_worker_that_exits_between_requests_does_not_block_the_proxy():
    container = ("run", "--rm", "--init", "--net=none", "--entrypoint=timeout")
    assert docker(*container, IMAGE, "90", "python3", "-c", EXITS).split()[-1] == "True"


# A listener with a full queue drops every SYN, so HAProxy's session with it is still connecting.
STALLED = """
import socket, sys
sys.path.append("/usr/lib/pgha")
from pgha.node.proxy.haproxy import HAProxy
from pgha.protocol.proxy import ProxyConfig
haproxy = HAProxy()
text = '''global
 nbthread 1
listen primary
 bind :1
 option redispatch 1
 retries 150
 timeout connect 1s
 server old 127.0.0.1:2
 server new 127.0.0.1:3 disabled'''
old, new = (socket.create_server(("127.0.0.1", port), backlog=0) for port in (2, 3))
new.settimeout(20)
assert haproxy.load(ProxyConfig(text), "") == ""
haproxy.ping()
def sessions():
    return haproxy._ask(haproxy._worker, "show sess")
def connect_to_stalled(listener):
    filler = socket.create_connection(listener.getsockname())
    client = socket.create_connection(("127.0.0.1", 1), 20)
    while "scb=[5," not in sessions(): pass
    return client, filler
def is_answered(client):
    server = new.accept()[0]
    return server.send(b"x") and client.recv(1) == b"x"
def fail_over():
    haproxy.send(("set server primary/new state ready", "set server primary/old state maint"))
first, server = socket.create_connection(("127.0.0.1", 1), 20), old.accept()[0]
server.send(b"x"), first.recv(1)
"""
# As a pool does, it replaces its session at the moment when the proxy has chosen to close that.
RECONNECTS = """
fail_over()
made = []
def closes(backend, name):
    if name == "old" and not made:
        first.close(), server.close()
        while "srv=old" in sessions(): pass
        made.extend(connect_to_stalled(new))
    return name == "old"
while haproxy.close_sessions(closes): pass
new.accept()
print(is_answered(made[0]))
"""
STILL_CONNECTS = """
second, filler = connect_to_stalled(old)
fail_over()
while haproxy.close_sessions(lambda _, name: name == "old"): pass
print(first.recv(1) == b"" and is_answered(second))
"""


@pytest.mark.parametrize("scene", [RECONNECTS, STILL_CONNECTS], ids=["new server", "old server"])
def test_a_client_that_connects_while_sessions_are_closed_reaches_the_new_primary(scene):
    container = ("run", "--rm", "--init", "--net=none", "--entrypoint=timeout")
    said = docker(*container, IMAGE, "60", "python3", "-c", STALLED + scene)
    assert said.split()[-1] == "True"


# The node refuses a client, which is retried into the queue, and then gets another primary.
QUEUED = """
import socket, sys
sys.path.append("/usr/lib/pgha")
from pgha.node.proxy.haproxy import HAProxy
from pgha.protocol.proxy import ProxyConfig
haproxy = HAProxy()
text = '''listen primary
 bind :1
 option redispatch 1
 retries 150
 timeout connect 100ms
 server _queue 127.0.0.1:1 backup disabled
 server node 127.0.0.1:2'''
assert haproxy.load(ProxyConfig(text), "") == ""
haproxy.ping()
client = socket.create_connection(("127.0.0.1", 1), 30, ("127.0.0.9", 0))
while " be=primary " not in haproxy._ask(haproxy._worker, "show sess"): pass
closed = ("set maxconn frontend primary 0", "set server primary/_queue state ready")
haproxy.send((*closed, "set server primary/node state maint"))
while "srv=_queue" not in haproxy._ask(haproxy._worker, "show sess"): pass
listener = socket.create_server(("127.0.0.1", 2))
haproxy.send(("set server primary/node state ready", "set maxconn frontend primary 100"))
server, (_, port) = listener.accept()
server.send(b"x"), client.recv(1)
print(port)
exec(sys.stdin.read())
"""


def test_the_drill_finds_the_client_of_a_connection_that_was_retried_into_the_queue():
    container = ("run", "--rm", "-i", "--init", "--net=none", "--entrypoint=timeout")
    script = (ROOT / "pgha/programs/drill_hops.py").read_text()
    said = docker(*container, IMAGE, "60", "python3", "-c", QUEUED, stdin=script)
    port, rows = map(json.loads, said.splitlines()[-2:])
    hops = {own: Hop(backend, *client) for backend, own, *client in rows}
    assert hops[port].address == "127.0.0.1"
    assert original_clients(hops)[port].address == "127.0.0.9"
