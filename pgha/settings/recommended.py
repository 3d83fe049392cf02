"""The PostgreSQL settings that `new` writes for a new cluster, and that `doctor` suggests.

PostgreSQL's defaults assume spinning disks and small tables. These values go into the user's own
file, so existing clusters keep their behaviour. docs/guides/sizing.md names their sources.
"""

from __future__ import annotations

from collections.abc import Collection

# Each reason, with the settings that it explains.
_GROUPS = {
    "For SSDs and network block storage. With spinning disks, use 4 and 2.": {
        "random_page_cost": "1.1",
        "effective_io_concurrency": "200",
    },
    "Less WAL to write, replicate and archive. Crash recovery may have more to replay.": {
        "wal_compression": "lz4",
        "checkpoint_timeout": "15min",
    },
    "Vacuum and analyze large tables sooner, and finish faster.": {
        "autovacuum_vacuum_scale_factor": "0.08",
        "autovacuum_analyze_scale_factor": "0.04",
        "autovacuum_vacuum_cost_limit": "500",
    },
    "Compiling a short query can take longer than running it. Turn it on for analytics.": {
        "jit": "off",
    },
}
RECOMMENDED = {name: value for group in _GROUPS.values() for name, value in group.items()}
# This needs a restart, so `doctor` does not suggest it; `status` tells who needs it.
_LOCKS = {"A dump locks every table of its database.": {"max_locks_per_transaction": "512"}}


def render_file() -> str:
    """Return the text of a new cluster's env/NAME.postgresql.conf."""
    lines = ["# This cluster's PostgreSQL settings. After a change, run `pgha apply`."]
    for reason, group in (_GROUPS | _LOCKS).items():
        lines += ("", f"# {reason}", *(f"{name} = {value}" for name, value in group.items()))
    return "\n".join(lines) + "\n"


def missing_lines(configured: Collection[str]) -> tuple[str, ...]:
    """Return a line for each recommended setting to which the user has given no value."""
    return tuple(f"{n} = {value}" for n, value in RECOMMENDED.items() if n not in configured)
