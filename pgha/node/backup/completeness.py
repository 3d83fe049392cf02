"""Checks that a backup can include every database and table.

pgBackRest lists the primary's files, copies most of them from the standby, and silently skips any
that is missing on either. Such a backup would also let the complete ones expire.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence

from pgha.commands.lsn import parse_lsn
from pgha.node import process
from pgha.node.contents import files, queries
from pgha.node.errors import Failed
from pgha.node.postgres import sql
from pgha.node.postgres.transfer import upstream
from pgha.node.state import Node
from pgha.protocol.contents import MissingFile, describe_missing_files
from pgha.time_scale import scaled

ASK_S, REPLAY_S = scaled(60.0), scaled(60.0)
PATHS_PER_QUERY = 5000


def omissions(node: Node, primary: str) -> str:
    """Return a sentence on the files that a backup would omit; "" if none. Raises VerbError."""
    run = queries.QueryRunner(node, low_priority=True)
    name, (missing, _) = node.node, files.check_all(run)
    if not missing and primary != node.node:
        name, missing = primary, tuple(_files_missing_on(primary, node, run))
    return f"{name} is missing files of {describe_missing_files(missing)}" if missing else ""


def _files_missing_on(primary: str, node: Node, run: queries.QueryRunner) -> Iterator[MissingFile]:
    """Yield the files in this standby's catalog that the primary is missing but has not dropped."""
    connection = upstream.database_connection(node, primary)
    for database in files.database_directories(run):
        expected = list(database.essential_files)
        if database.allows_connections:
            # A locked catalog must not prevent the backup.
            with contextlib.suppress(Failed):
                expected += files.expected_files(
                    files.relation_sizes(run, database.name), files.size_of
                )
        absent, lsn = _absent_paths(connection, expected)
        if (
            not absent
            or not wait_for_replay(node, lsn)
            or database not in files.database_directories(run)
        ):
            continue
        if absent[0] in database.essential_files:
            yield MissingFile(database.name, absent[0])
        else:
            yield from files.describe_missing(run, database.name, absent)


def _absent_paths(connection: str, paths: Sequence[str]) -> tuple[list[str], int]:
    """Return the paths that do not exist on the primary, and the primary's LSN after the check."""
    absent = list[str]()
    for first in range(0, max(1, len(paths)), PATHS_PER_QUERY):
        batch = ",".join(paths[first : first + PATHS_PER_QUERY])
        text = f"""SELECT path FROM unnest('{{{batch}}}'::text[]) path
WHERE (pg_stat_file(path, true)).size IS NULL;
SELECT pg_current_wal_flush_lsn();
"""
        *found, lsn = sql.ask(connection, text, timeout_s=ASK_S)
        absent += found
    return absent, parse_lsn(lsn)


def wait_for_replay(node: Node, lsn: int) -> bool:
    """Wait until this standby has replayed `lsn`, and tell whether it did in time.

    Until then it cannot tell a missing file from one that the primary has dropped.
    """

    def has_replayed() -> bool:
        return parse_lsn(sql.read(node, "SELECT pg_last_wal_replay_lsn();")[0]) >= lsn

    return process.holds_within(has_replayed, REPLAY_S, 0.2)
