"""Commands refuse foreign or hanging directories before their first step."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from pgha.cluster.changing import ChangeRunner
from pgha.messages.errors import Refused
from pgha.operations import policies
from pgha.operations.startstop import start
from pgha.protocol.report import Role
from tests.unit.builders import cluster, provision_of, stopped

STOPPED = cluster(
    stopped("node-0", Role.PRIMARY), stopped("node-1"), stopped("node-2", Role.WITNESS)
)
PROVISION = provision_of("BACKUP_REPO=/backups")


def runner_for(state, directory_status=0):
    """directory_status: the exit status of the check of the backup directory."""

    class Host:
        name = "local"

        def run(self, *_, **__):
            return SimpleNamespace(status=directory_status)

    reach = SimpleNamespace(host=lambda _: Host())
    access = SimpleNamespace(whole=lambda **_: state, settings=PROVISION.settings, reach=reach)
    runner = ChangeRunner(access, None, "ann")
    runner.settled = lambda: state
    return runner


def plan_start(runner):
    return runner._observe_and_plan(policies.START, lambda state: start(state, PROVISION), True)


def plan_apply(runner):
    return runner._plan_turns(policies.APPLY, lambda _: pytest.fail("it was planned"), True, None)


@pytest.mark.parametrize("plan", [plan_start, plan_apply])
def test_a_command_refuses_another_clusters_directories(plan):
    node = STOPPED.node("node-1")
    state = STOPPED.with_nodes(replace(node, report=replace(node.report, cluster="prod")))
    with pytest.raises(Refused, match="belong to the cluster prod"):
        plan(runner_for(state))


def test_start_refuses_a_backup_directory_that_hangs_but_not_one_that_is_missing():
    with pytest.raises(Refused, match="/backups hangs"):
        plan_start(runner_for(STOPPED, directory_status=137))
    _, plan = plan_start(runner_for(STOPPED, directory_status=3))
    assert plan.stages
