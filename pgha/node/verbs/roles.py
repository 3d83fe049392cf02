"""The verbs that observe or change a node's role."""

import sys

from pgha.node import drains, hold, lease, pause, records
from pgha.node.errors import Refused
from pgha.node.pooler import pooler
from pgha.node.postgres import sql
from pgha.node.postgres.roles import follow, lead, members, rebuild, rewind
from pgha.node.postgres.server import prerequisites, replay, wal_limits
from pgha.node.postgres.transfer import fetch
from pgha.node.state import read_node
from pgha.node.verbs import tend
from pgha.node.verbs.handlers import on
from pgha.protocol import verbs


def _initdb(c: verbs.Initdb) -> str:
    return rebuild.initdb(read_node(), c.superuser.reveal(), c.replication.reveal(), c.past_xid)


def _fence(c: verbs.Fence) -> str:
    limits = c.checkpoint_s, c.kill_after_s
    return lead.fence(read_node(), c.reason, *limits, c.to or None, written=c.written)


def _follow(c: verbs.Follow) -> str:
    node = read_node()
    return follow.follow(
        node, c.upstream, c.term, c.timeout_s, may_replay=c.replays, discard_damaged_wal=c.anew
    )


def _send_wal(c: verbs.HandOut) -> str:
    fetch.hand_out(read_node(), c.timeline, c.from_ or 0, sys.stdout.buffer)
    return ""


def _set_members(c: verbs.Members) -> str:
    counted = members.members_from_json(c.nodes)
    return members.set_members(read_node(), counted, c.quorum_commit, c.joining)


def _repair_internal_objects(_: verbs.PutRight) -> str:
    if not sql.runs_as_primary(node := read_node()):
        raise Refused("not-primary", "Cannot change roles or databases: this is not the primary.")
    return (
        prerequisites.check_and_repair(node)
        or "the cluster's own role and database are configured correctly"
    )


on(verbs.Probe, lambda c: "", lock=None, full=True)
on(verbs.Hold, lambda c: hold.take(c.reason), lock=None)
on(verbs.Lease, lambda c: lease.take(c.token, c.firm), lock=None)
on(verbs.Release, lambda c: hold.release(), lock=None)
on(verbs.Journal, lambda c: records.read_journal())
on(verbs.Initdb, _initdb, full=True)
on(verbs.Serve, lambda c: lead.serve(read_node(), c.term, c.voters))
on(verbs.Revive, lambda c: lead.revive(read_node(), c.term))
on(verbs.Confirm, lambda c: lead.confirm(read_node(), c.term, c.wait_s), lock=None)
on(verbs.Fence, _fence)
on(verbs.Vote, lambda c: follow.vote(read_node(), c.term, c.for_))
on(verbs.StandAside, lambda c: follow.stand_aside(read_node(), c.primary, c.term))
on(verbs.StandBy, lambda c: follow.stand_by(read_node()))
on(verbs.Fetch, lambda c: fetch.fetch(read_node(), c.source, up_to_hole=c.up_to_hole))
on(verbs.HandOut, _send_wal)
on(verbs.Replay, lambda c: replay.catch_up(read_node()), lock=None)
on(verbs.Promote, lambda c: lead.promote(read_node(), c.term, c.lsn, c.voters))
on(verbs.Follow, _follow)
on(verbs.Rewind, lambda c: rewind.rewind(read_node(), c.upstream, c.check), full=True)
on(verbs.Copy, lambda c: rebuild.copy(read_node(), c.upstream), full=True)
on(verbs.Admit, lambda c: lead.admit(read_node(), c.node, c.voice))
on(
    verbs.Expect,
    lambda c: members.expect_member(read_node(), *members.members_from_json(f"[{c.node}]")),
)
on(verbs.Members, _set_members)
on(verbs.Tend, lambda c: tend.tend(read_node()))
on(verbs.Shutdown, lambda c: tend.shutdown(read_node(), 100.0), lock=None)
on(
    verbs.Checkpoint,
    lambda c: lead.checkpoint(read_node(), c.timeout_s, standby=c.standby),
    lock=None,
)
on(verbs.PauseClients, lambda c: pooler.pause_clients(read_node(), c.wait_s, c.leaves), lock=None)
on(verbs.Pause, lambda c: pause.begin(c.for_s, c.who, c.reason), lock=None)
on(verbs.Resume, lambda c: pause.end(), lock=None)
on(verbs.Drains, lambda c: drains.write(c.document), lock=None)
on(verbs.Wake, lambda c: drains.wake())
on(verbs.Keep, lambda c: wal_limits.set_limits(c.wal_keep_max_mb, c.archive_max_mb))
on(verbs.PutRight, _repair_internal_objects, full=True)
on(verbs.FinishSegment, lambda c: lead.finish_segment(read_node()), lock=None)
