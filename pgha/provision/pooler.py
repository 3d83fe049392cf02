"""The files of a node's PgBouncer that follow from the settings. Pure but for the templates."""

from __future__ import annotations

from pgha.node import paths
from pgha.provision.container import Provision
from pgha.provision.sizing import Sizing
from pgha.provision.templating import render
from pgha.settings.topology import Node
from pgha.settings.variables import Tls

# Each is a socket, and a few kilobytes.
POOLER_CLIENTS = 5000


def pooler_files(provision: Provision, node: Node, size: Sizing, tls: Tls) -> dict[str, str]:
    """Return their texts by their paths. The node's agent writes the other files."""
    if not node.pooler:
        return {}
    config = render(
        "pgbouncer.ini.j2",
        place=paths.POOLER,
        port=provision.settings.pooler_port,
        clients=POOLER_CLIENTS,
        connections=max(4, size.max_connections // (4 * len(provision.topology.data_nodes))),
        certificate="" if tls is Tls.OFF else str(paths.POOLER / paths.CERTIFICATE.name),
        required=tls is Tls.REQUIRED,
    )
    return {str(paths.POOLER / "pgbouncer.ini"): config}
