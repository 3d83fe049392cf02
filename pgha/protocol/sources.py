"""From which address the lobby hands a client on, so that ALLOW holds for it. Pure.

The lobby cannot judge a client: the role's name comes within TLS. Nor can it keep the client's
address. So each network has a loopback address that stands for it, with the same lines in
pool_hba.conf. Comments in that file name the pairs, so both always change together.
"""

from __future__ import annotations

import re
from ipaddress import IPv4Address, IPv4Network

_LINE = re.compile(r"^# lobby: (\S+) as (\S+)$", re.MULTILINE)


def line(network: IPv4Network, source: IPv4Address) -> str:
    """Return the comment that names a pair: `# lobby: 10.1.0.0/24 as 127.7.3.9`."""
    return f"# lobby: {network} as {source}"


def source_for(rules: str, client: IPv4Address) -> IPv4Address | None:
    """Return the address of the first pair that fits. None: `rules` have none, as without ALLOW."""
    pairs = _LINE.findall(rules)
    if pairs and client.is_loopback:
        return client  # It was handed on before, and Pgpool-II has stopped again.
    return next((IPv4Address(to) for network, to in pairs if client in IPv4Network(network)), None)
