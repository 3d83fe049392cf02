"""What the nodes, the hosts' proxies and the commands exchange (docs/internals/proxy.md)."""

from __future__ import annotations

import base64
import hashlib
from dataclasses import dataclass
from pathlib import Path

from pgha.protocol.versions import Program

# On the frontend network, each data node's agent sends its `RoleReport` from this port.
ROLE_PORT = 5439
HEARTBEAT_S = 1.0
# A proxy replies with its host's name this often. It is out of contact after three intervals.
NAME_EVERY_S = 10.0
# The gateway's port in its container.
GATEWAY_PORT = 7439
# HAProxy's name for the server that leads back to its own port. No node can have this name.
QUEUE_SERVER = "_queue"

VOLUME, RUN = Path("/var/lib/pgha"), Path("/run/pgha")
# Takes one line, a `ProxyConfig`, a step or nothing, and replies with the `ProxyState`.
CONTROL_SOCKET = RUN / "control.sock"
# The steps that replace a proxy's key: create the next one, use it, and try and delete the old one.
# The peers get the pinned certificates after each of the first two.
CREATE_KEY, SWITCH_KEY, RETIRE_KEY = "create-key", "switch-key", "retire-key"
# A digest of HAProxy, its libraries and its supervisor. Other changes need no new container.
VERSION_FILE = Path("/etc/pgha-proxy-version")


@dataclass(frozen=True)
class RoleReport:
    """What a data node tells proxies and poolers, after a change and then every HEARTBEAT_S.

    primary: the primary that admits clients, as far as this node knows; "" if none does.
    is_replica: this node is a standby that can serve reads.
    hears: each node whose heartbeats arrive, and its address on the frontend network.
    takes_names: this node reads the proxies' replies. An older one never does.
    is_inactive: `init` or a major upgrade keeps this node from serving.
    roles_serial: changes when a command has changed a role.
    rejected_ports: the source ports of connections from the receiver's address that were just
        rejected. A proxy puts `PORT=ADDRESS=CONTAINER` for each one's client before its name.
    """

    node: str
    term: int
    primary: str = ""
    is_replica: bool = False
    hears: tuple[tuple[str, str], ...] = ()
    takes_names: bool = False
    is_inactive: bool = False
    roles_serial: int = 0
    rejected_ports: tuple[int, ...] = ()


@dataclass(frozen=True)
class Peer:
    """A data node to which a proxy connects, or an application host that a gateway admits.

    host: a container's name, or a gateway's address.
    certificate: the peer's own, as PEM; "" on the frontend network. A gateway has two while its
        key changes.
    """

    name: str
    host: str = ""
    port: int = 0
    certificate: str = ""

    @property
    def fingerprint(self) -> str:
        """The certificate's digest, as HAProxy's `ssl_c_sha1,hex` prints it."""
        der = base64.b64decode(self.certificate.split("-----")[2])
        return hashlib.sha1(der, usedforsecurity=False).hexdigest().upper()


@dataclass(frozen=True)
class ProxyConfig:
    """The configuration of a proxy or a gateway. It contains no secret.

    haproxy: the text of haproxy.cfg.
    network: the user's network that pgha attaches, from LOCAL_PROXY_NETWORK.
    serial: orders the configurations of the application hosts.
    clients, offer: for a gateway, the application hosts and their configuration.
    host: the name of the proxy's own host, by which the nodes watch it.
    """

    haproxy: str = ""
    nodes: tuple[Peer, ...] = ()
    has_poolers: bool = False
    network: str = ""
    serial: int = 0
    clients: tuple[Peer, ...] = ()
    offer: ProxyConfig | None = None
    host: str = ""


@dataclass(frozen=True)
class ProxyState:
    """A running proxy or gateway.

    primary: the node to which it sends new connections; "" if they wait.
    reaches: the nodes whose reports arrive.
    error: why it has rejected the configuration that was just sent.
    programs: the versions of its image's programs; empty from an older image.
    next_certificate: that of the key to which it is about to switch; otherwise "".
    """

    config: ProxyConfig
    certificate: str
    version: str
    primary: str = ""
    reaches: tuple[str, ...] = ()
    error: str = ""
    programs: tuple[Program, ...] = ()
    next_certificate: str = ""
