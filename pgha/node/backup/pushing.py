"""Brings files of WAL to the repository, also while other nodes bring the same ones."""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.node.backup import repository
from pgha.node.backup.store import Store
from pgha.node.errors import VerbError
from pgha.node.lock import locked
from pgha.node.state import Node
from pgha.protocol import paths
from pgha.protocol.lineage import Segment

BESIDE, AT_ONCE = 4, 16
# For so long another process of this node may ship its segments.
TURN_S = repository.PUSH_S * AT_ONCE / BESIDE


def push(node: Node, store: Store, stanza: str, files: Sequence[Path]) -> None:
    """Ship several at once; each that arrived counts, also where another one failed.

    Two pgBackRest that ship one segment write the same temporary file. The first to finish gives it
    its name, and the other one fails; if they encrypt, the file may be a mixture. So the processes
    of one node take turns, and a node that fails replaces what is there. Raises VerbError.
    """
    if not files:
        return
    one = partial(_push_one, store, stanza)
    with locked("ship", TURN_S, paths.SHIPPING_LOCK):
        with ThreadPoolExecutor(BESIDE) as pool:
            errors = list(pool.map(one, files))
        for file, error in zip(files, errors, strict=True):
            # At each collision another process gets through, and does not try again: there are a
            # worker and a command on each node at most.
            tries = 2 * len(node.nodes)
            while error is not None:
                if commands.is_segment(file.name):
                    store.withdraw(Segment(stanza, file.name), file.read_bytes())
                if not tries:
                    raise error
                error, tries = one(file), tries - 1


def _push_one(store: Store, stanza: str, file: Path) -> VerbError | None:
    try:
        repository.push(stanza, file)
    except VerbError as error:
        # It may have been removed here meanwhile: then it is a gap for others to fill.
        return error if file.exists() else None
    if commands.is_segment(file.name):
        store.added(Segment(stanza, file.name))
    return None
