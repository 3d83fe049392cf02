"""Records a `failover` on the operator's machine until it has ended.

The nodes finish an interrupted one themselves. After that, nothing in the cluster tells a
repetition of the command from a new one, which would move the primary back.
"""

from __future__ import annotations

import contextlib
import json

from pgha.cluster.attempts import record_path
from pgha.cluster.connections import ClusterAccess
from pgha.operations.failover.under_way import BegunFailover
from pgha.protocol.report import read_json, to_json

_FOLDER = "unfinished-failovers"


def load(access: ClusterAccess) -> BegunFailover | None:
    return read_json(record_path(access, _FOLDER), BegunFailover)


def store(access: ClusterAccess, begun: BegunFailover | None) -> None:
    """Record a failover, or with None remove the record."""
    file = record_path(access, _FOLDER)
    # Without a writable home directory, only `--to` makes the command safe to repeat.
    with contextlib.suppress(OSError):
        if begun is None:
            file.unlink(missing_ok=True)
            return
        file.parent.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        file.parent.mkdir(mode=0o700, exist_ok=True)
        file.write_text(json.dumps(to_json(begun)))
