"""Plans the upgrade itself: the switch, during which clients wait, and the cleanup.

docs/internals/upgrade.md explains why the order is safe. Does no I/O.
"""

from __future__ import annotations

from dataclasses import replace

from pgha.commands import docker
from pgha.limits import BACKUPS_S, COPY_S, FENCE_S, START_RETRY_S, START_S
from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.operations.conditions import (
    Condition,
    always_true,
    container_runs,
    receives_heartbeats,
    services_stopped,
)
from pgha.operations.plan import (
    Plan,
    PositionOf,
    Relay,
    Run,
    Stage,
    Step,
    stages,
    step_on_running_node,
    unchecked_step,
    verb,
    verb_at,
)
from pgha.operations.poolers import pause_pooler_steps
from pgha.operations.steps import (
    confirm,
    create_container,
    first_copy,
    follow,
    route_pgpool,
    serve,
    start_container,
)
from pgha.operations.upgrade.rehearsal import UpgradeRoles, require_ready, upgrade_roles
from pgha.operations.upgrade.steps import (
    helper_command,
    helper_step,
    in_phase,
    plan_next_rejoin,
    upgrade_verb_step,
)
from pgha.protocol import verbs
from pgha.protocol.report import Phase, Upgrade
from pgha.provision.actual import previous_container_name
from pgha.provision.container import Provision
from pgha.provision.pre_upgrade import (
    ROLLBACK_MAJOR_LABEL,
    ROLLBACK_STAMP_LABEL,
    holder_name,
    pre_upgrade_image,
)
from pgha.settings.topology import Kind, Node
from pgha.status.drains import drained_nodes
from pgha.status.state import NOT_RUNNING, ClusterState, ContainerStatus, NodeState
from pgha.status.upgrade import FORWARD, UpgradeProgress, upgrade_progress


def new_upgrade_mark(
    state: ClusterState, stamp: str, old: int, new: int, *, by_dump: bool
) -> Upgrade:
    """Return the mark, which the nodes will store, for an upgrade that begins now."""
    roles = upgrade_roles(state)
    linked = (n for n in (roles.primary, *roles.first) if state.node(n).kind is Kind.DATA)
    shared = () if by_dump else tuple(linked)
    return Upgrade(stamp, old, new, roles.primary, state.term, shared, current_stanza(state))


def current_stanza(state: ClusterState) -> str:
    """Return the stanza to which the nodes archive their WAL; "" without a repository."""
    reported = (node.report.backups for node in state.answering if node.report)
    return next((each.life for each in reported if each is not None and each.life), "")


def plan_switch(state: ClusterState, provision: Provision, mark: Upgrade) -> Plan:
    """Plan the switch to the new version, up to opening the gate.

    Raises Refused if the primary or the term has changed since `mark` was made.
    """
    require_ready(state, provision)
    roles = upgrade_roles(state)
    if (roles.primary, state.term) != (mark.primary, mark.term):
        message = f"Upgrade cancelled: {roles.primary} was elected primary during the test upgrade."
        raise Refused(f"{message} Try again.", next=FORWARD, unchanged=True)
    return Plan(
        f"Upgrade from PostgreSQL {mark.old} to {mark.new}",
        stages(
            *_stop_stages(state, mark),
            *_conversion_stages(state, provision, mark, roles),
            tuple(_swap_data_step(name, provision.image) for name in state.topology.names),
            tuple(_replace_container_step(provision, node) for node in state.topology.nodes),
            *_start_stages(state, mark, roles),
        ),
    )


def _stop_stages(state: ClusterState, mark: Upgrade) -> tuple[Stage, ...]:
    """Return the stages that stop all nodes at the same checkpoint.

    The primary stops first, so that its followers receive its last checkpoint.
    """
    name, others = mark.primary, [n for n in state.nodes if n.name != mark.primary]

    def stop(node: NodeState, ensures: Condition, lsn: PositionOf | None) -> Step:
        stopped = in_phase(node.name, Phase.STOPPED) & services_stopped(node.name) & ensures
        title = f"Stop all services on {node.name}"
        action = verb_at(verbs.UpgradeStop(mark), lsn, COPY_S)
        return step_on_running_node(title, node.name, action, stopped)

    return stages(
        (*(_tag_old_image_step(state, node, mark) for node in state.nodes), _checkpoint_step(name)),
        tuple(_checkpoint_step(node.name) for node in others if node.kind is Kind.DATA),
        pause_pooler_steps(state),
        stop(state.node(name), _stopped_at_primary_checkpoint(name, name), None),
        tuple(
            stop(node, _stopped_at_primary_checkpoint(node.name, name), PositionOf((name,)))
            for node in others
        ),
    )


def _tag_old_image_step(state: ClusterState, node: NodeState, mark: Upgrade) -> Step:
    """Return the step that tags the old image, for a rollback and for restoring old backups."""
    container = state.topology.node(node.name).container
    labels = {
        docker.HELPER_LABEL: state.topology.cluster,
        ROLLBACK_MAJOR_LABEL: str(mark.old),
        ROLLBACK_STAMP_LABEL: mark.stamp,
    }
    commands = (
        docker.image_tag(node.image_id, pre_upgrade_image(state.topology.cluster, mark.old)),
        docker.remove(previous_container_name(container), holder_name(container), force=True),
        docker.hold_image(node.image_id, holder_name(container), labels),
    )
    return unchecked_step(f"Tag {node.name}'s current image for rollback", node.name, Run(commands))


def _checkpoint_step(name: str) -> Step:
    action = verb(verbs.Checkpoint(standby=True), FENCE_S)
    return step_on_running_node(f"Checkpoint {name}", name, action, always_true())


def _stopped_at_primary_checkpoint(name: str, primary: str) -> Condition:
    def test(state: ClusterState) -> bool:
        if state.node(name).kind is Kind.WITNESS:
            return True
        reports = state.node(name).report, state.node(primary).report
        mine, theirs = (report.data if report else None for report in reports)
        if mine is None or theirs is None or not mine.state.startswith("shut down"):
            return False
        return mine.checkpoint_lsn == theirs.checkpoint_lsn

    return Condition(f"{name} has shut down at {primary}'s last checkpoint", (name, primary), test)


def _conversion_stages(
    state: ClusterState, provision: Provision, mark: Upgrade, roles: UpgradeRoles
) -> tuple[Stage, ...]:
    topology, shipper = state.topology, (*roles.first, *roles.later, roles.primary)[0]
    primary, how = topology.node(mark.primary), "hard links" if mark.shared else "a dump"
    title = f"Upgrade the data of {primary.name} using {how}"
    converts = helper_step(
        title, primary.name, helper_command(provision, primary, verbs.UpgradeConvert())
    )
    action = verb(verbs.ShipLast(), BACKUPS_S)
    title = f"Archive the last WAL of PostgreSQL {mark.old}"
    ships = step_on_running_node(title, shipper, action, always_true())
    if shipper == primary.name:
        # Archive first: the conversion starts the old server, which writes more WAL.
        return stages(ships if mark.stanza else None, converts)
    linked = (topology.node(name) for name in mark.shared if name != primary.name)
    return stages(
        (converts, ships) if mark.stanza else converts,
        tuple(_link_standby_step(primary, n) for n in linked),
    )


def _link_standby_step(primary: Node, standby: Node) -> Step:
    pack = docker.exec_in(primary.container, verbs.UpgradePack().command())
    unpack = docker.exec_in(standby.container, verbs.UpgradeUnpack().command())
    title = f"Upgrade the data of {standby.name} using hard links"
    return unchecked_step(title, standby.name, Relay(primary.name, pack, unpack, COPY_S))


def _swap_data_step(name: str, image: str) -> Step:
    title = f"Move {name}'s old data and WAL aside"
    return upgrade_verb_step(title, name, verbs.UpgradeSwap(image), in_phase(name, Phase.SWITCHED))


def _replace_container_step(provision: Provision, node: Node) -> Step:
    """Return the step that replaces a node's container with one of the new image.

    Nothing runs in the old container any more. It is removed later, after its log is saved.
    """
    topology, container = provision.topology, node.container
    commands = (
        *(
            docker.stop(container, timeout_s=0),
            docker.rename(container, previous_container_name(container)),
        ),
        *(*provision.container(node), docker.start(container)),
    )
    up = container_runs(node.name)
    if topology.swarm:
        up &= receives_heartbeats(
            node.name, tuple(other.name for other in topology.others(node.name))
        )
    action = Run(commands, again_s=START_RETRY_S * topology.swarm, restarts=True)
    return Step(f"Replace {node.name}'s container", node.name, always_true(), action, up, START_S)


def _start_stages(state: ClusterState, mark: Upgrade, roles: UpgradeRoles) -> tuple[Stage, ...]:
    name, term = mark.primary, mark.term + 1
    empty = (n for n in roles.first if state.node(n).kind is Kind.DATA and n not in mark.shared)
    up = state.to_attach(name, roles.first)
    return stages(
        serve(name, term),
        tuple(first_copy(each, name, term) for each in empty),
        tuple(follow(each, name, term) for each in roles.first),
        tuple(
            replace(_return_to_service_step(n), may_fail=n in roles.later)
            for n in (*roles.first, *roles.later)
        ),
        _return_to_service_step(name),
        confirm(name, term),
        tuple(route_pgpool(each, name, up) for each in state.topology.names),
    )


def _return_to_service_step(name: str) -> Step:
    return upgrade_verb_step(
        f"Return {name} to service",
        name,
        verbs.UpgradeOpen(),
        in_phase(name, Phase.OPEN, Phase.DONE),
    )


def plan_continuation(state: ClusterState, provision: Provision) -> Plan:
    """Plan the next part of an upgrade after the switch, until all nodes follow the primary.

    The plan is empty at the end. Raises Refused.
    """
    progress = upgrade_progress(state)
    if progress is None or progress.must_roll_back:
        raise Refused(
            "There is no upgrade to continue: none is in progress, or it is being rolled back.",
            next=inv("status"),
        )
    idle = [
        n for n in state.nodes if n.container in NOT_RUNNING and n.name not in drained_nodes(state)
    ]
    gone = (n for n in idle if n.container is ContainerStatus.MISSING and n.name in progress.marks)
    made = tuple(
        create_container(provision, state.topology.node(n.name), instead=n.half_made) for n in gone
    )
    there = (n for n in idle if n.container is ContainerStatus.STOPPED or n.name in progress.marks)
    if started := tuple(start_container(state.topology, node.name) for node in there):
        return Plan("Start the containers", stages(made, started))
    if waiting := [
        name for name in progress.nodes_in_phase(Phase.SWITCHED) if state.node(name).answers
    ]:
        return Plan(
            "Return the nodes to service", _return_to_service_stages(state, progress, waiting)
        )
    return plan_next_rejoin(state)


def _return_to_service_stages(
    state: ClusterState, progress: UpgradeProgress, waiting: list[str]
) -> tuple[Stage, ...]:
    """Return the stages that return the waiting nodes to service.

    The primary comes last, after a majority, so that every majority knows that its gate may have
    opened.
    """
    name = progress.mark.primary
    if name in waiting and len(state.answering) < state.topology.majority:
        raise Refused("Too few nodes are reachable to finish the upgrade.", next=inv("status"))
    followers = tuple(_return_to_service_step(each) for each in waiting if each != name)
    return stages(followers, _return_to_service_step(name) if name in waiting else None)


def clean_up(state: ClusterState) -> Plan:
    """Plan to gather planner statistics, and to remove old containers and temporary files."""
    if state.primary is None:
        raise Refused("Cannot finish the upgrade without a primary. Try again.", next=FORWARD)
    name, nodes = state.primary.name, [state.topology.node(n.name) for n in state.answering]
    removals = (
        (n.name, Run((docker.remove(previous_container_name(n.container), force=True),)))
        for n in nodes
    )
    return Plan(
        "Finish the upgrade",
        stages(
            upgrade_verb_step(
                "Gather planner statistics", name, verbs.UpgradeAnalyze(), always_true()
            ),
            tuple(
                unchecked_step(f"Remove {each}'s old container", each, run)
                for each, run in removals
            ),
            tuple(remove_upgrade_files_step(node.name) for node in nodes if node.carries_data),
        ),
    )


def remove_upgrade_files_step(name: str) -> Step:
    return upgrade_verb_step(
        f"Remove temporary upgrade files on {name}", name, verbs.UpgradeTidy(), always_true()
    )


def plan_completion(state: ClusterState) -> Plan:
    """Plan to mark the upgrade as done; until then `status` reports `upgrade-unfinished`."""
    progress = upgrade_progress(state)
    names = (
        n
        for n in (progress.nodes_in_phase(Phase.OPEN) if progress else ())
        if state.node(n).answers
    )
    steps = (
        upgrade_verb_step(f"Mark {n} as upgraded", n, verbs.UpgradeDone(), in_phase(n, Phase.DONE))
        for n in names
    )
    return Plan("Complete the upgrade", stages(tuple(steps)))
