"""Compares a node's data files with its catalog, and remembers the files that are missing.

PostgreSQL notices a missing file only when a query opens it. WAL replay even creates the file
again, without its earlier rows, so a file that reappears is not necessarily repaired.
"""

from __future__ import annotations

import json
import math
import os
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import takewhile

from pgha.messages.causes import lost_shared_memory
from pgha.node import socket_client
from pgha.node.contents import lost_pages, multixacts, queries
from pgha.node.contents.findings import missing_files
from pgha.node.errors import Failed, Refused
from pgha.node.lock import locked
from pgha.node.postgres.sql import HOME_DATABASE
from pgha.node.state import Node, write_durably
from pgha.programs import contents
from pgha.protocol import paths
from pgha.protocol.contents import MissingFile, describe_missing_files
from pgha.protocol.report import to_json
from pgha.time_scale import scaled

# PostgreSQL 17, "Database File Layout": a relation continues in PATH.1, PATH.2 and so on.
SEGMENT_BYTES, SEGMENT_PAGES = 1024**3, 131072
# A report lists at most this many missing files for each database.
MAX_FILES = 20
LOCK_S = 10.0
# Before a switchover, databases that are locked or slow are skipped after this time.
BEFORE_SWITCHOVER_S = scaled(10.0)
LOST_PAGES = "has lost its pages"
NEEDED_AT_START = "is needed to start as a primary"
# undefined_file, data_corrupted, index_corrupted
_DAMAGE = ("58P01", "XX001", "XX002")

# A database whose DROP DATABASE has begun has a connection limit of -2.
DATABASES = """to_json(ARRAY(SELECT json_build_array(datname, datallowconn,
   CASE WHEN spcname = 'pg_default' THEN 'base/' ELSE format('pg_tblspc/%s/PG_%s_%s/', t.oid,
     current_setting('server_version_num')::int / 10000, (pg_control_system()).catalog_version_no)
   END || d.oid)
 FROM pg_database d JOIN pg_tablespace t ON t.oid = dattablespace WHERE datconnlimit <> -2))"""
# pg_relation_filepath takes no lock. A standby has no data files of unlogged relations.
_RELATIONS = f"""(SELECT coalesce(json_object_agg(path, relpages), '{{}}')
 FROM pg_class, pg_relation_filepath(oid) path WHERE path IS NOT NULL
 AND (relpersistence = 'p' OR relpersistence = 'u' AND NOT pg_is_in_recovery())
 AND (NOT relisshared OR current_database() = '{HOME_DATABASE}'))"""
_NAMES = """(SELECT coalesce(json_object_agg(path, CASE WHEN relkind = 'i' THEN 'index '
     WHEN relkind = 'S' THEN 'sequence ' ELSE 'table ' END || oid::regclass), '{{}}')
 FROM pg_class, pg_relation_filepath(oid) path WHERE path = ANY ('{{{paths}}}'))"""


@dataclass(frozen=True)
class DatabaseDirectory:
    name: str
    allows_connections: bool
    path: str  # Relative to the data directory.

    @property
    def essential_files(self) -> tuple[str, ...]:
        """The files without which no session can connect to this database."""
        return f"{self.path}/PG_VERSION", f"{self.path}/pg_filenode.map"


@dataclass(frozen=True)
class Scan:
    """The result of checking one database's files.

    missing: the files that are missing now.
    relations: the relation paths in its catalog; None if the catalog was not read.
    """

    missing: tuple[MissingFile, ...]
    relations: Collection[str] | None = None


def database_directories(run: contents.Sql) -> list[DatabaseDirectory]:
    """Return every valid database. Raises Failed."""
    return [DatabaseDirectory(*row) for row in queries.select_shared(run, DATABASES)[0]]


def relation_sizes(run: contents.Sql, database: str) -> dict[str, int]:
    """Return the path of each relation, and its size in pages when it was last analyzed."""
    found: dict[str, int] = contents.select(run, database, _RELATIONS)[0]
    return found


def expected_files(
    relations: Mapping[str, int], size_of: Callable[[str], int | None]
) -> Iterator[str]:
    """Yield the segment files that the relations must have.

    The page count is an estimate, so a later segment is required only if the one before it is full.
    """
    for path, pages in relations.items():
        file, number = path, 1
        yield file
        while number * SEGMENT_PAGES < pages and size_of(file) == SEGMENT_BYTES:
            file, number = f"{path}.{number}", number + 1
            yield file


def size_of(path: str) -> int | None:
    """Return the size of a file in the data directory; None if it does not exist."""
    try:
        return os.stat(f"{paths.DATA}/{path}").st_size
    except (FileNotFoundError, NotADirectoryError):
        return None


def describe_missing(
    run: contents.Sql, database: str, files: Sequence[str]
) -> tuple[MissingFile, ...]:
    """Return a MissingFile, with its relation's name, for each of `files`.

    Relations that have been dropped or rewritten meanwhile are omitted.
    """
    if not files:
        return ()
    wanted = ",".join(map(_first_segment, files[:MAX_FILES]))
    (names,) = contents.select(run, database, _NAMES.format(paths=wanted))
    return tuple(
        MissingFile(_printable(database), file, names[_first_segment(file)], found_at=time.time())
        for file in files
        if _first_segment(file) in names
    )


def _first_segment(file: str) -> str:
    return file.partition(".")[0]


def _printable(name: str) -> str:
    return os.fsencode(name).decode(errors="replace")


def scan_directory(run: contents.Sql, database: DatabaseDirectory) -> Scan:
    """Check the essential files only, which needs no session in the database. Raises Failed."""
    absent = [path for path in database.essential_files if size_of(path) is None]
    # Query again, since the database may just have been dropped or moved.
    if absent and database in database_directories(run):
        return Scan((MissingFile(_printable(database.name), absent[0]),))
    return Scan(())


def scan(run: queries.QueryRunner, database: DatabaseDirectory) -> Scan:
    """Check all files of a database. Raises Failed if it is busy, or was dropped meanwhile."""
    found = scan_directory(run, database)
    if found.missing or not database.allows_connections:
        return found
    try:
        listed = relation_sizes(run, database.name)
        absent = [file for file in expected_files(listed, size_of) if size_of(file) is None]
        blank = describe_missing(run, database.name, lost_pages.files_with_lost_pages(run, listed))
        lost = (replace(each, error=LOST_PAGES) for each in blank)
        shared = multixacts.lost_files(run) if database.name == HOME_DATABASE else ()
        missing = (
            *describe_missing(run, database.name, absent),
            *lost,
            *(MissingFile(HOME_DATABASE, path, error=NEEDED_AT_START) for path in shared),
        )
        return Scan(missing, listed)
    except socket_client.ServerError as error:
        if error.sqlstate not in _DAMAGE or lost_shared_memory(error.message):
            raise
        return Scan((MissingFile(_printable(database.name), "", error=error.message),))


def still_missing(
    known: Sequence[MissingFile], found: Scan, is_restored: Callable[[MissingFile], bool]
) -> tuple[MissingFile, ...]:
    """Combine one database's earlier findings with a new scan.

    A relation stays damaged until it is dropped or rewritten, or its original file is restored.
    """
    kept = (
        each
        for each in known
        if each.relation
        and (found.relations is None or _first_segment(each.path) in found.relations)
        and (each.error or not is_restored(each))
    )
    by_path = {each.path: each for each in (*found.missing, *kept)}
    return tuple(by_path.values())[:MAX_FILES]


def _is_restored(file: MissingFile) -> bool:
    try:
        return os.stat(paths.DATA / file.path).st_mtime < file.found_at
    except (FileNotFoundError, NotADirectoryError):
        return False


def record_scans(existing: Sequence[DatabaseDirectory], scans: Mapping[str, Scan]) -> None:
    """Update the record of missing files with `scans`, by database name.

    Raises Refused, OSError.
    """
    with locked("a check of the data files", LOCK_S, paths.MISSING_FILES_LOCK):
        known, now = missing_files(), list[MissingFile]()
        for name in (each.name for each in existing):
            own = [each for each in known if each.database == _printable(name)]
            now += still_missing(own, scans[name], _is_restored) if name in scans else own
        if {*now} != {*known}:
            write_durably(paths.MISSING_FILES, json.dumps(to_json(tuple(now))).encode())


def check_all(
    run: queries.QueryRunner, limit_s: float = math.inf
) -> tuple[tuple[MissingFile, ...], dict[str, str]]:
    """Scan every database now; return all missing files, and the errors by database.

    Raises VerbError, OSError.
    """
    existing, scans, errors = database_directories(run), dict[str, Scan](), dict[str, str]()
    deadline = time.monotonic() + limit_s
    for database in takewhile(lambda _: time.monotonic() < deadline, existing):
        try:
            scans[database.name] = scan(run, database)
        except Failed as error:
            errors[database.name] = error.message
    record_scans(existing, scans)
    left = {each.name for each in database_directories(run)}
    return missing_files(), {_printable(name): why for name, why in errors.items() if name in left}


def verify(node: Node) -> None:
    """Compare all files with the catalog. Raises Failed: "damaged", "verify"."""
    missing, errors = check_all(queries.QueryRunner(node))
    if missing:
        raise Failed("damaged", f"Files are missing for {describe_missing_files(missing)}.")
    for name, why in errors.items():
        raise Failed("verify", f"Could not read the catalog of database {name}: {why}.")


def require_no_missing_files(node: Node) -> str:
    """Check a standby before a switchover to it. Raises Refused("files-missing"), Failed."""
    run = queries.QueryRunner(node, timeout_s=BEFORE_SWITCHOVER_S / 2)
    missing, _ = check_all(run, BEFORE_SWITCHOVER_S)
    if missing:
        raise Refused("files-missing", f"Files are missing for {describe_missing_files(missing)}.")
    return "found no missing files"
