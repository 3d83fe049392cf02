"""Derives the settings for a second cluster on the same hosts as an existing one.

No I/O.
"""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import IPv4Address, IPv4Network
from pathlib import PurePosixPath

from pgha.messages.errors import Refused
from pgha.settings.consistency import node_addresses
from pgha.settings.resolution import default_of
from pgha.settings.variables import BY_NAME, Settings, node_prefixes, used_volumes


def second_cluster_variables(
    settings: Settings, name: str, taken: Iterable[IPv4Network]
) -> dict[str, str]:
    """Return the variables that must differ for a second cluster on the same hosts.

    These are its name, directories, networks and addresses. Raises Refused if no free subnets are
    found.

    taken: the subnets that already exist on the hosts.
    """
    root = str(PurePosixPath(settings.volume_root).parent / name)
    backend, frontend = _find_free_subnets(settings.postgres_backend_subnet, taken)
    first = int(settings.postgres_backend_subnet.network_address)
    moved = {
        variable: str(IPv4Address(int(address) - first + int(backend.network_address)))
        for variable, address in node_addresses(settings).items()
    }
    return {
        "COMPOSE_PROJECT_NAME": name,
        "VOLUME_ROOT": root,
        "POSTGRES_BACKEND_SUBNET": str(backend),
        "POSTGRES_FRONTEND_SUBNET": str(frontend),
        # The original cluster already uses these addresses and ports.
        **({"PUBLISH": ""} if settings.publish else {}),
        **({"PUBLIC_NAME": ""} if settings.public_name else {}),
        **({"MONITOR_PUBLISH": "off"} if settings.monitor_publish else {}),
        **({"LOCAL_PROXY_PORT": "0"} if settings.local_proxy_port else {}),
        # The original's applications must not find the new cluster under the same name.
        **{n: "" for n in ("APP_HOSTS", "LOCAL_PROXY_NETWORK") if getattr(settings, n.lower())},
        # Heartbeats from the new cluster would hide an outage of the original one.
        **({"NOTIFY": "off"} if settings.notify_url or settings.heartbeat_url else {}),
        **moved,
        **_directory_overrides(settings, root),
    }


def single_node_variables(settings: Settings) -> dict[str, str]:
    """Return the variables that reduce the cluster to MASTER_NODE alone."""
    lists = (name for name in ("PREFER", "NEVER_PRIMARY") if getattr(settings, name.lower()))
    return dict.fromkeys(
        (*(f"{prefix}_NODE" for prefix in node_prefixes(settings)[1:]), *lists), ""
    )


def _directory_overrides(settings: Settings, root: str) -> dict[str, str]:
    """Return overrides that move individually configured directories below the new root."""
    found = [item for each in used_volumes(settings).values() for item in each.items()]
    return {
        name: default_of(BY_NAME[name], root)
        for name, path in found
        if path != default_of(BY_NAME[name], settings.volume_root)
    }


def _find_free_subnets(
    like: IPv4Network, taken: Iterable[IPv4Network]
) -> tuple[IPv4Network, IPv4Network]:
    """Return two unused subnets of 10.0.0.0/8 with the same size as `like`."""
    used, found = (like, *taken), list[IPv4Network]()
    for candidate in IPv4Network("10.0.0.0/8").subnets(new_prefix=like.prefixlen):
        # Skip the lowest subnets, which Docker Swarm and administrators tend to use.
        if candidate.network_address < IPv4Address("10.16.0.0"):
            continue
        if not any(candidate.overlaps(other) for other in used):
            found.append(candidate)
        if len(found) == 2:
            return found[0], found[1]
    raise Refused(f"Could not find two free /{like.prefixlen} subnets for the new cluster.")
