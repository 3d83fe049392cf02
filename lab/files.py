"""Renders the content of a lab's files, for this machine and for the lab's hosts.

Pure.
"""

from __future__ import annotations

import ipaddress
import json
import resource
from collections.abc import Mapping, Sequence

from lab.archive import ArchiveFile
from lab.layout import BACKEND, FRONTEND, REGISTRY_PORT, USER, LabHost, Layout
from pgha.settings.envfile import quote_value
from pgha.settings.fields import EXTRA_STANDBYS

_USER_ID = 1000
# The first line of the lab's own env files. A file without this line is never overwritten or
# removed.
MARK = "# Made by bin/lab."

# The variable prefix of each host, in order. The third host is the witness, and any further hosts
# are data nodes.
_PREFIXES = ("MASTER", "STANDBY", "WITNESS", *(f"STANDBY_{n}" for n in EXTRA_STANDBYS))


def env_text(layout: Layout) -> str:
    """Return the lab's env file, for `-e NAME`."""
    values = {
        "MODE": "ha",
        "COMPOSE_PROJECT_NAME": layout.name,
        **_node_variables(layout),
        "POSTGRES_BACKEND_SUBNET": str(BACKEND),
        "POSTGRES_FRONTEND_SUBNET": str(FRONTEND),
        # Small enough for several nodes to share one machine.
        "MEMORY_MB": "512",
        "DOCKER_HUB_IMAGE": "false",
        "DOCKER_REGISTRY_HOST": str(layout.registry_address),
        "DOCKER_REGISTRY_PORT": str(REGISTRY_PORT),
        "MACHINE_STORAGE_PATH": str(layout.files.store),
        "SSH_KNOWN_HOSTS": str(layout.files.known_hosts),
    }
    heading = (
        f"{MARK} The cluster on the lab «{layout.name}»; `bin/lab down` removes this file.",
        "# To change it, copy it to another name: `bin/lab up` may overwrite it.",
    )
    lines = (*heading, "", *(f"{name}={quote_value(value)}" for name, value in values.items()))
    return "\n".join(lines) + "\n"


def _node_variables(layout: Layout) -> dict[str, str]:
    """Return the variables for each node's host and address.

    Two hosts have no witness.
    """
    values = {}
    for place, prefix in zip(layout.places, _PREFIXES, strict=False):
        values[f"{prefix}_NODE"] = place.name
        values[f"{prefix}_IP"] = str(BACKEND[11 + place.number])
    return values


def machine_config(layout: Layout, place: LabHost) -> str:
    """Return a host's config.json as docker-machine's generic driver would write it.

    docker-machine itself can therefore use the host too.
    """
    driver = {
        "IPAddress": str(place.address),
        "MachineName": place.name,
        "SSHUser": USER,
        "SSHPort": 22,
        "SSHKeyPath": str(layout.files.key),
        "StorePath": str(layout.files.store),
        "EnginePort": 2376,
        "SSHKey": "",
    }
    document = {
        "ConfigVersion": 3,
        "Driver": driver,
        "DriverName": "generic",
        "HostOptions": {"EngineOptions": {}, "SwarmOptions": {}, "AuthOptions": {}},
        "Name": place.name,
    }
    return json.dumps(document, indent=4) + "\n"


def ssh_config(layout: Layout) -> str:
    """Return an ssh_config(5) that concerns only the lab's hosts."""
    return "".join(
        f"Host {place.name} {place.address}\n"
        f"  HostName {place.address}\n"
        f"  User {USER}\n"
        f'  IdentityFile "{layout.files.key}"\n'
        "  IdentitiesOnly yes\n"
        f'  UserKnownHostsFile "{layout.files.known_hosts}"\n'
        for place in layout.places
    )


def known_hosts(layout: Layout, public_keys: Mapping[str, str]) -> str:
    """Return a known_hosts file with one line per host.

    public_keys: each host's public key line, by host name.
    """
    return "".join(
        f"{place.address} {' '.join(public_keys[place.name].split()[:2])}\n"
        for place in layout.places
    )


def daemon_json(layout: Layout, place: LabHost, nameservers: Sequence[str]) -> str:
    """Return the Docker engine's daemon.json for a host."""
    document: dict[str, object] = {
        "bip": place.bridge,
        "default-address-pools": [{"base": str(place.pool), "size": 24}],
        # The lab's registry speaks HTTP.
        "insecure-registries": [layout.registry],
    }
    if layout.rented:
        # Use the same limits as containerd 2. A container cannot exceed this machine's hard limit.
        hard = min(524288, resource.getrlimit(resource.RLIMIT_NOFILE)[1])
        document["default-ulimits"] = {"nofile": {"Name": "nofile", "Soft": 1024, "Hard": hard}}
    if layout.rented and place.number % 3 == 1:
        # Mimic a new installation of Docker 29 next to engines that were upgraded.
        document["features"] = {"containerd-snapshotter": True}
    if nameservers:
        # A lab host's only name server is Docker's own, which containers on that host cannot reach.
        # The engine would give them a public name server instead.
        document["dns"] = list(nameservers)
    return json.dumps(document, indent=4) + "\n"


def nameservers(resolv_conf: str) -> tuple[str, ...]:
    """Return the name servers in resolv.conf(5) that other machines can query too."""
    found = []
    for line in resolv_conf.splitlines():
        words = line.split()
        if len(words) > 1 and words[0] == "nameserver" and _is_non_loopback_ipv4(words[1]):
            found.append(words[1])
    return tuple(found)


def _is_non_loopback_ipv4(text: str) -> bool:
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        # An address with a zone (fe80::1%eth0) is usable only on this machine.
        return False
    return address.version == 4 and not address.is_loopback


def host_files(configuration: str, host_key: str, user_key: str) -> tuple[ArchiveFile, ...]:
    """Return the files that differ from host to host.

    configuration: the content of daemon.json.
    host_key: the private SSH host key.
    user_key: the user's public key line.
    """
    return (
        ArchiveFile("etc/docker/daemon.json", configuration.encode()),
        ArchiveFile("etc/ssh/ssh_host_ed25519_key", host_key.encode(), 0o600),
        ArchiveFile("home/ops/.ssh/authorized_keys", user_key.encode(), 0o600, _USER_ID),
    )
