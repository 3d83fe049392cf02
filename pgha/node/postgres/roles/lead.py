"""The verbs that start, promote and fence a primary: serve, promote, admit, confirm, fence."""

from __future__ import annotations

import contextlib
import threading
import time
from dataclasses import replace
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.commands.lsn import format_lsn
from pgha.node import process
from pgha.node.activity import if_caller_waits
from pgha.node.errors import Failed, Refused
from pgha.node.postgres import sql
from pgha.node.postgres.disk import archive, data, placeholders, wal, wal_holes
from pgha.node.postgres.roles import witness
from pgha.node.postgres.roles.reverted_data import require_not_reverted
from pgha.node.postgres.server import gate, prerequisites, replay, senders, slots, standby_slots
from pgha.node.postgres.server import server as postgres
from pgha.node.postgres.sql import SqlFailed
from pgha.node.state import Node, change, read_assignment, sync_directory, try_update_assignment
from pgha.protocol import paths
from pgha.protocol.durability import remove_durably
from pgha.protocol.report import Assignment, Role
from pgha.time_scale import scaled

PROMOTE_S, HALT_S = scaled(60.0), scaled(60.0)
MAX_CHECKPOINTS = 3
# How long pg_control may take to report a consistent state once all WAL has been read.
CONSISTENT_S = scaled(10.0)
# How long an urgent fence waits for state.json to reach the disk before it signals PostgreSQL. The
# other nodes vote and promote in little more than twice this time.
FENCE_WRITE_S = 0.2


def require_data_node(node: Node) -> None:
    if node.kind == "witness":
        raise Refused("witness", f"{node.node} is the witness and has no database.")


def require_not_primary(node: Node) -> None:
    if sql.runs_as_primary(node):
        raise Refused("primary", "This node is still running as a primary, and must stop first.")


def require_current_term(assignment: Assignment, term: int, code: str = "old-term") -> None:
    """Raise Refused(code) if this node already knows of a term later than `term`."""
    if assignment.term > term:
        raise Refused(code, "Aborted because a newer failover or switchover has started.")


def follower_slots_sql(node: Node) -> str:
    """Return SQL that creates a replication slot for every other node."""
    return standby_slots.RELEASE_SQL + commands.create_slots_sql(m.slot for m in node.others)


def serve(node: Node, term: int, voters: tuple[str, ...] = ()) -> str:
    """Run as the primary of `term`; only data that last ran as a primary can.

    Raises Refused: "passed-over" (the node knows of a later term), "not-primary" (it was a standby,
    so starting it would give one timeline a second writer), "set-back" (other nodes have more of
    its WAL).
    """
    require_data_node(node)
    assignment = read_assignment()
    require_current_term(assignment, term, "passed-over")
    running = data.postmaster_pid() is not None
    if running and not sql.runs_as_primary(node):
        raise Refused("not-primary", "Cannot start as the primary: this node is a running standby.")
    if not running:
        _require_primary_data(term)
        require_not_reverted(node)
    change(
        lambda a: replace(
            a,
            term=term,
            voted_for=a.voted_for if a.term == term else None,
            led=term,
            role=Role.PRIMARY,
            upstream=None,
            stopped=False,
            reason=f"runs as the primary (election number {term})",
            voters=voters or a.voters,
            position=None,
        )
    )
    wal_holes.forget()
    changed = postgres.write_role_conf(node, None, read_assignment().voters)
    if running and changed:
        postgres.reload()
    if not running:
        gate.close()
        (paths.DATA / "standby.signal").unlink(missing_ok=True)
        sync_directory(paths.DATA)
    # Also if PostgreSQL is running: an earlier call may have timed out during a long recovery.
    postgres.start()
    prerequisites.repair_if_needed(
        node, sql.sql(node, follower_slots_sql(node) + prerequisites.check_sql(node))
    )
    return f"is the primary (election number {term})" if not running else "was already the primary"


def _require_primary_data(term: int) -> None:
    """Raise Refused unless the stopped data is a primary's, of `term` or an earlier term."""
    data.require_no_interrupted_rewind()
    control = data.require_control()
    if not control.was_primary or (paths.DATA / "backup_label").exists():
        raise Refused(
            "not-primary",
            "Cannot start as the primary: this node's data is from a standby or a backup "
            f"(pg_control: {control.state}).",
        )
    if control.timeline > term:
        raise Refused(
            "passed-over",
            f"Cannot start as the primary: this node's data is on timeline {control.timeline}, "
            "newer than expected.",
        )


def revive(node: Node, term: int) -> str:
    """Restart a primary that exited because one of its processes was killed.

    PostgreSQL does not restart itself, since `restart_after_crash` is off (PostgreSQL 17). The gate
    is closed first, and this function does not wait for crash recovery.

    Raises Refused("not-primary") if this node is no longer the primary of `term`.
    """
    require_data_node(node)
    assignment = read_assignment()
    if (assignment.role, assignment.term, assignment.stopped) != (Role.PRIMARY, term, False):
        raise Refused("not-primary", "This node is no longer the primary.")
    if data.postmaster_pid() is None:
        _require_primary_data(term)
        gate.close()
        postgres.launch()
    return f"is running crash recovery as the primary (election number {term})"


def admit(node: Node, name: str, voice: bool = True) -> str:
    """Create node `name`'s slot on this primary and, if `voice`, count it for the quorum."""
    member = node.member(name)
    if not sql.runs_as_primary(node):
        raise Refused("not-primary", "Cannot create a replication slot: this is not the primary.")

    def with_it(a: Assignment) -> Assignment:
        if not voice or not a.voters or name in a.voters:
            return a
        return replace(a, voters=(*a.voters, name))

    voters = change(with_it).voters
    if postgres.write_role_conf(node, None, voters):
        postgres.reload()
    sql.sql(node, follower_slots_sql(node))
    return f"{member.name} has a replication slot{' and is in the quorum' if voice else ''}"


def confirm(node: Node, term: int, wait_s: float = 0.5) -> str:
    """Open the gate once a majority has a commit of this primary's own term.

    That commit is Raft's first entry of a term. It does not itself wait for the quorum, so nothing
    has to be cancelled on a timeout.

    Raises Refused("not-primary"); Failed("waiting") if no majority has the commit yet.
    """
    assignment = read_assignment()
    if (assignment.role, assignment.term) != (Role.PRIMARY, term) or data.postmaster_pid() is None:
        raise Refused("not-primary", "This node is no longer the primary.")
    names = assignment.voters or tuple(m.name for m in node.nodes)
    others = [member for member in node.others if member.name in names]
    needed = len(names) // 2 if node.quorum_commit else 0
    text = (
        "SET synchronous_commit = local;\n"
        f"SELECT pg_logical_emit_message(true, 'pgha', 'term {term}');\n"
        "SELECT pg_current_wal_flush_lsn(), pg_is_in_recovery();\n"
    )
    lines = sql.sql(node, text, timeout_s=scaled(5.0))
    lsn, recovery = lines[-1].split("|")
    if recovery != "f":
        raise Refused("not-primary", "Cannot accept writes: this node is running as a standby.")
    if needed and others:
        have = f"{senders.streaming_sql(others)} AND flush_lsn >= '{lsn}'"
        enough = f"(SELECT count(*) FROM ({have}) f) >= {needed}"
        rounds = int(wait_s / 0.005)
        lines = sql.sql(
            node,
            f"DO $$ BEGIN FOR i IN 1..{rounds} LOOP PERFORM pg_stat_clear_snapshot();"
            f" EXIT WHEN {enough}; PERFORM pg_sleep(0.005); END LOOP; END $$;\n"
            f"SELECT {enough};\n",
            timeout_s=wait_s + 5.0,
        )
        if lines != ["t"]:
            prerequisites.check_and_repair(node)
            raise Failed(
                "waiting", "Cannot accept clients yet: too few nodes replicate from this primary."
            )
    gate.open_to_all(term)
    return f"a majority has the primary's first commit (election number {term}); accepting clients"


def finish_segment(node: Node) -> str:
    """Switch WAL segments, so that everything written so far can be archived.

    First write a commit, which is later than all earlier ones. Raises Refused("not-primary").
    """
    if not sql.runs_as_primary(node):
        raise Refused("not-primary", "Cannot switch WAL files: this node is not a running primary.")
    text = (
        "SET synchronous_commit = local;\n"
        "SELECT pg_logical_emit_message(true, 'pgha', 'a backup ends here');\n"
        "SELECT pg_switch_wal();\n"
    )
    return f"switched WAL segments at {sql.sql(node, text)[-1]}"


# --- promotion -----------------------------------------------------------------------------------


def promote(node: Node, term: int, lsn: int | None, voters: tuple[str, ...] = ()) -> str:
    """Make this standby the primary of `term`, on the timeline of that number.

    A standby that accepts no connections yet is promoted by a signal file instead of SQL: with the
    old primary lost, it may never accept any.

    Raises Refused: "old-term", "voted", "not-standby", "behind" (it is missing WAL up to `lsn`),
    "inconsistent", "timeline-taken" (a history file of that number exists: use a later term);
    Failed("wal-hole").
    """
    require_data_node(node)
    assignment = read_assignment()
    require_current_term(assignment, term)
    if assignment.term == term and assignment.voted_for not in (None, node.node):
        raise Refused(
            "voted", f"Cannot promote this node: it voted for {assignment.voted_for} instead."
        )
    if data.postmaster_pid() is None:
        _start_standby(assignment)
    if _is_standby_not_accepting():
        timeline = _replay_without_connection(node, lsn)
    elif assignment.led == term and not data.accepts_connections():
        # An earlier call has requested the promotion, which is still in progress.
        replay.wait_for_end_of_recovery()
    by_signal = _is_standby_not_accepting()
    if not by_signal:
        senders.reclaim(node)
        timeline, replayed, in_recovery = wal.running_state(node)
        if not in_recovery:
            if timeline == term and assignment.role is Role.PRIMARY:
                sql.sql(node, follower_slots_sql(node))
                return f"was already promoted (election number {term})"
            what = f"Cannot promote this node: it is already a primary, on timeline {timeline}."
            raise Refused("not-standby", what)
        if lsn is not None and replayed < lsn:
            _replay_up_to(node, lsn)
            # Replay may have reached a later timeline meanwhile.
            timeline = wal.running_position(node)[0]
    archive.drop_incoming(Path(node.archive))
    _reserve_skipped_timelines(node, timeline, term)
    before = postgres.quorum(node, assignment.voters)
    after = change(
        lambda a: replace(
            a,
            term=term,
            voted_for=node.node,
            led=term,
            role=Role.PRIMARY,
            upstream=None,
            stopped=False,
            reason=f"promoted to primary (election number {term})",
            # The voter list of an earlier forced promotion does not carry over: a promotion by a
            # majority counts all nodes again. (A retry in the same term keeps the voters of the
            # interrupted attempt.)
            voters=voters or (a.voters if a.led == term else ()),
            position=None,
            left_out_by="",
            left_out_in=0,
        )
    )
    wal_holes.forget()
    postgres.write_role_conf(node, None, after.voters)
    # The postmaster reloads the gate before it acts on the promotion that is requested below.
    gate.close()
    # role.conf has the quorum on a standby too, so the checkpointer usually knows it. If the quorum
    # has changed, a restartpoint makes sure that the checkpointer has read it before the first
    # commit. An interrupted attempt has already recorded the new voters.
    new_quorum = postgres.quorum(node, after.voters) != before or assignment.led == term
    promotes = _promote_by_signal if by_signal else _promote_by_sql
    taken = promotes(node, barrier=new_quorum)
    remove_durably(paths.INITIALISING)  # The node is in use now, even if its `init` never finished.
    if taken != term:
        raise Failed("timeline", f"Promoted to the wrong timeline: {taken}, expected {term}.")
    return f"promoted to primary on timeline {taken}"


def _start_standby(assignment: Assignment) -> None:
    """Restart PostgreSQL as a standby, so that it can be promoted.

    The node must have died as a standby, or in a promotion that was interrupted before the request
    reached PostgreSQL. Raises Refused("not-standby") otherwise.
    """
    mine = assignment.role in (Role.STANDBY, Role.PRIMARY) and not assignment.stopped
    if not (mine and data.has_data() and data.has_standby_signal()):
        raise Refused("not-standby", "Cannot promote this node: its PostgreSQL is not running.")
    postgres.start_standby()


def _require_wal(end_lsn: int, lsn: int | None) -> None:
    """Raise Refused("behind") if this node's WAL ends before `lsn`."""
    if lsn is not None and end_lsn < lsn:
        gap = f"its WAL ends at {format_lsn(end_lsn)}, but must reach {format_lsn(lsn)}"
        raise Refused("behind", f"Cannot promote this node without losing commits: {gap}.")


def _replay_up_to(node: Node, lsn: int) -> None:
    """Wait until PostgreSQL has replayed up to `lsn`.

    Raises Refused("behind") if this node does not have that WAL; Failed("replay"),
    Failed("wal-hole").
    """
    end = wal.end_of_stopped_server(data.require_control())
    _require_wal(end.lsn, lsn)
    replay.wait_for_lsn(node, lsn, claim=wal_holes.Claim(node, node.node, end, lsn))


def _is_standby_not_accepting() -> bool:
    """Tell whether PostgreSQL is a standby that accepts no connections yet."""
    return data.has_standby_signal() and not data.accepts_connections()


def _replay_without_connection(node: Node, lsn: int | None) -> int:
    """Wait until a standby that accepts no connections has replayed enough to be promoted.

    Return the timeline on which its WAL ends. The WAL files show whether it has everything up to
    `lsn`. The promotion replays the rest of the last segment, which is checked to be readable that
    far.

    Raises Refused("behind"), Refused("inconsistent"), Failed("replay"), Failed("wal-hole").
    """
    end = wal.end_of_stopped_server(data.require_control())
    _require_wal(end.lsn, lsn)
    replay.require_readable(wal_holes.Claim(node, node.node, end, lsn))

    def consistent() -> bool:
        control = data.require_control()
        return control.consistent and control.minimum_lsn <= end.lsn

    # If asked to promote before it is consistent, PostgreSQL exits.
    if not process.holds_within(consistent, CONSISTENT_S, 0.1):
        what = "This node is missing WAL that it needs to reach a consistent state."
        raise Refused("inconsistent", what)
    return end.timeline


def _reserve_skipped_timelines(node: Node, timeline: int, term: int) -> None:
    """Write history files for skipped timelines, so that the promotion picks timeline `term`.

    PostgreSQL picks the first number without a history file (PostgreSQL 17, "Timelines"). The files
    stay in pg_wal, from which followers fetch every number's file, and in the archive.
    """
    if term <= timeline:
        why = f"promotion needs a newer timeline, and its data is already on timeline {timeline}"
        raise Refused("old-term", f"Cannot promote this node to timeline {term}: {why}.")
    pg_wal, archive = paths.DATA / "pg_wal", Path(node.archive)
    if (pg_wal / commands.history_file_name(term)).exists():
        raise Refused("timeline-taken", f"Cannot promote: target timeline {term} already exists.")
    numbers = range(timeline + 1, term)
    placeholders.write_history_files(pg_wal, timeline, numbers)
    # PostgreSQL falls back to pg_wal if the archive has no such file, so a full archive disk must
    # not prevent the promotion.
    with contextlib.suppress(OSError):
        placeholders.write_history_files(archive, timeline, numbers)


def _promote_by_sql(node: Node, *, barrier: bool) -> int:
    """Promote by SQL and wait for it in the same session; return the new timeline.

    barrier: make sure first that the checkpointer has read the new quorum.
    """
    return _wait_for_promotion(
        node,
        "SELECT pg_reload_conf();\n"
        + ("CHECKPOINT;\n" if barrier else "")
        # Sessions opened while it was a standby would see commits that no majority has yet.
        + "SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
        " WHERE backend_type = 'client backend' AND pid <> pg_backend_pid();\n"
        + follower_slots_sql(node)
        + "SELECT pg_promote(wait => false);\n",
    )


def _promote_by_signal(node: Node, *, barrier: bool) -> int:
    """Promote a standby that accepts no connections; return the new timeline.

    It has no client sessions to terminate.
    """
    # The postmaster handles a SIGHUP (reload) before a SIGUSR1 (promote); see
    # src/backend/postmaster.
    postgres.reload()
    postgres.promote()
    replay.wait_for_end_of_recovery()
    # The gate is still closed, so the checkpointer reads the quorum before any client commits.
    return _wait_for_promotion(node, follower_slots_sql(node), "CHECKPOINT;\n" if barrier else "")


def _wait_for_promotion(node: Node, before: str, after: str = "") -> int:
    """Run the SQL `before`, wait until recovery ends, run `after`; return the new timeline.

    Everything runs in one session.
    """
    rounds = int(PROMOTE_S / 0.005)
    text = (
        "SET statement_timeout = 0;\n"
        + before
        + f"DO $$ BEGIN FOR i IN 1..{rounds} LOOP EXIT WHEN NOT pg_is_in_recovery();"
        " PERFORM pg_sleep(0.005); END LOOP; END $$;\n"
        + after
        + prerequisites.check_sql(node)
        + "SELECT pg_is_in_recovery();\n"
        "IDENTIFY_SYSTEM;\n"
    )
    lines = sql.sql(
        node, text, timeout_s=PROMOTE_S + 10, replication=True, workers=postgres.disk_workers
    )
    if lines[-2] != "f":
        raise Failed("promote", f"Promotion to primary did not finish within {PROMOTE_S:g} s.")
    prerequisites.repair_if_needed(node, lines)
    return int(lines[-1].split("|")[1])


# --- fencing -------------------------------------------------------------------------------------


def checkpoint(node: Node, timeout_s: float, *, standby: bool = False) -> str:
    """Run a checkpoint to shorten a primary's shutdown, which is also correct without one.

    The checkpoint is skipped if PostgreSQL accepts no connections.

    standby: run the checkpoint on a standby too.
    """
    try:
        recovers = data.has_standby_signal
        if not data.accepts_connections() or (
            not standby and (recovers() or sql.in_recovery(node))
        ):
            return "skipped the checkpoint: this node is not a running primary"
        # Clients dirty many pages during a long checkpoint, which leaves them to the shutdown.
        for _ in range(MAX_CHECKPOINTS):
            begun, workers = time.monotonic(), if_caller_waits(postgres.disk_workers)
            sql.sql(node, "CHECKPOINT;", timeout_s=timeout_s, workers=workers)
            if time.monotonic() - begun < timeout_s:
                break
    except SqlFailed as error:
        return f"the checkpoint failed: {error.message}"
    return "completed a checkpoint"


def fence(
    node: Node,
    reason: str,
    checkpoint_s: float,
    kill_after_s: float,
    to: str | None = None,
    *,
    written: bool = False,
) -> str:
    """Stop PostgreSQL so that it can only restart as a standby, and record where its WAL ends.

    A witness stops receiving WAL.

    The checkpoint comes first, while sessions continue. Then the fenced role is written durably,
    and then PostgreSQL shuts down. If the fence is interrupted after that write, the container's
    main process finishes it.

    checkpoint_s: the checkpoint's timeout; 0 skips it and shuts a primary down immediately.
    to: the target of a switchover. It is recorded as the node that this one follows next, which
        distinguishes an interrupted switchover from a primary that was superseded.
    written: the checkpoint has just been done.
    """
    if node.kind == "witness":
        witness.stop()
        change(lambda a: replace(a, upstream=None, reason=reason))
        return "stopped receiving WAL"
    if checkpoint_s > 0 and not written:
        checkpoint(node, checkpoint_s)
    # A slow or unwritable disk must not keep a superseded primary running.
    watchdog = threading.Timer(min(kill_after_s, FENCE_WRITE_S), postgres.quit_primary)
    watchdog.daemon = True
    if checkpoint_s == 0:
        watchdog.start()
    try:
        change(
            lambda a: replace(
                a,
                role=Role.FENCED,
                upstream=to,
                reason=reason,
                position=a.position if a.role is Role.FENCED else None,
            )
        )
        gate.close()
    except OSError:
        if checkpoint_s == 0:
            postgres.quit_primary()
        raise
    finally:
        watchdog.cancel()
    # A fast shutdown ends sessions one after the other, and the remaining ones can see a commit
    # that stopped waiting for a majority (src/backend/replication/syncrep.c, SyncRepCancelWait). If
    # this node is partitioned, no majority will ever have that commit. So shut down immediately.
    at_once = checkpoint_s == 0 and postgres.quit_primary()
    logical = frozenset() if at_once else slots.logical_senders(node)
    how = postgres.stop(kill_after_s, logical, workers=if_caller_waits(postgres.disk_workers))
    if at_once and how != "killed":
        how = "immediate"
    if not data.has_data():
        return "fenced; it has no data"
    data.write_standby_signal()
    try:
        end = wal.end_of_stopped_server(data.require_control())
    except (Failed, Refused):
        return f"fenced ({how}); its last WAL position is unknown"
    change(lambda a: replace(a, position=end.lsn, ended_on=end.timeline))
    return f"fenced ({how}) at {format_lsn(end.lsn)}"


def halt(node: Node, reason: str) -> str:
    """Stop PostgreSQL, or the witness's WAL receiver, at an operator's request.

    The role is kept, and `serve` or `follow` resumes it. The stop goes ahead even if it cannot be
    recorded on disk; in that case the node resumes automatically when its container restarts.
    """
    write_error = try_update_assignment(lambda a: replace(a, stopped=True, reason=reason))
    if not write_error:
        # A node that is stopped on purpose was in use, so an interrupted `init` must not resume and
        # overwrite it.
        remove_durably(paths.INITIALISING)
    if node.kind == "witness":
        witness.stop()
        return "; ".join(filter(None, ("stopped receiving WAL", write_error)))
    checkpoint(node, HALT_S)
    how = postgres.stop(HALT_S, workers=postgres.disk_workers)
    return "; ".join(filter(None, (f"PostgreSQL: {how}", write_error)))
