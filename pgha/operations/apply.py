"""`apply`: the cluster becomes what its files say, one node after the other. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial

from pgha.checks.publishing import exposed, without_address
from pgha.commands import logical, scram
from pgha.commands.limits_of_standbys import NOT_LESS
from pgha.errors import Refused
from pgha.node import paths
from pgha.operations import pooler_changes
from pgha.operations.change import Change, Cost, merged
from pgha.operations.differences import (
    LOGIN_RULES,
    PASSWORDS,
    PGPOOL,
    SETTINGS,
    agent_reads,
    differences,
    knows_others,
    node_values,
    of_all_nodes,
    of_the_data,
    server_values,
)
from pgha.operations.keeping import TITLE, Limits, keeping, told
from pgha.operations.logins import logins
from pgha.operations.plan import Plan, stages
from pgha.operations.pooler_changes import PoolerPair
from pgha.operations.primary import require_primary
from pgha.operations.renewing import (
    in_place,
    in_place_undone,
    pgpool_anew,
    reloaded,
    rewritten,
    without_networks,
)
from pgha.operations.rolling import Renewal, Turn, forget, roll
from pgha.operations.users import own_passwords
from pgha.operations.wanted import Wanted
from pgha.provision.actual import Actual
from pgha.provision.container import Provision
from pgha.settings.topology import Kind
from pgha.status.state import NOT_RUNNING, ClusterState, ContainerStatus


@dataclass(frozen=True)
class Work:
    """What differs, and the turns that change it; notes: what people should know afterwards.
    loses: as in a Plan."""

    changes: tuple[Change, ...]
    turns: tuple[Turn, ...] = ()
    notes: tuple[str, ...] = ()
    loses: str = ""


@dataclass(frozen=True)
class Pair:
    """A node as it is and as the settings want it."""

    now: Actual
    wanted: Wanted

    @property
    def stale(self) -> bool:
        """It needs another container: for its options or its image."""
        now, wanted = self.now, self.wanted
        other = now.image != now.newest or any(now.made[k] != v for k, v in wanted.made.items())
        return bool(now.made) and other

    @property
    def new_server_settings(self) -> bool:
        """Whether the file that users write says something else now."""
        return self.now.files.get(SETTINGS) != self.wanted.files[SETTINGS]

    @property
    def renewal(self) -> Renewal:
        """What has to be done to it."""
        old = self.now.files
        files = tuple(
            f
            for f in self.wanted.written
            if f.path not in PASSWORDS and old.get(f.path) != f.content.reveal()
        )
        return Renewal(files, self.stale, agent_reads(self.now, self.wanted))


def apply(state: ClusterState, provision: Provision, pairs: Mapping[str, Pair]) -> Work:
    """Plan every change of a cluster that runs, or of one that is stopped as a whole.

    Raises Refused with what cannot be changed, or not now.
    """
    _require_any(pairs)
    require_changeable(pairs, provision.settings.postgres_version)
    _require_unexposed(provision)
    whole = tuple(c for p in pairs.values() for c in of_all_nodes(p.now, p.wanted))
    _require_empty(state, [name for name, pair in pairs.items() if whole or pair.stale])
    found = {name: tuple(differences(p.now, p.wanted)) for name, p in pairs.items()}
    poolers = {name: PoolerPair(provision, p.now, p.wanted) for name, p in pairs.items()}
    if all(n.container in NOT_RUNNING for n in state.nodes):
        files = (c for pooler in poolers.values() for c in pooler.file_changes)
        every = merged((*whole, *(c for each in found.values() for c in each), *files))
        return _at_rest(provision, pairs, whole, every)
    _require_one_by_one(whole)
    _require_all(state)
    _require_level(state, provision)
    _require_image(provision, pairs)
    limits = Limits(provision.settings.wal_keep_max_mb, provision.settings.archive_max_mb)
    changes = changes_of(state, provision, pairs)
    costs = {name: max((c.cost for c in each), default=None) for name, each in found.items()}
    taken = {n: _as_taken(state, _without_pooler(p, poolers[n])) for n, p in pairs.items()}
    pooled = [name for name, pooler in poolers.items() if not pooler.replaced]
    turns = (
        *_cheap_turns(state, provision, changes, limits),
        *pooler_changes.first_turns(poolers),
        *_reload_turns(provision, taken, costs, pooled),
        *_restart_turns(state, provision, taken, costs),
        *pooler_changes.last_turns(poolers),
    )
    if len(pooled) < len(poolers) or Cost.RESTART in costs.values():
        turns = (*turns, Turn(partial(_tried, provision)))
    return Work(changes, turns, _moved(state, turns))


def changes_of(
    state: ClusterState, provision: Provision, pairs: Mapping[str, Pair]
) -> tuple[Change, ...]:
    """Return all that differs in a cluster that runs."""
    limits = Limits(provision.settings.wal_keep_max_mb, provision.settings.archive_max_mb)
    return merged(
        (
            *of_passwords(state, provision, pairs),
            *_of_limits(state, limits),
            *(c for p in pairs.values() for c in differences(p.now, p.wanted)),
            *(c for p in pairs.values() for c in PoolerPair(provision, p.now, p.wanted).changes),
        )
    )


def _without_pooler(pair: Pair, pooler: PoolerPair) -> Pair:
    """A pooler that is there gets its files in a turn of its own."""
    if not pooler.stays:
        return pair
    written = tuple(f for f in pair.wanted.written if f.path not in pooler_changes.FILES)
    return replace(pair, wanted=replace(pair.wanted, written=written))


def _as_taken(state: ClusterState, pair: Pair) -> Pair:
    """A node that is just starting counts as stopped, so its turn restarts it: its PostgreSQL can
    neither reload nor tell which settings need a restart.

    Raises Refused where the primary does not tell: a guess could cost a switchover.
    """
    now, node = pair.now, state.node(pair.now.name)
    differ = server_values(now.files) != server_values(pair.wanted.files)
    untold = node.kind is Kind.DATA and differ and not now.contexts
    if untold and node is state.primary:
        raise Refused(
            f"PostgreSQL on {node.name} does not tell which of the new settings need a restart. "
            "Nothing was changed.",
            next="inv status",
        )
    starting = untold or node.container in NOT_RUNNING
    return replace(pair, now=replace(now, runs=False)) if starting else pair


def _moved(state: ClusterState, turns: Iterable[Turn]) -> tuple[str, ...]:
    """A note where the primary leaves its home."""
    home = state.topology.home
    restarted = any(turn.primary not in ("", home) for turn in turns)
    if state.primary is None or state.primary.name != home or not restarted:
        return ()
    return (f"{home} is not the primary any more. To make it the primary again: inv failback",)


def beside(pairs: Mapping[str, Pair], version: int) -> tuple[Change, ...]:
    """What differs on these nodes, while others are to come or go. version: of PostgreSQL. Raises
    Refused as `apply`."""
    require_changeable(pairs, version)
    _require_one_by_one(tuple(c for p in pairs.values() for c in of_all_nodes(p.now, p.wanted)))
    return merged(c for p in pairs.values() for c in differences(p.now, p.wanted))


def _require_one_by_one(whole: tuple[Change, ...]) -> None:
    if whole:
        names = ", ".join(change.name for change in merged(whole))
        raise Refused(
            f"All nodes must change at once for this: {names}. Nothing was changed.",
            next="inv stop, then inv apply, then inv start",
        )


def restart(
    state: ClusterState, provision: Provision, now: Mapping[str, Actual], node: str | None
) -> Work:
    """Restart `node`, or every node in turn, as it is."""
    _require_all(state)
    names = (node,) if node else state.topology.names
    turns = roll(state, provision, now, {name: Renewal() for name in names})
    return Work((), turns, _moved(state, turns))


def _cheap_turns(
    state: ClusterState, provision: Provision, changes: tuple[Change, ...], limits: Limits
) -> Iterator[Turn]:
    """These come first: a password that a node lacks would keep it from coming back."""
    if any(c.will_be == "***" and c.name.endswith("_PASSWORD") for c in changes):
        yield Turn(own_passwords(provision.settings), hold=True)
    if keeping(state, limits):
        yield Turn(lambda s: Plan(TITLE, stages(keeping(s, limits))))


def _reload_turns(
    provision: Provision,
    pairs: Mapping[str, Pair],
    costs: Mapping[str, Cost | None],
    pooled: Collection[str],
) -> Iterator[Turn]:
    """Those of nodes that keep running. pooled: whose poolers do too."""
    runs = {name: pair.renewal for name, pair in pairs.items() if pair.now.runs}
    earlier = {name: renewal.undone(pairs[name].now) for name, renewal in runs.items()}
    # Files of which nothing but a comment differs are written all the same, or `doctor` names them.
    soft = {n: r for n, r in runs.items() if r.files and (costs[n] or Cost.RELOAD) <= Cost.RELOAD}
    if soft:
        yield Turn(
            lambda s: reloaded(provision, soft, logins(provision, s, soft, pooled)),
            undo=lambda _: reloaded(provision, {name: earlier[name] for name in soft}),
        )
    for name in (n for n in runs if costs[n] is Cost.PGPOOL):
        yield Turn(
            partial(pgpool_anew, provision, name, runs[name], tried=True),
            hold=True,
            undo=partial(pgpool_anew, provision, name, earlier[name]),
        )


def _tried(provision: Provision, state: ClusterState) -> Plan:
    names = state.topology.names
    return Plan("Log in at each way in", stages(logins(provision, state, names, names)))


def _restart_turns(
    state: ClusterState,
    provision: Provision,
    pairs: Mapping[str, Pair],
    costs: Mapping[str, Cost | None],
) -> Iterator[Turn]:
    due = {name: pair.renewal for name, pair in pairs.items()}
    runs = [name for name, pair in pairs.items() if pair.now.runs]
    hard = {n: due[n] for n, p in pairs.items() if costs[n] is Cost.RESTART or not p.now.runs}
    if hard and (relaxed := _relaxed(pairs)):
        yield Turn(lambda _: reloaded(provision, relaxed))
    left = [n for n, pair in pairs.items() if pair.now.before and n not in hard]
    if left:
        yield Turn(lambda s: _forgotten(s, left))
    # A node that is new may take over while the others restart: each Pgpool-II has to know it.
    for name in (n for n in hard if n in runs and knows_others(pairs[n].now, pairs[n].wanted)):
        pool = Renewal(tuple(f for f in hard[name].files if f.path == PGPOOL))
        yield Turn(partial(pgpool_anew, provision, name, pool), hold=True)
    primary = state.primary
    assert primary is not None
    if primary.name in hard and _lowered(pairs[primary.name]):
        earlier = hard[primary.name].undone(pairs[primary.name].now)
        undo = partial(in_place_undone, provision, primary.name, earlier)
        yield Turn(partial(in_place, provision, hard[primary.name]), hold=True, undo=undo)
        if hard[primary.name].anew:
            hard = {**hard, primary.name: Renewal(anew=True)}
        else:
            hard = {name: each for name, each in hard.items() if name != primary.name}
    if hard:
        yield from roll(state, provision, {n: p.now for n, p in pairs.items()}, hard)


def _relaxed(pairs: Mapping[str, Pair]) -> dict[str, Renewal]:
    """Return the new rules of nodes that are to require TLS no more. They need them before the
    first node restarts, which then connects without TLS."""

    def relaxes(pair: Pair) -> bool:
        now, after = (node_values(f).get("tls") for f in (pair.now.files, pair.wanted.files))
        return pair.now.runs and now == "required" != after

    return {
        name: Renewal(tuple(f for f in pair.renewal.files if f.path in LOGIN_RULES))
        for name, pair in pairs.items()
        if relaxes(pair)
    }


def _forgotten(state: ClusterState, names: Iterable[str]) -> Plan:
    """What an earlier run left when it was cut off."""
    steps = tuple(forget(state.topology.node(n), state.topology.names) for n in names)
    return Plan("Remove what an earlier run left", stages(steps))


def _lowered(pair: Pair) -> bool:
    """Whether the primary has to have its new settings first: its standbys must not have less.
    No other limit rises in the same round (`pgha.operations.rounds`)."""
    now, after = server_values(pair.now.files), server_values(pair.wanted.files)
    return any(int(after.get(n, least)) < int(now.get(n, least)) for n, least in NOT_LESS.items())


def _require_any(pairs: Mapping[str, Pair]) -> None:
    """Raise Refused if no node that the settings name was ever made."""
    if not any(pair.now.made or pair.now.files for pair in pairs.values()):
        raise Refused(
            f"None of {', '.join(pairs)} has a container or directories. Nothing was changed.",
            details=("Only `inv init` makes a new cluster.",),
            next="if the cluster exists, name its nodes in the file again; replace one at a time",
        )


def require_changeable(pairs: Mapping[str, Pair], version: int) -> None:
    """Raises Refused for what is in the data."""
    lines = dict.fromkeys(
        line for p in pairs.values() for line in of_the_data(p.now, p.wanted, version)
    )
    if lines:
        raise Refused(
            "Only a new cluster has these from its file; nothing was changed.",
            next="write into the file what the cluster has",
            details=tuple(lines),
        )


def _require_empty(state: ClusterState, names: Iterable[str]) -> None:
    """Raises Refused where a container that would be replaced has data of its own, or may have."""
    for name in names:
        node, report = state.node(name), state.node(name).report
        if report is None and node.container is ContainerStatus.STOPPED:
            raise Refused(
                f"{name} does not tell what it has: {node.silence}. Nothing was changed.",
                next="inv status",
            )
        if report is not None and report.tablespaces_outside:
            raise Refused(
                f"{name} needs another container, and the tablespace in "
                f"{report.tablespaces_outside[0]} would go with this one. Nothing was changed.",
                next=f"ALTER TABLE ALL IN TABLESPACE … SET TABLESPACE …, to one in {paths.VOLUME}",
            )


def _require_image(provision: Provision, pairs: Mapping[str, Pair]) -> None:
    """Raises Refused where a host has no image of the name that the settings give."""
    without = [name for name, pair in pairs.items() if not pair.now.newest]
    if without:
        raise Refused(
            f"{', '.join(without)}: the image {provision.image} is not there. Nothing was changed.",
            next="inv build",
        )


def _require_all(state: ClusterState) -> None:
    """Raises Refused unless there is a primary, and every other node follows it or is stopped: an
    earlier run may have left one so, and its turn starts it."""
    silent = [n for n in state.nodes if not n.answers and n.container not in NOT_RUNNING]
    if silent:
        raise Refused(
            f"{silent[0].name} does not answer: {silent[0].silence}. Nothing was changed.",
            next="inv status",
        )
    primary = require_primary(state, "Nothing was changed.")
    if state.overtaken:
        raise Refused(
            f"A failover from {primary.name} was begun. Nothing was changed.", next="inv failover"
        )
    others = [n.name for n in state.answering if n is not primary]
    astray = [name for name in others if not state.streams(name)]
    if astray:
        raise Refused(
            f"{astray[0]} does not follow {primary.name}: no other node can be spared now. "
            "Nothing was changed.",
            next="inv recovery",
        )


def _require_level(state: ClusterState, provision: Provision) -> None:
    """Raises Refused where standbys would not start: PostgreSQL does not with a logical slot and a
    lower `wal_level` (PostgreSQL 17, src/backend/replication/slot.c, RestoreSlotFromDisk)."""
    report = state.primary.report if state.primary else None
    slots = report.postgres.logical if report and report.postgres else ()
    if slots and not logical.is_logical(provision.server.text):
        raise Refused(
            f"Logical slots need wal_level = logical: {', '.join(slots)}. Nothing was changed.",
            next="DROP SUBSCRIPTION …, or SELECT pg_drop_replication_slot('…')",
        )


def _require_unexposed(provision: Provision) -> None:
    if found := (*exposed(provision.settings), *without_address(provision.topology.nodes)):
        raise Refused(" ".join((*found, "Nothing was changed.")))


def of_passwords(
    state: ClusterState, provision: Provision, pairs: Mapping[str, Pair]
) -> Iterator[Change]:
    """Roles whose password in PostgreSQL is not that of the file."""
    settings, primary = provision.settings, state.primary
    assert primary is not None
    own = (
        ("POSTGRES_PASSWORD", settings.postgres_user, settings.postgres_password),
        ("REPLICATION_PASSWORD", settings.replication_user, settings.replication_password),
    )
    known = pairs[primary.name].now.verifiers
    for variable, role, password in own:
        if role in known and not scram.fits(known[role], password.reveal()):
            yield Change(variable, "***", "***", Cost.NOTHING, (primary.name,))


def _of_limits(state: ClusterState, limits: Limits) -> Iterator[Change]:
    """How much WAL nodes keep."""
    for step in keeping(state, limits):
        has = told(state.node(step.node))
        assert has is not None
        for name, gets in vars(limits).items():
            if getattr(has, name) != gets:
                now = str(getattr(has, name))
                yield Change(name.upper(), now, str(gets), Cost.NOTHING, (step.node,))


def _at_rest(
    provision: Provision,
    pairs: Mapping[str, Pair],
    whole: tuple[Change, ...],
    changes: tuple[Change, ...],
) -> Work:
    """A stopped cluster: every node at once. `start` makes its containers again."""
    if not changes:
        return Work(())
    networks = any(c.name.endswith("_SUBNET") for c in whole)
    changes = tuple(replace(c, cost=Cost.NOTHING) for c in changes)

    def plan(state: ClusterState) -> Plan:
        steps = tuple(
            rewritten(provision, pair.now, name, pair.renewal, bool(whole))
            for name, pair in pairs.items()
        )
        return Plan(
            "Give every node its new settings",
            stages(steps, without_networks(provision) if networks else None),
        )

    return Work(changes, (Turn(plan),), ("Next: inv start",))
