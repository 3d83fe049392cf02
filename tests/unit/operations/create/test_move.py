"""The end of a move: what needs a confirmation, what is refused, and what a second run does."""

from contextlib import nullcontext
from dataclasses import replace

import pytest

from pgha.commands.base import Secret
from pgha.commands.source import parse_source
from pgha.messages.errors import Refused
from pgha.node.postgres.move import take_over
from pgha.operations.create.move import plan_abandoning, plan_preparation
from pgha.protocol.move import Move, MovedDatabase, Phase
from tests.unit.builders import cluster, primary, standby, witness

STATE = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
URI = "postgresql://app@old/shop"
MOVE = Move(URI, databases=(MovedDatabase("shop", copied=True, closable=True),))


def test_a_take_over_of_some_schemas_needs_a_confirmation():
    assert not plan_preparation(STATE, MOVE, Secret(URI), ()).loses
    partial = replace(MOVE, schemas=("kept",))
    assert "closed as a whole" in plan_preparation(STATE, partial, Secret(URI), ()).loses


@pytest.mark.parametrize("phase", [Phase.OPENED, Phase.DONE])
def test_a_move_cannot_be_abandoned_after_its_take_over(phase):
    with pytest.raises(Refused, match="already taken over"):
        plan_abandoning(STATE, replace(MOVE, phase=phase), Secret(URI))


@pytest.mark.parametrize("verb", [take_over.rehearse, take_over.prepare, take_over.switch])
def test_a_verb_succeeds_if_that_of_an_interrupted_command_has_taken_over(verb, monkeypatch):
    opened = replace(MOVE, phase=Phase.OPENED)
    monkeypatch.setattr(take_over, "locked", lambda *_: nullcontext())
    for reader in ("read", "read_settled"):
        monkeypatch.setattr(take_over.record, reader, lambda _: opened)
    assert "already taken over" in verb(None, parse_source(URI))
