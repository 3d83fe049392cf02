"""Finds the clients that could not reconnect after a change. Pure."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from ipaddress import IPv4Address, IPv4Network

from pgha.messages.advice import Advice, Remedy, inv
from pgha.messages.plain_text import visible
from pgha.messages.shown import format_list
from pgha.operations.apply.differences import POOL_RULES, certificate_names, node_values
from pgha.operations.apply.pair import NodeDiff
from pgha.operations.change import Change
from pgha.operations.effects import MAX_NAMES, Effect
from pgha.operations.local_proxies import Proxies, Use
from pgha.protocol import paths
from pgha.protocol.gateway import fill_in_gateway
from pgha.provision import pooler
from pgha.provision.container import Provision
from pgha.provision.local_proxy import PROXY, PROXY_LABEL, container_spec
from pgha.settings.allow import quote_role
from pgha.settings.destination import Destination
from pgha.settings.topology import ANYWHERE, Node
from pgha.settings.variables import Settings, Tls

# Each server's login rules, and the key of its port in node.json.
_SERVERS = {
    "postgres": (str(paths.CLIENTS_HBA), "pgport"),
    "pgpool": (POOL_RULES, "pgpool_port"),
    "pooler": (pooler.RULES, "pooler_port"),
}
_RULE = re.compile(r'^host(ssl|nossl|) +(\S+) +(all|".*") +(all|[0-9.]+[/ ][0-9.]+) +(\S+)', re.M)
# `lockouts` completes each `dsn` with the role and the database of a stopped session.
_DSN = inv("dsn")
_TLS_URL = Remedy(
    "First give them a URL with TLS; for Node.js, `",
    inv("dsn", for_="node"),
    "` with their password.",
)
_NEW_URL = Remedy("Afterwards, give them the URL of `", _DSN, "` with their password.")


@dataclass(frozen=True)
class Client:
    """A session; or, without a `server`, an application's container on one of its networks.

    server: `postgres`, `pgpool` or `pooler`.
    host: the host of the container, or of the proxy through which the session came.
    tls: None at Pgpool-II, which does not show it.
    is_outside: the session came through a published port.
    gateway: Docker's gateway, as the node sees it.
    """

    label: str
    host: str = ""
    network: str = ""
    server: str = ""
    node: str = ""
    role: str = ""
    address: str = ""
    tls: bool | None = None
    is_outside: bool = False
    gateway: str = ""
    database: str = ""


@dataclass(frozen=True)
class Barrier:
    """Something that will keep the clients for which `stops` is true from connecting.

    condition: what else must be true of them, but cannot be observed; "" if nothing.
    """

    cause: str
    remedy: str
    stops: Callable[[Client], bool]
    condition: str = ""


def lockouts(barriers: Iterable[Barrier], clients: Iterable[Client]) -> tuple[Effect, ...]:
    """Return an effect for each cause that stops a client, even if several nodes have it."""
    found, listed = dict[tuple[str, str, str], dict[int, Client]](), list(enumerate(clients))
    for each in barriers:
        stopped = {number: client for number, client in listed if each.stops(client)}
        found.setdefault((each.cause, each.condition, each.remedy), {}).update(stopped)
    effects = list[Effect]()
    for (cause, condition, remedy), stopped in found.items():
        counts = sorted(Counter(visible(each.label) for each in stopped.values()).items())
        if names := tuple(name + f" ({n} sessions)" * (n > 1) for name, n in counts):
            who = f"These clients cannot reconnect {condition}".strip()
            advice = Remedy(remedy).with_commands(partial(_for_clients, stopped.values()))
            message = f"{cause} {who}: {format_list(names, MAX_NAMES)}. {advice}"
            effects.append(Effect("locked-out", message, names, loses_data=True))
    return tuple(effects)


def _for_clients(clients: Iterable[Client], advice: Advice) -> Advice:
    """Make `dsn` print these clients' URL. Without flags it prints the superuser's."""
    if advice.command != "dsn":
        return advice
    logins = {(each.role, each.database) for each in clients if each.role and each.database}
    role, database = logins.pop() if len(logins) == 1 else ("", "")
    if not re.fullmatch(r"\w[\w.-]* \w[\w.-]*", f"{role} {database}"):
        role, database = "ROLE", "DATABASE"
    return replace(advice, flags=("--user", role, "--database", database, *advice.flags))


def is_admitted(rules: str, client: Client) -> bool:
    """Tell whether an hba file of pgha admits a session to a database, provided it uses TLS."""
    for kind, database, role, source, method in _RULE.findall(
        fill_in_gateway(rules, client.gateway)
    ):
        network = IPv4Network("0.0.0.0/0" if source == "all" else source.replace(" ", "/"))
        applies = kind != "nossl" and database == "all" and role in ("all", quote_role(client.role))
        if applies and IPv4Address(client.address) in network:
            return bool(method != "reject")
    return False


def node_barriers(provision: Provision, pair: NodeDiff) -> Iterator[Barrier]:
    """Yield the barriers that a node's new settings raise."""
    if node_values(pair.now.files):
        yield from _tls_barriers(provision.settings, pair)
        for server in _SERVERS:
            yield from _server_barriers(provision, pair, server)


def _tls_barriers(settings: Settings, pair: NodeDiff) -> Iterator[Barrier]:
    now, after = node_values(pair.now.files), node_values(pair.wanted.files)
    if settings.tls is Tls.REQUIRED and now.get("tls") != "required":
        cause = "TLS=required rejects connections without TLS."
        remedy: str = _TLS_URL
        yield Barrier(cause, remedy, lambda c: c.tls is False)
        unless = "unless they use TLS, which Pgpool-II does not show"
        yield Barrier(cause, remedy, lambda c: c.server == "pgpool" and not c.is_outside, unless)
    if "tls" not in now:
        return

    def may_use_tls(client: Client) -> bool:
        return bool(client.server) and client.tls is not False

    if settings.tls is Tls.OFF:
        remedy = "First remove sslmode from their URLs."
        yield Barrier("TLS=off ends encryption.", remedy, may_use_tls, "if they require TLS")
        return
    old_ca = pair.now.files.get(str(paths.AUTHORITY), "")
    if old_ca not in pair.wanted.files.get(str(paths.AUTHORITY), old_ca):
        cause, remedy = "The certificate authority changes.", "First add it to their CA file."
        yield Barrier(cause, remedy, may_use_tls, "if they verify the certificate")
    had, has = (certificate_names(each) for each in (now, after))
    # The pooler's name and the published address have barriers of their own.
    has += (each.partition(":")[0] for each in pair.now.made.get("PUBLISH", "").split())
    gone = [name for name in map(str, had) if name not in has and not name.endswith("-pooler")]
    if gone and not settings.tls_files:
        cause, remedy = f"Certificates lose the name {', '.join(gone)}.", "Keep it in TLS_NAMES."
        yield Barrier(cause, remedy, may_use_tls, "if they verify that name")


def _server_barriers(provision: Provision, pair: NodeDiff, server: str) -> Iterator[Barrier]:
    """Yield the barriers of one server's port, published addresses and login rules."""
    (path, key), topology = _SERVERS[server], provision.topology
    now, after = node_values(pair.now.files), node_values(pair.wanted.files)
    moved = {
        each for _, each in _SERVERS.values() if now.get(each) not in (None, 0, after.get(each))
    }
    if key in moved:
        cause = f"{key.upper()} is no longer {now[key]}."
        yield Barrier(cause, _NEW_URL, lambda c: c.server == server and not c.host)
        # A proxy listens on all three ports, and its sessions at PostgreSQL may have used two.
        behind = "pooler" if server == "pooler" else "postgres"
        networks = (*_proxy_networks(provision), topology.frontend_network)
        yield Barrier(
            cause,
            _NEW_URL,
            lambda c: bool(c.host) and (c.server == behind or c.network in networks),
            "if they use that port",
        )
        return

    def is_published(client: Client) -> bool:
        return client.is_outside and (client.node, client.server) == (pair.now.name, server)

    old, new = (set(each.made.get("PUBLISH", "").split()) for each in (pair.now, pair.wanted))
    addresses = [{each.partition(":")[0] for each in side} for side in (old, new)]
    if old and not new:
        yield Barrier("No port is published any longer.", "Keep PUBLISH.", is_published)
    elif new and not old:
        cause, remedy = "With PUBLISH, clients outside Docker need TLS.", _TLS_URL
        yield Barrier(cause, remedy, lambda c: is_published(c) and c.tls is False)
    elif addresses[0] != addresses[1] and ANYWHERE not in addresses[1]:
        condition = "unless they use the new one" * (ANYWHERE in addresses[0])
        yield Barrier("The published address changes.", _NEW_URL, is_published, condition)
    elif old - new and addresses[0] == addresses[1] and not moved:
        cause = f"{pair.now.name} no longer publishes {', '.join(sorted(old - new))}."
        yield Barrier(cause, _NEW_URL, is_published, "if they or their proxy need that port")
    if new and (rules := pair.wanted.files.get(path)) and rules != pair.now.files.get(path):
        yield Barrier(
            "The new ALLOW rejects some addresses.",
            "Add them to ALLOW, as ROLE@ADDRESS.",
            lambda c: is_published(c) and not is_admitted(rules, c),
        )


def network_barriers(provision: Provision, changes: Iterable[Change]) -> Iterator[Barrier]:
    """Yield the barriers for the containers on the frontend network."""
    network = provision.topology.frontend_network
    for change in changes:
        if change.name == "PGPOOL_ALIAS":
            cause = f"The name {change.now} becomes {change.will_be}."
            yield Barrier(cause, _NEW_URL, lambda c: c.network == network, "if they use that name")
        elif change.name == "POSTGRES_FRONTEND_SUBNET":
            cause = f"The network {network} is created anew."
            yield Barrier(cause, "Recreate them afterwards.", lambda c: c.network == network)


def _proxy_networks(provision: Provision) -> set[str]:
    return {provision.topology.apps_network, provision.settings.local_proxy_network} - {""}


def _proxy_barrier(host: str, networks: Iterable[str], cause: str, remedy: str) -> Barrier:
    """Return a barrier for the sessions of a host's proxy, and the containers on its networks."""
    return Barrier(cause, remedy, lambda c: c.host == host and c.network in ("", *networks))


def proxy_barriers(proxies: Proxies) -> Iterator[Barrier]:
    """Yield the barriers that the update of the proxies raises."""
    provision, settings = proxies.provision, proxies.provision.settings
    alias, *ports = container_spec(provision, PROXY).labels[PROXY_LABEL].split()
    for host in (each for each in proxies.found if PROXY in each.states):
        name, network = host.name, host.states[PROXY].config.network
        networks = (provision.topology.apps_network, network)
        old_alias, *old_ports = host.containers[PROXY].labels[PROXY_LABEL].split()
        if not settings.local_proxy:
            yield _proxy_barrier(name, networks, "The proxies are removed.", "Keep LOCAL_PROXY=on.")
        elif host.use is Use.FORMER:
            cause, remedy = f"The proxy on {name} is removed.", f"Keep {name} in APP_HOSTS."
            yield _proxy_barrier(name, networks, cause, remedy)
        elif old_alias != alias:
            cause = f"The name {old_alias} becomes {alias}."
            unless = "unless they have a link with the old name, and do not verify the certificate"
            yield replace(_proxy_barrier(name, networks, cause, _NEW_URL), condition=unless)
        else:
            yield from _detachment_barriers(settings, name, network, {*old_ports} - {*ports})


def _detachment_barriers(
    settings: Settings, host: str, network: str, closed: set[str]
) -> Iterator[Barrier]:
    if network not in ("", settings.local_proxy_network):
        cause, remedy = f"The proxies leave the network {network}.", "Keep LOCAL_PROXY_NETWORK."
        condition = "if they reach the database over it"
        yield Barrier(cause, remedy, lambda c: (c.host, c.network) == (host, network), condition)
    if closed:
        cause, condition = "The ports of LOCAL_PROXY_PORT change.", "if they use 127.0.0.1"
        remedy = Remedy("Give them the URL of `", inv("dsn", proxy="127.0.0.1:PORT"), "`.")
        yield Barrier(cause, remedy, lambda c: c.host == host and bool(c.server), condition)


def lockouts_from_stopping_node(
    provision: Provision, node: Node, *, leaves: bool
) -> Iterator[Barrier]:
    """Yield the barriers of a node that is drained, or that leaves with its host's proxy.

    provision: the settings after the change.
    """
    settings, name = provision.settings, node.name
    cause, remedy = f"{name} stops serving clients.", Remedy("Give them the URL of `", _DSN, "`.")
    if settings.publish:
        condition = "unless their URL or proxy lists another node"
        yield Barrier(cause, remedy, lambda c: c.is_outside and c.node == name, condition)
    way = dict(settings.leaving_ssh).get(name, Destination(name))
    stays = {way.server, Destination(name).server} & {each.server for each in settings.app_hosts}
    if leaves and settings.local_proxy and node.host not in provision.topology.hosts and not stays:
        cause, remedy = f"{name} leaves with its proxy.", Remedy(f"First add {way} to APP_HOSTS.")
        yield _proxy_barrier(node.host, _proxy_networks(provision), cause, remedy)


def unchecked_warning(reasons: Mapping[str, str]) -> Effect:
    """Return the warning about the nodes and hosts that could not be read, with each reason."""
    names = format_list([f"{name} ({visible(why).rstrip('.')})" for name, why in reasons.items()])
    message = f"Could not check whether this locks out clients of {names}."
    return Effect("clients-unchecked", message, tuple(reasons))
