"""Finds a lost file of pg_multixact, with which a standby runs but cannot be promoted.

PostgreSQL reads the current page of `offsets` and `members` only at the end of recovery, and exits
if that fails (TrimMultiXact in src/backend/access/transam/multixact.c).
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from pgha.commands.postgres import PAGE_BYTES
from pgha.node.contents.queries import QueryRunner, select_shared
from pgha.protocol import paths

SEGMENT_PAGES = 32
ENTRIES_PER_PAGE = {"pg_multixact/offsets": 2048, "pg_multixact/members": 1636}
# The next entry of each directory at the last checkpoint, which has written all earlier ones.
_NEXT_ENTRIES = """(SELECT json_build_array(next_multixact_id::text::bigint,
 next_multi_offset::text::bigint) FROM pg_control_checkpoint())"""


def find_lost_segment(
    next_entry: int, entries_per_page: int, sizes: Mapping[str, int]
) -> str | None:
    """Return the name of the segment that lacks the page of `next_entry`, or None.

    sizes: the size of each existing segment, by name.
    """
    page, entry = divmod(next_entry, entries_per_page)
    if not entry:
        return None  # The page is created when its first entry is used.
    segment, page = divmod(page, SEGMENT_PAGES)
    name = f"{segment:04X}"
    if name in sizes:
        return name if sizes[name] < (page + 1) * PAGE_BYTES else None
    # VACUUM may have removed it since the checkpoint, but only with all older segments, and never
    # the last one.
    return name if not sizes or f"{segment - 1:04X}" in sizes else None


def lost_files(run: QueryRunner) -> list[str]:
    """Return the lost files' paths, relative to the data directory. Raises Failed."""
    (next_entries,) = select_shared(run, _NEXT_ENTRIES)
    return [
        f"{directory}/{name}"
        for (directory, per_page), entry in zip(ENTRIES_PER_PAGE.items(), next_entries, strict=True)
        if (name := find_lost_segment(entry, per_page, _segment_sizes(directory)))
    ]


def _segment_sizes(directory: str) -> dict[str, int]:
    sizes = {}
    for file in (paths.DATA / directory).glob("*"):
        with suppress(FileNotFoundError):  # VACUUM has just removed it.
            sizes[file.name] = file.stat().st_size
    return sizes
