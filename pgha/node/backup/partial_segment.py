"""Uploads the last, unfinished WAL segment, which has the newest commits if no primary is left."""

from __future__ import annotations

import math
import os
import shutil
import tempfile
import time
from pathlib import Path

from pgha.commands.lsn import SEGMENT_BYTES, format_lsn, segment_name
from pgha.node.backup import repository, store
from pgha.node.backup.shipping import Shipping
from pgha.node.errors import Failed, Refused
from pgha.node.postgres import sql
from pgha.node.postgres.disk import wal
from pgha.node.state import Node
from pgha.protocol import lineage
from pgha.protocol.lineage import Segment


def upload_all_wal(node: Node) -> str:
    """Upload all of this node's WAL, the unfinished segment as `.partial`.

    If a primary finishes that segment later, the complete file takes precedence.

    Raises Refused("primary"), Refused("no-wal"), Failed("repository").
    """
    if node.kind != "witness" and _answers_as_primary(node):
        raise Refused("primary", "Cannot upload the final WAL: the primary is still running.")
    end, now = wal.end_on_disk(node), time.time()
    if end is None:
        raise Refused("no-wal", f"{node.node} has no WAL to upload to the backup repository.")
    shipping = Shipping(node)
    shipping.ship_all()
    if shipping.stanza_state is None:
        raise Failed(
            "repository",
            f"Cannot upload WAL: {node.node} could not find this cluster's backups in the "
            "repository.",
        )
    name = segment_name(end.timeline, lineage.segment_floor(max(0, end.lsn - 1)), SEGMENT_BYTES)
    segment = Segment(shipping.stanza_state.stanza, name)
    _push_partial(node, segment)
    if name >= store.read_upload_progress(segment.stanza).segment:
        store.write_upload_progress(
            segment.stanza, store.UploadProgress(name, float(math.floor(now)), now)
        )
    return f"the repository has its WAL up to {format_lsn(end.lsn)}"


def _answers_as_primary(node: Node) -> bool:
    """Tell whether PostgreSQL answers queries as a primary.

    One that crashes at every login runs most of the time, but can never complete its segment.
    """
    try:
        return not sql.in_recovery(node)
    except sql.SqlFailed:
        return False


def _push_partial(node: Node, segment: Segment) -> None:
    there, partial = store.Store(), f"{segment.name}.partial"
    if there.has(segment, whole=True):
        return
    there.remove(segment, partial)  # left by an earlier restore
    here = wal.wal_directory(node)
    file = here / segment.name if (here / segment.name).exists() else here / partial
    with tempfile.TemporaryDirectory() as place:
        copy = Path(place, partial)
        shutil.copyfile(file, copy)
        os.truncate(copy, SEGMENT_BYTES)  # pad with zeros to the full size
        repository.push(segment.stanza, copy)
