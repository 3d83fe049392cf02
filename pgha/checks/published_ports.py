"""Tests from the local machine whether the ports in PUBLISH are reachable."""

from __future__ import annotations

import socket
from collections.abc import Sequence

from pgha.messages.errors import PghaError, Unreachable
from pgha.provision.container import Provision
from pgha.settings.topology import ANYWHERE, Node
from pgha.time_scale import scaled
from pgha.waiting import at_once

CONNECT_TIMEOUT_S = scaled(3.0)


def published_endpoints(provision: Provision, node: Node) -> tuple[tuple[str, int], ...]:
    """Return the published addresses and ports of a node, as `inv dsn` prints them."""
    found = provision.published(node)
    return tuple((node.public_host if ip == ANYWHERE else ip, port) for ip, port, _ in found)


def probe_published_ports(
    provision: Provision, nodes: Sequence[Node]
) -> dict[str, tuple[str, ...]]:
    """Return, for each node with published ports, the unreachable ones and the reason."""
    found: dict[str, tuple[str, ...]] = {
        node.name: (f"{at.address}: {at.unknown.rstrip('.')}",)
        for node in nodes
        if (at := node.outside) and at.unknown
    }
    known = (node for node in nodes if node.name not in found)
    wanted = {
        (node.name, *endpoint): endpoint
        for node in known
        for endpoint in published_endpoints(provision, node)
    }
    answers = at_once(
        {key: (lambda d=endpoint: _try_connect(d)) for key, endpoint in wanted.items()},
        timeout_s=CONNECT_TIMEOUT_S + 1,
    )
    for (name, host, port), answer in answers.items():
        why = (f"{host}:{port}: {answer.message}",) if isinstance(answer, PghaError) else ()
        found[name] = (*found.get(name, ()), *why)
    return found


def _try_connect(endpoint: tuple[str, int]) -> None:
    """Open and close a TCP connection to an endpoint.

    Raises Unreachable.
    """
    try:
        socket.create_connection(endpoint, CONNECT_TIMEOUT_S).close()
    except OSError as error:
        raise Unreachable((error.strerror or str(error)).lower()) from error
