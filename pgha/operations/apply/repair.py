"""Plans what `apply` does first if PostgreSQL is down: fix its settings, or finish a restart.

Does no I/O.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

from pgha.operations.apply.changes import ChangeSet
from pgha.operations.apply.differences import (
    LOGIN_RULES,
    POSTGRESQL,
    SETTINGS,
    cluster_wide_changes,
    differences,
)
from pgha.operations.apply.pair import NodeDiff
from pgha.operations.apply.refusals import require_changeable
from pgha.operations.apply.reload import write_files_command
from pgha.operations.apply.rolling import Phase
from pgha.operations.change import merge_changes
from pgha.operations.failover.switchover import failover
from pgha.operations.plan import Plan, Run, Step, stages, step_on_running_node
from pgha.operations.recovery.rejoin import recovery
from pgha.protocol.report import Role
from pgha.protocol.verbs import RESTART_REASON
from pgha.provision.certificate_updates import FILES as CERTIFICATES
from pgha.provision.container import Provision
from pgha.provision.files import File
from pgha.settings.topology import Kind
from pgha.status.state import ClusterState

# The files that PostgreSQL reads at startup. A node's other files are updated later, as usual.
_READ_AT_START = (POSTGRESQL, SETTINGS, *LOGIN_RULES, *CERTIFICATES)


def plan_settings_repair(
    state: ClusterState, provision: Provision, pairs: Mapping[str, NodeDiff]
) -> ChangeSet | None:
    """Plan new startup files for the running nodes whose PostgreSQL is down.

    Return None if no such node has outdated files. `recovery` and `start` would try the same bad
    settings again, and a regular `apply` needs every node. If there is a primary, the nodes follow
    it afterwards. Otherwise their agents, or `start`, decide which node may be the primary.
    """
    idle = (n for n in state.having(Role.DOWN, Role.FENCED) if n.answers and n.kind is Kind.DATA)
    due = {n.name: files for n in idle if (files := _outdated_startup_files(pairs[n.name]))}
    if not due or any(
        change for p in pairs.values() for change in cluster_wide_changes(p.now, p.wanted)
    ):
        return None
    require_changeable(pairs, provision.settings.postgres_version)
    steps = tuple(_write_files_step(provision, name, files) for name, files in due.items())
    given = Phase(lambda _: Plan("Update settings on the nodes that are down", stages(steps)))
    changes = merge_changes(
        c for name in due for c in differences(pairs[name].now, pairs[name].wanted)
    )
    if state.primary is None:
        note = "The nodes now try to start again. Follow inv status until it is healthy."
        return ChangeSet(changes, (given,), (f"{note} Then run inv apply.",))
    return ChangeSet(changes, (given, Phase(recovery, hold=True)))


def plan_interrupted_restart(state: ClusterState) -> ChangeSet | None:
    """Plan the start of a primary that an interrupted `apply` left stopped; None if there is none.

    It gets a new term, because the other nodes may have begun an election meanwhile.
    """
    name = stopped_primary(state)
    report = state.node(name).report if name else None
    if (
        report is None
        or not report.assignment.stopped
        or report.assignment.reason != RESTART_REASON
    ):
        return None
    return ChangeSet((), (Phase(partial(failover, to=name), hold=True),))


def stopped_primary(state: ClusterState) -> str:
    """Return the name of the last primary if all nodes respond but none is the primary.

    That is the state after an interrupted restart. Otherwise return "".
    """
    led = {n.name: n.report.assignment.led for n in state.answering if n.report}
    if state.having(Role.PRIMARY) or len(led) < len(state.nodes) or state.of_another_cluster:
        return ""
    return max(led, key=led.__getitem__)


def _outdated_startup_files(pair: NodeDiff) -> tuple[File, ...]:
    return tuple(file for file in pair.renewal.files if file.path in _READ_AT_START)


def _write_files_step(provision: Provision, name: str, files: tuple[File, ...]) -> Step:
    command = write_files_command(provision.topology.node(name).container, files)
    return step_on_running_node(f"Update the settings on {name}", name, Run((command,)))
