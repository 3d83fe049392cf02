"""An interrupted `apply` may have stopped a Pgpool-II whose files no longer differ."""

from dataclasses import replace

from tests.unit.node.monitor.views import with_report
from tests.unit.operations.apply.test_changes import HEALTHY, plan_apply


def test_a_second_run_starts_the_pgpool_that_the_first_left_stopped():
    assignment = replace(HEALTHY.node("node-1").report.assignment, doors=False)
    state = with_report(HEALTHY, "node-1", assignment=assignment)
    (plan,) = (phase.operation(state) for phase in plan_apply(state=state).turns)
    assert (plan.title, [step.node for step in plan.steps]) == ("Start Pgpool-II", ["node-1"])
