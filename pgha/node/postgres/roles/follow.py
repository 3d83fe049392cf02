"""The verbs of a follower (a standby or the witness): follow a primary, and vote."""

from __future__ import annotations

import contextlib
import time
from dataclasses import replace
from functools import partial
from pathlib import Path

from pgha.commands.lsn import format_lsn
from pgha.node import process
from pgha.node.activity import if_caller_waits
from pgha.node.errors import Failed, Refused
from pgha.node.postgres import sql
from pgha.node.postgres.disk import archive, data, placeholders, wal, wal_check, wal_holes
from pgha.node.postgres.roles import incomplete_record, lead, members, witness
from pgha.node.postgres.server import gate, readers, standby_slots
from pgha.node.postgres.server import server as postgres
from pgha.node.postgres.server.receiving import disconnect, drain, receiver_runs
from pgha.node.postgres.sql import SqlFailed
from pgha.node.postgres.transfer import fetch, upstream
from pgha.node.state import Node, change, read_assignment
from pgha.protocol import paths
from pgha.protocol.report import Assignment, Role
from pgha.time_scale import scaled

STREAM_S = scaled(60.0)
# How long a command waits for a busy primary to accept this node's connection. The agent calls
# `follow` with a shorter timeout, which disables this wait, because the agent must be free to vote.
BUSY_S = scaled(15.0)
# Terminate the sessions that block replay after this long. A standby whose replay is not blocked
# usually streams sooner.
UNBLOCK_AFTER_S = 0.5


def vote(node: Node, term: int, candidate: str) -> str:
    """Grant `candidate` this node's vote in `term`.

    The order matters (Raft's fence): first stop receiving WAL, then make the vote durable, then
    record where the WAL ends. An acknowledgement sent after the vote could commit a write that the
    winner does not have.

    Raises Refused: "old-term", "voted", "primary", "no-data", "rewinding". Halfway through a
    rewind, the node has neither its own WAL nor the source's, so its vote could lose writes that it
    has acknowledged.
    """
    node.member(candidate)
    before = read_assignment()
    if node.kind != "witness" and sql.runs_as_primary(node):
        raise Refused("primary", "Cannot vote in a failover: this node is still a running primary.")
    lead.require_current_term(before, term)
    if before.term == term and (before.voted_for != candidate or before.upstream is not None):
        said = f"voted for {before.voted_for}" if before.voted_for else "already participated"
        raise Refused(
            "voted", f"Cannot vote for {candidate}: this node {said} in election number {term}."
        )
    if node.kind != "witness":
        data.require_no_interrupted_rewind()
        if data.postmaster_pid() is None and (
            lost := wal.find_lost_checkpoint_segment(data.require_control())
        ):
            raise Refused("no-data", f"Cannot vote: {lost} is missing or damaged.")
    end: wal.WalEnd | None = None
    if node.kind == "witness":
        witness.stop()
        witness.sync_files(wal.wal_directory(node))
    else:
        replayed = disconnect(node)
        end = replayed and wal.end_behind_hole(replayed)

    def granted(a: Assignment) -> Assignment:
        # A primary whose PostgreSQL has died gives up the role by voting.
        role = Role.FENCED if a.role is Role.PRIMARY else a.role
        reason = f"voted for {candidate} in term {term}"
        return replace(a, term=term, voted_for=candidate, role=role, upstream=None, reason=reason)

    change(granted)
    end = end or wal.end_on_disk(node)
    if end is None and node.kind == "witness":
        # If the witness has WAL but votes without a position, the winner would not fetch the writes
        # that the witness has acknowledged.
        wal_check.require_empty(node)
    change(
        lambda a: replace(
            granted(a), position=end.lsn if end else None, ended_on=end.timeline if end else None
        )
    )
    where = f"{format_lsn(end.lsn)} of timeline {end.timeline}" if end else "nothing"
    return f"voted for {candidate} in term {term} with WAL up to {where}"


def stand_aside(node: Node, primary: str, term: int) -> str:
    """Exclude this node from elections, because `primary` was force-promoted without it.

    From now on the node neither becomes a candidate nor votes automatically.

    primary: the force-promoted primary of `term`; "" ends the exclusion, once a primary has this
        node as a voter again.
    """
    if primary:
        node.member(primary)
    change(lambda a: replace(a, left_out_by=primary, left_out_in=term if primary else 0))
    return f"cannot vote: {primary} was force-promoted without it" if primary else "can vote again"


def follow(
    node: Node,
    source: str,
    term: int,
    timeout_s: float = STREAM_S,
    *,
    may_replay: bool = False,
    discard_damaged_wal: bool = False,
) -> str:
    """Make this node a follower of `source` in `term`, and wait until it streams.

    may_replay: also succeed if PostgreSQL is running, but must replay local WAL before it streams.
    discard_damaged_wal: on the witness, first move the WAL aside if it is damaged.

    Raises Refused: "old-term", "primary" (this node runs as a primary: fence it first), "diverged",
    "other-cluster"; Failed: "upstream", "not-streaming".
    """
    before = read_assignment()
    lead.require_current_term(before, term)
    if source == node.node:
        raise Refused(
            "unknown-node", f"Cannot replicate from {source}: a node cannot replicate from itself."
        )
    node.member(source)
    role = Role.WITNESS if node.kind == "witness" else Role.STANDBY
    follower = partial(_as_follower, role, source, term)
    wait_s = BUSY_S if timeout_s > BUSY_S else 0.0
    if node.kind == "witness":
        theirs = upstream.query_primary(node, source, term, wait_s=wait_s)
        change(follower)
        moved = witness.set_aside_unreadable(node) if discard_damaged_wal else ""
        did = witness.follow(
            node,
            theirs,
            None if moved else _witness_end_at_vote(node, before),
            timeout_s=min(timeout_s, witness.STREAM_S),
            again=follower(before) == before,
        )
        return f"{did}; {moved}" if moved else did
    if streams_from(node, source) and follower(before) == before:
        gate.open_to_readers(node)
        _drop_obsolete_slots(node)
        standby_slots.reserve(node)
        return f"is streaming from {source}"
    end, theirs = _require_can_follow(node, source, before, term, wait_s)
    _prepare_wal_for_streaming(node, source, end, theirs)
    change(follower)
    wal_holes.forget()
    _launch_standby(node, source, before.voters, end, theirs)
    try:
        _wait_until_streaming(node, source, timeout_s)
    except Failed:
        if data.postmaster_pid() is None or not may_replay:
            raise
        return f"is not streaming from {source} yet; it may have a lot of WAL to replay first"
    _drop_obsolete_slots(node)
    standby_slots.reserve(node)
    data.record_commit_log_segments()  # A new copy has no note of its pg_xact segments yet.
    return f"is streaming from {source}"


def _as_follower(role: Role, source: str, term: int, now: Assignment) -> Assignment:
    """Return the assignment of a follower of `source`. One that is that already stays as it is."""
    same = now.role is role and now.upstream == source and now.term == term and not now.stopped
    return replace(
        now,
        term=term,
        voted_for=now.voted_for if now.term == term else None,
        role=role,
        upstream=source,
        stopped=False,
        reason=now.reason if same else f"follows {source}",
        position=now.position if same else None,
    )


def _prepare_wal_for_streaming(
    node: Node, source: str, end: wal.WalEnd, theirs: upstream.Upstream
) -> None:
    """Set aside WAL that would block streaming, and fetch what streaming cannot deliver."""
    if incomplete_record.blocks_streaming(end.timeline, theirs):
        postgres.stop()
        incomplete_record.set_aside(Path(node.archive), end.timeline, theirs)
    if upstream.cannot_stream(end, theirs):
        if data.postmaster_pid() is None:
            stand_by(node)
        fetch.fetch(node, source)
    archive.drop_incoming(Path(node.archive))


def _launch_standby(
    node: Node, source: str, voters: tuple[str, ...], end: wal.WalEnd, theirs: upstream.Upstream
) -> None:
    """Point PostgreSQL at `source`, and start it unless it is running."""
    data.write_standby_signal()
    gate.open_to_readers(node)
    if data.postmaster_pid() is not None:
        _write_skipped_timeline_histories(end.timeline, theirs)
    if postgres.write_role_conf(node, source, voters):
        postgres.reload()
    if data.postmaster_pid() is None:
        _drop_obsolete_slots(node)
    postgres.launch()


def _write_skipped_timeline_histories(own_timeline: int, primary: upstream.Upstream) -> None:
    """Write placeholder history files for unused timelines between this node and its upstream.

    Before it streams, a WAL receiver would fetch the history of every number in between, with four
    syncs each (src/backend/replication/walreceiver.c). The highest number is written first, because
    a standby searches for later timelines number by number.
    """
    used = {timeline for timeline, _ in primary.history}
    unused = (n for n in range(primary.timeline - 1, own_timeline, -1) if n not in used)
    placeholders.write_history_files(paths.DATA / "pg_wal", own_timeline, unused)


def _witness_end_at_vote(node: Node, before: Assignment) -> wal.WalEnd | None:
    """Return the end of the witness's WAL as recorded with its vote.

    This saves searching the files while a new primary waits for the witness. Return None if no end
    was recorded, or if the witness may have received WAL since.
    """
    if before.upstream is not None or before.position is None or before.ended_on is None:
        return None
    history = wal.read_history(wal.wal_directory(node), before.ended_on)
    return wal.WalEnd(before.ended_on, before.position, history)


def _require_can_follow(
    node: Node, source: str, before: Assignment, term: int, wait_s: float
) -> tuple[wal.WalEnd, upstream.Upstream]:
    """Check that this node can follow `source`; return its WAL end and the upstream's state.

    Raises Refused otherwise, before the assignment changes. A WAL receiver that streams from a
    different node is stopped first, because WAL that still grows cannot be compared.
    """
    lead.require_not_primary(node)
    data.require_no_interrupted_rewind()
    theirs = upstream.query_primary(node, source, term, wait_s=wait_s)
    control = data.require_control()
    if control.system_identifier != theirs.system_identifier:
        raise Refused("other-cluster", f"Cannot replicate: {source} belongs to another cluster.")
    runs, end = data.postmaster_pid() is not None, None
    if not runs and (lost := wal.find_lost_checkpoint_segment(control)):
        raise Refused("diverged", f"Cannot replicate: {lost} is missing or damaged.")
    if runs and before.upstream != source:
        end = disconnect(node)
    elif runs and data.accepts_connections():
        end = wal.WalEnd(*wal.running_position(node)) if receiver_runs() else drain(node)
    # PostgreSQL is stopped or still replaying. It will eventually replay all WAL in its files, so
    # compare the end of those.
    end = end or wal.end_of_data(data.require_control())
    upstream.require_prefix(end, theirs)
    upstream.require_wal_available(end, theirs)
    return end, theirs


def streams_from(node: Node, source: str) -> bool:
    """Tell whether this node's WAL receiver streams from `source`."""
    if data.postmaster_pid() is None or not data.accepts_connections():
        return False
    try:
        lines = sql.sql(node, "SELECT status, sender_host FROM pg_stat_wal_receiver;")
    except SqlFailed:
        return False
    return lines == [f"streaming|{node.member(source).address}"]


def stand_by(node: Node) -> str:
    """Run this node as a standby without an upstream, starting PostgreSQL if necessary.

    The node can then fetch WAL and be promoted, even if it accepts no connections yet.

    Raises Refused: "primary", "rewinding", "no-data".
    """
    lead.require_data_node(node)
    lead.require_not_primary(node)
    data.require_no_interrupted_rewind()
    data.require_control()
    disconnect(node)

    def standby(a: Assignment) -> Assignment:
        # A winner must reach the position of its own vote, which may lie behind a hole.
        has_won = a.voted_for == node.node and a.led < a.term and a.upstream is None
        position = a.position if has_won else None
        return replace(a, role=Role.STANDBY, upstream=None, stopped=False, position=position)

    change(standby)
    data.write_standby_signal()
    if data.postmaster_pid() is None:
        fetch.fetch_until_consistent(node, (other.name for other in node.others))
    postgres.start_standby()
    if data.accepts_connections():
        return "is running as a standby"
    fetch.record_wal_end(wal.end_on_disk(node))
    return "is running as a standby, but not accepting connections yet"


def _wait_until_streaming(node: Node, source: str, timeout_s: float) -> None:
    unblock_at = time.monotonic() + UNBLOCK_AFTER_S

    def look() -> tuple[bool | None, str]:
        if data.postmaster_pid() is None:
            raise postgres.exit_error("before it started streaming", "not-streaming")
        if not data.accepts_connections():
            return None, f"it is replaying WAL and will then follow {source} automatically"
        if streams_from(node, source):
            return True, ""
        if time.monotonic() > unblock_at:
            # Blocked replay never starts a WAL receiver, and commits may be waiting for this node.
            # If the server has exited, the next poll reports that.
            with contextlib.suppress(SqlFailed):
                readers.end_blockers(node)
        return None, "its WAL receiver is not streaming"

    process.wait_until(
        look,
        timeout_s=timeout_s,
        code="not-streaming",
        what="the node is streaming",
        pause_s=0.03,
        workers=if_caller_waits(postgres.disk_workers),
    )


def _drop_obsolete_slots(node: Node) -> None:
    """Drop the slots that a standby cannot keep, and name the users' own in the journal.

    A stopped server's are deleted as files, since its recovery may take longer than `follow` waits.
    On a running one, a follower that does not know of the new primary yet may have reconnected to
    its slot. Its connection is terminated, and it cannot reconnect without the slot.
    """
    if names := standby_slots.obsolete(node):
        standby_slots.record_loss(node, "which is now a standby", names)
        if data.postmaster_pid() is None:
            standby_slots.delete_directories(names)
        else:
            sql.sql(node, members.drop_slots_sql(names))
