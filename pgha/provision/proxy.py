"""The files for an HAProxy on an application's machine. Pure but for the templates."""

from __future__ import annotations

import hashlib

from pgha.provision.templating import render
from pgha.settings.proxy import ProxyAddress
from pgha.settings.topology import LOCAL_HOST, Topology
from pgha.settings.variables import Settings

# How HAProxy asks each node whether it is the primary.
PRIMARY_CHECKS = "inter 500ms fall 1 rise 1"


def proxy_files(settings: Settings, topology: Topology, address: ProxyAddress) -> dict[str, str]:
    """Return the texts by their file names. topology: with every data node's published address."""
    nodes = [
        {
            "name": node.name,
            # Ports are published for IPv4 only, and a name may have an AAAA record too.
            "host": f"ipv4@{node.public_host}",
            "port": settings.pgport + at.shift,
            "pooler_port": settings.pooler_port + at.shift,
            "monitor_port": settings.monitor_port + at.shift,
        }
        for node in topology.data_nodes
        if (at := node.outside)
    ]
    poolers = {"poolers": address.pooler_port} if settings.pooler_port else {}
    config = render(
        "proxy/haproxy.cfg.j2",
        cluster=topology.cluster,
        address=address,
        nodes=nodes,
        ports={"primary": address.port, "reads": address.read_port, **poolers},
        has_poolers=bool(settings.pooler_port),
        has_dns_names=all(_is_dns_name(node.public_host) for node in topology.data_nodes),
        primary_checks=PRIMARY_CHECKS,
    )
    compose = render(
        "proxy/compose.yaml.j2",
        cluster=topology.cluster,
        service=topology.alias if is_local(address.host) else address.host,
        checksum=hashlib.sha256(config.encode()).hexdigest()[:16],
        is_local=any(is_local(node.public_host) for node in topology.data_nodes),
        ports=(address.port, address.read_port, address.pooler_port),
    )
    return {"haproxy.cfg": config, "compose.yaml": compose}


def is_local(host: str) -> bool:
    return host == LOCAL_HOST or host.startswith("127.")


def _is_dns_name(host: str) -> bool:
    """HAProxy's resolver knows neither search domains nor /etc/hosts."""
    return "." in host and not host.replace(".", "").isdecimal()
