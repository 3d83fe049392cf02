"""Translates ALLOW into hba rules for PostgreSQL, Pgpool-II and PgBouncer.

In each file the first matching line wins. Networks are written as address and mask, because `apply`
treats every `ADDRESS/BITS` in PostgreSQL's rules as one of the cluster's subnets. No I/O.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Iterable, Iterator, Sequence
from ipaddress import IPv4Address, IPv4Network

from pgha.commands.second_login import second_login_name
from pgha.protocol import gateway, lobby_addresses
from pgha.provision.container import Provision
from pgha.provision.trusted import without_gateway
from pgha.settings.allow import EVERYWHERE, LOOPBACK, Allowed, is_public, quote_role, read_allow
from pgha.settings.topology import Node
from pgha.settings.variables import Settings

_SCRAM = "scram-sha-256"
_LOCALHOST = IPv4Network("127.0.0.1/32")
_ENTRY = re.compile(r"^# ALLOW: (.*)$", re.MULTILINE)


def effective_entries(settings: Settings) -> tuple[Allowed, ...]:
    """Return the entries of ALLOW, or none if PUBLISH is not set."""
    return settings.allow if settings.publish else ()


def entries_from_hba(rules: str) -> tuple[Allowed, ...]:
    """Return the ALLOW entries from which an hba file was generated."""
    return read_allow(",".join(_ENTRY.findall(rules)))


def entries_covering_host(provision: Provision, node: Node) -> tuple[Allowed, ...]:
    """Return the ALLOW entries that cover the node's host, and so also admit its containers.

    None apply if the host's address is public: if Docker's NAT rules are flushed or disabled, its
    userland proxy makes every client appear to come from the gateway.
    """
    at = node.outside
    if not provision.topology.swarm or at is None or at.is_interface or is_public(at.address):
        return ()
    return tuple(
        e for e in effective_entries(provision.settings) if IPv4Address(at.address) in e.network
    )


def postgres_rules(provision: Provision, node: Node, host: str) -> list[str]:
    """Return the lines for clients_hba.conf; none if ALLOW is not in effect.

    host: the connection type, `host` or `hostssl`.
    """
    settings, topology = provision.settings, provision.topology
    if not (entries := effective_entries(settings)):
        return []
    superuser = settings.postgres_user
    named = (each.network for each in entries if each.role == superuser)
    copiers = (*_cluster_networks(provision), *named)
    return [
        *_internal_rules(provision, host),
        "# Docker's proxy brings clients of published ports from a network's gateway.",
        *(f"hostnossl all all {subnet} reject" for _, subnet in topology.networks),
        "# Another cluster's `init --from --follow`, from where this role may read every file.",
        *(_hba_line("hostssl", superuser, each, _SCRAM, "replication") for each in copiers),
        *_external_rules(settings, entries_covering_host(provision, node)),
    ]


def pgpool_rules(provision: Provision, host: str) -> list[str]:
    """Return the lines for pool_hba.conf; none if ALLOW is not in effect.

    host: the connection type, `host` or `hostssl`.
    """
    if not effective_entries(provision.settings):
        return []
    return [
        "# The lobby of an older image hands clients on by the socket, whatever their address.",
        "local all all reject",
        *_internal_rules(provision, host),
        *_lobby_rules(provision),
        *_external_rules(provision.settings),
    ]


def pooler_rules(provision: Provision, node: Node) -> list[str]:
    """Return the lines for PgBouncer's hba.conf; none if ALLOW is not in effect."""
    if not effective_entries(provision.settings):
        return []
    # PgBouncer is not on the backend network, so a client with such an address is external.
    inside = without_gateway(provision.topology.frontend_subnet)
    return [
        "# The applications' network, without its gateway.",
        *(_hba_line("host", None, network, _SCRAM) for network in inside),
        *_external_rules(provision.settings, entries_covering_host(provision, node)),
    ]


def _hba_line(
    kind: str, role: str | None, network: IPv4Network, method: str, database: str = "all"
) -> str:
    who = "all" if role is None else quote_role(role)
    return f"{kind} {database} {who} {network.network_address} {network.netmask} {method}"


def _cluster_networks(provision: Provision) -> list[IPv4Network]:
    return [part for _, subnet in provision.topology.networks for part in without_gateway(subnet)]


def _internal_rules(provision: Provision, host: str) -> Iterator[str]:
    """Yield the rules for clients on the cluster's own networks.

    host: the connection type: `host`, or `hostssl` if all clients must use TLS.
    """
    topology = provision.topology
    nodes = (IPv4Network(node.address) for node in topology.nodes)
    yield "# This container, the nodes, and the cluster's networks without their gateways."
    for network in (_LOCALHOST, *nodes, *without_gateway(topology.frontend_subnet)):
        yield _hba_line(host, None, network, _SCRAM)
    # This rule admits a joining node until the other nodes know its address.
    for network in without_gateway(topology.backend_subnet):
        yield _hba_line("hostssl", None, network, _SCRAM)


def _external_rules(settings: Settings, local: Sequence[Allowed] = ()) -> Iterator[str]:
    yield "# Clients outside Docker, never without encryption."
    yield from (f"# ALLOW: {entry}" for entry in settings.allow)
    yield from _exclusive_rules(settings.allow, EVERYWHERE, settings, local)


def _exclusive_rules(
    entries: Sequence[Allowed],
    within: IPv4Network,
    settings: Settings,
    local: Sequence[Allowed] = (),
) -> Iterator[str]:
    """Yield rules that admit these entries and reject all other clients in `within`.

    local: the entries that also apply to connections from Docker's gateway.
    """
    entries, local = (_with_second_logins(each, settings) for each in (entries, local))
    yield _hba_line("host", settings.replication_user, within, "reject")
    yield from (_hba_line("hostssl", e.role, e.network, _SCRAM) for e in entries if e.role)
    yield from (
        gateway.gateway_rule("hostssl", quote_role(e.role), _SCRAM) for e in local if e.role
    )
    yield _hba_line("host", settings.postgres_user, within, "reject")
    yield from (_hba_line("hostssl", None, e.network, _SCRAM) for e in entries if not e.role)
    if any(not each.role for each in local):
        yield gateway.gateway_rule("hostssl", "all", _SCRAM)
    yield _hba_line("host", None, within, "reject")


def _with_second_logins(entries: Sequence[Allowed], settings: Settings) -> list[Allowed]:
    """Add an entry for the second login of each application's role.

    `+ROLE` would admit every member of the role, and only PostgreSQL understands it.
    """
    own = (settings.postgres_user, settings.replication_user)
    named = ((e.role, e.network) for e in entries if e.role and e.role not in own)
    return [*entries, *(Allowed(second_login_name(role), network) for role, network in named)]


def omits_second_login(rules: str, role: str) -> bool:
    """Tell whether an hba file names a role but not its second login, as earlier releases did."""
    is_named = any(entry.role == role for entry in entries_from_hba(rules))
    return is_named and f"hostssl all {quote_role(second_login_name(role))} " not in rules


def _lobby_rules(provision: Provision) -> Iterator[str]:
    """Yield the rules for clients that the `Lobby` forwards from loopback addresses.

    Two networks are either disjoint or nested, so the smallest network that contains a client's
    address determines which entries apply to that client.
    """
    settings = provision.settings
    outside = _loopback_addresses((*(entry.network for entry in settings.allow), EVERYWHERE))
    yield "# The lobby hands each client on from an address that stands for its network."
    yield from (
        lobby_addresses.mapping_comment(each, _LOCALHOST.network_address)
        for each in _cluster_networks(provision)
    )
    yield from (
        lobby_addresses.mapping_comment(network, address) for network, address in outside.items()
    )
    entries = [
        Allowed(entry.role, IPv4Network(address))
        for network, address in outside.items()
        for entry in settings.allow
        if network.subnet_of(entry.network)
    ]
    yield from _exclusive_rules(entries, LOOPBACK, settings)


def _loopback_addresses(networks: Iterable[IPv4Network]) -> dict[IPv4Network, IPv4Address]:
    """Assign a loopback address to each network, smallest networks first.

    The address depends on the network, not on its position in ALLOW, so that a Pgpool-II that has
    not reloaded the file yet cannot confuse two networks.
    """
    found = dict[IPv4Network, IPv4Address]()
    for network in sorted(set(networks), key=lambda each: (-each.prefixlen, each)):
        address = IPv4Address("127.1.0.0") + zlib.crc32(str(network).encode()) % 2**23
        while address in found.values():
            address += 1
        found[network] = address
    return found
