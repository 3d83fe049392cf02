"""Generates the env file for `new`: nodes, and a unique name, directory and subnets.

No I/O.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Network
from random import Random

from pgha.messages.errors import Refused, Usage
from pgha.settings.destination import Destination, parse_destination
from pgha.settings.envfile import quote_value
from pgha.settings.kinds import HOST_NAME, InvalidValue
from pgha.settings.variables import ALL_NODE_PREFIXES, BY_NAME, RECOMMENDED_ELECTION_TIMEOUT

# This range avoids Swarm's default (10.0.…), the pools of pgha's Swarms (10.200.…), Docker's
# (172.…, 192.168.…), `restore --into` (10.16.…), and the defaults of k3s, Podman and Kubernetes
# (10.42, 10.88, 10.96).
POOL = IPv4Network("10.48.0.0/13")
PASSWORDS = ("POSTGRES_PASSWORD", "REPLICATION_PASSWORD", "PCP_PASSWORD")
_ALIAS = BY_NAME["PGPOOL_ALIAS"].default
_RESERVED_NAMES = (_ALIAS, f"{_ALIAS}-pooler", "proxy", "gateway")
_COMMENTS = {
    "POSTGRES_PASSWORD": "Keep these passwords out of git, or supply them with SECRETS_COMMAND.",
    "VOLUME_ROOT": "No other cluster on these hosts may use this directory or these subnets.",
    "ELECTION_TIMEOUT": "A host that stalls for less, as during a snapshot, causes no failover.",
    "SHM_SIZE_MB": "With 0, parallel queries may use up to half of the host's memory.",
    "ALLOW": "Networks allowed to connect when PUBLISH is set (any role except the superuser).",
}


@dataclass(frozen=True)
class UsedResources:
    """The names, directories, subnets and gateway ports that other clusters already use."""

    names: Collection[str] = ()
    directories: Collection[str] = ()
    subnets: Collection[IPv4Network] = ()
    gateway_ports: Collection[int] = ()


@dataclass(frozen=True)
class HostDefaults:
    """Defaults that depend on the hosts.

    parent: the parent directory of VOLUME_ROOT.
    pulls_base: the hosts cannot build a base image, so they pull one.
    """

    parent: str = "/data/docker"
    pulls_base: bool = False


ROOT_DEFAULTS = HostDefaults()


def read_hosts(arguments: Sequence[str]) -> tuple[Destination, ...]:
    """Parse the hosts given on the command line.

    Raises Usage.
    """
    if len(arguments) > len(ALL_NODE_PREFIXES):
        raise Usage(
            f"Too many hosts ({len(arguments)}): the limit is six data nodes and a witness."
        )
    hosts = tuple(read_host(word, number) for number, word in enumerate(arguments, 1))
    servers = [(host.server[0], host.port or 22) for host in hosts]
    for index, host in enumerate(hosts):
        if servers[index] in servers[:index]:
            raise Usage(f"{host} is listed twice: each node needs a host of its own.")
    return hosts


def read_host(argument: str, number: int) -> Destination:
    """Parse one host given on the command line.

    Raises Usage.

    number: the host's position, for the error message.
    """
    try:
        return parse_destination(argument)
    except ValueError:
        # Do not echo an argument of the form `user:password@host`.
        shown = "" if re.search(r":.*@", argument) else f" ({argument!r})"
        raise Usage(
            f"Host {number}{shown} is not a valid [USER@]HOST[:PORT], such as db1, ops@10.1.0.12,"
            " db3:2222 or [fd00::1]."
        ) from None


def host_count_warnings(count: int, *, one_node: bool = False) -> Iterator[str]:
    """Yield warnings about the limits of a cluster with `count` hosts."""
    if count == 1:
        yield (
            "With one host there is no failover, and only backups protect the data: set BACKUP_REPO"
            " to storage outside this host. `grow` adds hosts later."
        )
    elif one_node:
        yield "This cluster has one node, on this machine, so there is no failover."
    elif count == 0:
        yield "All three nodes are on this machine, so it is a single point of failure."
    elif count == 2:
        yield (
            "With two hosts, neither has a majority alone. If the primary's host fails, failover is"
            " not automatic and can lose the latest commits. A small third host as the witness"
            " solves both problems."
        )
    elif count % 2 == 0:
        yield (
            f"A cluster of {count} nodes survives no more failures than a cluster of {count - 1}. "
            "Prefer an odd number of nodes."
        )


def new_variables(
    stem: str,
    hosts: Sequence[Destination],
    taken: UsedResources,
    rng: Random,
    host_defaults: HostDefaults = ROOT_DEFAULTS,
    *,
    one_node: bool = False,
) -> dict[str, str]:
    """Return the new file's variables, in order.

    Raises Refused if no subnets are free.

    stem: the prefix of the cluster's name.
    rng: the source of randomness, also for the passwords.
    """
    cluster, root = _unique_name(stem, taken, rng, host_defaults.parent)
    backend, frontend = _choose_subnets(hosts, taken, rng)
    count = len(hosts) or (1 if one_node else 3)
    default = int(BY_NAME["APP_GATEWAY_PORT"].default)
    port = next(each for each in range(default, 65536, 10) if each not in taken.gateway_ports)
    births = (
        ALL_NODE_PREFIXES[:count] if count < 3 else (*ALL_NODE_PREFIXES[: count - 1], "WITNESS")
    )
    return {
        "MODE": "ha" if hosts else "single",
        "COMPOSE_PROJECT_NAME": cluster,
        **(dict(_node_variables(births, hosts)) if hosts else {}),
        **({"STANDBY_NODE": ""} if count == 1 else {} if hosts else {"WITNESS_NODE": "node-2"}),
        **{name: rng.randbytes(16).hex() for name in PASSWORDS},
        "VOLUME_ROOT": root,
        "POSTGRES_BACKEND_SUBNET": str(backend),
        "POSTGRES_FRONTEND_SUBNET": str(frontend),
        "POOLER_PORT": "6432",
        "LOCAL_PROXY": "on",
        **({"APP_GATEWAY_PORT": str(port)} if hosts and port != default else {}),
        "MONITOR_PORT": "9630",
        "ELECTION_TIMEOUT": str(RECOMMENDED_ELECTION_TIMEOUT),
        # A parallel query uses three processes by default, and the limit applies to each.
        "TEMP_FILE_LIMIT_PERCENT": "20",
        "SHM_SIZE_MB": "0",
        "DOCKER_HUB_IMAGE": "false",
        **({"IMAGE_DISTRIBUTION": "ssh", "SWARM_FIREWALL": "on"} if hosts else {}),
        **({"BASE_IMAGE": "debian:trixie"} if host_defaults.pulls_base else {}),
        "ALLOW": "0.0.0.0/0",
    }


def _unique_name(stem: str, taken: UsedResources, rng: Random, parent: str) -> tuple[str, str]:
    """Return an unused cluster name such as `shop-prod-3f9a`, and its directory.

    The suffix is random, because pgha cannot know which other projects use the same hosts.
    """
    plain = re.sub(r"[^a-z0-9]+", "-", stem.lower())[-28:].strip("-")
    while True:
        name = f"{plain}-{rng.randbytes(2).hex()}"
        root = f"{parent}/{name}"
        used = any(f"{each}/".startswith(f"{root}/") for each in taken.directories)
        if name not in taken.names and not used:
            return name, root


def _choose_subnets(
    hosts: Sequence[Destination], taken: UsedResources, rng: Random
) -> list[IPv4Network]:
    """Return two adjacent free subnets.

    The size of a host's own network is unknown, so the /16 around each host is avoided.
    """
    addresses = (host.host for host in hosts if re.fullmatch(r"[0-9.]+", host.host))
    used = (*taken.subnets, *(IPv4Network(f"{each}/16", strict=False) for each in addresses))
    free = [each for each in POOL.subnets(new_prefix=23) if not any(map(each.overlaps, used))]
    if not free:
        raise Refused(
            f"Could not find two subnets for the cluster's networks: Docker, the hosts or other env"
            f" files already use too much of {POOL}. Nothing was written."
        )
    return list(rng.choice(free).subnets())


def _node_variables(
    prefixes: Sequence[str], hosts: Sequence[Destination]
) -> Iterator[tuple[str, str]]:
    """Yield each node's _NODE variable, and its _SSH variable if one is needed.

    A node is named after its host if possible, and otherwise `node-N` by the host's position.
    """
    names = [host.host.casefold() for host in hosts]
    for index, (prefix, host) in enumerate(zip(prefixes, hosts, strict=True)):
        name = host.host
        if not is_valid_node_name(name) or names.count(name.casefold()) > 1:
            name = f"node-{index}"
            while name in names:
                name += "x"
        yield f"{prefix}_NODE", name
        if host != Destination(name):
            yield f"{prefix}_SSH", str(host)


def is_valid_node_name(name: str) -> bool:
    try:
        return HOST_NAME.read(name).casefold() not in _RESERVED_NAMES
    except InvalidValue:
        return False


def render_env_file(variables: Mapping[str, str], *, masked: bool = False) -> str:
    """Return the text of the env file.

    masked: hide the passwords.
    """
    lines = ["# `pgha config` lists all settings. After editing this file, run `pgha apply`."]
    for name, value in variables.items():
        if name in ("POSTGRES_PASSWORD", "VOLUME_ROOT", "POOLER_PORT"):
            lines.append("")
        if name in _COMMENTS:
            lines.append(f"# {_COMMENTS[name]}")
        lines.append(f"{name}={'***' if masked and name in PASSWORDS else quote_value(value)}")
    return "\n".join(lines) + "\n"


def production_lines(backup_key: str) -> str:
    """Return the commented lines that a new cluster needs for production.

    The key is commented too, so that nobody has encrypted backups without knowing that they must
    keep a key.
    """
    return f"""
# Backups: uncomment these lines, and name a directory that all hosts mount, or s3://BUCKET/PATH.
# Keep a copy of the key away from the hosts: no backup can be read without it.
#BACKUP_REPO=/mnt/backups
#BACKUP_KEY={backup_key}
#BACKUP_SCHEDULE=02:30
#BACKUP_REHEARSE=7

# Alerts: a webhook (Slack, ntfy, PagerDuty, …) or smtp://, and an uptime monitor's ping URL.
#NOTIFY_URL=https://hooks.example.com/alerts
#HEARTBEAT_URL=https://uptime.example.com/ping

# Refuse clients without TLS. Node.js drivers then need the URL from `--for node`.
#TLS=required
"""
