"""`pgha-proxy`: supervises HAProxy. After any failure it exits, and Docker restarts it."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import socket
import threading
import time
from collections.abc import Callable, Collection, Iterable
from dataclasses import replace
from functools import cache, partial
from pathlib import Path

from pgha.node.container_names import container_name
from pgha.node.proxy import identity
from pgha.node.proxy.haproxy import HAProxy, attached_subnets, route_commands
from pgha.node.proxy.reports import IDENTITY, Reports, fetch_connection_ids, fetch_offer
from pgha.node.proxy.routing import Routes, choose_routes, is_revoked, needs_new_address
from pgha.node.proxy.tracing import only
from pgha.node.state import write_durably
from pgha.node.supervision.fork import exit_with_thread
from pgha.protocol import proxy
from pgha.protocol.proxy import Peer, ProxyConfig, ProxyState
from pgha.protocol.report import parse_json, read_json, to_json
from pgha.protocol.versions import VERSIONS_FILE, parse_programs

CONFIG, OFFER_SOCKET = proxy.VOLUME / "proxy.json", proxy.RUN / "offer.sock"
TRACE_SOCKET = proxy.RUN / "trace.sock"
# HAProxy records a connection only when the client has closed it too.
CLIENT_CLOSES_S = 0.2
# New connections wait this long after the primary has gone.
WAIT_S = 60.0
# A session may still be connecting when the routes change, so look for sessions this much longer.
CLOSE_FOR_S = 3.0
# How soon to look again while such a session delays the closing of the others.
CLOSE_AGAIN_S = 0.1
# CLOSE_FOR_S after a host has lost its access. A gateway allows 10 s for the TLS handshake.
REVOKE_FOR_S = 15.0
PING_EVERY_S, OFFERS_EVERY_S, REQUEST_S = 5.0, 20.0, 10.0


class Supervisor:
    """Keeps HAProxy in line with the configuration and the nodes' reports."""

    def __init__(self) -> None:
        self._lock, self._changed = threading.RLock(), threading.Event()
        self._haproxy, self._reports = HAProxy(), Reports(self._changed, self._trace)
        self._certificate = identity.ensure(IDENTITY)
        self._config, self._routes = ProxyConfig(), Routes()
        self._open_at = self._pinged_at = self._close_until = time.monotonic()
        if stored := read_json(CONFIG, ProxyConfig):
            self._configure(stored)

    def run(self) -> None:
        _serve(proxy.CONTROL_SOCKET, self._answer)
        _serve(OFFER_SOCKET, lambda _: self._config.offer)
        _serve(TRACE_SOCKET, self._connection_ids)
        threading.Thread(target=self._take_offers, daemon=True).start()
        is_closing = False
        while True:
            self._changed.wait(CLOSE_AGAIN_S if is_closing else proxy.HEARTBEAT_S)
            self._changed.clear()
            with self._lock:
                self._haproxy.require_running()
                self._route()
                is_closing = self._close_sessions()
                self._exit_if_cut_off()
                if time.monotonic() - self._pinged_at >= PING_EVERY_S:
                    self._check()

    def _exit_if_cut_off(self) -> None:
        contacts, unanswered = self._reports.contacts, self._reports.unanswered_since
        if needs_new_address(self._open_at, contacts, unanswered, time.monotonic()):
            raise SystemExit(
                "pgha-proxy: a running node never replied; restarting for a new address"
            )

    def _check(self) -> None:
        self._pinged_at = time.monotonic()
        self._haproxy.ping()
        if self._config.nodes and attached_subnets() != self._haproxy.subnets:
            self._configure(self._config)

    def _route(self) -> None:
        if not self._config.nodes:
            return
        now, contacts = time.monotonic(), self._reports.contacts
        routes = choose_routes(self._routes, contacts, now)
        if routes != self._routes:
            self._routes, self._close_until = routes, now + CLOSE_FOR_S
            print(f"pgha-proxy: {routes}", flush=True)
        self._open_at = now if routes.is_open else self._open_at
        addresses = {name: each.address for name, each in contacts.items()}
        waits = now - self._open_at < WAIT_S
        self._haproxy.send(tuple(route_commands(self._config, routes, addresses, waits=waits)))

    def _close_sessions(self) -> bool:
        """Close the sessions of a replaced node, or of a host that has lost its access.

        Return whether some may be left.
        """
        is_gateway = self._config.offer is not None
        if time.monotonic() >= self._close_until or not (is_gateway or self._routes.is_open):
            return False
        revoked = cache(partial(is_revoked, self._config.clients))
        closes = (lambda backend, _: revoked(backend)) if is_gateway else self._routes.closes
        if are_left := self._haproxy.close_sessions(closes):
            self._close_until = max(self._close_until, time.monotonic() + CLOSE_FOR_S)
        return are_left

    def _configure(self, config: ProxyConfig) -> str:
        """Put a configuration into effect, and store it. Return the error, or ""."""
        if error := self._haproxy.load(config, self._certificate):
            print(error, flush=True)
            return error
        if set(self._config.clients) - set(config.clients):
            self._close_until = time.monotonic() + REVOKE_FOR_S
            self._changed.set()
        self._config, self._reports.host = config, config.host
        self._reports.follow(config.nodes)
        self._route()
        try:
            write_durably(CONFIG, json.dumps(to_json(config)).encode())
        except OSError as failure:
            return f"Could not store the configuration: {failure.strerror}."
        return ""

    def _answer(self, session: socket.socket) -> ProxyState:
        line = session.makefile("rb").readline().decode().strip()
        # This waits for other hosts, so it must not hold up the routing.
        error = identity.retire(self._config.nodes) if line == proxy.RETIRE_KEY else ""
        with self._lock:
            error = error or self._carry_out(line)
            self._check()
            live = (n for n, c in self._reports.contacts.items() if c.is_live(time.monotonic()))
            return ProxyState(
                # A configuration that a restart would lose does not count.
                self._config if self._config == read_json(CONFIG, ProxyConfig) else ProxyConfig(),
                self._certificate,
                proxy.VERSION_FILE.read_text(),
                self._routes.primary * self._routes.is_open,
                tuple(live),
                error,
                parse_programs(VERSIONS_FILE.read_text()),
                identity.certificate(identity.NEXT),
            )

    def _carry_out(self, request: str) -> str:
        """Carry out a request of the control socket. Return the error, or ""."""
        if request == proxy.CREATE_KEY:
            identity.ensure(identity.NEXT)
        elif request == proxy.SWITCH_KEY:
            self._certificate = identity.switch()
            # A database host's proxy does not use its key, and a reload can delay a client.
            if any(each.certificate for each in (*self._config.nodes, *self._config.clients)):
                self._reports.follow(())  # The gateways will close the old key's connections.
                return self._configure(self._config)
        elif request not in ("", proxy.RETIRE_KEY):
            return self._configure(parse_json(request, ProxyConfig))
        return ""

    def _trace(self, node: Peer, ports: Collection[int]) -> list[str]:
        """Return `PORT=ADDRESS=CONTAINER` for each of these connections that came through here."""
        time.sleep(CLIENT_CLOSES_S)
        ended = [each for each in self._haproxy.connections() if each.server == node.name]
        if node.certificate:
            ids = fetch_connection_ids(node, ports) if ended else {}
            found = {p: only(e.client for e in ended if e.back_id == ids[p]) for p in ids}
        else:
            found = {p: only(e.client for e in ended if e.port == p) for p in ports}
        # A connection that was led back into the queue has this container as its client.
        names = {
            at: container_name(at, self._haproxy.subnets)
            for at in set(found.values()) - {"", "127.0.0.1"}
        }
        return [f"{port}={at}={names[at]}" for port, at in found.items() if at in names]

    def _connection_ids(self, session: socket.socket) -> tuple[tuple[int, str], ...]:
        """On a gateway, tell an application host which connections had these source ports."""
        ports = map(int, session.makefile("rb").readline(1024).split())
        ended = self._haproxy.connections()
        return tuple((port, only(e.front_id for e in ended if e.port == port)) for port in ports)

    def _take_offers(self) -> None:
        """On an application host, catch up with changes that no command could deliver."""
        while True:
            for peer in (each for each in self._config.nodes if each.certificate):
                offer = fetch_offer(peer)
                with self._lock:
                    if offer and offer.serial > self._config.serial and peer in self._config.nodes:
                        self._configure(replace(offer, host=self._config.host))
            time.sleep(OFFERS_EVERY_S)


def _serve(path: Path, answer: Callable[[socket.socket], object]) -> None:
    path.unlink(missing_ok=True)
    listener = socket.create_server(str(path), family=socket.AF_UNIX)

    def run() -> None:
        while True:
            # An interrupted client gets no reply. The main loop detects a failure of HAProxy.
            with listener.accept()[0] as session, contextlib.suppress(OSError, ValueError):
                session.settimeout(REQUEST_S)
                session.sendall(json.dumps(to_json(answer(session))).encode() + b"\n")

    threading.Thread(target=run, daemon=True).start()


def supervise(held: Iterable[socket.socket]) -> None:
    """Run the proxy.

    held: the sockets that make clients wait until HAProxy listens.
    """
    os.umask(0o077)
    threading.excepthook = exit_with_thread
    for number in (signal.SIGTERM, signal.SIGQUIT):
        signal.signal(number, lambda *_: os._exit(0))
    supervisor = Supervisor()
    for each in held:
        each.close()
    supervisor.run()
