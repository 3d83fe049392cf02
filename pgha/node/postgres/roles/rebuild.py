"""Creates a node's data directory, by initdb or by a base backup of another node."""

from __future__ import annotations

import os
import shutil
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.node import free_space, process
from pgha.node.errors import Failed, Refused
from pgha.node.postgres import sql
from pgha.node.postgres.disk import aside, data, tablespaces, transaction_ids, wal
from pgha.node.postgres.roles import lead
from pgha.node.postgres.server import prerequisites, standby_slots
from pgha.node.postgres.server import server as postgres
from pgha.node.postgres.server import users as roles
from pgha.node.postgres.transfer import upstream
from pgha.node.state import Node, change, read_assignment, sync_directory
from pgha.protocol import disk_space, paths
from pgha.protocol.durability import remove_durably
from pgha.protocol.report import Role
from pgha.time_scale import scaled

INITDB_S = scaled(600.0)
# Abort a copy that makes no progress for this long.
# pg_basebackup is idle during the primary's checkpoint.
NO_PROGRESS_S = 3600.0
# After a copy that took hours, a slow disk may have a lot of cached data to sync.
SYNC_S = 24 * 3600.0
_FRESH = "a fresh cluster"


# --- a new cluster -------------------------------------------------------------------------------


def initdb(
    node: Node, superuser_password: str, replication_password: str, past_xid: int = 0
) -> str:
    """Create a new, stopped cluster with the superuser and the replication role.

    The passwords may already be SCRAM verifiers.

    past_xid: if not 0, transaction IDs begin beyond this one.

    The roles are created in single-user mode: no follower exists yet that could confirm a commit,
    and no password reaches a log. The cluster is built in a separate directory and then renamed, so
    a partial cluster is never in place.
    """
    lead.require_data_node(node)
    if data.has_data():
        if read_assignment().reason != _FRESH:
            raise Refused("has-data", "Cannot run initdb: the data directory is not empty.")
        # An earlier `init` was interrupted after initdb, so this data never served a client.
        os.rename(paths.DATA, aside.new_directory(paths.VOLUME) / "pgdata")
    shutil.rmtree(paths.INCOMING_DATA, ignore_errors=True)
    words = commands.initdb(
        data.bindir(),
        str(paths.INCOMING_DATA),
        user=node.postgres_user,
        provider=node.locale_provider,
        locale=node.locale,
    )
    done = process.run(words, timeout_s=INITDB_S, dies_with_us=True)
    done.require("initdb", "initdb failed")
    if past_xid:
        transaction_ids.advance(data.bindir(), paths.INCOMING_DATA, past_xid)
    postgres.write_role_conf(node, None, ())
    words = commands.single_user(
        data.bindir(), str(paths.INCOMING_DATA), str(paths.POSTGRESQL_CONF)
    )
    done = process.run(
        words,
        timeout_s=INITDB_S,
        stdin=_create_roles_sql(node, superuser_password, replication_password),
        dies_with_us=True,
    )
    # Single-user mode exits with 0 even after an error, so check the output.
    if done.status != 0 or "pgha-roles-made" not in done.stdout:
        raise Failed("initdb", "Could not set up PostgreSQL's superuser and replication user.")
    change(lambda a: replace(a, role=Role.FENCED, reason=_FRESH, position=None))
    install_incoming_data()
    return _FRESH


def _create_roles_sql(node: Node, superuser_password: str, replication_password: str) -> str:
    """Return SQL that sets up the two roles, one statement per line for single-user mode."""
    name = commands.quote_identifier(node.replication_user)
    super_verifier = roles.verifier_of(superuser_password)
    verifier = roles.verifier_of(replication_password)
    superuser = commands.quote_identifier(node.postgres_user)
    lines = [
        f"ALTER ROLE {superuser} PASSWORD {commands.quote_literal(super_verifier)}",
        f"CREATE ROLE {name} LOGIN REPLICATION PASSWORD {commands.quote_literal(verifier)}",
        *prerequisites.replication_role_grants(node),
        "SELECT 'pgha-roles' || '-made' FROM pg_roles"
        f" WHERE rolname = {commands.quote_literal(node.replication_user)}"
        " AND pg_has_role(rolname, 'pg_monitor', 'member')",
    ]
    return "\n".join([*lines, ""])


def install_incoming_data() -> None:
    """Rename pgdata.incoming to pgdata, after removing its configuration files."""
    data.clear_configuration(paths.INCOMING_DATA)
    remove_durably(paths.CHECKSUM_FAILED)
    remove_durably(paths.MISSING_FILES)
    os.rename(paths.INCOMING_DATA, paths.DATA)
    sync_directory(paths.VOLUME)


# --- a base backup -------------------------------------------------------------------------------


def copy(node: Node, source: str) -> str:
    """Replace the data directory with a new base backup of `source`, and move the old one aside.

    The old server keeps running until the backup is complete, so a failed backup costs nothing. WAL
    that it acknowledges meanwhile is carried over to the new data. Raises Refused: "primary",
    "no-room"; Failed("copy").
    """
    lead.require_data_node(node)
    lead.require_not_primary(node)
    # This stays valid: a primary's timeline does not change, and the backup fails if the source
    # stops being the primary.
    theirs = upstream.query_primary(node, source)
    shutil.rmtree(paths.INCOMING_DATA, ignore_errors=True)
    places = upstream.tablespaces_of(node, source)
    _require_disk_space(node, source)
    try:
        with upstream.retain_wal_during_copy(node, source):
            _take_base_backup(node, theirs, places)
    except BaseException:
        # Delete the partial copy: a retry starts from scratch, and the copy may fill the disk.
        for half in (paths.INCOMING_DATA, *map(tablespaces.staging_directory, places.values())):
            shutil.rmtree(half, ignore_errors=True)
        raise
    moved, old_data = "", None
    if paths.DATA.exists():
        standby_slots.record_loss(node, "which got a new copy")
        directory = aside.new_directory(paths.VOLUME)
        old_data = directory / "pgdata"
        os.rename(paths.DATA, old_data)
        moved = f"; the old data is in {directory}"
    if paths.REWOUND_WAL.exists():
        os.rename(paths.REWOUND_WAL, aside.new_directory(paths.VOLUME) / "pgdata.wal")
    paths.REWINDING.unlink(missing_ok=True)
    change(
        lambda a: replace(
            a, role=Role.FENCED, upstream=None, reason=f"a fresh copy of {source}", position=None
        )
    )
    tablespaces.install_copies(places, paths.INCOMING_DATA, old_data)
    install_incoming_data()
    aside.move_diverged(Path(node.archive), theirs.history, theirs.timeline)
    return f"a fresh copy of {source}{moved}"


def _require_disk_space(node: Node, source: str) -> None:
    """Raise Refused("no-room") if a copy of `source` would fill the disk.

    The old data frees no space: it stays during the copy, and is kept afterwards.
    """
    coming = upstream.data_size(node, source)
    disk = free_space.measure(paths.VOLUME)
    aside_is_used = (paths.VOLUME / aside.NAME).is_dir()
    lack = disk_space.copy_space_error(coming, disk.free_bytes)
    if lack := lack or disk.inodes.shortage(len(list(paths.DATA.glob("base/*/*")))):
        where = f" Check for old data in {paths.VOLUME / aside.NAME}."
        raise Refused(
            "no-room",
            f"Not enough disk space on {node.node} for a copy of {source}: "
            f"{lack}{where * aside_is_used}",
        )


def _take_base_backup(
    node: Node, source: upstream.Upstream, tablespace_directories: Mapping[str, Path]
) -> None:
    """Take a base backup into pgdata.incoming, stop the old server, and sync the copy."""
    acknowledges = data.postmaster_pid() is not None
    words = commands.basebackup(
        data.bindir(),
        str(paths.INCOMING_DATA),
        # Do not connect under a node's name. pg_basebackup reports WAL positions as a standby does,
        # and they would count for the quorum, although that WAL is not synced yet and may be
        # discarded.
        connection=sql.connection_to(node, source.name, me="pgha", moves_data=True),
        slot=_spare_slot(node, source.name) if acknowledges else node.me.slot,
    )
    words = (*words, *tablespaces.prepare_mapping_options(tablespace_directories))
    done = process.run(words, timeout_s=NO_PROGRESS_S, dies_with_us=True, moves_data=True)
    if done.status != 0:
        _require_source_is_primary(node, source.name)
        raise Failed("copy", f"pg_basebackup failed: {done.reason}")
    postgres.stop()
    if acknowledges:
        _carry_over_wal(node, commands.parse_backup_end(done.stderr), source)
    (paths.INCOMING_DATA / "standby.signal").touch()
    copied = (
        paths.INCOMING_DATA,
        *map(tablespaces.staging_directory, tablespace_directories.values()),
    )
    synced = process.run(("sync", "--file-system", *map(str, copied)), timeout_s=SYNC_S)
    synced.require("copy", "Could not sync the copy to disk")


def _spare_slot(node: Node, source: str) -> str | None:
    """Return the slot for a copy while this node's standby holds its own: a temporary one, or none.

    Without a slot, `wal_keep_size` retains the WAL, which is streamed during the copy.
    """
    connection = upstream.database_connection(node, source)
    return "" if sql.ask(connection, f"SELECT {standby_slots.FREE_SQL};") == ["0"] else None


def _require_source_is_primary(node: Node, source: str) -> None:
    """Raise Failed("source-lost") if `source` no longer responds as a primary.

    This explains a failed copy better than pg_basebackup, which only says that a connection was
    closed.
    """
    try:
        upstream.query_primary(node, source)
    except Failed as error:
        kept = "still has its previous data" if data.has_data() else "has no data yet"
        raise Failed(
            "source-lost",
            f"The copy was interrupted, because {source} no longer responds as a primary. "
            f"{node.node} {kept}.",
        ) from error


def delete_partial_copy() -> None:
    """Delete, in the background, a partial copy left by a container that was killed.

    The deletion waits for the node's lock, so it never touches the directory of a running `copy`,
    which removes any leftover itself.
    """
    if paths.INCOMING_DATA.exists():
        gone = paths.INCOMING_DATA.with_name("pgdata.gone")
        moved = 'exec 9< "$0"; flock 9; test ! -e "$1" || mv "$1" "$2"; exec 9<&-'
        text = f'{moved}; rm -rf "$2"'
        process.spawn(("sh", "-c", text, *map(str, (paths.LOCK, paths.INCOMING_DATA, gone))))


def _carry_over_wal(node: Node, backup_end: int | None, source: upstream.Upstream) -> None:
    """Copy the WAL that the old server acknowledged after the backup's end into the new data.

    A majority may depend on this node having that WAL. The segments are synced with the new data,
    which replays them.

    Raises Failed("copy") if the segments cannot be copied. The old data is then still in place, and
    its server can start again; a copy made while it is stopped has nothing to carry over.
    """
    if backup_end is None:
        raise Failed("copy", "Cannot use the new copy: pg_basebackup did not report its end LSN.")
    try:
        end = wal.current_end(node)
        if end is None or end.lsn <= backup_end:
            return
        upstream.require_prefix(end, source)
        for name, file in wal.segment_chain(paths.DATA / "pg_wal", end, backup_end):
            shutil.copyfile(file, paths.INCOMING_DATA / "pg_wal" / name)
    except Refused:
        # Diverged: the old server followed another primary, and acknowledged nothing to this one.
        return
    except (Failed, OSError) as error:
        why = error.message if isinstance(error, Failed) else str(error)
        raise Failed(
            "copy", f"Could not carry this node's latest WAL over to the new data: {why}"
        ) from error
