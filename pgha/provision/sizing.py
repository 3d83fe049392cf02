"""Derives connection limits and memory settings from the available memory.

No I/O.
"""

from __future__ import annotations

from dataclasses import dataclass

MEGABYTE = 1024 * 1024

# The private memory of one active PostgreSQL connection in MB, excluding work_mem.
_CONNECTION_MB = 6
# The private memory of one active Pgpool-II child process in MB (measured: 1 to 5 MB).
_CHILD_MB = 4
_MIN_CHILDREN, _MAX_CHILDREN = 8, 100
_MAX_CONNECTIONS = 500
RESERVED = 5
# Connections for internal use: by the agents, the probes and Pgpool-II's own queries.
_INTERNAL_PER_POOL = 2
_INTERNAL = 10


@dataclass(frozen=True)
class Sizing:
    """The connection limits and memory settings of a node.

    num_init_children: the number of child processes of each Pgpool-II.
    max_pool: the number of cached connections of each Pgpool-II child.
    superuser_reserved: the part of max_connections that is reserved for superusers.
    pooled: the number of server connections that all pools of one PgBouncer may have together.

    The other fields are PostgreSQL settings, in MB if the name says so.
    """

    num_init_children: int
    max_pool: int
    max_connections: int
    superuser_reserved: int
    shared_buffers_mb: int
    effective_cache_size_mb: int
    work_mem_mb: int
    maintenance_work_mem_mb: int
    wal_buffers_mb: int
    max_wal_mb: int
    pooled: int = 0


def sizing(
    memory_bytes: int,
    data_nodes_on_host: int,
    pgpools: int,
    max_connections: int | None = None,
    *,
    clients: int = 0,
    shm_mb: int = 2048,
    reserved: int = RESERVED,
    poolers: int = 0,
) -> Sizing:
    """Size PostgreSQL and Pgpool-II to fit each other and a host's memory.

    memory_bytes: the host's memory, or the limit for its containers.
    data_nodes_on_host: how many PostgreSQL servers share that memory (all, in single mode).
    pgpools: how many Pgpool-II instances the cluster has.
    max_connections: the cluster-wide value, which is the lowest of any data host; None derives it
        from this host's memory.
    clients: the number of concurrent clients for each Pgpool-II; 0 derives it from the memory.
    shm_mb: a container's shared memory limit.
    reserved: the number of connections that are unavailable to clients.
    poolers: how many PgBouncer instances the cluster has.

    Each server's share of the memory (memory / data_nodes_on_host) is divided as follows:

    * 25 % for shared_buffers (PostgreSQL 17, "Resource Consumption"), from 16 MB to 16 GB; beyond
      that, the OS cache does as well. It never depends on the number of connections.
    * 30 % for connections, at 6 MB each and at most 500.
    * 25 % for work_mem, divided by the connections: a query may use it several times, but most use
      none. A parallel hash built by three processes needs six times work_mem in shared memory
      (hash_mem_multiplier 2). Four such hashes must fit, or a query fails.
    * The rest for maintenance, WAL buffers, the OS and its cache. effective_cache_size, which only
      informs the planner, is 60 %: shared_buffers plus the expected OS cache.

    Raises ValueError if memory_bytes, data_nodes_on_host or pgpools is less than one.
    """
    if memory_bytes < 1 or data_nodes_on_host < 1 or pgpools < 1:
        raise ValueError("memory_bytes, data_nodes_on_host and pgpools must be at least 1")
    share_mb = memory_bytes // MEGABYTE // data_nodes_on_host
    children, connections, pooled = _connection_limits(
        share_mb, data_nodes_on_host, pgpools, max_connections, clients, reserved, poolers
    )
    return Sizing(
        num_init_children=children,
        max_pool=1,
        max_connections=connections,
        superuser_reserved=RESERVED,
        shared_buffers_mb=_clamp(16, share_mb * 25 // 100, 16 * 1024),
        effective_cache_size_mb=max(32, share_mb * 60 // 100),
        work_mem_mb=_clamp(1, share_mb * 25 // 100 // connections, min(64, shm_mb // 24)),
        maintenance_work_mem_mb=_clamp(16, share_mb * 5 // 100, 1024),
        wal_buffers_mb=_clamp(1, share_mb // 128, 16),
        max_wal_mb=_clamp(256, share_mb, 4096),
        pooled=max(1, pooled // poolers) if poolers else 0,
    )


def _connection_limits(
    share_mb: int,
    data_nodes_on_host: int,
    pgpools: int,
    max_connections: int | None,
    clients: int,
    reserved: int,
    poolers: int,
) -> tuple[int, int, int]:
    """Return num_init_children, max_connections, and the connections of all poolers together.

    Each client that Pgpool-II accepts needs a PostgreSQL connection. With too few connections,
    Pgpool-II would admit a client that PostgreSQL then refuses. Therefore (Pgpool-II 4.6,
    "Connection Pooling", summed over all instances):

        pgpools * num_init_children * max_pool + pooled + own + direct + reserved <= max_connections

    max_pool is 1, so no connection is cached for the next client. `own` is 10 plus two per
    Pgpool-II, for the agents, the probes and Pgpool-II's own queries. `direct` is a fifth of
    max_connections, for clients that connect to PostgreSQL itself. `pooled` is a quarter, for all
    PgBouncers together; it is added to the number that the memory allows, so Pgpool-II loses no
    clients. If the user sets max_connections, Pgpool-II gets fewer clients instead. If that is
    impossible, the PgBouncers get the remainder, and at least half of the direct clients' fifth.

    Since PostgreSQL 12, WAL senders (standbys, the witness, base backups) do not count towards
    max_connections. The Pgpool-II instances on a host have 8 to 100 processes. A failover restarts
    each process at 0.4 to 2 ms apiece, which dominates the clients' wait if three instances share
    two cores. The minimum applies even if the memory or the user's max_connections allows fewer,
    because idle connections cost little.
    """
    # In single mode every Pgpool-II runs on this host, so they share its memory budget.
    pools_here = pgpools if data_nodes_on_host > 1 else 1
    by_memory = share_mb * data_nodes_on_host // 8 // _CHILD_MB // pools_here
    own = _internal_connections(pgpools)

    affordable = max_connections or min(_MAX_CONNECTIONS, share_mb * 30 // 100 // _CONNECTION_MB)
    quarter = affordable // 4 if poolers and max_connections else 0
    by_connections = (affordable * 4 // 5 - quarter - own - reserved) // pgpools
    most = _MAX_CHILDREN // pools_here
    children = clients or max(_MIN_CHILDREN, min(most, by_memory, by_connections))

    # Raise the limit to at least what Pgpool-II needs, whichever bound decided `children`.
    connections = max(affordable, min_connections(pgpools, children, reserved))
    taken = pgpools * children + own + reserved
    while poolers and not max_connections and connections * 4 // 5 - taken < connections // 4:
        connections += 1
    pooled = _clamp(connections // 10, connections * 4 // 5 - taken, connections // 4)
    return children, connections, pooled


def min_connections(pgpools: int, clients: int = 0, reserved: int = RESERVED) -> int:
    """Return the smallest max_connections that leaves room for all Pgpool-II clients.

    The formula is explained in `sizing`.

    clients: the number of clients for each Pgpool-II; 0 means the automatic minimum.
    """
    taken = pgpools * (clients or _MIN_CHILDREN) + _internal_connections(pgpools) + reserved
    return -(-taken * 5 // 4)


def _internal_connections(pgpools: int) -> int:
    return _INTERNAL + _INTERNAL_PER_POOL * pgpools


def _clamp(least: int, value: int, most: int) -> int:
    return max(least, min(value, most))
