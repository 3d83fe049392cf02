"""Traces sessions back to the containers that have opened them."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from pgha.messages.plain_text import visible
from pgha.operations.drill.plan import DATABASE

# A restarted task of a Swarm service has a new suffix.
_TASK_SUFFIX = re.compile(r"(\.\d+)?\.[a-z0-9]{25}$")


class Client(NamedTuple):
    """The sessions that one container, or one address, has with the same login."""

    origin: str
    role: str
    database: str
    application: str
    reads: bool = False

    @property
    def family(self) -> Client:
        """The client without the numbers in its application_name, such as a process ID."""
        return self._replace(application=re.sub(r"\d+", "#", self.application))

    def __str__(self) -> str:
        called = f', "{self.application}"' * (self.application not in ("", self.database))
        port = ", read port" * self.reads
        where = f" in {self.database}" * bool(self.database)
        return visible(" ".join(f"{self.origin} (role {self.role}{where}{called}{port})".split()))


@dataclass(frozen=True)
class Session:
    """One session of a client. Its times are those of the operator's monotonic clock.

    server: `primary`, `standby` or `pooler`.
    opened: when it began.
    used: the times at which it was seen to begin or to run a statement.
    listens: it has run LISTEN; None if that cannot be told.
    replicates: it streams WAL or logical changes.
    entry: the node to which the client itself has connected; "" if it came through a proxy.
    is_direct: it has connected to PostgreSQL itself.
    """

    client: Client
    server: str
    opened: float = 0.0
    used: tuple[float, ...] = ()
    listens: bool | None = False
    replicates: bool = False
    entry: str = ""
    is_direct: bool = False


class Hop(NamedTuple):
    """The client for which a proxy, a gateway or Pgpool-II has opened a connection."""

    backend: str
    address: str
    port: int


def original_clients(hops: Mapping[int, Hop]) -> dict[int, Hop]:
    """Return a proxy's clients by local port, with the connections through its queue resolved.

    A connection that was retried while there was no primary passes through the same proxy again,
    which then sees itself as the client.
    """
    found = dict(hops)
    for port, hop in hops.items():
        seen = {port}
        while hop.address.startswith("127.") and hop.port in hops.keys() - seen:
            seen.add(hop.port)
            found[port] = hop = hops[hop.port]
    return found


@dataclass(frozen=True)
class Routes:
    """What is needed to follow a session back from a server.

    own: the addresses of the nodes and poolers, with the node's name.
    pgpool: the clients of Pgpool-II, by the local address and port of its connections.
    relays: for the address of each proxy and gateway, its host and its clients by local port.
    gateways: for each certificate's fingerprint, the application host and its proxy's clients.
    names: the containers' names, by host and address; the host "" for the cluster's network.
    """

    own: Mapping[str, str]
    pgpool: Mapping[tuple[str, int], Hop] = field(default_factory=dict)
    relays: Mapping[str, tuple[str, Mapping[int, Hop]]] = field(default_factory=dict)
    gateways: Mapping[str, tuple[str, Mapping[int, Hop]]] = field(default_factory=dict)
    names: Mapping[tuple[str, str], str] = field(default_factory=dict)


class Listing(NamedTuple):
    """The sessions that programs/drill_sessions.py has printed on a node, and when it did so."""

    at: float
    rows: Sequence[Mapping[str, Any]]


def trace_sessions(listings: Mapping[str, Listing], routes: Routes) -> Iterator[Session]:
    """Yield the sessions of the user's clients, from each node's listing."""
    for node, (at, rows) in listings.items():
        for row in (each for each in rows if each["role"] != DATABASE):
            entry, address, port = node, row["address"], row["port"]
            if hop := routes.pgpool.get((address, port)):
                entry, address, port = routes.own.get(address, node), hop.address, hop.port
            origin, via = _find_origin(address, port, routes)
            if origin:
                yield Session(
                    Client(origin, row["role"], row["database"], row["name"], via == "reads"),
                    row["server"],
                    at - row["age_s"],
                    tuple(at - each for each in row["used_ago_s"]),
                    row["listens"],
                    row["replicates"],
                    "" if via else entry,
                    not (hop or via) and row["server"] != "pooler",
                )


def _find_origin(address: str, port: int, routes: Routes) -> tuple[str, str]:
    """Return a session's origin and its proxy's backend; no origin if it is ours or has ended."""
    if address in routes.own or address.startswith("127."):
        return "", ""
    if address not in routes.relays:
        return _TASK_SUFFIX.sub("", routes.names.get(("", address), address)), ""
    host, hops = routes.relays[address]
    hop = hops.get(port)
    if hop and (fingerprint := hop.backend.partition("-")[2]) in routes.gateways:
        host, hops = routes.gateways[fingerprint]
        if not _keeps_ports(fingerprint, routes):
            return f"a client on {host}", hop.backend
        hop = hops.get(hop.port)
    if hop is None:
        return "", ""
    name = _TASK_SUFFIX.sub("", routes.names.get((host, hop.address), "a process"))
    return f"{name} on {host}", hop.backend


def container_origin(name: str, host: str) -> str:
    """Return the origin that the clients in a container have."""
    return f"{_TASK_SUFFIX.sub('', name)} on {host}"


def removed_containers(origins: Iterable[str], existing: Mapping[str, Iterable[str]]) -> set[str]:
    """Return the origins that name a container which is no longer on its host.

    existing: the names of each host's containers.
    """
    names = {(_TASK_SUFFIX.sub("", n), host) for host, found in existing.items() for n in found}
    places = {each: re.fullmatch(r"(\S+) on (.+)", each) for each in origins}
    return {each for each, at in places.items() if at and at.groups() not in names}


def _keeps_ports(fingerprint: str, routes: Routes) -> bool:
    """Tell whether a gateway sees an application host's own port numbers. NAT may change them."""
    seen = (hop for _, hops in routes.relays.values() for hop in hops.values())
    ports = routes.gateways[fingerprint][1]
    return any(hop.backend.endswith(fingerprint) and hop.port in ports for hop in seen)
