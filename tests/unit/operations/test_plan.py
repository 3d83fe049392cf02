"""Plans and steps as values: their time limits, arguments and command lines."""

from __future__ import annotations

import pytest

from pgha.commands.base import Command, Secret
from pgha.messages.errors import Failed
from pgha.operations.conditions import Condition, always_true, has_role
from pgha.operations.plan import Plan, PositionOf, Run, Step, Verb, stages, verb, verb_at
from pgha.protocol import verbs
from pgha.protocol.report import Role
from tests.unit.builders import LSN, cluster, idle_witness, primary, standby, unknown, witness

STATE = cluster(primary("node-0"), standby("node-1", lsn=LSN - 16), witness("node-2"))


def step(title: str, holds: bool = False) -> Step:
    ensures = Condition("it is so", (), lambda _: holds)
    return Step(title, "node-0", always_true(), verb(verbs.Probe()), ensures)


def test_a_docker_command_without_a_timeout_gets_the_configured_one() -> None:
    commands = (Command(("docker", "a")), Command(("docker", "b")))
    free = Step("Make", "node-0", always_true(), Run(commands), always_true())
    bound = Step("Stop", "node-0", always_true(), Run(commands, 9.0), always_true())
    plan = Plan("Both", stages(free, bound, step("Ask"))).within(20)
    first, second, third = (each.action for each in plan.steps)
    assert isinstance(first, Run)
    assert isinstance(second, Run)
    assert (first.command_s, first.timeout_s) == (20, 40)
    assert (second.command_s, second.timeout_s) == (9, 18)
    assert third.timeout_s == 60


def test_an_lsn_argument_resolves_to_the_highest_lsn_of_its_nodes() -> None:
    assert PositionOf(("node-1", "node-0")).resolve(STATE) == f"0/{LSN:X}"


def test_an_lsn_argument_ignores_a_witness_without_wal() -> None:
    state = cluster(unknown("node-0"), standby("node-1"), idle_witness("node-2", lsn=None))
    assert PositionOf(("node-1", "node-2")).resolve(state) == f"0/{LSN:X}"


def test_a_dry_run_shows_a_placeholder_for_an_lsn_argument() -> None:
    action = verb_at(verbs.Promote(2), PositionOf(("node-0",)), 60)
    assert action.command().words == (
        "pgha-node",
        "promote",
        "term=2",
        "lsn=<the last LSN of node-0>",
    )


def test_an_unknown_lsn_fails_instead_of_sending_the_placeholder() -> None:
    state = cluster(unknown("node-0"), standby("node-1"), witness("node-2"))
    with pytest.raises(Failed, match="Cannot read the last LSN of node-0"):
        verb_at(verbs.Promote(2), PositionOf(("node-0",)), 60).command(state)


def test_an_empty_verb_argument_is_omitted() -> None:
    assert verb(verbs.Promote(2, voters=())).args == (("term", 2),)


def test_secrets_travel_on_standard_input_only() -> None:
    command = Verb("initdb", (), {"superuser": Secret("geheim")}).command()
    assert command.words == ("pgha-node", "initdb")
    assert "geheim" not in repr(command)
    assert isinstance(command.stdin, Secret)
    assert command.stdin.reveal() == '{"superuser": "geheim"}'


def test_empty_stages_are_left_out() -> None:
    one, other = step("one"), step("other")
    assert stages(None, (), one, (one, other)) == ((one,), (one, other))


def test_combined_conditions_join_their_nodes_and_descriptions() -> None:
    both = has_role("node-0", Role.PRIMARY) & has_role("node-1", Role.STANDBY)
    assert both.nodes == ("node-0", "node-1")
    assert both.words == "node-0 is primary and node-1 is standby"
    assert both.holds(STATE)
