"""Starts, reloads and steers HAProxy (HAProxy 3.0 Management Guide, "Unix Socket commands")."""

from __future__ import annotations

import contextlib
import os
import re
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from typing import NamedTuple

from pgha.node.proxy.routing import Routes
from pgha.node.proxy.tracing import Connection, recent_connections
from pgha.protocol.proxy import QUEUE_SERVER, RUN, ProxyConfig

PROGRAM, CONFIG, TRUSTED = "/usr/sbin/haproxy", RUN / "haproxy.cfg", RUN / "trusted.pem"
_MASTER, _SOURCES = RUN / "master.sock", RUN / "sources"
# HAProxy counts as hung after this long without a reply.
REPLY_S = 30.0
# As in the template.
MAX_CONNECTIONS = 8000
# An old worker's sessions to close before the routes are checked again, and those of one request.
CLOSE_AT_ONCE, CLOSE_PER_REQUEST = 1000, 100
_SESSION = re.compile(r"^(0x\w+): .* be=(\S+) srv=(\S+) .* (?:scb|s1)=\[(\d+),", re.MULTILINE)
# In the lower states, a session is still connecting.
_ESTABLISHED = 8
# What a worker from before a reload replies to every command that names a server.
_STOPPED = "Proxy is disabled"


class _Session(NamedTuple):
    """A line of `show sess`.

    server: `BACKEND/SERVER`.
    state: that of the connection to the server.
    """

    name: str
    server: str
    state: int


def attached_subnets() -> str:
    """Return the subnets of this container's networks, one per line."""
    routes = (line.split() for line in Path("/proc/net/route").read_text().splitlines()[1:])
    subnets = [f"{_address(r[1])}/{_address(r[7])}\n" for r in routes if int(r[7], 16)]
    with contextlib.suppress(FileNotFoundError):  # The kernel has no IPv6.
        for own in map(str.split, Path("/proc/net/if_inet6").read_text().splitlines()):
            if (address := IPv6Address(bytes.fromhex(own[0]))).is_link_local or own[-1] == "lo":
                continue
            subnets.append(f"{address}/{int(own[2], 16)}\n")
    return "".join(subnets)


def _address(little_endian: str) -> IPv4Address:
    return IPv4Address(bytes.fromhex(little_endian)[::-1])


def _ask_once(path: Path, command: str) -> str:
    with socket.socket(socket.AF_UNIX) as session:
        session.settimeout(REPLY_S)
        session.connect(str(path))
        session.sendall(f"{command}\n".encode())
        # If the input ends just as the master rejects a command for a worker that has exited, the
        # master never closes the connection. So wait until the reply begins.
        session.recv(1, socket.MSG_PEEK)
        session.shutdown(socket.SHUT_WR)
        return session.makefile().read()


class HAProxy:
    """HAProxy's master process. Every method raises OSError if it is dead or hung."""

    def __init__(self) -> None:
        self._process: subprocess.Popen[bytes] | None = None
        self._sent: tuple[str, ...] = ()
        self._worker, self.subnets = RUN / "worker.sock", ""

    def load(self, config: ProxyConfig, certificate: str) -> str:
        """Start or reload, which keeps the sessions. Return HAProxy's objection, or ""."""
        self.subnets = attached_subnets()
        _SOURCES.write_text(self.subnets)
        peers = (*config.nodes, *config.clients)
        TRUSTED.write_text("".join((certificate, *(each.certificate for each in peers))))
        # Each worker has its own socket, so that no command goes to one that is stopping.
        worker = RUN / f"worker-{time.time_ns()}.sock"
        CONFIG.write_text(f"{config.haproxy}\nglobal\n    stats socket {worker} level admin\n")
        check = subprocess.run((PROGRAM, "-c", "-f", CONFIG), capture_output=True, text=True)
        if check.returncode:
            return check.stderr
        self._worker.unlink(missing_ok=True)
        self._worker = worker
        if self._process is None:
            bind = {"PGHA_PROXY_BIND": "::"} if socket.has_dualstack_ipv6() else {}
            words = (PROGRAM, "-W", "-db", "-S", _MASTER, "-f", CONFIG)
            self._process = subprocess.Popen(words, env=os.environ | bind)
        else:
            self._ask(_MASTER, "reload")
        self._sent = ()
        return ""

    def _ask(self, path: Path, command: str) -> str:
        """Retry, because the master executes itself again after a start or a reload."""
        end = time.monotonic() + REPLY_S
        while time.monotonic() < end:
            with contextlib.suppress(ConnectionError, FileNotFoundError):
                return _ask_once(path, command)
            self.require_running()
            time.sleep(0.01)
        return _ask_once(path, command)

    def require_running(self) -> None:
        if self._process and self._process.poll() is not None:
            raise ChildProcessError("HAProxy has exited")

    def ping(self) -> None:
        if self._process:
            self._ask(self._worker, "show version")

    def connections(self) -> list[Connection]:
        """Return the connections that have just ended. Any thread may call this."""
        return recent_connections(_ask_once(self._worker, "show events connections"), time.time())

    def send(self, commands: tuple[str, ...]) -> None:
        """Run the commands, unless they were the last ones."""
        if commands != self._sent:
            self._ask(self._worker, ";".join(commands))
            self._sent = commands

    def close_sessions(self, closes: Callable[[str, str], bool]) -> bool:
        """Close sessions by their backend and server, also in the workers from before a reload.

        Return whether some may be left.
        """
        workers = re.findall(r"^(\d+) +worker", self._ask(_MASTER, "show proc"), re.MULTILINE)
        left = [self._close_in_worker(f"@!{worker}", closes) for worker in workers]
        return any(left)

    def _close_in_worker(self, worker: str, closes: Callable[[str, str], bool]) -> bool:
        """Close whole servers, each once no session is connecting to it any more.

        If HAProxy closes a session that is still connecting, it leaves the client waiting for ever.
        While a worker accepts clients, single sessions cannot be closed safely: they are named by
        their memory address, which a new session may have by the time the command runs.
        """
        sessions = self._sessions(worker)
        in_use = {each.server for each in sessions if each.state == _ESTABLISHED}
        if not (servers := {server for server in in_use if closes(*server.split("/"))}):
            return False
        disable = (f"{worker} set server {server} state maint" for server in servers)
        if _STOPPED in self._ask(_MASTER, ";".join(disable)):
            self._close_singly(worker, [each for each in sessions if each.server in servers])
            return True
        connecting = {each.server for each in self._sessions(worker) if each.state < _ESTABLISHED}
        for server in servers - connecting:
            self._ask(_MASTER, f"{worker} shutdown sessions server {server}")
        return bool(servers & connecting)

    def _close_singly(self, worker: str, sessions: list[_Session]) -> None:
        """Close some of the established sessions of a worker that accepts no more clients."""
        names = [each.name for each in sessions if each.state == _ESTABLISHED][:CLOSE_AT_ONCE]
        commands = [f"{worker} shutdown session {name}" for name in names]
        for first in range(0, len(commands), CLOSE_PER_REQUEST):
            self._ask(_MASTER, ";".join(commands[first : first + CLOSE_PER_REQUEST]))

    def _sessions(self, worker: str) -> list[_Session]:
        found = _SESSION.findall(self._ask(_MASTER, f"{worker} show sess"))
        return [_Session(name, f"{be}/{server}", int(state)) for name, be, server, state in found]


def route_commands(
    config: ProxyConfig, routes: Routes, addresses: Mapping[str, str], *, waits: bool
) -> Iterator[str]:
    """Yield the commands that put the routes into effect.

    waits: a new connection without a target stays in the kernel's queue. Otherwise it is closed.
    """
    names = [each.name for each in config.nodes]
    # The order matters: a connection that is being retried must always have a server, and must not
    # come back from the queue to an open port without one.
    if waits and not routes.is_open:
        yield "set maxconn frontend primary 0"
    yield f"set server primary/{QUEUE_SERVER} state {'ready' if waits else 'maint'}"
    targets = {"primary": (routes.primary,) * routes.is_open, "reads": routes.readers}
    for backend in targets:
        yield from (f"set server {backend}/{n} addr {at}" for n, at in addresses.items())
    if config.has_poolers:
        targets["poolers"] = tuple(name for name in names if name not in routes.lost)
        yield f"set var proc.primary str({routes.primary})"
    for backend, chosen in targets.items():
        for name in sorted(names, key=chosen.__contains__, reverse=True):
            yield f"set server {backend}/{name} state {'ready' if name in chosen else 'maint'}"
    for frontend, is_open in (("primary", routes.is_open), ("reads", routes.readers)):
        yield f"set maxconn frontend {frontend} {MAX_CONNECTIONS if is_open or not waits else 0}"
