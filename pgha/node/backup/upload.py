"""Uploads WAL files to the repository, even while other nodes upload the same files."""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.node.activity import report_progress
from pgha.node.backup import repository, selected
from pgha.node.backup.store import Store
from pgha.node.errors import VerbError
from pgha.node.lock import locked
from pgha.node.state import Node
from pgha.protocol.lineage import Segment

PARALLEL_UPLOADS, BATCH_SIZE = 4, 16
# How long to wait for another process on this node to upload its batch.
LOCK_TIMEOUT_S = repository.PUSH_S * BATCH_SIZE / PARALLEL_UPLOADS


def push(node: Node, store: Store, stanza: str, files: Sequence[Path]) -> None:
    """Upload files in parallel, and record each success even if another file fails.

    Two pgBackRest processes that upload the same segment write the same temporary file. The first
    to finish renames it, and the other fails; with encryption, the file may be a mixture of both.
    So the processes of one node take turns, and a node whose upload fails replaces the repository's
    copy.

    Raises VerbError.
    """
    if not files:
        return
    one = partial(_push_one, store, stanza)
    with locked("ship", LOCK_TIMEOUT_S, selected.files().shipping_lock):
        with ThreadPoolExecutor(PARALLEL_UPLOADS) as pool:
            errors = list(pool.map(one, files))
        for file, error in zip(files, errors, strict=True):
            # In each collision one competing process succeeds and does not retry. Each node has at
            # most two such processes: the worker and a command.
            tries = 2 * len(node.nodes)
            while error is not None:
                try:
                    content = file.read_bytes()
                except FileNotFoundError:  # It was removed meanwhile, as in `_push_one`.
                    break
                if commands.is_segment(file.name):
                    store.remove_matching_copy(Segment(stanza, file.name), content)
                if not tries:
                    raise error
                error, tries = one(file), tries - 1


def _push_one(store: Store, stanza: str, file: Path) -> VerbError | None:
    try:
        repository.push(stanza, file)
    except VerbError as error:
        # If the local file was removed meanwhile, it is a gap for other nodes to fill.
        return error if file.exists() else None
    if commands.is_segment(file.name):
        store.mark_uploaded(Segment(stanza, file.name))
    report_progress()
    return None
