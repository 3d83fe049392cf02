"""Defines the hosts' proxies and gateways. The only I/O is reading the template."""

from __future__ import annotations

import json

from pgha.commands import docker
from pgha.commands.base import Command
from pgha.protocol import proxy
from pgha.protocol.proxy import Peer, ProxyConfig
from pgha.protocol.report import to_json
from pgha.provision.container import CLUSTER_LABEL, DEAD_CLIENT_SYSCTLS, Provision
from pgha.provision.templating import render
from pgha.settings.proxy import HOST, local_ports

PROXY, GATEWAY = "proxy", "gateway"
# Its value is what a running container cannot change: its name for clients, and published ports.
PROXY_LABEL = "io.pgha.proxy"
# Keepalives give up a silent peer after 25 s, but not while data is unacknowledged. Six retries
# take as long. HAProxy's `tcp-ut` would also disconnect a live peer that only reads slowly.
_SYSCTLS = {**DEAD_CLIENT_SYSCTLS, "net.ipv4.tcp_retries2": "6"}


def container_name(provision: Provision, kind: str) -> str:
    """Return the name of a proxy's or gateway's container and volume, the same on every host."""
    return f"{provision.topology.cluster}-{kind}"


def container_spec(provision: Provision, kind: str, swarm_address: str = "") -> docker.ServiceSpec:
    topology, settings = provision.topology, provision.settings
    name = container_name(provision, kind)
    if kind == GATEWAY:
        attachment = docker.Attachment(topology.frontend_network)
        ports = [(swarm_address, settings.app_gateway_port, proxy.GATEWAY_PORT)]
    else:
        # With the nodes' names, a URL that lists them works on this network too.
        aliases = (topology.alias, topology.pooler_alias, *topology.names)
        attachment = docker.Attachment(topology.apps_network, None, aliases)
        numbered = enumerate(local_ports(settings).values(), settings.local_proxy_port)
        ports = [(HOST, *each) for each in numbered if settings.local_proxy_port]
    fixed = " ".join((topology.alias, *(":".join(map(str, each)) for each in ports)))
    return docker.ServiceSpec(
        name=name,
        image=provision.image,
        words=("pgha-proxy",),
        labels={CLUSTER_LABEL: topology.cluster, PROXY_LABEL: fixed},
        attachment=attachment,
        mounts=(docker.Mount(name, str(proxy.VOLUME), must_exist=False),),
        log_max_mb=settings.log_max_mb,
        sysctls=_SYSCTLS,
        published=tuple(ports),
    )


def control_command(container: str, request: ProxyConfig | str = "") -> Command:
    """Return the command that prints a `ProxyState`, after it has carried out `request`."""
    line = request if isinstance(request, str) else json.dumps(to_json(request))
    words = ("socat", "-t60", "-", f"UNIX-CONNECT:{proxy.CONTROL_SOCKET},retry=150,interval=0.2")
    return docker.exec_in(container, Command(words, f"{line}\n".encode(), "postgres"))


def proxy_config(provision: Provision, gateways: tuple[Peer, ...] | None = None) -> ProxyConfig:
    """Return the configuration of a database host's proxy, or with `gateways` of another host's."""
    nodes, settings = _containers(provision) if gateways is None else gateways, provision.settings
    text = _render(provision, nodes, "")
    return ProxyConfig(text, nodes, bool(settings.pooler_port), settings.local_proxy_network)


def gateway_config(
    provision: Provision, node: str, clients: tuple[Peer, ...], offer: ProxyConfig
) -> ProxyConfig:
    container = provision.topology.node(node).container
    text = _render(provision, _containers(provision), container, clients)
    return ProxyConfig(text, clients=clients, offer=offer)


def _containers(provision: Provision) -> tuple[Peer, ...]:
    return tuple(Peer(n.name, n.container, proxy.ROLE_PORT) for n in provision.topology.data_nodes)


def _render(
    provision: Provision, nodes: tuple[Peer, ...], gateway: str, clients: tuple[Peer, ...] = ()
) -> str:
    return render(
        "proxy/haproxy.cfg.j2",
        cluster=provision.topology.cluster,
        supervised=True,
        has_dns_names=False,
        nodes=nodes,
        ports={} if gateway else local_ports(provision.settings),
        direct_port=provision.settings.pgport,
        pooler_port=provision.settings.pooler_port,
        gateway=gateway,
        clients=sorted({each.fingerprint for each in clients}),
        gateway_port=proxy.GATEWAY_PORT,
        queue_server=proxy.QUEUE_SERVER,
        role_port=proxy.ROLE_PORT,
    )
