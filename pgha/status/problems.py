"""Finds the problems of individual nodes, for `status`.

Pure.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass

from pgha.messages.advice import Remedy, inv
from pgha.messages.causes import lasting_remedy, lost_shared_memory
from pgha.messages.plain_text import visible
from pgha.messages.problem import Problem, on_host
from pgha.messages.problem_codes import Process
from pgha.messages.shown import format_size
from pgha.protocol import paths
from pgha.protocol.report import NOT_ACCEPTING_ERROR, TIMED_OUT_ERROR, Disk, Role, WalFault
from pgha.protocol.topology import Kind
from pgha.status import connectivity, evidence, hand_edits
from pgha.status.disks import (
    count_low_space_thresholds,
    format_time_until_full,
    format_usage,
    free_space_advice,
    full_candidate_disks_advice,
    full_disk,
    full_disk_advice,
)
from pgha.status.health import is_probe_database_locked
from pgha.status.lag import receive_lag, replay_lag
from pgha.status.state import (
    LOCKED_OUT_REMEDY,
    NOT_RUNNING,
    ClusterState,
    ContainerStatus,
    NodeState,
)
from pgha.status.updates import latest_record
from pgha.status.wal_holes import wal_hole_problems

# Report a follower as lagging if it needs longer than this to receive or replay its WAL.
LAG_WARNING_S = 10.0
# PostgreSQL 17, src/backend/replication/walsender.c. The standby's log has no SQLSTATE for it.
_REMOVED_WAL = "has already been removed"


def all_node_problems(state: ClusterState) -> Iterator[Problem]:
    for node in state.nodes:
        yield from _container_problems(state, node)
        if node.answers:
            # Network problems come first, because they cause a partitioned node's other problems.
            yield from _heartbeat_problems(state, node)
            yield from _hanging_disk_problems(node)
            yield from _unreadable_wal_problems(state, node)
            yield from _role_problems(state, node)
            yield from _replication_problems(state, node)
            yield from _access_rule_problems(node)
            yield from _pgpool_problems(state, node)
            yield from low_disk_problems(node, state)
            yield from _agent_problems(state, node)


def unpause_remedy(state: ClusterState, node: NodeState) -> str:
    """Return the command line that resumes a paused container, which `inv start` does not."""
    return node.typed(f"docker unpause {state.topology.node(node.name).container}")


def remedy_for_silent_node(state: ClusterState, node: NodeState) -> str:
    """Return the command line for a node that no command of pgha can reach or start."""
    if node.container is ContainerStatus.UNKNOWN:
        return node.next or node.typed("docker info")
    if node.container is ContainerStatus.PAUSED:
        return unpause_remedy(state, node)
    return node.typed(f"docker restart {state.topology.node(node.name).container}")


def _container_problems(state: ClusterState, node: NodeState) -> Iterator[Problem]:
    status, name = node.container, node.name
    if status is ContainerStatus.UNKNOWN:
        message = f"{node.host} is unreachable: {node.error or 'reason unknown'}"
        yield Problem("host-unreachable", name, message, remedy_for_silent_node(state, node))
    elif status is ContainerStatus.MISSING:
        message = f"{on_host(name, node.host)} has no container."
        yield Problem("container-missing", name, message, inv("start"))
    elif status is ContainerStatus.STOPPED:
        remedy = inv("recovery", node=name) if state.primary else no_primary_remedy(state)
        how = f" Docker says: {node.exit}." if node.exit else ""
        yield Problem("container-stopped", name, f"{name}'s container is stopped.{how}", remedy)
    elif status is ContainerStatus.PAUSED:
        message = f"{name}'s container is paused on host {node.host}."
        yield Problem("container-paused", name, message, unpause_remedy(state, node))
    elif node.report is None:
        message = f"{name} is not responding to status checks: {node.error or 'reason unknown'}"
        # The host is merely busy if other nodes receive the node's heartbeats, and may be busy if
        # no node responds. Otherwise suggest `recovery`, which waits longer before it declares the
        # node lost.
        alive = connectivity.sends_heartbeats(state, name) or not state.answering
        remedy = inv("status", watch=True) if alive else inv("recovery", node=name)
        yield Problem("node-silent", name, message, remedy)


def _role_problems(state: ClusterState, node: NodeState) -> Iterator[Problem]:
    name, report = node.name, node.report
    if report is None:
        return
    if node.role is Role.FENCED:
        agent = report.agent
        fence_reason = "" if report.assignment.role is Role.PRIMARY else report.assignment.reason
        reason = fence_reason or "it was the primary until PostgreSQL stopped"
        reason = (agent.why.rstrip(".") if agent is not None else "") or reason
        whole = agent is not None and agent.needs_copy
        remedy = (
            _rejoin_remedy(state, name, whole=whole) if state.primary else no_primary_remedy(state)
        )
        message = f"{name} is fenced ({reason}) and rejects clients until it rejoins as a standby."
        if (error := report.postgres.error if report.postgres else "") and error not in reason:
            message += f" PostgreSQL is not running{error_suffix(error)}."
        yield Problem("fenced", name, message, _start_remedy(node) or remedy)
    elif node.role is Role.DOWN:
        what = "is not receiving WAL" if node.kind is Kind.WITNESS else "is not running PostgreSQL"
        error = report.wal.error if report.wal else report.postgres.error if report.postgres else ""
        whole = report.agent is not None and report.agent.needs_copy
        remedy = (
            _rejoin_remedy(state, name, whole=whole) if state.primary else no_primary_remedy(state)
        )
        yield Problem(
            "down", name, f"{name} {what}{error_suffix(error)}.", _start_remedy(node) or remedy
        )
    elif node.role is Role.UNKNOWN:
        error = report.postgres.error if report.postgres else ""
        why = " yet" if error == NOT_ACCEPTING_ERROR else error_suffix(error)
        message = f"PostgreSQL on {name} is not accepting connections{why}."
        role = node.locked_out
        if name == connectivity.serving_primary_missed_by_probe(state) and not role:
            return  # Already reported as a problem of the whole cluster.
        yield Problem("not-accepting", name, message, _not_accepting_remedy(state, node, error))


def _not_accepting_remedy(state: ClusterState, node: NodeState, error: str) -> str:
    if node.locked_out:
        edited = {each.file for each in hand_edits.edits_of(node)}
        is_by_rule = not edited.isdisjoint((str(paths.HBA), str(paths.IDENT)))
        return inv("apply") if is_by_rule else LOCKED_OUT_REMEDY.format(role=node.locked_out)
    if lost_shared_memory(error):
        return node.typed(f"docker restart {state.topology.node(node.name).container}")
    if "FATAL: " not in error or evidence.is_advancing(state, node):
        return inv("status", watch=True)
    # The server is up, and has refused the session, so waiting would not help.
    if hand_edits.edits_of(node):
        return inv("apply")
    return lasting_remedy(error) or inv("status", watch=True)


def _start_error(node: NodeState) -> str:
    """Return the error with which a node's PostgreSQL has exited; "" if there is none."""
    postgres = node.report.postgres if node.report else None
    return postgres.error if postgres and not postgres.running else ""


def _start_remedy(node: NodeState) -> str:
    """Return what removes the cause of `_start_error`, if neither a rewind nor a copy would."""
    edits = (each for each in hand_edits.edits_of(node) if each.file not in hand_edits.PROXY_FILES)
    return inv("apply") if _start_error(node) and any(edits) else lasting_remedy(_start_error(node))


def common_start_error(state: ClusterState) -> str:
    """Return the fatal error that keeps PostgreSQL from starting on every responding data node."""
    errors = [_start_error(node) for node in state.answering if node.kind is Kind.DATA]
    # Sizes and positions in the same message differ between nodes.
    is_common = len({re.sub(r"\d+", "", error) for error in errors}) == 1
    return errors[0] if is_common and re.search("FATAL|PANIC", errors[0]) else ""


def remedy_before_election(state: ClusterState) -> str:
    """Return the remedy if neither `start` nor `failover` would bring a primary sooner; else "".

    That is so while the next primary is on its way, and for `common_start_error`.
    """
    nodes = [node for node in state.answering if node.kind is Kind.DATA]
    for node in (each for each in nodes if evidence.is_advancing(state, each)):
        is_next = node.report is not None and node.report.assignment.role is Role.PRIMARY
        if is_next or evidence.running_verb(node) in evidence.PROMOTION_VERBS:
            return inv("status", watch=True)
    return _start_remedy(nodes[0]) if common_start_error(state) else ""


def _unreadable_wal_problems(state: ClusterState, node: NodeState) -> Iterator[Problem]:
    """Yield a problem if a witness cannot read its own WAL.

    Such a witness still streams and acknowledges commits, so no other check reveals the fault.
    """
    wal, name = node.report.wal if node.report else None, node.name
    if wal is None or not (wal.unreadable or wal.error not in ("", TIMED_OUT_ERROR)):
        return
    why = wal.unreadable or wal.error
    # The default remedy also suits an older image, which neither reports the kind of fault nor can
    # move its WAL aside.
    remedy: str = inv("build").then(inv("apply"))
    if wal.fault == WalFault.VERSION:
        why = "its pg_waldump does not match the cluster's PostgreSQL major version"
    elif wal.fault == WalFault.PROGRAM:
        remove = node.typed(f"docker rm --force {state.topology.node(name).container}")
        remedy = Remedy(remove).then(inv("start"))
    elif wal.fault == WalFault.FILES:
        remedy = _rejoin_remedy(state, name) if state.primary else no_primary_remedy(state)
    message = f"{name} cannot read its own WAL, so the next failover may fail{error_suffix(why)}."
    yield Problem("wal-unreadable", name, message, remedy)


def error_suffix(error: str) -> str:
    """Format a node's error as a suffix for a message: ": error", or "" if there is none."""
    return f": {error.rstrip('.')}" if error else ""


def _rejoin_remedy(state: ClusterState, name: str, *, whole: bool = False) -> str:
    """Return the remedy that makes a node follow the primary again.

    A known cause comes first, because a rewind or a copy would not remove it.

    whole: the node needs a full new copy of the data.
    """
    if connectivity.is_partitioned_from_primary(state, name):
        return connectivity.partition_remedy(state, name)
    node = state.node(name)
    if remedy := full_disk_advice(state, node):
        return remedy
    if evidence.is_advancing(state, node):
        return inv("status", watch=True)
    whole = whole or _needs_removed_wal(node)
    if hand_edits.may_be_cause(state, node) and not whole:
        return inv("apply")
    known = "" if whole else evidence.known_remedy(node, Process.REPLICATION, Process.POSTGRES)
    return known or inv("recovery", node=name, force=whole)


def _needs_removed_wal(node: NodeState) -> bool:
    """Tell whether a standby keeps requesting WAL that the primary has removed."""
    error = evidence.last_error(node, (Process.REPLICATION,), evidence.CURRENT_S)
    return node.kind is Kind.DATA and error is not None and _REMOVED_WAL in error.message


def no_primary_remedy(state: ClusterState) -> str:
    """Return the remedy to suggest if no node was observed as the primary.

    A standby takes over only with a majority's votes, and never from a primary whose heartbeats the
    other nodes still receive.
    """
    if connectivity.primary_reported_by_agents(state) is not None:
        return inv("status", watch=True)
    if remedy := remedy_before_election(state):
        return remedy
    if hole := next(wal_hole_problems(state), None):
        return hole.remedy  # Any other failover would stop at the hole.
    if len(state.answering) < state.topology.majority:
        return inv("start")
    if not connectivity.has_connected_majority(state):
        # The nodes are partitioned. Starting another node may connect two that cannot reach each
        # other.
        idle = any(n.container in NOT_RUNNING for n in state.nodes)
        return inv("start") if idle else inv("status", watch=True)
    command = inv("failover") if state.having(Role.STANDBY) else inv("start")
    return full_candidate_disks_advice(state) or command


def _replication_problems(state: ClusterState, node: NodeState) -> Iterator[Problem]:
    primary, name = state.primary, node.name
    if primary is None:
        return
    if name == primary.name:
        yield from _primary_problems(state, node)
        return
    follower = state.follower(name)
    error = node.postgres.error if node.postgres else ""
    if error == NOT_ACCEPTING_ERROR and follower is not None and follower.state == "streaming":
        message = (
            f"{name} is streaming, but accepts no connections yet, so it serves no reads. After a "
            f"restart, it waits for any transaction on {primary.name} that has more than 64 "
            "subtransactions."
        )
        yield Problem("not-accepting", name, message, inv("top"))
    elif name in state.late_standbys or (state.streams(name) and "FATAL: " in error):
        message = f"The status check of {name} timed out, but it is streaming from {primary.name}."
        if "FATAL: " in error:
            message = f"{name} is streaming, but new connections fail{error_suffix(error)}."
        yield Problem("not-accepting", name, message, _not_accepting_remedy(state, node, error))
    elif node.role in (Role.STANDBY, Role.WITNESS) and not state.streams(name):
        if follower is not None and follower.state == "catchup":
            behind = format_size(follower.lag_bytes)
            message = f"{name} is catching up: {behind} behind {primary.name}."
            yield Problem("catching-up", name, message, inv("status", watch=True))
        else:
            message = f"{name} is not streaming from {primary.name}."
            yield Problem("not-streaming", name, message, _rejoin_remedy(state, name))
    elif follower is not None and (lag := receive_lag(follower)).exceeds(LAG_WARNING_S):
        message = (
            f"{name} is {format_size(follower.lag_bytes)} behind {primary.name}{lag.catch_up_text}."
        )
        yield Problem("lagging", name, message, inv("status", watch=True))
    elif (unread := replay_lag(node.postgres)).exceeds(LAG_WARNING_S):
        message = (
            f"{name} has {format_size(unread.left_bytes)} of WAL still to "
            f"replay{unread.catch_up_text}."
        )
        yield Problem("lagging", name, message, inv("status", watch=True))


def _primary_problems(state: ClusterState, node: NodeState) -> Iterator[Problem]:
    report = node.report
    if report is None or report.postgres is None:
        return
    others = {n.slot: n.name for n in state.topology.others(node.name)}
    for slot in report.postgres.slots:
        if slot.name in others and slot.wal_status == "lost":
            behind = others[slot.name]
            message = f"{node.name} no longer has the WAL that {behind} needs to catch up."
            # A witness has no database, so it never needs a full copy.
            whole = state.topology.node(behind).carries_data
            yield Problem("slot-lost", behind, message, _rejoin_remedy(state, behind, whole=whole))
    for fault in report.postgres.faults:
        message = f"{fault} Unless this is repaired, replication will break after a failover."
        yield Problem("cluster-role", node.name, message, inv("recovery"))
    if report.postgres.impostors and report.postgres.quorum:
        message = (
            f"A replication client on {node.name} calls itself {report.postgres.impostors[0]}. "
            "PostgreSQL counts it for the quorum, so a failover can lose acknowledged writes."
        )
        remedy = "stop that client, or give it an application_name that is not a node's name"
        yield Problem("false-follower", node.name, message, remedy)
    if report.postgres.accepting and not report.postgres.opened:
        message = f"New primary {node.name} rejects clients until enough nodes replicate from it."
        yield Problem("not-open", node.name, message, inv("status", watch=True))
    voters = report.assignment.voters
    left_out = [n for n in state.topology.names if voters and n not in voters]
    for name in left_out:
        message = f"{name} was excluded by a forced failover and cannot vote until it rejoins."
        yield Problem("not-counted", name, message, _rejoin_remedy(state, name))


def _pgpool_problems(state: ClusterState, node: NodeState) -> Iterator[Problem]:
    pgpool, primary = node.report.door if node.report else None, state.primary
    if pgpool is None or primary is None:
        return
    # A starting Pgpool-II logs in to the same database as the probes.
    repair = inv("top") if is_probe_database_locked(state) else inv("recovery")
    if hand_edits.may_be_cause(state, node, of_pgpool=True):
        repair = inv("apply")
    # A node that cannot reach the primary stops its Pgpool-II.
    cut = connectivity.is_partitioned_from_primary(state, node.name)
    remedy = connectivity.partition_remedy(state, node.name) if cut else repair
    if not pgpool.running:
        message = f"Pgpool-II on {node.name} is not running{error_suffix(pgpool.error)}."
        yield Problem("door-down", node.name, message, remedy)
    elif pgpool.error and not pgpool.backends:
        message = f"The status query to Pgpool-II on {node.name} failed: {pgpool.error}"
        yield Problem("door-silent", node.name, message, remedy)
    elif pgpool.primary != primary.name:
        leads_to = pgpool.primary or "no node"
        message = f"Pgpool-II on {node.name} routes to {leads_to}, not the primary {primary.name}."
        yield Problem("door-astray", node.name, message, remedy)
    elif wrong := " and ".join(state.misplaced(pgpool, state.attached)):
        message = f"Pgpool-II on {node.name} has the wrong backend status (up or down) for {wrong}."
        yield Problem("door-view", node.name, message, remedy)


def _hanging_disk_problems(node: NodeState) -> Iterator[Problem]:
    if node.report is not None and node.report.agent is not None and node.report.agent.disk_hangs:
        message = f"Writes to {node.name}'s data disk are hanging without returning an error."
        yield Problem("disk-hangs", node.name, message, node.typed("dmesg | tail"))


def full_disk_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield a problem for each node whose disk is full.

    These problems are listed early, because no command helps such a node until it has free space.
    """
    for node in state.nodes:
        disk = full_disk(node)
        if disk is not None:
            message = f"{node.name}'s disk is full: {_format_free_space(disk)}."
            message += format_usage(state, node, disk)
            yield Problem("disk-low", node.name, message, free_space_advice(state, node, disk))


def _format_free_space(disk: Disk) -> str:
    return f"{format_size(disk.free_bytes)} of {format_size(disk.total_bytes)} free at {disk.path}"


def low_disk_problems(
    node: NodeState, state: ClusterState, *, critical: bool = True
) -> Iterator[Problem]:
    """Yield a problem for each of a node's disks that is low on space, but not full.

    Full disks are reported by `full_disk_problems`.

    critical: if true, yield the disks below both thresholds, which affect the verdict; otherwise
        yield those below only one.
    """
    for disk in node.report.disks if node.report else ():
        if count_low_space_thresholds(disk) == (2 if critical else 1) and disk != full_disk(node):
            message = (
                f"{node.name} is low on disk space: "
                f"{_format_free_space(disk)}.{format_time_until_full(disk)}"
                f"{format_usage(state, node, disk)}"
            )
            yield Problem("disk-low", node.name, message, free_space_advice(state, node, disk))


def _heartbeat_problems(state: ClusterState, node: NodeState) -> Iterator[Problem]:
    """Yield problems for a node that is missing heartbeats from other nodes.

    Such a node can neither vote for those nodes in time nor follow them.
    """
    name, remedy = node.name, connectivity.partition_remedy(state, node.name)
    if connectivity.is_isolated_in_swarm(state, name):
        message = f"{name} gets no heartbeats over Docker's overlay network, but its host is up."
        message += " If they do not resume within a minute, restart Docker on the node's host."
        yield Problem("unheard", name, message, remedy)
        return
    for other in connectivity.missing_heartbeats(state, name):
        message = f"{name} gets no heartbeats from {other}. Check the network between them."
        yield Problem("unheard", name, message + connectivity.overlay_reconnect_hint(state), remedy)


def _access_rule_problems(node: NodeState) -> Iterator[Problem]:
    agent = node.report.agent if node.report else None
    if agent and agent.running and agent.refusal:
        message = (
            f"{node.name} gets no readers, because its access rules were edited and reject a "
            f"login: {visible(agent.refusal)}."
        )
        yield Problem("standby-rejects-logins", node.name, message, inv("apply"))


def _agent_problems(state: ClusterState, node: NodeState) -> Iterator[Problem]:
    """Yield a problem if a node's agent is not running, or reports a problem with its node."""
    report = node.report
    if report is None or report.agent is None or report.assignment.stopped:
        return
    agent, name = report.agent, node.name
    if not agent.running:
        message = f"{name}'s agent is not running, so the node cannot take part in a failover."
        remedy = node.typed(f"docker restart {state.topology.node(name).container}")
        yield Problem("agent-down", name, message, remedy)
    elif agent.why and node.role is not Role.FENCED:
        back = _rejoin_remedy(state, name, whole=agent.needs_copy)
        remedy = _start_remedy(node) or (back if state.primary else inv("status", watch=True))
        yield Problem("agent-says", name, f"{name}: {agent.why.rstrip('.')}.", remedy)


def image_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield a problem for each container that runs an outdated or unusual image.

    An image is outdated if `init` and `start` would now use another, and unusual if most other
    nodes run another.
    """
    if latest_record(state).phase:
        return  # The images differ on purpose, and `update-unfinished` says so.
    current = [n for n in state.nodes if n.image_id and not n.outdated]
    counted = Counter(n.image_id for n in current)
    usual = max(counted, key=counted.__getitem__, default="")
    for node in state.nodes:
        name = node.name
        if node.outdated:
            message = f"{name}'s container uses an outdated image; its host has the current one."
            yield Problem("image", name, message, inv("apply"))
        elif node in current and node.image_id != usual:
            has, others = short_image_id(node.image_id), short_image_id(usual)
            message = f"{name}'s container uses image {has}, but the other nodes use {others}."
            yield Problem("image", name, message, inv("build"))
        elif node.pooler_differs:
            message = f"{name}'s pooler uses another image than its node."
            yield Problem("image", name, message, inv("apply"))


def short_image_id(image_id: str) -> str:
    """Shorten an image ID to 12 digits, as `docker ps` does."""
    return image_id.removeprefix("sha256:")[:12]


@dataclass(frozen=True)
class Shortage:
    """A shortage of streaming followers, which blocks commits.

    wanted: the number of followers that must confirm a commit.
    lacking: how many more followers must stream to reach that number.
    away: the names of the voters that are not streaming.
    """

    wanted: int
    lacking: int
    away: tuple[str, ...]


def quorum_shortage(state: ClusterState) -> Shortage | None:
    """Return the shortage if fewer followers are streaming than each commit waits for.

    Writers are then blocked (PostgreSQL 17, "Synchronous Replication"). Returns None if enough
    followers are streaming, or if none is needed.
    """
    primary = state.primary
    if primary is None or not state.topology.quorum_commit or primary.report is None:
        return None
    postgres, voters = primary.report.postgres, primary.report.assignment.voters
    if postgres is None or not postgres.quorum:
        return None
    counted = voters or state.topology.names
    wanted = len(counted) // 2
    streaming = {f.name for f in postgres.followers if f.state == "streaming"}
    away = tuple(n for n in counted if n != primary.name and n not in streaming)
    lacking = wanted - (len(counted) - 1 - len(away))
    return Shortage(wanted, lacking, away) if lacking > 0 else None
