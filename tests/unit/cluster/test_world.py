"""The nodes are not observed at the same instant."""

import pytest

from pgha.cluster.world import RealWorld
from pgha.messages.errors import Refused
from pgha.operations.recovery.rejoin import recovery
from pgha.status.verdict import assess_cluster
from tests.unit.builders import LSN, cluster, down, primary, provision, witness


def with_primary_at(lsn):
    """The standby does not stream, and its WAL ends at LSN."""
    return cluster(primary("node-0", lsn=lsn), down("node-1", follows=False), witness("node-2"))


def observe_whole(monkeypatch, *states):
    """Return the observed state and the nodes that were asked; each observation sees the next."""
    later, asked = iter(states), []

    def observe(reach, nodes, topology, names, timeout_s):
        asked.append(names)
        return tuple(n for n in next(later).nodes if names is None or n.name in names)

    monkeypatch.setattr("pgha.cluster.world.observe", observe)
    return RealWorld(None, provision(states[0].topology)).whole(), asked


def test_a_primary_that_wrote_while_its_standby_was_probed_is_not_called_reverted(monkeypatch):
    state, asked = observe_whole(monkeypatch, with_primary_at(LSN - 8), with_primary_at(LSN + 8))
    assert "set-back" not in [problem.code for problem in assess_cluster(state)[1]]
    assert recovery(state).stages
    assert asked == [None, ("node-0",)]


def test_a_primary_that_is_still_behind_afterwards_is_reverted(monkeypatch):
    state, _ = observe_whole(monkeypatch, with_primary_at(LSN - 16), with_primary_at(LSN - 8))
    with pytest.raises(Refused, match="reverted to an earlier state"):
        recovery(state)


def test_a_primary_that_is_not_behind_is_probed_once(monkeypatch):
    assert observe_whole(monkeypatch, with_primary_at(LSN))[1] == [None]
