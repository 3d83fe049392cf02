"""Simulates each operation on a model of the nodes, interrupted at any point and run again.

The model checks the rules throughout: one writer, no acknowledged write lost, and nothing deleted.
`bin/test --all` tries ten times as many histories, `--soak` two hundred times.
"""

from __future__ import annotations

import random
from typing import Any

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from pgha.messages.errors import Refused
from pgha.operations import startstop as startstop_module
from pgha.operations.conditions import always_true
from pgha.operations.failover import promotion
from pgha.operations.failover import switchover as failover_module
from pgha.operations.recovery import rejoin as recovery_module
from pgha.protocol.report import Role
from pgha.settings.topology import Topology
from pgha.status.state import ClusterState, NodeState
from tests.extent import ALL, extent
from tests.unit.builders import (
    four_and_a_witness,
    three_and_a_witness,
    three_data_nodes,
    two_and_a_witness,
    two_nodes,
)
from tests.unit.model import InvariantViolated, Model
from tests.unit.simulation import (
    DONE,
    FAILED,
    FAULTS,
    INTERRUPTED,
    REFUSED,
    Command,
    Result,
    clone,
    follow_the_advice,
    is_settled,
    run,
    settle,
    unmet_goal,
)

MANY = settings(
    max_examples=extent(60, 200, 12_000),
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)

CLUSTERS = {
    "two nodes and a witness": two_and_a_witness(),
    "two nodes": two_nodes(),
    "three data nodes": three_data_nodes(),
    "three data nodes and a witness": three_and_a_witness(),
    "four data nodes and a witness": four_and_a_witness(),
}
MODES = ("operator", "verb", "node")
COMMANDS = (
    Command("start"),
    Command("stop"),
    Command("failover"),
    Command("failover", force=True),
    Command("failover", "node-0"),
    Command("failover", "node-1"),
    Command("failback"),
    Command("recovery"),
    Command("recovery", "node-0"),
    Command("recovery", "node-1"),
    Command("recovery", "node-1", force=True),
    Command("recovery", "node-0", force=True),
)
# In the most common cluster node-2 is the witness, so some of these commands are refused there.
NODE_2_COMMANDS = (
    Command("failover", "node-2"),
    Command("recovery", "node-2"),
    Command("recovery", "node-2", force=True),
)
EVERY_COMMAND = (*COMMANDS, *NODE_2_COMMANDS)
Event = tuple[str, str] | tuple[Command, str, int]

events = st.one_of(
    st.tuples(st.sampled_from(sorted(FAULTS)), st.sampled_from([f"node-{i}" for i in range(5)])),
    st.tuples(st.sampled_from(EVERY_COMMAND), st.sampled_from(MODES), st.integers(0, 60)),
)
histories = st.lists(events, max_size=5)
# Sample the cluster with a witness twice as often, because it is the most common one.
clusters = st.sampled_from(("two nodes and a witness", *CLUSTERS))


def model_after(topology: Topology, seed: int, history: list[Event], *mutations: str) -> Model:
    """Return a cluster that was healthy before the events in `history` happened to it."""
    model = Model.healthy(topology, seed, frozenset(mutations))
    for event in history:
        if isinstance(event[0], str):
            if event[1] in topology.names:
                FAULTS[event[0]](model, str(event[1]))
        else:
            command, model.mode, model.cut_at = event
            run(model, command)
            model.cut_at = None
        model.tick()
    return model


def run_interrupted(model: Model, command: Command, mode: str, at: int) -> Result:
    """Run the command, interrupting it at the point `at` if it gets that far."""
    model.mode, model.cut_at = mode, at
    result = run(model, command)
    model.cut_at = None
    return result


def rerun_to_completion(model: Model, command: Command, first: Result) -> None:
    """Run the same command again after its process died, and check that it reaches its goal."""
    assert first.plan is not None
    again = run(model, command)
    if again.ending == FAILED:  # A switchover's fence timed out, so the standby is missing WAL.
        again = run(model, command)
    if (
        again.ending == REFUSED
        and command.node is None
        and not unmet_goal(model, command, first.plan)
    ):
        # The first run had finished; without a target node, the second asks for another switchover.
        return
    if again.ending != DONE or again.plan is None:
        raise InvariantViolated(f"{command} again: {again.ending} {again.message}")
    problem = unmet_goal(model, command, again.plan)
    if problem:
        raise InvariantViolated(f"{command} again: {again.plan.titles}, but {problem}")


def make_all_reachable(model: Model) -> None:
    for node in model.nodes.values():
        node.reachable = True


def forced_once_and_healthy_again(*mutations: str) -> Model:
    """Return a cluster in which node-1 was promoted by force, and node-0 is the primary again.

    All nodes have rejoined since.
    """
    model = Model.healthy(two_and_a_witness(), 0, frozenset(mutations))
    for name in ("node-0", "node-2"):
        model.kill(name)
    assert run(model, Command("failover", "node-1", force=True)).ending == DONE
    assert model.nodes["node-1"].assignment.voters == ("node-1",)
    model.start_container("node-0")
    assert run(model, Command("recovery", "node-0")).ending == DONE
    assert run(model, Command("failback")).ending == DONE
    model.start_container("node-2")
    assert run(model, Command("recovery")).ending == DONE
    return model


def test_a_once_forced_primary_has_all_voters_after_its_next_promotion() -> None:
    """With only its old voters it would acknowledge writes that no other node has: two writers."""
    model = forced_once_and_healthy_again()
    model.kill("node-0")
    assert run(model, Command("failover", "node-1")).ending == DONE
    assert model.nodes["node-1"].assignment.voters == ()
    kept = forced_once_and_healthy_again("promote keeps old voters")
    kept.kill("node-0")
    run(kept, Command("failover", "node-1"))
    assert set(kept.nodes["node-1"].assignment.voters) == {"node-0", "node-1"}


# With four voters a commit waits for two followers, so one rejoined follower is not enough.
@example(
    "three data nodes and a witness",
    0,
    [(Command("failover"), "operator", 12)],
    Command("recovery", "node-0", force=True),
)
@MANY
@given(clusters, st.integers(0, 2**16), histories, st.sampled_from(EVERY_COMMAND))
def test_a_command_reaches_its_goal_and_has_nothing_to_do_the_second_time(
    name: str, seed: int, history: list[Event], command: Command
) -> None:
    model = model_after(CLUSTERS[name], seed, history)
    if command.node not in (None, *model.nodes):
        return
    result = run(model, command)
    if result.ending == DONE and result.plan is not None:
        assert unmet_goal(model, command, result.plan) == ""
        assert result.plan.notes or is_settled(model, command)


# A node that was down during the last term may be promoted, even after the newer nodes were started
# for its election.
@example(
    "three data nodes",
    0,
    [
        ("kill", "node-0"),
        (Command("failover", "node-2"), "operator", 12),
        (Command("stop"), "operator", 14),
    ],
    Command("failover", "node-0"),
    0,
)
@MANY
@given(
    clusters, st.integers(0, 2**16), histories, st.sampled_from(EVERY_COMMAND), st.integers(0, 60)
)
def test_a_command_interrupted_at_any_point_is_finished_by_running_it_again(
    name: str, seed: int, history: list[Event], command: Command, at: int
) -> None:
    model = model_after(CLUSTERS[name], seed, history)
    whole = run(clone(model), command)
    first = run_interrupted(model, command, "operator", at)
    if whole.ending == DONE and first.ending == INTERRUPTED:
        rerun_to_completion(model, command, first)


@MANY
@given(
    clusters,
    st.integers(0, 2**16),
    histories,
    st.sampled_from(EVERY_COMMAND),
    st.sampled_from(MODES),
    st.integers(0, 60),
)
@example(
    "two nodes and a witness",
    0,
    [("remove", "node-0"), (Command("failover"), "operator", 0), ("remove", "node-1")],
    Command("start"),
    "operator",
    0,
)
def test_the_commands_that_errors_and_status_suggest_restore_a_healthy_cluster(
    name: str, seed: int, history: list[Event], command: Command, mode: str, at: int
) -> None:
    model = model_after(CLUSTERS[name], seed, history)
    run_interrupted(model, command, mode, at)
    make_all_reachable(model)
    follow_the_advice(model, command)


PRIOR_HISTORIES: dict[str, list[Event]] = {
    "healthy": [],
    "the primary was killed": [("kill", "node-0")],
    "the primary's PostgreSQL is dead": [("kill_postgres", "node-0")],
    "the primary cannot be reached": [("lose_touch", "node-0")],
    "the standby lags": [("lag", "node-1")],
    "the standby was killed": [("kill", "node-1")],
    "all were killed": [("kill", "node-0"), ("kill", "node-1"), ("kill", "node-2")],
    "the old primary is back": [
        ("kill", "node-0"),
        (Command("failover", "node-1"), "operator", 99),
        ("come_back", "node-0"),
    ],
    "stopped": [(Command("stop"), "operator", 99)],
}


@pytest.mark.parametrize("mode", MODES if ALL else MODES[:1])
@pytest.mark.parametrize("before", PRIOR_HISTORIES)
@pytest.mark.parametrize("command", COMMANDS, ids=lambda c: f"{c.name}-{c.node}-{c.force}")
def test_every_command_is_recoverable_after_every_interruption(
    command: Command, before: str, mode: str
) -> None:
    for seed in range(extent(1, 1, 12)):
        start = model_after(CLUSTERS["two nodes and a witness"], seed, PRIOR_HISTORIES[before])
        interrupt_at_every_point(start, command, mode)


FOUR_VOTER_HISTORIES: dict[str, list[Event]] = {
    **{name: PRIOR_HISTORIES[name] for name in ("healthy", "the primary was killed", "stopped")},
    "a standby was killed": [("kill", "node-2")],
    "all were killed": [("kill", f"node-{i}") for i in range(4)],
    "both followers of a moved primary were away": [
        ("kill", "node-0"),
        ("kill", "node-1"),
        (Command("failover", "node-2", force=True), "operator", 99),
        ("come_back", "node-0"),
        ("come_back", "node-1"),
    ],
}


@pytest.mark.parametrize("mode", extent(MODES[:1], MODES[:1], MODES))
@pytest.mark.parametrize("before", FOUR_VOTER_HISTORIES if ALL else ["the primary was killed"])
@pytest.mark.parametrize(
    "command",
    [*NODE_2_COMMANDS[:2], *(c for c in COMMANDS if not c.node and not c.force)],
    ids=lambda c: f"{c.name}-{c.node}-{c.force}",
)
def test_commands_are_recoverable_after_every_interruption_with_four_voters(
    command: Command, before: str, mode: str
) -> None:
    for seed in range(extent(1, 1, 12)):
        start = model_after(
            CLUSTERS["three data nodes and a witness"], seed, FOUR_VOTER_HISTORIES[before]
        )
        interrupt_at_every_point(start, command, mode)


def interrupt_at_every_point(start: Model, command: Command, mode: str) -> None:
    """Interrupt the command at every point, and check that a rerun and the advice recover."""
    whole = run(clone(start), command)
    at, first = 0, None
    while first is None or first.ending == INTERRUPTED or (mode == "node" and at < 12):
        model = clone(start)
        first = run_interrupted(model, command, mode, at)
        if mode == "operator" and first.ending == INTERRUPTED and whole.ending == DONE:
            rerun_to_completion(model, command, first)
        make_all_reachable(model)
        follow_the_advice(model, command)
        at += 1


@pytest.mark.parametrize("name", [n for n, t in CLUSTERS.items() if len(t.data_nodes) > 2])
@pytest.mark.parametrize("dead", [False, True], ids=("handed over", "promoted"))
def test_after_a_failover_every_standby_follows_the_new_primary(name: str, dead: bool) -> None:
    model = model_after(CLUSTERS[name], 0, [("kill", "node-0")] if dead else [])
    # Otherwise the standby may be missing WAL, and rightly refuse to be promoted.
    model.clean_fences = 1.0
    assert run(model, Command("failover", "node-2")).ending == DONE
    state = model.whole(rest=False)
    assert state.primary is not None
    assert state.primary.name == "node-2"
    gone = {"node-2", *(["node-0"] if dead else [])}
    assert all(state.streams(n) for n in state.topology.names if n not in gone)


@pytest.mark.parametrize("name", [n for n, t in CLUSTERS.items() if len(t.data_nodes) > 2])
def test_recovery_rejoins_all_standbys_that_a_forced_promotion_excluded(
    name: str,
) -> None:
    """Two nodes were down during the forced promotion; one command makes both follow."""
    model = model_after(
        CLUSTERS[name], 0, [("lag", "node-1"), ("kill", "node-0"), ("kill", "node-1")]
    )
    assert run(model, Command("failover", "node-2", force=True)).ending == DONE
    for away in ("node-0", "node-1"):
        FAULTS["come_back"](model, away)
    assert run(model, Command("recovery")).ending == DONE
    state = model.whole(rest=False)
    assert all(state.streams(n) for n in state.topology.names if n != "node-2")
    assert model.nodes["node-2"] in model.writers()


def test_two_partitions_that_each_promoted_a_primary_converge_afterwards() -> None:
    """The witness elected node-1; node-0 never learned of that, and was then promoted by force."""
    model = model_after(
        CLUSTERS["two nodes and a witness"],
        0,
        [("lose_touch", "node-0"), (Command("failover"), "operator", 99)],
    )
    FAULTS["lose_touch"](model, "node-1")
    FAULTS["lose_touch"](model, "node-2")
    model.nodes["node-0"].reachable = True
    model.kill_postgres("node-0")
    assert run(model, Command("failover", force=True)).ending == DONE
    make_all_reachable(model)
    follow_the_advice(model)
    settle(model)
    assert len({node.log for node in model.nodes.values()}) == 1


def any_former_primary(state: ClusterState) -> NodeState:
    for node in state.readable:
        if node.has_data and node.report and node.report.assignment.role is Role.PRIMARY:
            return node
    raise Refused("nobody")


Patches = tuple[tuple[Any, str, Any], ...]

# Most rules are enforced twice, by the plan and by the verb, so a mutation must break both.
MUTATIONS: dict[str, tuple[tuple[str, ...], Patches]] = {
    "promotion without a majority": ((), ((promotion, "data_loss_warning", lambda *_: ""),)),
    "fetch and promote that check nothing": (
        ("fetch brings nothing", "promote ignores the LSN"),
        ((promotion, "caught_up", lambda *_: always_true()),),
    ),
    "fence that stops nothing, and nobody looks": (
        ("fence stops nothing",),
        (
            (failover_module, "has_role", lambda *_: always_true()),
            (failover_module, "fenced_at_known_lsn", lambda *_: always_true()),
        ),
    ),
    "vote that goes on receiving": (("vote goes on receiving",), ()),
    "follow that never checks for divergence": (
        ("follow checks nothing",),
        (
            (recovery_module, "can_follow", lambda *_: True),
            (failover_module, "can_follow", lambda *_: True),
        ),
    ),
    "confirm that waits for nobody": (("confirm waits for nobody",), ()),
    "promote that leaves the gate open": (("promote leaves the gate open",), ()),
    "serve that leaves the gate open": (("serve leaves the gate open",), ()),
    "serve whoever was a primary once": (
        ("serve ignores terms",),
        ((startstop_module, "last_primary", any_former_primary),),
    ),
}


# The seeds at which the search for rare violations begins; without them it takes seconds longer.
FIRST_SEEDS = {"serve whoever was a primary once": 3370}
# With quorum commit the vote alone keeps the old primary from acknowledging anything.
CLUSTER_FOR_MUTATION = {"fence that stops nothing, and nobody looks": "two nodes"}


@pytest.mark.parametrize("mutation", MUTATIONS)
def test_the_simulation_detects_each_injected_rule_violation(
    mutation: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A simulation that misses broken verbs and plans would prove nothing about correct ones."""
    verbs, patches = MUTATIONS[mutation]
    for module, name, instead in patches:
        monkeypatch.setattr(module, name, instead)
    found = find_violation(
        verbs,
        CLUSTER_FOR_MUTATION.get(mutation, "two nodes and a witness"),
        FIRST_SEEDS.get(mutation, 0),
    )
    assert found.startswith("rule"), f"{mutation}: {found or 'nothing was found'}"


def find_violation(mutations: tuple[str, ...], name: str, first: int) -> str:
    """Return the first rule violation in some thousand random histories, or "".

    first: the seed at which a violation was found last time.
    """
    for seed in (*range(first, first + 50), *range(6000)):
        chance = random.Random(seed)
        history: list[Event] = []
        for _ in range(chance.randrange(1, 6)):
            if chance.random() < 0.6:
                history.append((chance.choice(sorted(FAULTS)), f"node-{chance.randrange(3)}"))
            else:
                history.append(
                    (chance.choice(COMMANDS), chance.choice(MODES), chance.randrange(45))
                )
        try:
            model = model_after(CLUSTERS[name], seed, history, *mutations)
            run(model, chance.choice(COMMANDS))
            make_all_reachable(model)
            run(model, Command("recovery"))
        except InvariantViolated as error:
            if str(error).startswith("rule"):
                return f"{error}"
    return ""
