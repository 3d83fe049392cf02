"""Which PgBouncer a pooler runs. It records that itself: its image may differ from the node's."""

from __future__ import annotations

import json
from pathlib import Path

from pgha.node.pooler import pooler
from pgha.protocol import paths
from pgha.protocol.report import PoolerProgram, read_json, to_json

PATCHED, PACKAGED = Path("/usr/lib/pgbouncer/pgbouncer"), Path("/usr/sbin/pgbouncer")
VERSION = PATCHED.with_name("source-version")
RECORD = paths.POOLER / "program.json"


def record() -> None:
    """Write this image's PgBouncer where the node can read it. Raises OSError."""
    program = PoolerProgram(VERSION.read_text().strip(), PATCHED.exists())
    pooler.write(RECORD, json.dumps(to_json(program)))


def recorded() -> PoolerProgram | None:
    """Return what the node's pooler recorded; None if its image is from 0.2.0 or earlier."""
    return read_json(RECORD, PoolerProgram)
