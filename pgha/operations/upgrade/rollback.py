"""Plans the rollback to the old version, after a failure or for `upgrade --back`.

Each plan is derived from the current state, so it continues wherever a command was interrupted.
Does no I/O.
"""

from __future__ import annotations

from dataclasses import replace

from pgha.commands import docker
from pgha.limits import COPY_S, START_RETRY_S, START_S
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Refused
from pgha.operations.conditions import Condition, always_true, container_runs, report_satisfies
from pgha.operations.effects import Impact
from pgha.operations.plan import Plan, Run, Step, stages, unchecked_step, verb
from pgha.operations.steps import start_container, vote
from pgha.operations.upgrade.forward import current_stanza
from pgha.operations.upgrade.steps import (
    helper_command,
    helper_step,
    in_phase,
    plan_next_rejoin,
    remove_helper_command,
    upgrade_verb_step,
)
from pgha.protocol import verbs
from pgha.protocol.report import Phase, Upgrade
from pgha.provision.actual import previous_container_name
from pgha.provision.container import Provision
from pgha.provision.pre_upgrade import holder_name, pre_upgrade_image
from pgha.status.state import ClusterState, ContainerStatus
from pgha.status.upgrade import BACK, UpgradeProgress, major_versions, upgrade_progress


def plan_rollback(state: ClusterState, provision: Provision, stamp: str) -> Plan:
    """Plan the next part of the rollback of the upgrade `stamp`; an empty plan at its end.

    Raises Refused.
    """
    progress = upgrade_progress(state)
    if progress is None or progress.mark.stamp != stamp:
        return plan_next_rejoin(state)
    old = replace(provision, image=pre_upgrade_image(state.topology.cluster, progress.mark.old))
    if (first := _plan_state_check(state, progress)).stages:
        return first
    _require_rollback_possible(state, progress)
    majors = major_versions(state)
    newer = (
        n for n, major in majors.items() if major == progress.mark.new and n not in progress.marks
    )
    returned = [
        name for name in progress.nodes_in_phase(Phase.RETURNED) if state.node(name).answers
    ]
    if due := [name for name in (*progress.marks, *newer) if name not in returned]:
        return _plan_undo(state, old, progress, due)
    return _plan_release(state, old, progress)


def _plan_state_check(state: ClusterState, progress: UpgradeProgress) -> Plan:
    """Plan the steps that make every node's upgrade state readable.

    An unresponsive container is stopped and read from its volumes, unless it may be serving
    clients. A stopped node without an upgrade mark is started, because a witness reports its
    version only while it runs.
    """
    topology, down = state.topology, not progress.left_behind and not progress.opened
    silent = (n.name for n in state.nodes if n.running and not n.answers and down)
    stops = ((n, Run((docker.stop(topology.node(n).container, timeout_s=0),))) for n in silent)
    others = (n for n in state.nodes if n.report and n.name not in progress.marks)
    steps = (
        *(unchecked_step(f"Stop {n}'s container", n, run) for n, run in stops),
        *(
            start_container(topology, node.name)
            for node in others
            if node.container is ContainerStatus.STOPPED
        ),
    )
    return Plan("Check the state of each node", stages(steps))


def _require_rollback_possible(state: ClusterState, progress: UpgradeProgress) -> None:
    """Raise Refused unless a majority is readable and the old data still exists.

    Without a majority it is unknown whether the gate has opened, or the cluster has moved on.
    """
    old, unread = progress.mark.old, [n for n in state.nodes if n.report is None]
    details = tuple(f"Cannot read the state of {n.name} ({n.silence})." for n in unread)
    if len(state.readable) < state.topology.majority:
        message = f"Cannot roll back to PostgreSQL {old} until a majority of nodes is reachable."
        raise Refused(message, details=details, next=Remedy("bring their hosts back").then(BACK))
    if not progress.has_old_data:
        message = (
            f"Cannot roll back: no reachable node has the PostgreSQL {old} data. It was deleted, "
            "or the node that holds it is down."
        )
        otherwise = Remedy(
            inv("restore", to="TIME", into="NAME"), ", with a time before the upgrade"
        )
        bring = Remedy("bring that host back").then(BACK)
        raise Refused(message, details=details, next=bring if unread else otherwise)


def _plan_undo(
    state: ClusterState, old: Provision, progress: UpgradeProgress, due: list[str]
) -> Plan:
    """Plan to restore the old data and containers on the nodes in `due`.

    The primary is stopped first, so that from then on its gate cannot open.
    """
    mark, first = progress.mark, state.primary.name if state.primary else progress.mark.primary
    left = next((each.left for each in progress.marks.values() if each.left), "")
    asked = Upgrade(mark.stamp, mark.old, mark.new, mark.primary, mark.term, mark.shared)
    asked = replace(asked, stanza=mark.stanza, image=mark.image, phase=Phase.OPEN)
    if progress.opened:
        asked = replace(asked, opened=True, left=left or current_stanza(state))
    turned = Phase.BACK, Phase.RETURNED
    back = verbs.UpgradeBack(asked)
    stops = {
        name: upgrade_verb_step(f"Stop all services on {name}", name, back, in_phase(name, *turned))
        for name in due
        if state.node(name).answers
    }
    undone = {name: _restore_old_data_step(old, name, asked) for name in due}
    # If the primary does not respond, its helper container runs first, and refuses if the verb
    # would.
    ahead = undone.pop(mark.primary, None) if mark.primary not in stops else None
    return Plan(
        f"Roll back to PostgreSQL {mark.old}",
        stages(
            stops.pop(first, None),
            ahead,
            tuple(stops.values()),
            tuple(undone.values()),
            tuple(_start_old_container_step(old, name) for name in due),
        ),
        loses=_loss_warning(progress),
        impact=Impact.RESTORE if _loss_warning(progress) else None,
    )


def _loss_warning(progress: UpgradeProgress) -> str:
    if (
        not progress.opened
        or progress.left_behind
        or not progress.nodes_in_phase(Phase.OPEN, Phase.DONE)
    ):
        return ""
    at = progress.mark.stamp
    return (
        f"Rolling back loses everything written to PostgreSQL {progress.mark.new} since the "
        "upgrade "
        f"on {at[:4]}-{at[4:6]}-{at[6:8]} {at[9:11]}:{at[11:13]} UTC. The upgraded data is moved "
        "to the nodes' aside/ directories. Roles revert to their previous passwords, and unlogged "
        "tables will be empty."
    )


def _restore_old_data_step(old: Provision, name: str, asked: Upgrade) -> Step:
    node = old.topology.node(name)
    return helper_step(
        f"Restore the pre-upgrade data and WAL on {name}",
        name,
        # Check the image before removing anything: without it, no container could be created.
        docker.image_inspect(old.image),
        remove_helper_command(node),
        docker.remove(node.container, previous_container_name(node.container), force=True),
        helper_command(old, node, verbs.UpgradeUndo(asked)),
    )


def _start_old_container_step(old: Provision, name: str) -> Step:
    node, ensures = old.topology.node(name), container_runs(name) & in_phase(name, Phase.RETURNED)
    release = docker.remove(holder_name(node.container), force=True)
    commands = (*old.container(node), release, docker.start(node.container))
    action = Run(commands, again_s=START_RETRY_S * old.topology.swarm, restarts=True)
    return Step(f"Start {name} with its old image", name, always_true(), action, ensures, START_S)


def _plan_release(state: ClusterState, old: Provision, progress: UpgradeProgress) -> Plan:
    """Plan to return the rolled-back nodes to service, choosing a primary if necessary.

    If the new version has run, too few nodes may have WAL for an election. But then all of them
    stopped at the same checkpoint, so any node with complete data can be the primary. Once a node
    has lost its upgrade mark, the old version may have acknowledged writes again, and only an
    election can choose.
    """
    names = tuple(progress.marks)
    released = tuple(
        upgrade_verb_step(
            f"Return {n} to service", n, verbs.UpgradeRelease(), _has_no_upgrade_mark(n)
        )
        for n in names
    )
    if progress.left_behind or state.term == progress.mark.term:
        return Plan("Return the nodes to service", stages(released))
    whole = (state.node(name) for name, mark in progress.marks.items() if mark.kept)
    never_primary, term = state.topology.never_primary, state.term + 1
    candidate = max(
        whole,
        key=lambda n: (
            n.timeline or 0,
            n.name == progress.mark.primary,
            n.name not in never_primary,
        ),
    ).name
    node = state.topology.node(candidate)
    pledge = verb(verbs.UpgradePledge(term, candidate), COPY_S)
    pledges = (replace(vote(n, term, candidate), action=pledge) for n in names)
    leads = remove_helper_command(node), helper_command(old, node, verbs.UpgradeLead(term))
    return Plan(
        f"Make {candidate} the primary, with its pre-upgrade data",
        stages(
            tuple(pledges),
            helper_step(f"Promote {candidate} on the old version", candidate, *leads),
            released,
        ),
    )


def _has_no_upgrade_mark(name: str) -> Condition:
    return report_satisfies(f"{name} has finished the rollback", name, lambda r: r.upgrade is None)
