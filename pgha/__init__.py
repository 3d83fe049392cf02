"""PostgreSQL streaming replication with Pgpool-II on a few Docker hosts.

`from pgha import Cluster` for scripts, with the types that it takes and returns and the errors that
it raises; `from pgha.tasks import namespace` for Invoke and Fabric.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from pgha import released

if TYPE_CHECKING:
    from pgha.checks.findings import Checkup
    from pgha.cluster.cluster import Cluster
    from pgha.commands.base import Secret
    from pgha.errors import Failed, Locked, PghaError, Refused, Unreachable, Usage
    from pgha.history.history import History
    from pgha.operations.execute import Listener, Outcome
    from pgha.operations.plan import Plan
    from pgha.settings import Settings
    from pgha.status.document import Status

__version__ = "0.2.0"

__all__ = [
    "Checkup",
    "Cluster",
    "Failed",
    "History",
    "Listener",
    "Locked",
    "Outcome",
    "PghaError",
    "Plan",
    "Refused",
    "Secret",
    "Settings",
    "Status",
    "Unreachable",
    "Usage",
]

_HOMES = {
    "Checkup": "pgha.checks.findings",
    "Cluster": "pgha.cluster.cluster",
    "History": "pgha.history.history",
    "Listener": "pgha.operations.execute",
    "Outcome": "pgha.operations.execute",
    "Plan": "pgha.operations.plan",
    "Secret": "pgha.commands.base",
    "Settings": "pgha.settings",
    "Status": "pgha.status.document",
}

released.know()


def __getattr__(name: str) -> Any:
    # Nothing is imported before it is used: a task's `--help` should not pay for Fabric.
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    import importlib

    return getattr(importlib.import_module(_HOMES.get(name, "pgha.errors")), name)
