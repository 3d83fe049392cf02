"""Traces sessions back to their containers, and finds the clients that did not come back."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from pgha.messages.advice import Remedy, inv
from pgha.messages.plain_text import visible
from pgha.operations.drill.plan import CLIENTS_S, DATABASE

# A client is active if it runs a statement in each of two periods of this length.
ACTIVE_S = 10.0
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
        return visible(f"{self.origin} (role {self.role} in {self.database}{called}{port})")


@dataclass(frozen=True)
class Session:
    """One session of a client.

    server: `primary`, `standby` or `pooler`.
    entry: the node to which the client itself has connected; "" if it came through a proxy.
    is_direct: it has connected to PostgreSQL itself.
    """

    client: Client
    server: str
    idle_s: float = 0.0
    listens: bool = False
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


def trace_sessions(rows: Mapping[str, Sequence[Any]], routes: Routes) -> Iterator[Session]:
    """Yield the sessions of the user's clients.

    rows: the sessions that programs/drill_sessions.py has printed, by node.
    """
    for node, found in rows.items():
        for server, role, database, application, address, port, idle_s, listens in found:
            entry, hop = node, routes.pgpool.get((address, port))
            if hop:
                entry, address, port = routes.own.get(address, node), hop.address, hop.port
            origin, backend = _find_origin(address, port, routes)
            if origin and role != DATABASE:
                client = Client(origin, role, database, application, backend == "reads")
                is_direct = not (hop or backend) and server != "pooler"
                yield Session(client, server, idle_s, listens, "" if backend else entry, is_direct)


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


def _keeps_ports(fingerprint: str, routes: Routes) -> bool:
    """Tell whether a gateway sees an application host's own port numbers. NAT may change them."""
    seen = (hop for _, hops in routes.relays.values() for hop in hops.values())
    ports = routes.gateways[fingerprint][1]
    return any(hop.backend.endswith(fingerprint) and hop.port in ports for hop in seen)


@dataclass(frozen=True)
class Habits:
    """What the clients did before the first fault, by their `family`.

    active: those that run statements all the time.
    writers: those with a direct connection to the primary.
    """

    active: frozenset[Client] = frozenset()
    writers: frozenset[Client] = frozenset()


def learn_habits(first: Sequence[Session], second: Sequence[Session]) -> Habits:
    """Compare two lists of sessions that are at least ACTIVE_S apart."""
    busy = [{s.client.family for s in seen if s.idle_s <= ACTIVE_S} for seen in (first, second)]
    writers = (s.client.family for s in second if s.is_direct and s.server == "primary")
    return Habits(frozenset(busy[0] & busy[1]), frozenset(writers))


@dataclass(frozen=True)
class Return:
    """Which clients have come back after an event.

    missing: for each client that should have, what is wrong with it and the remedy.
    """

    back: tuple[Client, ...] = ()
    missing: Mapping[Client, tuple[str, str]] = field(default_factory=dict)
    not_seen: tuple[Client, ...] = ()


def judge_return(
    habits: Habits, before: Sequence[Session], after: Iterable[Session], resumed_ago_s: float
) -> Return:
    """Compare the sessions after an event with those before it.

    resumed_ago_s: how long ago writes have resumed.
    """
    later, known = dict[Client, list[Session]](), {each.client for each in before}
    for each in after:
        later.setdefault(each.client, []).append(each)
    # A restarted process may have another number in its name.
    for new in sorted(later.keys() - known):
        if old := next((c for c in sorted(known - later.keys()) if c.family == new.family), None):
            later[old] = later[new]
    back, missing, not_seen = list[Client](), dict[Client, tuple[str, str]](), list[Client]()
    for client in sorted(known):
        had = [each for each in before if each.client == client]
        if fault := _find_fault(client, habits, had, later.get(client, []), resumed_ago_s):
            missing[client] = fault
        else:
            (back if client in later else not_seen).append(client)
    return Return(tuple(back), missing, tuple(not_seen))


def with_exits(found: Return, absent: Iterable[Client], codes: Mapping[str, int]) -> Return:
    """Correct the result for containers that have exited: a job that has finished is not missing.

    absent: the clients that were not seen after earlier events. They may crash much later.
    codes: the exit codes of stopped containers, by origin.
    """
    finished = [each for each in found.missing if codes.get(each.origin) == 0]
    missing = {client: fault for client, fault in found.missing.items() if client not in finished}
    for client in (*missing, *found.not_seen, *absent):
        if code := codes.get(client.origin):
            remedy = "start it, and give it `restart: unless-stopped`"
            missing[client] = f"has exited with code {code}", remedy
    not_seen = (each for each in (*found.not_seen, *finished) if each not in missing)
    return Return(found.back, missing, tuple(not_seen))


def _find_fault(
    client: Client,
    habits: Habits,
    had: Sequence[Session],
    has: Sequence[Session],
    resumed_ago_s: float,
) -> tuple[str, str] | None:
    is_plain = re.fullmatch(r"\w+ \w+", f"{client.role} {client.database}")
    role, database = (client.role, client.database) if is_plain else ("ROLE", "DATABASE")
    new_url = Remedy("give it the URL of ", inv("dsn", user=role, database=database))
    was_on = {each.entry for each in had if each.server == "primary"}
    if client.family in habits.writers and was_on and {each.server for each in has} == {"standby"}:
        if pinned := was_on & {each.entry for each in has}:
            return (
                f"is pinned to {pinned.pop()}, which is a standby now and takes no writes",
                new_url,
            )
        has = ()
    if any(each.listens for each in had) and not any(each.listens for each in has):
        fault = "has a session, but no longer listens" if has else "did not reconnect to listen"
        return fault, "restart it, and make it reconnect and repeat LISTEN after an error"
    # A session at the pooler or on a standby outlives the event, even if its client hangs.
    if client.family not in habits.active or any(each.idle_s <= resumed_ago_s for each in has):
        return None
    if has:
        return "has a session, but has run no statement since", "restart it, and read its log"
    fault = f"did not reconnect within {CLIENTS_S:g} s"
    if len(entries := {each.entry for each in had}) == 1 and (entry := entries.pop()):
        return f"{fault}, and may be pinned to {entry}, to which it had connected", new_url
    return fault, "restart it, and make it reconnect after an error (docs/guides/applications.md)"
