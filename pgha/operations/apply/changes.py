"""Plans `apply`, which changes one node at a time to match the settings.

Does no I/O.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial

from pgha.commands import scram
from pgha.commands.base import Secret
from pgha.commands.standby_limits import STANDBY_MINIMUM_SETTINGS
from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.operations import own_passwords
from pgha.operations.apply import pooler_changes
from pgha.operations.apply.differences import (
    LOGIN_RULES,
    PGPOOL,
    cluster_wide_changes,
    differences,
    node_values,
    pgpool_gains_a_node,
    server_values,
)
from pgha.operations.apply.logins import login_test_steps
from pgha.operations.apply.pair import NodeDiff
from pgha.operations.apply.pooler_changes import PoolerDiff
from pgha.operations.apply.refusals import (
    require_changeable,
    require_directories_moved,
    require_existing_cluster,
    require_image,
    require_no_cluster_wide_change,
    require_no_data_in_containers,
    require_replicating_cluster,
    require_safe_publishing,
    require_wal_level_for_slots,
)
from pgha.operations.apply.reload import (
    plan_pgpool_restart,
    plan_primary_restart,
    plan_primary_restart_rollback,
    plan_reload,
    remove_networks_stages,
    update_stopped_node_step,
)
from pgha.operations.apply.rolling import (
    NodeUpdate,
    Phase,
    remove_old_container_step,
    rolling_restart_phases,
)
from pgha.operations.change import Change, Cost, merge_changes
from pgha.operations.effects import Effect, Impact
from pgha.operations.plan import Plan, stages
from pgha.operations.primary import require_primary
from pgha.operations.steps import route_pgpool
from pgha.operations.users import cluster_passwords
from pgha.operations.wal_retention import TITLE, RetentionLimits, reported_limits, retention_steps
from pgha.protocol import paths
from pgha.provision.actual import ActualNode
from pgha.provision.container import Provision
from pgha.provision.files import File
from pgha.provision.server_limits import shared_memory_warning
from pgha.settings.topology import Kind
from pgha.status.state import NOT_RUNNING, ClusterState


@dataclass(frozen=True)
class ChangeSet:
    """The differences between a cluster and its settings, and the phases that apply them.

    changes: the differences.
    turns: the phases, each of which is planned just before it runs.
    notes: messages to print afterwards.
    loses: what may be lost, as in a Plan.
    impact: the impact of the phases that can only be planned later.
    effects: those that are known beforehand, as in a Plan.
    """

    changes: tuple[Change, ...]
    turns: tuple[Phase, ...] = ()
    notes: tuple[str, ...] = ()
    loses: str = ""
    impact: Impact | None = None
    effects: tuple[Effect, ...] = ()


def apply(state: ClusterState, provision: Provision, pairs: Mapping[str, NodeDiff]) -> ChangeSet:
    """Plan all changes for a cluster that is either running or completely stopped.

    Raises Refused if a setting cannot be changed, or not in the cluster's current state.
    """
    require_existing_cluster(pairs)
    require_directories_moved(pairs)
    require_changeable(pairs, provision.settings.postgres_version)
    require_safe_publishing(provision)
    nodes, primary = [p.now for p in pairs.values()], state.primary.name if state.primary else ""
    passwords = own_passwords.differing(provision.settings, nodes, primary)
    own_passwords.require_none_replaced(
        provision.settings, passwords, own_passwords.latest_record(nodes)
    )
    cluster_wide = tuple(c for p in pairs.values() for c in cluster_wide_changes(p.now, p.wanted))
    require_no_data_in_containers(
        state, [name for name, pair in pairs.items() if cluster_wide or pair.stale]
    )
    found = {name: tuple(differences(p.now, p.wanted)) for name, p in pairs.items()}
    poolers = {name: PoolerDiff(provision, p.now, p.wanted) for name, p in pairs.items()}
    if all(n.container in NOT_RUNNING for n in state.nodes):
        files = (c for pooler in poolers.values() for c in pooler.file_changes)
        every = merge_changes(
            (*cluster_wide, *(c for each in found.values() for c in each), *files)
        )
        return _plan_for_stopped_cluster(provision, pairs, cluster_wide, every)
    require_no_cluster_wide_change(cluster_wide)
    require_replicating_cluster(state)
    require_wal_level_for_slots(state, provision)
    require_image(provision, pairs)
    limits = RetentionLimits(provision.settings.wal_keep_max_mb, provision.settings.archive_max_mb)
    changes = all_changes(state, provision, pairs)
    costs = {name: max((c.cost for c in each), default=None) for name, each in found.items()}
    taken = {
        n: _treat_starting_as_stopped(state, _without_pooler_files(p, poolers[n]))
        for n, p in pairs.items()
    }
    pooled = [name for name, pooler in poolers.items() if not pooler.replaced]
    turns = (
        *_password_and_limit_phases(state, provision, changes, limits, nodes),
        *_stopped_pgpool_phases(state, [n for n, cost in costs.items() if cost is not Cost.PGPOOL]),
        *pooler_changes.phases_before_nodes(poolers),
        *_read_balance_phases(state, provision, taken),
        *_reload_phases(provision, taken, costs, pooled),
        *_restart_phases(state, provision, taken, costs),
        *pooler_changes.phases_after_nodes(poolers),
    )
    if len(pooled) < len(poolers) or Cost.RESTART in costs.values():
        turns = (*turns, Phase(partial(_plan_login_test, provision)))
    notes = (*_failback_note(state, turns), *_shared_memory_note(provision, pairs))
    return ChangeSet(changes, turns, notes, impact=_client_impact(state, turns))


def _shared_memory_note(provision: Provision, pairs: Mapping[str, NodeDiff]) -> tuple[str, ...]:
    for pair in (pairs[n.name] for n in provision.topology.data_nodes if n.name in pairs):
        server = replace(provision.server, values=server_values(pair.wanted.files))
        shm_mb, memory = provision.settings.shm_size_mb, pair.now.memory_bytes
        if warning := shared_memory_warning(server, shm_mb, memory):
            return (warning,)
    return ()


def all_changes(
    state: ClusterState, provision: Provision, pairs: Mapping[str, NodeDiff]
) -> tuple[Change, ...]:
    """Return all differences between a running cluster and its settings."""
    limits = RetentionLimits(provision.settings.wal_keep_max_mb, provision.settings.archive_max_mb)
    return merge_changes(
        (
            *password_changes(state, provision, pairs),
            *_retention_changes(state, limits),
            *(c for p in pairs.values() for c in differences(p.now, p.wanted)),
            *(c for p in pairs.values() for c in PoolerDiff(provision, p.now, p.wanted).changes),
        )
    )


def _without_pooler_files(pair: NodeDiff, pooler: PoolerDiff) -> NodeDiff:
    """Return the pair without the files of an existing pooler, which are updated separately."""
    if not pooler.is_kept:
        return pair
    written = tuple(f for f in pair.wanted.written if f.path not in pooler_changes.FILES)
    return replace(pair, wanted=replace(pair.wanted, written=written))


def _treat_starting_as_stopped(state: ClusterState, pair: NodeDiff) -> NodeDiff:
    """Return the pair with a node that is just starting marked as stopped.

    Such a node is then restarted, because its PostgreSQL can neither reload nor report which
    settings need a restart.

    Raises Refused if the primary does not report that: a guess could cost a switchover.
    """
    now, node = pair.now, state.node(pair.now.name)
    differ = server_values(now.files) != server_values(pair.wanted.files)
    unreported = node.kind is Kind.DATA and differ and not now.contexts
    if unreported and node is state.primary:
        raise Refused(
            f"PostgreSQL on {node.name} did not report which new settings need a restart.",
            next=inv("status"),
            unchanged=True,
        )
    starting = unreported or node.container in NOT_RUNNING
    return replace(pair, now=replace(now, runs=False)) if starting else pair


def _client_impact(state: ClusterState, turns: Iterable[Phase]) -> Impact | None:
    primary = state.primary
    moves = primary and any(turn.primary not in ("", primary.name) for turn in turns)
    return Impact.SWITCHOVER if moves else None


def _failback_note(state: ClusterState, turns: Iterable[Phase]) -> tuple[str, ...]:
    """Return a note if the restarts move the primary away from MASTER_NODE."""
    home = state.topology.home
    restarted = any(turn.primary not in ("", home) for turn in turns)
    if state.primary is None or state.primary.name != home or not restarted:
        return ()
    return (f"This moves the primary away from {home}. To switch back: inv failback",)


def changes_on_remaining_nodes(pairs: Mapping[str, NodeDiff], version: int) -> tuple[Change, ...]:
    """Return the setting changes on the given nodes while other nodes are added or removed.

    version: the major version of PostgreSQL.

    Raises Refused as `apply` does.
    """
    require_changeable(pairs, version)
    require_no_cluster_wide_change(
        tuple(c for p in pairs.values() for c in cluster_wide_changes(p.now, p.wanted))
    )
    return merge_changes(c for p in pairs.values() for c in differences(p.now, p.wanted))


def restart(
    state: ClusterState, provision: Provision, now: Mapping[str, ActualNode], node: str | None
) -> ChangeSet:
    """Plan the restart of `node`, or of all nodes one at a time, without changes."""
    require_replicating_cluster(state)
    names = (node,) if node else state.topology.names
    turns = rolling_restart_phases(state, provision, now, {name: NodeUpdate() for name in names})
    return ChangeSet((), turns, _failback_note(state, turns), impact=_client_impact(state, turns))


def _password_and_limit_phases(
    state: ClusterState,
    provision: Provision,
    changes: tuple[Change, ...],
    limits: RetentionLimits,
    nodes: Collection[ActualNode],
) -> Iterator[Phase]:
    """Yield the phases that change passwords and WAL retention limits.

    They run first, because a node without the right password could not rejoin after a restart.
    """
    changed, every = {c.name for c in changes}, own_passwords.VARIABLES
    if variables := [each for each in every if each in changed]:
        due = every if own_passwords.is_interrupted(nodes) else variables
        yield Phase(cluster_passwords(provision.settings, due), hold=True)
    if retention_steps(state, limits):
        yield Phase(lambda s: Plan(TITLE, stages(retention_steps(s, limits))))


def _stopped_pgpool_phases(state: ClusterState, names: Collection[str]) -> Iterator[Phase]:
    """Yield a phase that starts each Pgpool-II which an interrupted `apply` left stopped.

    names: the nodes whose Pgpool-II files are already up to date.
    """
    reports = ((n.name, n.report) for n in state.answering if n.name in names)
    stopped = [name for name, report in reports if report and not report.assignment.doors]

    def plan(now: ClusterState) -> Plan:
        primary = require_primary(now, "No further changes were made.").name
        steps = tuple(route_pgpool(name, primary, now.attached) for name in stopped)
        return Plan("Start Pgpool-II", stages(steps))

    if stopped:
        yield Phase(plan, hold=True)


def _read_balance_phases(
    state: ClusterState, provision: Provision, pairs: Mapping[str, NodeDiff]
) -> Iterator[Phase]:
    """Yield a phase that passes READ_BALANCE to the agents before any other node change.

    Without it a standby rejects Pgpool-II, and with it the primary's agent attaches standbys. So
    the primary is the last node to turn it on, and the first to turn it off.
    """
    wanted, due = provision.settings.read_balance, {}
    for node in sorted(state.nodes, key=lambda n: (n is state.primary) == wanted):
        now = pairs[node.name].now
        values = node_values(now.files)
        if now.runs and node.kind is Kind.DATA and values.get("read_balance", wanted) != wanted:
            text = json.dumps({**values, "read_balance": wanted}, indent=2) + "\n"
            due[node.name] = NodeUpdate((File(str(paths.NODE), Secret(text)),), agent=True)
    if due:
        yield Phase(lambda _: plan_reload(provision, due))


def _reload_phases(
    provision: Provision,
    pairs: Mapping[str, NodeDiff],
    costs: Mapping[str, Cost | None],
    pooled: Collection[str],
) -> Iterator[Phase]:
    """Yield the phases for nodes that get their new settings without a node restart.

    pooled: the nodes whose poolers keep running too.
    """
    runs = {name: pair.renewal for name, pair in pairs.items() if pair.now.runs}
    earlier = {name: renewal.undone(pairs[name].now) for name, renewal in runs.items()}
    # Write files even if only a comment differs; otherwise `doctor` would report them.
    soft = {n: r for n, r in runs.items() if r.files and (costs[n] or Cost.RELOAD) <= Cost.RELOAD}
    if soft:
        yield Phase(
            lambda s: plan_reload(provision, soft, login_test_steps(provision, s, soft, pooled)),
            undo=lambda _: plan_reload(provision, {name: earlier[name] for name in soft}),
        )
    for name in (n for n in runs if costs[n] is Cost.PGPOOL):
        yield Phase(
            partial(plan_pgpool_restart, provision, name, runs[name], test_login=True),
            hold=True,
            undo=partial(plan_pgpool_restart, provision, name, earlier[name]),
        )


def _plan_login_test(provision: Provision, state: ClusterState) -> Plan:
    names = state.topology.names
    return Plan("Test logins", stages(login_test_steps(provision, state, names, names)))


def _restart_phases(
    state: ClusterState,
    provision: Provision,
    pairs: Mapping[str, NodeDiff],
    costs: Mapping[str, Cost | None],
) -> Iterator[Phase]:
    hard = {n: p.renewal for n, p in pairs.items() if costs[n] is Cost.RESTART or not p.now.runs}
    if hard and (relaxed := _relaxed_tls_rules(pairs)):
        yield Phase(lambda _: plan_reload(provision, relaxed))
    left = [n for n, pair in pairs.items() if pair.now.before and n not in hard]
    if left:
        yield Phase(lambda s: _plan_old_container_removal(s, left))
    # A new node may become the primary while the others restart, so each Pgpool-II must list it.
    unaware = (n for n, p in pairs.items() if p.now.runs and pgpool_gains_a_node(p.now, p.wanted))
    for name in (n for n in unaware if n in hard):
        pool = NodeUpdate(tuple(f for f in hard[name].files if f.path == PGPOOL))
        yield Phase(partial(plan_pgpool_restart, provision, name, pool), hold=True)
    primary = state.primary
    assert primary is not None
    if primary.name in hard and _lowers_a_limit(pairs[primary.name]):
        earlier = hard[primary.name].undone(pairs[primary.name].now)
        undo = partial(plan_primary_restart_rollback, provision, primary.name, earlier)
        yield Phase(
            partial(plan_primary_restart, provision, hard[primary.name]), hold=True, undo=undo
        )
        if hard.pop(primary.name).anew:
            hard[primary.name] = NodeUpdate(anew=True)
    if hard:
        yield from rolling_restart_phases(
            state, provision, {n: p.now for n, p in pairs.items()}, hard
        )


def _relaxed_tls_rules(pairs: Mapping[str, NodeDiff]) -> dict[str, NodeUpdate]:
    """Return the new login rules of the nodes that will stop requiring TLS.

    These nodes need the rules before the first node restarts, which then connects without TLS.
    """

    def relaxes(pair: NodeDiff) -> bool:
        now, after = (node_values(f).get("tls") for f in (pair.now.files, pair.wanted.files))
        return pair.now.runs and now == "required" != after

    return {
        name: NodeUpdate(tuple(f for f in pair.renewal.files if f.path in LOGIN_RULES))
        for name, pair in pairs.items()
        if relaxes(pair)
    }


def _plan_old_container_removal(state: ClusterState, names: Iterable[str]) -> Plan:
    """Plan the removal of the old containers that an interrupted `apply` left behind."""
    steps = tuple(
        remove_old_container_step(state.topology.node(n), state.topology.names) for n in names
    )
    return Plan("Remove old containers left by an interrupted command", stages(steps))


def _lowers_a_limit(pair: NodeDiff) -> bool:
    """Tell whether a limit such as max_connections decreases, so the primary must go first.

    A standby's limits must not be lower than the primary's. No other limit increases in the same
    round (`pgha.operations.apply.rounds`).
    """
    # A promoted standby still runs with the former primary's limits, whatever its files say.
    now = {**server_values(pair.now.files), **pair.now.in_effect}
    after = server_values(pair.wanted.files)
    return any(
        int(after.get(n, least)) < int(now.get(n, least))
        for n, least in STANDBY_MINIMUM_SETTINGS.items()
    )


def password_changes(
    state: ClusterState, provision: Provision, pairs: Mapping[str, NodeDiff]
) -> Iterator[Change]:
    """Yield a change for each role whose password in PostgreSQL differs from the env file."""
    settings, primary = provision.settings, state.primary
    assert primary is not None
    own = (
        ("POSTGRES_PASSWORD", settings.postgres_user, settings.postgres_password),
        ("REPLICATION_PASSWORD", settings.replication_user, settings.replication_password),
    )
    known = pairs[primary.name].now.verifiers
    for variable, role, password in own:
        if role in known and not scram.matches_verifier(known[role], password.reveal()):
            yield Change(variable, "***", "***", Cost.NOTHING, (primary.name,))


def _retention_changes(state: ClusterState, limits: RetentionLimits) -> Iterator[Change]:
    """Yield the changes to the limits on how much WAL the nodes retain."""
    for step in retention_steps(state, limits):
        has = reported_limits(state.node(step.node))
        assert has is not None
        for name, gets in vars(limits).items():
            if getattr(has, name) != gets:
                now = str(getattr(has, name))
                yield Change(name.upper(), now, str(gets), Cost.NOTHING, (step.node,))


def _plan_for_stopped_cluster(
    provision: Provision,
    pairs: Mapping[str, NodeDiff],
    cluster_wide: tuple[Change, ...],
    changes: tuple[Change, ...],
) -> ChangeSet:
    """Plan the changes for a stopped cluster, on all nodes at once.

    `start` recreates the containers afterwards.
    """
    if not changes:
        return ChangeSet(())
    networks = any(c.name.endswith("_SUBNET") for c in cluster_wide)
    changes = tuple(replace(c, cost=Cost.NOTHING) for c in changes)

    def plan(state: ClusterState) -> Plan:
        steps = tuple(
            update_stopped_node_step(provision, pair.now, name, pair.renewal, bool(cluster_wide))
            for name, pair in pairs.items()
        )
        return Plan(
            "Update the settings on all nodes",
            stages(steps, *(remove_networks_stages(provision) if networks else ())),
        )

    return ChangeSet(changes, (Phase(plan),), ("Next: inv start",))


Work = ChangeSet  # Its name in earlier releases.
