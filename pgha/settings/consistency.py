"""Finds conflicts between the variables of a `Settings`.

No I/O.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from ipaddress import IPv4Address
from itertools import combinations

from pgha.commands.pgpool import MAX_PASSWORD_BYTES, password_problem
from pgha.messages.repositories import rename_variables
from pgha.protocol.topology import PEER_PORT
from pgha.settings import backups
from pgha.settings.kinds import paths_overlap
from pgha.settings.repositories import repositories
from pgha.settings.topology import ANYWHERE, PORT_OFFSET, Outside, published_addresses
from pgha.settings.variables import (
    UNOWNED_IMAGE,
    LocaleProvider,
    Mode,
    Settings,
    node_prefixes,
    ssh_destinations,
    used_volumes,
)

MAX_PORT = 65535
_MUST_BE_DISJOINT = "the directories must be different and not nested"
PORTS = ("PGPORT", "PGPOOL_PORT", "POOLER_PORT", "MONITOR_PORT")
# A DNS label has at most 63 characters, and `-frontend` is appended to the project name.
_MAX_SWARM_PROJECT_LENGTH = 63 - len("-frontend")


@dataclass(frozen=True)
class Conflict:
    """A conflict between variables.

    names: the variables involved.
    expected: the rule that they break, as the end of an error message.
    """

    names: tuple[str, ...]
    expected: str


def find_conflicts(settings: Settings) -> Iterator[Conflict]:
    """Yield every conflict between variables, each pair once."""
    yield from _port_conflicts(settings)
    yield from _subnet_conflicts(settings)
    yield from _node_name_conflicts(settings)
    yield from _candidate_conflicts(settings)
    yield from _host_conflicts(settings)
    yield from _network_name_conflicts(settings)
    yield from _user_conflicts(settings)
    yield from _password_conflicts(settings)
    yield from _container_directory_conflicts(settings)
    yield from _host_directory_conflicts(settings)
    yield from _locale_conflicts(settings)
    yield from _backup_conflicts(settings)
    yield from _publish_conflicts(settings)
    yield from _proxy_conflicts(settings)


def _proxy_conflicts(settings: Settings) -> Iterator[Conflict]:
    for name in ("APP_HOSTS", "LOCAL_PROXY_NETWORK", "LOCAL_PROXY_PORT"):
        if getattr(settings, name.lower()) and not settings.local_proxy:
            yield Conflict((name, "LOCAL_PROXY"), f"{name} requires LOCAL_PROXY=on")
    if settings.app_hosts and settings.mode is not Mode.HA:
        yield Conflict(("APP_HOSTS", "MODE"), "APP_HOSTS requires MODE=ha")
    own = (f"{settings.compose_project_name}-{end}" for end in ("apps", "frontend", "backend"))
    if settings.local_proxy_network in ("bridge", "host", "none", *own):
        yield Conflict(("LOCAL_PROXY_NETWORK",), "expected a user-defined network of your own")
    for name, node in node_names(settings).items():
        if settings.local_proxy and node in ("proxy", "gateway"):
            yield Conflict((name, "LOCAL_PROXY"), "the proxy's containers use this name")


def _port_conflicts(settings: Settings) -> Iterator[Conflict]:
    ports = {name: getattr(settings, name.lower()) for name in PORTS}
    for one, other in combinations(PORTS, 2):
        if ports[one] == ports[other] != 0:
            yield Conflict((one, other), "the ports must be different")
    if settings.monitor_port or settings.notify_url or settings.heartbeat_url:
        for name in (name for name in PORTS if ports[name] == PEER_PORT):
            yield Conflict((name,), "this port is reserved for monitoring between the nodes")
    if settings.monitor_publish and not (settings.monitor_port and settings.publish):
        lacking = "PUBLISH" if settings.monitor_port else "MONITOR_PORT"
        yield Conflict(("MONITOR_PUBLISH", lacking), f"MONITOR_PUBLISH requires {lacking}")


def node_addresses(settings: Settings) -> dict[str, IPv4Address]:
    """Return each configured node's IP address, keyed by variable name."""
    return {
        f"{each}_IP": getattr(settings, f"{each.lower()}_ip") for each in node_prefixes(settings)
    }


def node_names(settings: Settings) -> dict[str, str]:
    """Return each configured node's name, keyed by variable name."""
    return {
        f"{each}_NODE": getattr(settings, f"{each.lower()}_node")
        for each in node_prefixes(settings)
    }


def _is_valid_on_every_host(outside: Outside) -> bool:
    return outside.is_interface or outside.address == ANYWHERE


def _publish_conflicts(settings: Settings) -> Iterator[Conflict]:
    """Yield conflicts among the addresses and ports published outside Docker."""
    given, nodes = len(settings.publish), len(node_prefixes(settings))
    hosts = nodes if settings.mode is Mode.HA else 1
    if given > 1 == nodes:
        yield Conflict(("PUBLISH",), "expected one address, since the cluster has one node")
    elif given > 1 and given != nodes:
        yield Conflict(("PUBLISH",), f"expected one address, or one for each of the {nodes} nodes")
    elif given == 1 < hosts and not _is_valid_on_every_host(next(published_addresses(settings))):
        wanted = f"{ANYWHERE}, an interface, or an address for each host"
        yield Conflict(("MODE", "PUBLISH"), f"expected {wanted}")
    if settings.public_name and not settings.publish:
        yield Conflict(("PUBLIC_NAME", "PUBLISH"), "PUBLIC_NAME requires PUBLISH")
    elif settings.public_name and any(outside.shift for outside in published_addresses(settings)):
        yield Conflict(("PUBLIC_NAME", "PUBLISH"), "PUBLIC_NAME requires one address for each node")
    published = PORTS if settings.monitor_publish else PORTS[:-1]
    used = tuple(name for name in published if getattr(settings, name.lower()))
    ports = [
        (outside.address, port + outside.shift)
        for outside in published_addresses(settings)
        for port in (getattr(settings, name.lower()) for name in used)
    ]
    apart = settings.mode is Mode.HA or len(set(ports)) == len(ports)
    if not apart or any(port > MAX_PORT for _, port in ports):
        yield Conflict(
            ("PUBLISH", *used),
            f"published ports collide or exceed {MAX_PORT} (each node adds {PORT_OFFSET})",
        )


def _subnet_conflicts(settings: Settings) -> Iterator[Conflict]:
    backend, frontend = settings.postgres_backend_subnet, settings.postgres_frontend_subnet
    if backend.overlaps(frontend):
        yield Conflict(
            ("POSTGRES_BACKEND_SUBNET", "POSTGRES_FRONTEND_SUBNET"), "the subnets must not overlap"
        )
    found = node_addresses(settings)
    # Docker assigns the subnet's first host address to the gateway.
    taken = (backend[0], backend[1], backend[-1])
    for name, address in found.items():
        if address not in backend:
            expected = "the address must be inside the subnet"
        elif address in taken:
            expected = "the first two addresses and the last address of the subnet are reserved"
        else:
            continue
        yield Conflict((name, "POSTGRES_BACKEND_SUBNET"), expected)
    for one, other in combinations(found, 2):
        if found[one] == found[other]:
            yield Conflict((one, other), "the addresses must be different")


def _node_name_conflicts(settings: Settings) -> Iterator[Conflict]:
    # DNS lookups are case-insensitive.
    found = {**node_names(settings), "PGPOOL_ALIAS": settings.pgpool_alias}
    for one, other in combinations(found, 2):
        if found[one].casefold() == found[other].casefold():
            yield Conflict((one, other), "the names must be different")


def _candidate_conflicts(settings: Settings) -> Iterator[Conflict]:
    """Check PREFER and NEVER_PRIMARY.

    A rolling restart needs two nodes that can be the primary.
    """
    with_data = [name for key, name in node_names(settings).items() if key != "WITNESS_NODE"]
    never = set(settings.never_primary)
    if settings.witness_node and len(with_data) == 1:
        expected = "a witness needs a standby; for a one-node cluster, leave both empty"
        yield Conflict(("STANDBY_NODE", "WITNESS_NODE"), expected)
    for key, names in (("PREFER", settings.prefer), ("NEVER_PRIMARY", settings.never_primary)):
        if not set(names) <= set(with_data) or len(set(names)) < len(names):
            yield Conflict((key,), f"expected data nodes ({', '.join(with_data)}), no duplicates")
    if never & set(settings.prefer):
        yield Conflict(("PREFER", "NEVER_PRIMARY"), "a node cannot be in both lists")
    if settings.master_node in never:
        yield Conflict(("MASTER_NODE", "NEVER_PRIMARY"), "MASTER_NODE cannot be in NEVER_PRIMARY")
    elif never and len(set(with_data) - never) < 2 <= len(set(with_data)):
        yield Conflict(("NEVER_PRIMARY",), "at least two nodes must be able to become the primary")


def _host_conflicts(settings: Settings) -> Iterator[Conflict]:
    if settings.mode is Mode.SINGLE:
        return
    ways, found = ssh_destinations(settings), {}
    for prefix in node_prefixes(settings):
        end = "SSH" if getattr(settings, f"{prefix.lower()}_ssh") else "NODE"
        found[f"{prefix}_{end}"] = getattr(settings, f"{prefix.lower()}_node")
    for (one, node), (other, second) in combinations(found.items(), 2):
        # `_node_name_conflicts` already reports equal names.
        if node.casefold() != second.casefold() and ways[node].server == ways[second].server:
            yield Conflict((one, other), "the hosts must be different")


def _network_name_conflicts(settings: Settings) -> Iterator[Conflict]:
    """Check that the network names are valid DNS labels in HA mode.

    Docker Swarm requires this; a bridge network accepts any name.
    """
    project = settings.compose_project_name
    if settings.mode is Mode.HA and ("." in project or len(project) > _MAX_SWARM_PROJECT_LENGTH):
        yield Conflict(
            ("MODE", "COMPOSE_PROJECT_NAME"),
            f"Docker Swarm requires a name of at most {_MAX_SWARM_PROJECT_LENGTH} "
            "characters, without '.'",
        )


def _user_conflicts(settings: Settings) -> Iterator[Conflict]:
    if settings.postgres_user == settings.replication_user:
        yield Conflict(("POSTGRES_USER", "REPLICATION_USER"), "the users must be different")


def _password_conflicts(settings: Settings) -> Iterator[Conflict]:
    """Check the length of the passwords that Pgpool-II also needs."""
    for name in ("POSTGRES_PASSWORD", "REPLICATION_PASSWORD"):
        if password_problem(getattr(settings, name.lower())):
            yield Conflict((name,), f"the password must not exceed {MAX_PASSWORD_BYTES} bytes")


def _container_directory_conflicts(settings: Settings) -> Iterator[Conflict]:
    if paths_overlap(settings.pgdata, settings.cluster_archive):
        yield Conflict(("PGDATA", "CLUSTER_ARCHIVE"), _MUST_BE_DISJOINT)


def _host_directory_conflicts(settings: Settings) -> Iterator[Conflict]:
    volumes = used_volumes(settings)
    hosts = list(volumes.values())
    if settings.mode is Mode.SINGLE:
        hosts = [{name: path for paths in hosts for name, path in paths.items()}]
    for paths in hosts:
        for one, other in combinations(paths, 2):
            if paths_overlap(paths[one], paths[other]):
                yield Conflict((one, other), _MUST_BE_DISJOINT)


def _locale_conflicts(settings: Settings) -> Iterator[Conflict]:
    # The builtin provider's locales are listed in PostgreSQL 17, "Locale Support", "Locale
    # Providers". PostgreSQL 18 added PG_UNICODE_FAST.
    if settings.postgres_locale_provider is not LocaleProvider.BUILTIN:
        return
    if settings.postgres_locale == "PG_UNICODE_FAST":
        if settings.postgres_version < 18:
            yield Conflict(
                ("POSTGRES_LOCALE", "POSTGRES_VERSION"), "requires PostgreSQL 18 or later"
            )
    elif settings.postgres_locale not in ("C", "C.UTF-8"):
        yield Conflict(
            ("POSTGRES_LOCALE", "POSTGRES_LOCALE_PROVIDER"),
            "expected C, C.UTF-8 or PG_UNICODE_FAST, or the provider libc or icu",
        )


def _backup_conflicts(settings: Settings) -> Iterator[Conflict]:
    if settings.backup_2_repo and not settings.backup_repo:
        yield Conflict(("BACKUP_2_REPO", "BACKUP_REPO"), "a second repository needs a first one")
    found = repositories(settings)
    for number, own in found.items():
        for each in _repository_conflicts(own):
            names = tuple(rename_variables(name, number) for name in each.names)
            yield Conflict(names, rename_variables(each.expected, number))
    if len(found) == 2 and _share_a_location(*found.values()):
        yield Conflict(("BACKUP_2_REPO", "BACKUP_REPO"), _MUST_BE_DISJOINT)


def _share_a_location(first: Settings, second: Settings) -> bool:
    a, b = (backups.parse_repository(each.backup_repo) for each in (first, second))
    same_service = a.scheme != "s3" or first.backup_s3_endpoint == second.backup_s3_endpoint
    same_server = (a.scheme, a.host, a.port, a.user) == (b.scheme, b.host, b.port, b.user)
    return same_service and same_server and paths_overlap(a.path, b.path)


def _repository_conflicts(settings: Settings) -> Iterator[Conflict]:
    found = backups.parse_repository(settings.backup_repo)
    if found.scheme == "s3":
        yield from _s3_conflicts(settings, found.host)
    keys = () if settings.backup_s3_iam_role else ("BACKUP_S3_KEY", "BACKUP_S3_SECRET")
    wanted = {
        "s3": ("BACKUP_KEY", "BACKUP_S3_ENDPOINT", *keys),
        "sftp": ("BACKUP_KEY", "BACKUP_SFTP_FINGERPRINT"),
    }
    for name in wanted.get(found.scheme, ()):
        if not getattr(settings, name.lower()):
            yield Conflict((name, "BACKUP_REPO"), f"{found.scheme}:// needs a value for {name}")
    if found.scheme != "path":
        return
    for volumes in used_volumes(settings).values():
        for name, path in volumes.items():
            if paths_overlap(found.path, path):
                yield Conflict(("BACKUP_REPO", name), _MUST_BE_DISJOINT)


def _s3_conflicts(settings: Settings, bucket: str) -> Iterator[Conflict]:
    if settings.backup_s3_iam_role and settings.backup_s3_key:
        yield Conflict(("BACKUP_S3_KEY", "BACKUP_S3_IAM_ROLE"), "set only one of them")
    # pgBackRest accepts a dot from 2.58 on. Debian 13 has 2.55; other images may have any version.
    pulled = settings.docker_hub_image and settings.docker_hub_image_name != UNOWNED_IMAGE
    own_source = pulled or settings.base_image or settings.apt_source
    debian_13 = not own_source and (settings.pgdg or settings.postgres_version == 17)
    if "." in bucket and settings.backup_s3_verify and debian_13:
        yield Conflict(("BACKUP_REPO",), "pgBackRest needs a bucket without a dot in its name")
