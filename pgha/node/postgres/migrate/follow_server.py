"""Runs this node as a standby of the source server, for `init --from --follow`.

Until the cluster takes over, PostgreSQL listens on no TCP address. The replication settings are
passed on its command line, so none of them remains afterwards.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import time
import zlib
from dataclasses import replace
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.commands.lsn import parse_lsn
from pgha.commands.session import NO_LOGGING_SQL
from pgha.commands.source import Source, WalPosition
from pgha.node import free_space, process
from pgha.node.activity import ProgressTimeout
from pgha.node.errors import Failed, Refused
from pgha.node.postgres import sql
from pgha.node.postgres.disk import aside, data
from pgha.node.postgres.migrate.source_server import ask, ask_json, client_environment, is_pgha
from pgha.node.postgres.roles import lead, rebuild
from pgha.node.postgres.server import server as postgres
from pgha.node.postgres.server import users as roles
from pgha.node.state import Node, change, write_durably
from pgha.protocol import disk_space, paths
from pgha.protocol.report import Copy, Mirror, Role, parse_json, to_json

# Timeouts: for replay that has WAL but makes no progress, and for a WAL receiver that gets no WAL.
STUCK_S, NO_WAL_S = 600.0, 30.0
POLL_S = 0.1
_PASSWORD = paths.RUN / "mirror.pgpass"
_LOG = paths.RUN / "mirror.log"
# Write a WAL record to mark the position: commits with `synchronous_commit = off` may not be on the
# source server's disk yet, and it sends only flushed WAL.
_POSITION = """SELECT json_build_array(timeline, lsn,
 coalesce(pg_read_file('pg_wal/' || timeline || '.history', true), ''))
FROM pg_logical_emit_message(false, 'pgha', 'copied', true) lsn,
 substr(pg_walfile_name(lsn), 1, 8) timeline;
"""


class Diverged(Failed):
    """The local copy has WAL that the source server lost in a failover."""

    def __init__(self) -> None:
        what = "The source server failed over and now lacks WAL that this node already received"
        super().__init__(
            "diverged", f"{what}. Run `init --from URI --follow` again to make a new copy."
        )


def read_mirror_state(node: Node) -> Mirror | None:
    """Return the state of following a source server, for `probe`; None if there is no source."""
    try:
        found = parse_json(paths.MIRROR.read_text(), Mirror)
    except FileNotFoundError:
        return None
    with contextlib.suppress(FileNotFoundError):
        if copied := commands.parse_copy_progress(_LOG.read_text(errors="replace")):
            return replace(found, copy=Copy(node.node, *copied))
    return found


def copy_and_follow(node: Node, source: Source) -> str:
    """Copy the source server, catch up with its current WAL, and keep following it.

    Raises Refused: "has-data", "no-room"; Failed: "source", "copy", "mirror".
    """
    lead.require_data_node(node)
    if data.has_data() and (read_mirror_state(node) is None or not data.has_standby_signal()):
        raise Refused("has-data", "Cannot copy the source server: this node already has data.")
    _write_mirror_state(Mirror(source.address))
    _mark_initialising()
    reason = f"follows {source.address}"
    change(lambda a: replace(a, role=Role.FENCED, stopped=False, reason=reason, position=None))
    postgres.write_role_conf(node, None, ())
    if not data.has_data():
        _copy_source(node, source)
    try:
        _follow(node, source)
    except Diverged:
        reason += f"; a copy that had diverged is in {_move_data_aside()}"
        _copy_source(node, source)
        _follow(node, source)
    if not data.require_control().checksums:
        _add_checksums()
        _follow(node, source)
    if is_pgha(source):
        # The source cluster's next primary will not have this node's slot, and nothing would create
        # it again. So use a temporary slot, which is created with each connection; wal_keep_size
        # covers the time between two connections.
        _follow(node, source, temporary_slot=True)
        _drop_slot(node, source)
    return reason


def detach(node: Node, source: Source) -> str:
    """Replay the source server's WAL up to now, then detach for good and stop PostgreSQL.

    Raises Refused("no-mirror"); Failed: "source", "mirror", "diverged".
    """
    found = read_mirror_state(node)
    if found is None:
        raise Refused("no-mirror", "Cannot finish the migration: `init --follow` was not run.")
    if not found.left:
        _wait_for_replay(node, _source_position(source))
        _write_mirror_state(replace(found, left=True))
    postgres.stop(STUCK_S, workers=postgres.disk_workers)
    _drop_slot(node, source)
    _PASSWORD.unlink(missing_ok=True)
    return f"stopped replicating from {source.address}"


def take_over(node: Node, term: int, superuser_password: str) -> str:
    """Promote the copy to timeline `term`, and set this cluster's superuser password.

    PostgreSQL is stopped afterwards. Raises Refused("no-mirror"), Failed.
    """
    found = read_mirror_state(node)
    if found is None or not found.left:
        raise Refused(
            "no-mirror",
            "Cannot finish the migration: this node has not yet caught up with the source server "
            "and detached from it.",
        )
    _mark_initialising()
    postgres.stop(STUCK_S, workers=postgres.disk_workers)
    _start_isolated({})
    try:
        _wait_for_replay(node, WalPosition(0, 0))
        user = commands.quote_identifier(node.postgres_user)
        password = commands.quote_literal(roles.verifier_of(superuser_password))
        text = (
            f"{NO_LOGGING_SQL}SELECT pg_promote(true, {STUCK_S:.0f}) WHERE pg_is_in_recovery();\n"
            f"ALTER ROLE {user} PASSWORD {password};\nIDENTIFY_SYSTEM;\n"
        )
        timeline = int(sql.sql(node, text, timeout_s=STUCK_S, replication=True)[-1].split("|")[1])
    finally:
        postgres.stop(STUCK_S, workers=postgres.disk_workers)
    if timeline != term:
        raise Failed("timeline", f"Promoted to the wrong timeline: {timeline}, expected {term}.")
    return f"took over from {found.server}, on timeline {term}"


def _mark_initialising() -> None:
    """Mark `init` as unfinished, so that the agent stays idle; `inv stop` removes the marker."""
    if not paths.INITIALISING.exists():
        write_durably(paths.INITIALISING, b"")


def _write_mirror_state(state: Mirror) -> None:
    write_durably(paths.MIRROR, json.dumps(to_json(state)).encode())


def _slot_name(node: Node) -> str:
    """Return the name of this node's replication slot on the source server.

    It is a hash, because several clusters may follow one server and a name has at most 63 bytes.
    """
    return f"pgha_{zlib.crc32(f'{node.cluster} {node.node}'.encode()):08x}"


def _drop_slot(node: Node, source: Source) -> None:
    ours = f"FROM pg_replication_slots WHERE slot_name = '{_slot_name(node)}'"
    ended = f"SELECT pg_terminate_backend(active_pid, 10000) {ours};\n"
    ask(source, f"{ended}SELECT pg_drop_replication_slot(slot_name) {ours};\n")


def _copy_source(node: Node, source: Source) -> None:
    """Copy the source server with pg_basebackup.

    A failed copy leaves no files on this node, and no slot that would fill the source server's
    disk.
    """
    shutil.rmtree(paths.INCOMING_DATA, ignore_errors=True)
    (size,) = ask(source, "SELECT sum(pg_tablespace_size(oid)) FROM pg_tablespace;\n")
    disk = free_space.measure(paths.VOLUME)
    if lack := disk_space.copy_space_error(int(size), disk.free_bytes) or disk.inodes.shortage():
        raise Refused(
            "no-room",
            f"Not enough disk space on {node.node} for a copy of {source.address}: {lack}",
        )
    _drop_slot(node, source)
    # Create the slot first. pg_basebackup would create it after its checkpoint, and another node's
    # checkpoint may have removed WAL by then.
    ask(source, commands.create_slots_sql((_slot_name(node),)))
    place = str(paths.INCOMING_DATA)
    words = commands.basebackup(data.bindir(), place, connection=source.uri, slot=_slot_name(node))
    done = process.run(
        words,
        timeout_s=rebuild.NO_PROGRESS_S,
        env=client_environment(source),
        dies_with_us=True,
        moves_data=True,
        log=_LOG,
    )
    _LOG.unlink()
    if done.status == 0:
        (paths.INCOMING_DATA / "standby.signal").touch(mode=0o600)
        done = process.run(("sync", "--file-system", place), timeout_s=rebuild.SYNC_S)
    if done.status != 0:
        shutil.rmtree(paths.INCOMING_DATA, ignore_errors=True)
        _drop_slot(node, source)
        raise Failed("copy", f"Could not copy {source.address}: {done.reason}")
    rebuild.install_incoming_data()


def _move_data_aside() -> Path:
    postgres.stop(STUCK_S, workers=postgres.disk_workers)
    directory = aside.new_directory(paths.VOLUME)
    os.rename(paths.DATA, directory / "pgdata")
    return directory


def _add_checksums() -> None:
    """Enable data checksums, without which pg_rewind could not rewind a former primary."""
    postgres.stop(STUCK_S, workers=postgres.disk_workers)
    words = (f"{data.bindir()}/pg_checksums", "--enable", "--pgdata", str(paths.DATA))
    done = process.run(words, timeout_s=rebuild.SYNC_S, dies_with_us=True, moves_data=True)
    done.require("copy", "pg_checksums failed")


def _follow(node: Node, source: Source, *, temporary_slot: bool = False) -> None:
    """Restart PostgreSQL as a standby of the source server, and wait until it has caught up.

    It always restarts, since the source server's address, password or limits may have changed.
    """
    postgres.stop(STUCK_S, workers=postgres.disk_workers)
    position, control = _source_position(source), data.require_control()
    # Check before the start: PostgreSQL may not even start on diverged data.
    if position.is_out_of_reach(control.timeline, max(control.minimum_lsn, control.checkpoint_lsn)):
        raise Diverged
    if not temporary_slot:
        ask(source, commands.create_slots_sql((_slot_name(node),)))
    line = commands.pgpass_line("*", "*", "*", "*", source.password)
    write_durably(_PASSWORD, line.encode(), mode=0o600)
    # With a node's name as application_name, this standby would count towards the quorum of a
    # source that is a pgha cluster. A WAL receiver ignores connect_timeout, so without a TCP
    # timeout it would wait minutes for an unreachable host.
    upstream = source.with_options(
        passfile=str(_PASSWORD), application_name="pgha", tcp_user_timeout="15000"
    )
    _start_isolated(
        {
            "primary_conninfo": upstream.uri,
            "primary_slot_name": "" if temporary_slot else _slot_name(node),
            "wal_receiver_create_temp_slot": "on",
            "wal_receiver_timeout": "60s",
            "wal_retrieve_retry_interval": "2s",
            "hot_standby_feedback": "off",
        }
    )
    _wait_for_replay(node, position)


def _start_isolated(extra_settings: dict[str, str]) -> None:
    isolated = {"listen_addresses": "", "synchronous_standby_names": "", "archive_mode": "off"}
    postgres.launch({**isolated, "sync_replication_slots": "off", **extra_settings})


def _source_position(source: Source) -> WalPosition:
    """Return the current end of the source server's WAL."""
    timeline, lsn, history = ask_json(source, _POSITION)
    return WalPosition(int(timeline, 16), parse_lsn(lsn), commands.parse_history(history))


# Query the timeline last: an LSN of the next timeline must not be attributed to the current one.
_REPLAYED = """SELECT coalesce(pg_last_wal_replay_lsn(), '0/0'),
 EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming');
IDENTIFY_SYSTEM;
"""


def _wait_for_replay(node: Node, position: WalPosition) -> None:
    """Wait until PostgreSQL accepts connections and has replayed up to `position`.

    Raises Failed("mirror") if replay stalls or PostgreSQL exits, Diverged if `position` cannot be
    reached.
    """
    limits = {s: ProgressTimeout(s, postgres.disk_workers) for s in (STUCK_S, NO_WAL_S)}
    while data.postmaster_pid() is not None:
        now, limit_s = postgres.replaying_segment(), STUCK_S
        if data.accepts_connections():
            lines = sql.sql(node, _REPLAYED, timeout_s=STUCK_S, replication=True)
            (replayed, streams), timeline = lines[0].split("|"), int(lines[1].split("|")[1])
            now, limit_s = parse_lsn(replayed), STUCK_S if streams == "t" else NO_WAL_S
            if position.is_reached(timeline, now):
                return
            if position.is_out_of_reach(timeline, now):
                raise Diverged
        if limits[limit_s].has_expired(now):
            what = f"PostgreSQL has replayed no WAL from the source server for {limit_s:g} s"
            raise Failed("mirror", f"{what}. See the container's log.")
        time.sleep(POLL_S)
    raise Failed("mirror", "PostgreSQL exited while replicating from the source. See its log.")
