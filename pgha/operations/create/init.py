"""Plans `init`, which creates a new cluster.

Does no I/O.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from dataclasses import replace

from pgha.checks.networks import network_obstacles
from pgha.checks.preflight import (
    belongs_to_cluster,
    foreign_directory_obstacles,
    format_aside_directories,
    has_database,
    init_obstacles,
    is_init_interrupted,
    may_have_served,
    non_empty_volumes,
    removes_an_obstacle,
    was_init_forced,
)
from pgha.checks.site import Site
from pgha.commands import docker
from pgha.commands.base import Command, Secret
from pgha.limits import INITDB_S
from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.operations.conditions import container_runs, has_data
from pgha.operations.last_primary import last_primary
from pgha.operations.membership import require_not_following_source
from pgha.operations.networks import network_notes, network_stages
from pgha.operations.plan import (
    Plan,
    Run,
    Stage,
    Step,
    stages,
    step_on_running_node,
    unchecked_step,
    verb,
)
from pgha.operations.poolers import run_pooler, start_pooler_steps
from pgha.operations.restore.staging import Origin, stage_restore_step, swap_data_step
from pgha.operations.steps import (
    confirm,
    create_and_start_container,
    create_container,
    first_copy,
    follow,
    mark_initialized,
    route_pgpool,
    serve,
    start_container,
)
from pgha.protocol import verbs
from pgha.provision.container import Provision
from pgha.provision.files import prepare_node
from pgha.provision.keys import ClusterSecrets
from pgha.settings.topology import Node, Topology
from pgha.status.state import NOT_RUNNING, ClusterState, ContainerStatus, NodeState

# A cluster's first term: PostgreSQL's first timeline.
FIRST_TERM = 1
START_OVER_NOTE = (
    "The data of the interrupted init is kept. To start over: inv stop, then inv init -f"
)


def init(
    state: ClusterState,
    site: Site,
    provision: Provision,
    cluster_secrets: ClusterSecrets,
    *,
    force: bool = False,
    source: Origin | None = None,
    past_xid: int = 0,
) -> Plan:
    """Plan a new cluster on the given hosts.

    If an earlier `init` was interrupted (with `force`: an earlier forced one) and its primary may
    have served clients, plan only the remaining steps, because clients may have written to it.

    source: the backup to restore the data from; None for an empty cluster.
    force: move the volumes' contents aside, and recreate stopped containers.

    Raises Refused with all obstacles.
    """
    _require_no_foreign_directories(site, provision.topology)
    begun = tuple(
        n
        for n in provision.topology.nodes
        if is_init_interrupted(site, n) and (was_init_forced(site, n) or not force)
    )
    served = _interrupted_init_primary(state, site, begun, force)
    if served is not None:
        plan = _plan_remaining_init(state, served, site, provision)
        return replace(plan, notes=(START_OVER_NOTE,)) if force else plan
    if not force:
        require_not_following_source(state)
    nodes, topology = (
        plan_empty_nodes(state, site, provision, cluster_secrets, force=force),
        provision.topology,
    )
    primary = topology.node(topology.home)
    name = primary.name
    # Restore quietly even if all hosts are lost: this may be a drill beside the running cluster.
    replay = stage_restore_step(provision, name, source, quiet=True) if source else None
    made = swap_data_step(provision, name, source, container_runs(name)) if source else None
    what = f"Restore {source.words}, as the new cluster" if source else "Create the cluster"
    return Plan(
        f"{what} {topology.cluster}: {', '.join(topology.names)}",
        stages(
            *nodes.stages,
            replay,
            (
                made or _initdb_step(primary, cluster_secrets, past_xid),
                *add_pgpool_roles_steps(provision),
            ),
            *startup_stages(state, provision, source.term if source else FIRST_TERM),
        ),
        notes=(*(source.notes if source else ()), *nodes.notes),
    )


def startup_stages(
    state: ClusterState, provision: Provision, term: int, *, copies: bool = True
) -> tuple[Stage, ...]:
    """Return the stages from a first node with data to a healthy cluster.

    copies: the other nodes have no data yet, and need a copy.
    """
    topology = provision.topology
    primary, others = topology.node(topology.home), topology.others(topology.home)
    up = state.to_attach(primary.name, topology.names)
    return stages(
        serve(primary.name, term),
        tuple(first_copy(n.name, primary.name, term) for n in others if n.carries_data and copies),
        tuple(follow(n.name, primary.name, term) for n in others),
        confirm(primary.name, term),
        tuple(route_pgpool(n.name, primary.name, up) for n in topology.nodes),
        # Recreate the poolers: one that is older than its node's directories cannot see the new
        # ones.
        tuple(replace(run_pooler(provision, n), may_fail=True) for n in topology.nodes if n.pooler),
        *_completion_stages(others, primary.name),
    )


def plan_empty_nodes(
    state: ClusterState,
    site: Site,
    provision: Provision,
    cluster_secrets: ClusterSecrets,
    *,
    force: bool,
) -> Plan:
    """Plan the networks, files and running containers of nodes without data.

    Raises Refused with all obstacles.
    """
    found = init_obstacles(state, site, provision, force=force)
    if found and not force:
        _require_no_cluster(state, site, found)
    if found:
        raise _obstacles_error(found, bool(init_obstacles(state, site, provision, force=True)))
    topology = provision.topology
    moved = {n.name: non_empty_volumes(site, n) for n in topology.nodes}
    return Plan(
        f"Create the nodes {', '.join(topology.names)}",
        stages(
            *network_stages(site, provision),
            tuple(
                _prepare_node_step(site, provision, cluster_secrets, n, bool(moved[n.name]), force)
                for n in topology.nodes
            ),
            tuple(
                create_and_start_container(
                    provision, n, tuple(o.name for o in topology.others(n.name))
                )
                for n in topology.nodes
            ),
        ),
        notes=(
            *network_notes(site, provision),
            *_even_voter_notes(topology),
            *_shared_memory_notes(site, provision),
            *(
                f"{name}'s old files were moved to "
                f"{format_aside_directories(paths, cluster_secrets.stamp)}."
                for name, paths in moved.items()
                if paths
            ),
        ),
    )


def _shared_memory_notes(site: Site, provision: Provision) -> Iterator[str]:
    """Yield a note for each host whose memory this cluster shares with other clusters."""
    if provision.settings.memory_mb:
        return
    for host in site.hosts:
        beside = host.count_other_clusters(provision.topology.cluster)
        if beside:
            others = f"{beside} other cluster{'s' if beside > 1 else ''}"
            yield (
                f"{host.name} also hosts {others}, so PostgreSQL and Pgpool-II are sized for "
                f"1/{beside + 1} of the host's memory. Set MEMORY_MB to override this."
            )


def _even_voter_notes(topology: Topology) -> Iterator[str]:
    """Yield a note if there is an even number of voters, other than two.

    Four nodes survive the loss of only one, as three do.
    """
    count, majority = len(topology.nodes), topology.majority
    if count > 2 and count % 2 == 0:
        yield (
            f"A cluster of {count} nodes survives no more failures than a cluster of {count - 1}, "
            f"because it needs {majority} nodes for a quorum."
        )


def _interrupted_init_primary(
    state: ClusterState, site: Site, begun: tuple[Node, ...], force: bool
) -> NodeState | None:
    """Return the primary of an interrupted `init`, or None if no client can have written to it.

    That primary need not be running: its `serve` may be in progress, or it may have died since.

    Raises Refused if clients may have written to these nodes and none of them is certainly the last
    primary.
    """
    names = tuple(n.name for n in begun)
    if state.primary is not None and names and (state.primary.name in names or not force):
        if state.overtaken:
            raise Refused(
                "Cannot resume init until an interrupted failover is finished.",
                next=inv("failover"),
                unchanged=True,
            )
        return state.primary
    served = tuple(n.name for n in begun if may_have_served(state, site, n))
    if state.primary is not None or not served:
        return None
    silent = [name for name in served if state.node(name).report is None]
    if silent:
        raise Refused(
            f"Cannot resume the interrupted init: {silent[0]} is not responding, and may hold "
            "data that clients have written since.",
            next=inv("status"),
            unchanged=True,
        )
    try:
        last = last_primary(state)
    except Refused as error:
        error.details = (*error.details, "An init was interrupted. To start over: inv init -f")
        raise
    if last.name not in names:
        raise Refused(
            f"Cannot resume the interrupted init: {last.name} has since run as the primary and "
            "may hold client data.",
            next=inv("start"),
            unchanged=True,
        )
    return last


def _plan_remaining_init(
    state: ClusterState, primary: NodeState, site: Site, provision: Provision
) -> Plan:
    """Plan the remaining steps of an interrupted `init` whose primary may have served clients.

    No data is recreated, because clients may have written to it.
    """
    topology, term = provision.topology, primary.timeline or FIRST_TERM
    joining = [n for n in topology.others(primary.name) if not state.streams(n.name)]
    lacking = [n for n in joining if n.carries_data and not has_database(site, n)]
    missing = [n for n in state.nodes if n.container is ContainerStatus.MISSING]
    blocked = network_obstacles(site, provision) if missing else ()
    if blocked:
        raise _obstacles_error(blocked, True)
    stopped = [n for n in state.nodes if n.container in NOT_RUNNING]
    up = state.to_attach(primary.name, topology.names)
    steering = tuple(route_pgpool(n.name, primary.name, up) for n in topology.nodes)
    return Plan(
        f"Finish the interrupted init of the cluster {topology.cluster}",
        stages(
            *(network_stages(site, provision) if missing else ()),
            tuple(
                create_container(provision, topology.node(n.name), instead=n.half_made)
                for n in missing
            ),
            tuple(start_container(topology, n.name) for n in stopped),
            # An earlier `serve` may have died before it created the slots that the followers need.
            serve(primary.name, term) if joining or state.primary is None else None,
            tuple(first_copy(n.name, primary.name, term) for n in lacking),
            tuple(follow(n.name, primary.name, term) for n in joining),
            confirm(primary.name, term),
            tuple(step for step in steering if not step.ensures.holds(state)),
            start_pooler_steps(state, provision, topology.names),
            *_completion_stages(
                (n for n in topology.nodes if is_init_interrupted(site, n)), primary.name
            ),
        ),
    )


def _require_no_foreign_directories(site: Site, topology: Topology) -> None:
    """Raise Refused if a directory belongs to another cluster, even one with an unfinished init."""
    ours = topology.cluster
    found = [
        line for n in topology.nodes for line in foreign_directory_obstacles(site.of(n), n, ours)
    ]
    if found:
        raise _obstacles_error(tuple(found), True)


def _require_no_cluster(state: ClusterState, site: Site, found: tuple[str, ...]) -> None:
    """Raise Refused if this cluster already exists.

    `init` may have been typed by mistake, so the suggested command is a harmless one.

    found: all obstacles.
    """
    topology = state.topology
    made = [
        n
        for n in topology.nodes
        if belongs_to_cluster(site, n, topology.cluster) and not is_init_interrupted(site, n)
    ]
    runs = any(state.node(n.name).container not in NOT_RUNNING for n in made)
    # After an interrupted `init -f`, part of the old cluster has already been moved aside.
    replaced = any(was_init_forced(site, n) for n in topology.nodes)
    if runs or (any(has_database(site, n) for n in made) and not replaced):
        raise Refused(
            f"The cluster {topology.cluster} already exists.",
            next=inv("status") if runs else inv("start"),
            details=(
                *found,
                "To start over, stop the cluster and rerun with -f. The existing data will be "
                "moved aside.",
            ),
            unchanged=True,
        )


def _obstacles_error(found: tuple[str, ...], still_with_force: bool) -> Refused:
    """Return the error that lists the obstacles in `found`.

    still_with_force: an obstacle would remain even with -f.
    """
    named = (each for each in (inv("build"), inv("stop")) if removes_an_obstacle(each, found))
    remedy = next(named, "" if still_with_force else inv("init", f=True))
    count = "this problem" if len(found) == 1 else f"these {len(found)} problems"
    return Refused(
        f"Cannot create the cluster because of {count}.", next=remedy, details=found, unchanged=True
    )


def _prepare_node_step(
    site: Site,
    provision: Provision,
    cluster_secrets: ClusterSecrets,
    node: Node,
    aside: bool,
    force: bool,
) -> Step:
    """Return the step that creates a node's directories, keys and configuration.

    It runs as root in a helper container, and also sets the owners.
    """
    facts = site.of(node)
    stamp = cluster_secrets.stamp if aside else None
    memory = {h.name: h.memory_for(provision.topology.cluster) for h in site.hosts}
    call = prepare_node(provision, cluster_secrets, node, memory, stamp, forced=force)
    commands: list[Command] = []
    if node.container in dict(facts.containers):
        # The container can be removed safely: all state is in the volumes.
        commands.append(docker.remove(node.container, force=is_init_interrupted(site, node)))
    commands.append(provision.helper(node, call.words, call.stdin))
    title = f"Prepare {node.name}'s directories and files"
    return unchecked_step(
        f"{title}, moving old files aside" if aside else title, node.name, Run(tuple(commands))
    )


def _initdb_step(primary: Node, cluster_secrets: ClusterSecrets, past_xid: int) -> Step:
    return step_on_running_node(
        f"Run initdb on {primary.name}",
        primary.name,
        verb(
            verbs.Initdb(cluster_secrets.superuser, cluster_secrets.replication, past_xid=past_xid),
            INITDB_S,
        ),
        has_data(primary.name),
    )


def add_pgpool_roles_steps(provision: Provision) -> Iterator[Step]:
    """Yield the steps that add the superuser and the replication role to each Pgpool-II.

    Their passwords are encrypted on the node. One step adds both roles, so that every node has them
    in the same order: an agent replaces a file that differs from the primary's.
    """
    settings = provision.settings
    roles = {
        settings.postgres_user: settings.postgres_password.reveal(),
        settings.replication_user: settings.replication_password.reveal(),
    }
    for node in provision.topology.nodes:
        yield step_on_running_node(
            f"Add roles {' and '.join(roles)} to Pgpool-II on {node.name}",
            node.name,
            verb(verbs.DoorUsersSet(Secret(json.dumps(roles)))),
        )


def _completion_stages(others: Iterable[Node], primary: str) -> tuple[Stage, ...]:
    """Return the stages that mark the nodes as initialized, the primary last.

    As long as the primary has its marker, the cluster's `init` counts as unfinished.
    """
    return stages(
        tuple(mark_initialized(n.name) for n in others if n.name != primary),
        mark_initialized(primary),
    )
