"""Tests for the outcome that a command returns after its last step."""

from dataclasses import replace
from types import SimpleNamespace

from pgha.cluster.changing import ChangeRunner
from pgha.operations.failover.switchover import failover
from pgha.operations.policies import FAILOVER
from tests.unit.builders import provision_of
from tests.unit.model import Model


class BusyPrimary(Model):
    """A cluster whose new primary responds only when it is probed with the longer timeout."""

    clean_fences = 1.0

    def whole(self, *, rest=False, patient=False):
        state = super().whole(rest=rest)
        late = replace(state.node("node-1"), report=None, late=True)
        return state if patient else state.with_nodes(late)


def test_outcome_includes_the_new_primary_even_if_it_responds_slowly():
    world = BusyPrimary.healthy(provision_of("").topology)
    access = SimpleNamespace(world=world, reach=SimpleNamespace(hosts=tuple))
    state = world.whole(patient=True)
    plan = failover(state, "node-1")
    outcome = ChangeRunner(access, None, "ann")._execute_plan(FAILOVER, plan, state)
    assert outcome.state.primary.name == "node-1"
