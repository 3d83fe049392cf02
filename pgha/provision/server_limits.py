"""The limits that the cluster imposes on the PostgreSQL settings that users may change."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator

from pgha.protocol.server_guards import TLS_GUARDS, is_off, rejection_reason
from pgha.provision.sizing import MEGABYTE, RESERVED, min_connections
from pgha.settings.mistakes import Mistake
from pgha.settings.server_settings import ServerSettings
from pgha.settings.topology import Topology
from pgha.settings.variables import ALL_NODE_PREFIXES, Settings, Tls

# Enough for the maximum number of nodes, so that adding or removing one needs no restart.
MAX_WAL_SENDERS = 4 + 3 * len(ALL_NODE_PREFIXES)
_UNITS = {"B": -1, "MB": 1, "GB": 2, "TB": 3}  # As powers of 1024 kB.


def min_wal_senders(topology: Topology) -> int:
    """Return the minimum number of WAL senders and replication slots.

    Each other node streams, may be cloned (two connections), and may be rewound.
    """
    return 4 + 3 * len(topology.nodes)


def reserved_connections(server: ServerSettings) -> int:
    """Return the number of connections that are reserved and unavailable to clients."""
    own = server.number("superuser_reserved_connections", RESERVED)
    return own + server.number("reserved_connections", 0)


def limit_violations(
    server: ServerSettings, settings: Settings, topology: Topology
) -> Iterator[Mistake]:
    """Yield an error for each setting that is below its minimum or weakens the required TLS."""
    pools, clients = len(topology.nodes), settings.pgpool_clients
    connections = min_connections(pools, clients, reserved_connections(server))
    senders = min_wal_senders(topology)
    for name, least, why in (
        (
            "max_connections",
            connections,
            f"Pgpool-II on {pools} nodes needs connections for its clients (see PGPOOL_CLIENTS in"
            " the env file)",
        ),
        ("max_wal_senders", senders, "the nodes need them for replication"),
        ("max_replication_slots", senders, "the nodes need them for replication"),
        ("superuser_reserved_connections", RESERVED, "pgha's own sessions need them"),
    ):
        if server.number(name, least) < least:
            text = f"{name} = {server.values[name]}: must be at least {least}, because {why}"
            yield Mistake(server.lines.get(name), text)
    feedback, level = (server.values.get(n, "") for n in ("hot_standby_feedback", "wal_level"))
    if is_off(feedback) and level.strip().lower() == "logical":
        text = (
            f"hot_standby_feedback = {feedback}: must be on with wal_level = logical, to retain"
            " the rows that the standbys' copies of logical slots need"
        )
        yield Mistake(server.lines.get("hot_standby_feedback"), text)
    if settings.tls is not Tls.OFF:
        for name, value in server.values.items():
            if why := rejection_reason(name, value, TLS_GUARDS):
                yield Mistake(server.lines.get(name), f"{name}: {why}")


def shared_memory_warning(server: ServerSettings, shm_mb: int, memory_bytes: int) -> str:
    """Return a warning if the settings can use more of /dev/shm than SHM_SIZE_MB allows, or "".

    A parallel HNSW build allocates all of maintenance_work_mem there, beside about 32 MB of
    statistics. Parallel hash joins use up to work_mem * hash_mem_multiplier for each process.
    """
    workers = server.number("max_parallel_workers", 8)
    each = min(workers, server.number("max_parallel_workers_per_gather", 2))
    processes = workers + math.ceil(workers / each) if each > 0 else 0
    builds = min(1, workers, server.number("max_parallel_maintenance_workers", 2))
    hashes = processes * (_quantity(server, "hash_mem_multiplier") or 2)
    uses = {
        "maintenance_work_mem": builds * _quantity(server, "maintenance_work_mem") / 1024 + 32,
        "work_mem": hashes * _quantity(server, "work_mem") / 1024,
    }
    size_mb = shm_mb or memory_bytes // 2 // MEGABYTE
    over = " and ".join(name for name, mb in uses.items() if mb > size_mb)
    return over and (
        f"Parallel queries or index builds can fail, because {over} can use more than the "
        f"{size_mb} MB of /dev/shm. Lower {over}, or set "
        f"SHM_SIZE_MB={math.ceil(sum(uses.values()) / 256) * 256} if the hosts have that memory."
    )


def _quantity(server: ServerSettings, name: str) -> float:
    """Return a setting's number, in kB if it has a unit; 0 if it is unset or malformed."""
    found = re.fullmatch(r"\+?(\d{1,15}\.?\d*)\s*([kMGT]?B)?", server.values.get(name, "").strip())
    return float(found[1]) * 1024.0 ** _UNITS.get(found[2], 0) if found else 0
