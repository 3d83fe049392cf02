"""The preconditions and postconditions of steps, as tests of a ClusterState.

Does no I/O.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace

from pgha.messages.problem_codes import Process
from pgha.protocol.report import Report, Role
from pgha.settings.topology import Kind
from pgha.status.state import NOT_RUNNING, ClusterState, ContainerStatus


@dataclass(frozen=True)
class Condition:
    """A predicate on a cluster's state, with a description.

    words: the description for messages.
    nodes: the nodes that must be observed to evaluate it.
    test: the predicate.
    hopeless: tells whether it can no longer become true, so that waiting is pointless.
    progress: returns a number that rises as the condition gets closer. The wait continues as long
        as it rises.
    """

    words: str
    nodes: tuple[str, ...]
    test: Callable[[ClusterState], bool] = field(compare=False)
    hopeless: Callable[[ClusterState], bool] = field(default=lambda _: False, compare=False)
    progress: Callable[[ClusterState], int] = field(default=lambda _: 0, compare=False)

    def holds(self, state: ClusterState) -> bool:
        return self.test(state)

    def __and__(self, other: Condition) -> Condition:
        names = tuple(dict.fromkeys(self.nodes + other.nodes))
        return Condition(
            f"{self.words} and {other.words}", names, lambda s: self.holds(s) and other.holds(s)
        )


def always_true() -> Condition:
    """Return a condition that always holds."""
    return Condition("nothing is needed", (), lambda _: True)


def container_runs(name: str) -> Condition:
    return Condition(
        f"{name}'s container is up and responding", (name,), lambda s: s.node(name).answers
    )


def report_satisfies(description: str, name: str, test: Callable[[Report], bool]) -> Condition:
    """Return the condition that the node `name` has sent a report which passes `test`."""

    def holds(state: ClusterState) -> bool:
        report = state.node(name).report
        return report is not None and test(report)

    return Condition(description, (name,), holds)


def has_data(name: str) -> Condition:
    return Condition(f"{name} has data", (name,), lambda s: s.node(name).has_data)


def receives_heartbeats(name: str, others: tuple[str, ...]) -> Condition:
    """Return the condition that `name` receives heartbeats from `others` on the backend network."""
    words = f"{name} gets heartbeats from {' and '.join(others)}"
    return report_satisfies(
        words, name, lambda r: r.agent is not None and set(others) <= set(r.agent.hears)
    )


def container_stopped(name: str) -> Condition:
    return Condition(
        f"{name}'s container is stopped", (name,), lambda s: s.node(name).container in NOT_RUNNING
    )


def has_role(name: str, *roles: Role) -> Condition:
    words = f"{name} is {' or '.join(r.value for r in roles)}"
    return Condition(words, (name,), lambda s: s.node(name).role in roles)


def is_primary(name: str, term: int) -> Condition:
    """Return the condition that `name` is the primary of `term`, on the timeline of that number."""

    def test(state: ClusterState) -> bool:
        node = state.node(name)
        return node.role is Role.PRIMARY and node.timeline == term

    return Condition(f"{name} is the primary on timeline {term}", (name,), test)


def gate_is_open(name: str, term: int) -> Condition:
    """Return the condition that `name` is the primary of `term` and has opened its gate.

    The gate opens to clients once a majority has a commit of that term.
    """

    def test(state: ClusterState) -> bool:
        postgres = state.node(name).postgres
        return is_primary(name, term).holds(state) and postgres is not None and postgres.opened

    return Condition(f"{name} is accepting connections", (name,), test)


def is_serving(name: str) -> Condition:
    """Return the condition that `name` is the primary and accepts connections."""

    def test(state: ClusterState) -> bool:
        report = state.node(name).report
        accepting = report is not None and report.postgres is not None and report.postgres.accepting
        return state.node(name).role is Role.PRIMARY and accepting

    return Condition(f"{name} is running as the primary", (name,), test)


def has_reached_term(name: str, term: int) -> Condition:
    """Return the condition that `name` has durably reached `term`, by voting or following.

    It then accepts no WAL from a primary of an earlier term (docs/safety.md, rule 1).
    """
    return report_satisfies(
        f"{name} has voted for a new primary", name, lambda r: r.assignment.term >= term
    )


def is_back_in_service(name: str, all_names: tuple[str, ...]) -> Condition:
    """Return the condition that `name` is in service again after its container was started.

    The node streams, or is the primary if the old one was lost meanwhile. Waiting ends early if its
    container has exited again.

    all_names: all nodes of the cluster. Any of them may be the primary by then, and the primary
        reports which nodes stream.
    """
    alone = len(all_names) == 1

    def test(state: ClusterState) -> bool:
        if alone:
            term = state.node(name).timeline or 0
            return (gate_is_open(name, term) & pgpool_routes_to(name, name, all_names)).holds(state)
        return state.streams(name) or (state.primary is not None and state.primary.name == name)

    return Condition(
        f"{name} is {'accepting connections' if alone else 'replicating from the primary'}",
        all_names,
        test,
        hopeless=lambda s: s.node(name).container in NOT_RUNNING,
        progress=lambda s: s.node(name).recovery_progress,
    )


def unless_postgres_fails(condition: Condition, name: str) -> Condition:
    """Return the condition, for which waiting ends once PostgreSQL has exited with an error."""

    def has_failed(state: ClusterState) -> bool:
        node = state.node(name)
        if node.report is None or node.postgres is None or node.postgres.running:
            return condition.hopeless(state)
        errors = (each for each in node.report.errors if each.process == Process.POSTGRES)
        return condition.hopeless(state) or any(not each.resolved for each in errors)

    return replace(condition, hopeless=has_failed)


def streams_after_replay(name: str, primary: str) -> Condition:
    """Return the condition that `name` streams, waiting as long as its replay makes progress.

    Replaying the WAL that the node already has may take hours.
    """
    return replace(streams_from(name, primary), progress=lambda s: s.node(name).recovery_progress)


def streams_from(name: str, primary: str) -> Condition:
    return Condition(f"{name} streams from {primary}", (name, primary), lambda s: s.streams(name))


def caught_up(name: str, other: str) -> Condition:
    """Return the condition that `name` has all the WAL that `other` has.

    A witness that has kept no WAL has no position, and there is nothing to catch up with. That is
    safe because `vote` fails on a node whose WAL cannot be read.
    """

    def test(state: ClusterState) -> bool:
        mine, theirs = state.node(name), state.node(other)
        if theirs.position is None and theirs.kind is Kind.WITNESS:
            return mine.position is not None
        if mine.position is None or theirs.position is None:
            return False
        # A later timeline outranks a higher LSN, as a term outranks an index in Raft.
        return (mine.timeline or 0, mine.position) >= (theirs.timeline or 0, theirs.position)

    return Condition(f"{name} has all the WAL of {other}", (name, other), test)


def fenced_at_known_lsn(name: str) -> Condition:
    """Return the condition that `name` is fenced and its last LSN is known."""

    def test(state: ClusterState) -> bool:
        node = state.node(name)
        return node.role is Role.FENCED and node.position is not None

    return Condition(f"{name} is demoted and its last LSN is known", (name,), test)


def pgpool_routes_to(name: str, primary: str, up: tuple[str, ...]) -> Condition:
    """Return the condition that Pgpool-II on `name` runs and routes writes to `primary`.

    up: the exact set of nodes that must be attached.
    """

    def test(report: Report) -> bool:
        door = report.door
        return bool(door and door.running and door.primary == primary and set(door.up) == set(up))

    return report_satisfies(f"Pgpool-II on {name} points to {primary}", name, test)


def pgpool_stopped(name: str) -> Condition:
    def test(state: ClusterState) -> bool:
        node = state.node(name)
        door = node.report.door if node.report else None
        return not node.running or (door is not None and not door.running)

    return Condition(f"Pgpool-II on {name} is stopped", (name,), test)


def services_stopped(name: str) -> Condition:
    """Return the condition that neither PostgreSQL nor the WAL receiver runs on `name`.

    The role `fenced` counts too: a node with a full disk cannot record that it was stopped on
    purpose, so a primary's data then appears fenced.
    """

    def test(state: ClusterState) -> bool:
        node = state.node(name)
        if not node.running:
            return node.container is not ContainerStatus.UNKNOWN
        return node.role in (Role.DOWN, Role.FENCED)

    return Condition(f"{name}'s services are stopped", (name,), test)
