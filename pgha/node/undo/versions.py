"""Reads from the WAL which row versions a transaction replaced or deleted, by their ctids.

A row's xmax would not do: it also marks locked rows, and hides behind multixacts.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import TextIO

from pgha.commands.lsn import SEGMENT_BYTES
from pgha.node.errors import Refused
from pgha.node.undo.wal import Wal, began_later, subtransactions
from pgha.protocol.lineage import floor

# None of these prints text that a user can choose.
_MANAGERS = ("--rmgr=Heap", "--rmgr=Heap2", "--rmgr=Standby")
# PostgreSQL 17, src/backend/access/rmgrdesc/heapdesc.c
_LINE = re.compile(
    r"tx: +(\d+), lsn: \S+ prev \S+ desc: (?:HOT_|MULTI_)?(DELETE|UPDATE|INSERT)\b(.*)"
)
_BLOCK = re.compile(r"rel (\S+) blk (\d+)")
_FIELD = re.compile(r"(off|new_off|flags|ntuples): (\w+)")
_PATH = re.compile(r"(?:base|pg_tblspc/(\d+)/\S+?)/(\d+)/(\d+)")
# src/include/access/heapam_xlog.h: XLH_DELETE_IS_SUPER, XLH_DELETE_IS_PARTITION_MOVE
_SPECULATIVE, _MOVED = 0x08, 0x10


class Inexact(Refused):
    """why: the end of the sentence "… cannot be undone exactly: "."""

    def __init__(self, why: str) -> None:
        super().__init__("inexact", why)


@dataclass
class Versions:
    """How many it deleted or updated, and how many it inserted, by `TABLESPACE/DATABASE/FILE`. The
    files are in the order of their first change. removed: by the commit; tablespace 0 is the
    database's default."""

    changed: Counter[str] = field(default_factory=Counter)
    inserted: Counter[str] = field(default_factory=Counter)
    removed: list[str] = field(default_factory=list)


def read_versions(wal: Wal, xid: int, commit: int, out: TextIO) -> Versions:
    r"""Write `file, old ctid, new ctid or \N` lines for COPY. commit: the LSN of its commit record.

    Raises Refused, Gap.
    """
    line = "".join(wal.text(commit, "--limit=1"))
    if not line.partition("desc: ")[2].startswith("COMMIT"):
        raise Refused("nothing", f"Transaction {xid} did not commit: there is nothing to undo.")
    xids, found = {str(xid), *subtransactions(line)}, Versions(removed=_removed(line))
    for start in range(floor(commit), wal.begin - 1, -SEGMENT_BYTES):
        part, is_whole = Versions(inserted=found.inserted), False
        for text in wal.text(start, *_MANAGERS):
            out.writelines(_ctids(text, xids, part))
            is_whole = is_whole or began_later(xid, text)
        found.changed = part.changed + found.changed
        if is_whole:
            return found
    raise Inexact("it began before the oldest backup")


def _removed(commit: str) -> list[str]:
    found = _PATH.findall("".join(re.findall(r"; rels: ([^;]*)", commit)))
    return [f"{tablespace or 0}/{database}/{file}" for tablespace, database, file in found]


def _ctids(text: str, xids: set[str], found: Versions) -> Iterator[str]:
    for xid, kind, details in _LINE.findall(text):
        if xid not in xids:
            continue
        blocks, fields = _BLOCK.findall(details), dict(_FIELD.findall(details))
        file, flags = blocks[0][0], int(fields["flags"], 16) if kind == "DELETE" else 0
        if kind == "INSERT":
            found.inserted[file] += int(fields.get("ntuples", 1))
        elif flags & _SPECULATIVE:  # INSERT … ON CONFLICT took its own row back.
            found.inserted[file] -= 1
        elif flags & _MOVED:
            raise Inexact("it moved rows between partitions")
        else:
            found.changed[file] += 1
            new = f"({blocks[0][1]},{fields['new_off']})" if kind == "UPDATE" else r"\N"
            yield f"{file}\t({blocks[-1][1]},{fields['off']})\t{new}\n"
