"""The address of an application's HAProxy, and the cluster settings that it requires.

No I/O.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from fnmatch import fnmatchcase
from itertools import count

from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Refused, Usage
from pgha.settings.destination import Destination
from pgha.settings.topology import topology
from pgha.settings.variables import Mode, Settings, Tls, ssh_destinations

# The port is not 5432, because the application's machine may run PostgreSQL or be one of the
# cluster's hosts.
HOST, PORT = "127.0.0.1", 7432
READ_PORT = 5434


@dataclass(frozen=True)
class ProxyAddress:
    """The address at which applications reach HAProxy.

    port: the port that routes to the primary. HAProxy also uses the next three ports.
    """

    host: str = HOST
    port: int = PORT

    def __str__(self) -> str:
        return self.host if self.port == PORT else f"{self.host}:{self.port}"

    @property
    def read_port(self) -> int:
        return self.port + 1

    @property
    def pooler_port(self) -> int:
        return self.port + 2

    @property
    def control_port(self) -> int:
        return self.port + 3


def parse_address(text: str) -> ProxyAddress:
    """Parse a proxy address such as `db` or `127.0.0.1:6000`.

    Raises Usage.
    """
    found = re.fullmatch(r"(?![0-9]+$)([A-Za-z0-9][A-Za-z0-9_.-]*)(?::([0-9]{1,5}))?", text)
    if not found or not 0 < int(found[2] or PORT) <= 65532:
        raise Usage(f"Invalid proxy address {text!r}. Examples: {HOST}, db, db:{PORT}.")
    return ProxyAddress(found[1].lower(), int(found[2] or PORT))


def local_ports(settings: Settings) -> dict[str, int]:
    """Return the ports of a host's proxy on its Docker networks."""
    taken = (settings.pgpool_port, settings.pgport, settings.pooler_port)
    reads = next(port for port in count(READ_PORT) if port not in taken)
    poolers = {"poolers": settings.pooler_port} if settings.pooler_port else {}
    return {"primary": settings.pgpool_port, "reads": reads, **poolers}


def is_local_proxy(settings: Settings, address: ProxyAddress) -> bool:
    """Tell whether LOCAL_PROXY_PORT publishes the hosts' own proxies at this address."""
    return address.host in (HOST, "localhost") and address.port == settings.local_proxy_port


def application_hosts(settings: Settings) -> list[str]:
    """Return APP_HOSTS without duplicates and database hosts, which have a proxy anyway."""
    ways, names = ssh_destinations(settings), topology(settings).names
    taken = {each.server for name in names for each in (ways[name], Destination(name))}
    return [*{h.server: str(h) for h in settings.app_hosts if h.server not in taken}.values()]


def require_settings(settings: Settings, address: ProxyAddress) -> None:
    """Raise Refused with the lines that the env file needs for a proxy at this address."""
    if lines := tuple(_missing_settings(settings, address.host)):
        raise Refused(
            "The proxy needs these settings in the cluster's env file:",
            details=lines,
            next=Remedy("set them").then(inv("apply")),
        )


def _missing_settings(settings: Settings, host: str) -> Iterator[str]:
    if not settings.publish:
        example = "127.0.0.1" if settings.mode is Mode.SINGLE else "eth1"
        yield f"PUBLISH={example}  # the hosts' private interface or addresses"
    if settings.tls is Tls.OFF:
        yield "TLS=on"
    if not settings.monitor_port:
        yield "MONITOR_PORT=9630"
    if not settings.monitor_publish:
        yield "MONITOR_PUBLISH=on"
    if settings.allow and all(entry.role for entry in settings.allow):
        entries = dict.fromkeys((*settings.allow, *(each.network for each in settings.allow)))
        yield f"ALLOW={','.join(map(str, entries))}  # health checks need an entry without a role"
    names = (HOST, "localhost", settings.pgpool_alias, settings.public_name, *settings.tls_names)
    if not settings.tls_files and not any(fnmatchcase(host, name.lower()) for name in names):
        yield f"TLS_NAMES={','.join((*settings.tls_names, host))}"
