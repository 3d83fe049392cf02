"""`failover`, typed again after an interruption, does not undo what the nodes have finished."""

import pytest

from pgha.cluster.procedures.maintenance.failover import failover
from pgha.operations.failover.under_way import REMEMBERED_S, BegunFailover, promoted_by
from tests.unit import simulation
from tests.unit.builders import cluster, primary, provision, standby, witness
from tests.unit.operations.maintenance.maintenance_model import Operator


@pytest.fixture
def operator(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    made = Operator(provision(), seed=1)
    made.model.route_pgpools()
    return made


def types_failover(operator, *, dry_run=False):
    return failover(operator, None, force=False, dry_run=dry_run, confirm=None)


def interrupt_at_the_end(operator, monkeypatch):
    """Let the primary move, as the nodes would see to, but keep the command from ending."""
    execute = operator.changing._execute_plan

    def interrupted(*arguments):
        execute(*arguments)
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(operator.changing, "_execute_plan", interrupted)
        with pytest.raises(KeyboardInterrupt):
            types_failover(operator)
    simulation.settle(operator.model)


def test_the_repetition_keeps_the_new_primary_and_a_further_command_moves_it(operator, monkeypatch):
    interrupt_at_the_end(operator, monkeypatch)
    assert types_failover(operator, dry_run=True).plan.stages == ()
    repeated = types_failover(operator)
    assert (repeated.state.primary.name, repeated.done) == ("node-1", ())
    assert "run inv failover again" in repeated.plan.notes[0]
    assert types_failover(operator).state.primary.name == "node-0"


def test_two_complete_commands_move_the_primary_twice(operator):
    assert types_failover(operator).state.primary.name == "node-1"
    simulation.settle(operator.model)
    assert types_failover(operator).state.primary.name == "node-0"


@pytest.mark.parametrize(
    ("begun", "now", "promoted"),
    [
        (BegunFailover("node-1", 5, 0.0), 60.0, "node-1"),
        (BegunFailover("node-1", 4, 0.0), 60.0, "node-1"),
        (BegunFailover("node-1", 2, 0.0), 60.0, None),
        (BegunFailover("node-0", 5, 0.0), 60.0, None),
        (BegunFailover("node-1", 5, 0.0), REMEMBERED_S, None),
    ],
)
def test_a_record_counts_only_for_its_own_recent_promotion(begun, now, promoted):
    state = cluster(standby("node-0"), primary("node-1", timeline=5), witness("node-2"))
    assert promoted_by(begun, state, now) == promoted
