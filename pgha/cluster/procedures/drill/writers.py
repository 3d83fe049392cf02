"""Runs the drill's own client in a container on each host that has the applications' address."""

from __future__ import annotations

import contextlib
import json
import threading
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any

from pgha.cluster.connections import ClusterAccess
from pgha.commands import docker
from pgha.commands.base import Secret
from pgha.hosts.host import Stream
from pgha.limits import DOCKER_S
from pgha.messages.advice import AGAIN, Remedy
from pgha.messages.errors import Failed, PghaError, Refused
from pgha.messages.program_output import error_text
from pgha.operations.drill.measures import Reading
from pgha.operations.local_proxies import Proxies
from pgha.programs.sending import program
from pgha.provision.container import HELPER_LABEL
from pgha.provision.local_proxy import PROXY
from pgha.status.state import ClusterState
from pgha.waiting import run_all_or_raise

# A client exits a minute after its last line of input.
KEEPALIVE_S = 10.0


class Writers:
    """The running clients, by host."""

    def __init__(self) -> None:
        self.streams, self._lock = dict[str, Stream](), threading.Lock()
        self._latest = dict[str, Reading]()

    def read(self, *, begin: bool = False) -> dict[str, Reading]:
        """Return each client's state. Raises Failed.

        begin: forget the earlier gaps.
        """
        replies = self.ask(dict.fromkeys(self.streams, "begin" if begin else "read"))
        self._latest = {host: Reading(**reply) for host, reply in replies.items()}
        return self._latest

    def read_survivors(self) -> dict[str, Reading]:
        """Return the states of the clients that still respond, and forget the other clients.

        If none responds, return their last states.
        """
        found = dict[str, Reading]()
        for host in self.streams:
            with contextlib.suppress(PghaError):  # The caller reports the failure that caused it.
                found[host] = Reading(**self.ask({host: "read"})[host])
        self.streams = {host: self.streams[host] for host in found} or self.streams
        return found or self._latest

    def ask(self, lines: Mapping[str, str]) -> dict[str, Any]:
        jobs = {host: partial(self._ask, host, line) for host, line in lines.items()}
        with self._lock:
            return run_all_or_raise(jobs, timeout_s=DOCKER_S)

    def _ask(self, host: str, line: str) -> Any:
        stream, reply = self.streams[host], b""
        stream.write(f"{line}\n".encode())
        while not reply.endswith(b"\n"):
            if not (chunk := stream.read()):
                why = error_text(stream.end().stderr)
                raise Failed(f"The drill's client on {host} has exited. {why}".strip())
            reply += chunk
        return json.loads(reply)

    def keep_alive(self, over: threading.Event) -> None:
        while not over.wait(KEEPALIVE_S):
            for stream in self.streams.values():
                with self._lock, contextlib.suppress(PghaError):  # The next `read` reports it.
                    stream.write(b"\n")


@contextlib.contextmanager
def writing(
    access: ClusterAccess, state: ClusterState, proxies: Proxies | None, url: Secret
) -> Iterator[Writers]:
    """Start the clients, and end them after the block.

    Raises Refused if an application host cannot connect to a gateway. `status` does not notice
    that as long as a firewall lets the proxy's established connections pass.
    """
    topology, writers, over = access.topology, Writers(), threading.Event()
    images = {node.host: node.image_id for node in state.nodes}
    gateways: dict[str, list[tuple[str, str, int]]] = {host: [] for host in images}
    for host in (each for each in proxies.hosts if PROXY in each.states) if proxies else ():
        images[host.name], peers = host.containers[PROXY].image_id, host.states[PROXY].config.nodes
        gateways[host.name] = [(p.name, p.host, p.port) for p in peers if p.certificate]
    with contextlib.ExitStack() as stack:
        for name, image in images.items():
            command = docker.run_helper(
                image,
                program("drill_writer.py", "load/__init__.py", "load/libpq.py"),
                labels={HELPER_LABEL: topology.cluster},
                user="postgres",
                network=topology.apps_network if proxies else topology.frontend_network,
                stdin=b"",
            )
            writers.streams[name] = stream = access.host(name).open(command, timeout_s=DOCKER_S)
            stack.callback(stream.close)
            stack.callback(stream.eof)
        jobs = {h: {"url": url.reveal(), "host": h, "gateways": gateways[h]} for h in images}
        for name, closed in writers.ask({h: json.dumps(job) for h, job in jobs.items()}).items():
            for node, address, port in closed:
                raise Refused(
                    f"{name} cannot connect to the gateway of {node} at {address}:{port}, so its "
                    f"applications cannot work while {node} is the primary.",
                    next=Remedy(f"let the firewalls admit {name} to that port").then(AGAIN),
                )
        stack.callback(over.set)
        threading.Thread(target=writers.keep_alive, args=(over,), daemon=True).start()
        yield writers
