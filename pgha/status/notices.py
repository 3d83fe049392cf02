"""Notices: problems worth knowing about that do not make a cluster unhealthy.

Pure.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from pgha.commands import scram
from pgha.commands.base import Secret
from pgha.messages.advice import Remedy, inv
from pgha.messages.problem import Problem
from pgha.protocol import paths
from pgha.protocol.topology import Kind
from pgha.status.backups import backup_problems
from pgha.status.candidates import failover_candidate_problems
from pgha.status.contents import database_content_problems
from pgha.status.database import database_problems
from pgha.status.disks import filling_disk_problems
from pgha.status.drains import drain_problems, skip_drained_node_problems
from pgha.status.hand_edits import hand_edit_problems
from pgha.status.health import container_limit_problems, health_warnings
from pgha.status.logins import login_problems
from pgha.status.move import move_problems
from pgha.status.outcomes import outcome_warnings
from pgha.status.poolers import pooler_down_problems
from pgha.status.problems import low_disk_problems
from pgha.status.state import ClusterState
from pgha.status.updates import (
    commit_module_problems,
    pooler_version_problems,
    reverted_update_problems,
)
from pgha.status.wal_notices import wal_and_copy_problems


def all_notices(state: ClusterState) -> Iterator[Problem]:
    """Yield every notice, that is, every problem that does not affect the verdict."""
    yield from hand_edit_problems(state)
    yield from drain_problems(state)
    yield from failover_candidate_problems(state)
    yield from _full_pgpool_problems(state)
    yield from login_problems(state)
    yield from _tablespace_problems(state)
    yield from _unsynced_slot_problems(state)
    yield from _logical_slot_problems(state)
    yield from (p for node in state.nodes for p in low_disk_problems(node, state, critical=False))
    yield from filling_disk_problems(state)
    yield from database_problems(state)
    yield from database_content_problems(state)
    yield from move_problems(state)
    yield from skip_drained_node_problems(state, health_warnings(state))
    yield from skip_drained_node_problems(state, outcome_warnings(state))
    yield from container_limit_problems(state, critical=False)
    yield from _alert_delivery_problems(state)
    yield from wal_and_copy_problems(state)
    yield from backup_problems(state)
    yield from skip_drained_node_problems(state, pooler_down_problems(state))
    yield from pooler_version_problems(state)
    yield from commit_module_problems(state)
    yield from reverted_update_problems(state)


def unapplied_settings_problems(state: ClusterState, fingerprint: str) -> Iterator[Problem]:
    """Yield a problem if some nodes were created with settings other than the env file's.

    A node that reports no fingerprint runs an older image, and is skipped.
    """
    outdated = [
        n.name for n in state.nodes if n.report and n.report.settings not in ("", fingerprint)
    ]
    if outdated:
        who = (
            "The nodes do" if len(outdated) == len(state.nodes) else f"{' and '.join(outdated)} may"
        )
        message = f"{who} not have the env file's current settings yet."
        yield Problem("unapplied", None, message, inv("apply", dry_run=True))


def password_mismatch_problems(
    state: ClusterState, credentials: Iterable[tuple[str, str, Secret]]
) -> Iterator[Problem]:
    """Yield a problem for each password in the env file that its role does not have.

    credentials: the variable, role name and password of each of the cluster's own roles.
    """
    report = state.primary.report if state.primary else None
    hints = dict(report.postgres.password_hints if report and report.postgres else ())
    for variable, role, password in credentials:
        if hints.get(role) and not scram.matches_hint(hints[role], password.reveal()):
            message = f"{variable} does not match the password of role {role} in the cluster."
            remedy = Remedy(
                "correct the password in the env file, or give the role the env file's "
                "password with ",
                inv("apply"),
            )
            yield Problem("other-password", None, message, remedy)


def _full_pgpool_problems(state: ClusterState) -> Iterator[Problem]:
    for node in state.nodes:
        if node.report and node.report.door and node.report.door.full:
            message = f"Pgpool-II on {node.name} is at its connection limit. New clients must wait."
            remedy = "raise PGPOOL_CLIENTS, or use a connection pool (docs/reference/pgpool.md)"
            yield Problem("door-full", node.name, message, remedy)


def _alert_delivery_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield failures to send alerts or heartbeats, once, since all nodes use the same URLs."""
    monitors = [n.report.monitor for n in state.answering if n.report and n.report.monitor]
    if error := next((each.error for each in monitors if each.error), ""):
        message = f"Cannot send notifications to NOTIFY_URL. Delivery failed for {error}."
        yield Problem("notify-failing", None, message, inv("notify", test=True))
    if error := next((each.heartbeat_error for each in monitors if each.heartbeat_error), ""):
        message = f"Cannot send the heartbeat to HEARTBEAT_URL: {error}."
        yield Problem("heartbeat-failing", None, message, inv("notify", test=True))


def _unsynced_slot_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield a problem for each standby whose promotion would lose logical replication slots."""
    for node in state.nodes:
        slots = state.slots_lacking(node.name) if state.streams(node.name) else ()
        if slots and node.kind is Kind.DATA:
            message = (
                f"A failover to {node.name} would lose these logical replication slots, which are "
                f"not synchronised to {node.name} yet: {', '.join(slots)}."
            )
            remedy = "wait until the subscribers catch up (docs/reference/postgresql.md)"
            if node.report and node.report.major >= 19:  # It creates slots at any wal_level.
                remedy = Remedy("set wal_level = logical unless it is set").then(remedy)
            yield Problem("slots-lacking", node.name, message, remedy)


def _logical_slot_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield a problem for each logical slot that has lost its WAL, or is about to."""
    primary = state.primary
    if primary is None or primary.report is None or primary.report.postgres is None:
        return
    for slot in primary.report.postgres.subscribed:
        if slot.invalid:
            message = (
                f"Logical replication slot {slot.name} was invalidated ({slot.invalid}). Its "
                "subscriber must be resynchronised from scratch."
            )
            remedy = f"SELECT pg_drop_replication_slot('{slot.name}')"
            yield Problem("slot-lost", primary.name, message, remedy, subject=slot.name)
        elif slot.at_risk:
            message = f"Logical replication slot {slot.name} is about to lose unconsumed WAL."
            remedy = "let its subscriber catch up, or raise WAL_KEEP_MAX_MB"
            yield Problem("slot-behind", primary.name, message, remedy, subject=slot.name)


def _tablespace_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield a problem for each tablespace that would be lost if its container were recreated."""
    for node in state.nodes:
        for place in node.report.tablespaces_outside if node.report else ():
            message = (
                f"{node.name}: the tablespace in {place} is not on a volume and will be lost when "
                "the container is removed."
            )
            remedy = (
                f"move the tables to a tablespace under {paths.VOLUME}: ALTER TABLE ALL IN "
                "TABLESPACE … SET TABLESPACE …"
            )
            yield Problem("tablespace-outside", node.name, message, remedy)
