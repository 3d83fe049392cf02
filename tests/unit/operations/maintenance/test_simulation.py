"""Simulates `drain`, `drain --end` and `reboot`, interrupted at every point.

At each point, either the command, a verb or a node dies.
"""

import contextlib
import itertools
from dataclasses import replace

import pytest

from pgha.cluster.procedures.maintenance import reboot
from pgha.messages.errors import PghaError
from pgha.status.state import ContainerStatus
from tests.extent import extent
from tests.unit.builders import provision_of
from tests.unit.model import SimulatedCrash
from tests.unit.operations.maintenance.maintenance_model import Operator

SHAPES = {
    "two": "WITNESS_NODE=",
    "witness": "",
    "three": "WITNESS_NODE=\nSTANDBY_2_NODE=node-2",
    "five": "STANDBY_2_NODE=node-3\nSTANDBY_3_NODE=node-4",
}
# Only the soak interrupts the larger shapes at every point; the other runs, at every n-th.
POINT_STRIDE = extent(
    {"two": 5, "witness": 3, "three": 13, "five": 61}, {"three": 5, "five": 17}, {}
)
DRAINS = ("inv drain node-0", "inv drain node-1")
ENDS = tuple(f"{line} --end" for line in DRAINS)

pytestmark = pytest.mark.parametrize("shape", SHAPES)


@pytest.fixture(autouse=True)
def hosts_have_systemd(monkeypatch):
    monkeypatch.setattr(reboot, "inspect_units", lambda *_: ())


def interrupted_runs(shape, mode, line):
    provision = provision_of(f"{SHAPES[shape]}\nREAD_BALANCE=on")
    for at in itertools.count(0, POINT_STRIDE.get(shape, 1)):
        operator = Operator(provision, at)
        if line in ENDS:
            operator.types(line.removesuffix(" --end"))
        operator.model.mode, operator.model.cut_at = mode, at
        with contextlib.suppress(SimulatedCrash, PghaError):
            operator.types(line)
        if not operator.model.cut():
            assert at
            return
        yield operator


def assert_no_drains_listed(model):
    """Assert that no node still lists a drain or a reboot.

    A node with an outdated list would mistake a failure for a drain once the others are down.
    """
    assert not any(each.nodes or each.reboots for each in model.lists.values()), model.lists


@pytest.mark.parametrize("line", DRAINS)
def test_an_interrupted_drain_is_finished_by_running_it_again(shape, line):
    for operator in interrupted_runs(shape, "operator", line):
        operator.types(line)
        node = operator.model.nodes[line.split()[-1]]
        assert [(each.code, each.node) for each in operator.problems()] == [("drained", node.name)]
        assert (node.runs, node.door) == (False, None)
        assert operator.model.writers()


@pytest.mark.parametrize("line", ENDS)
def test_an_interrupted_drain_end_is_finished_by_running_it_again(shape, line):
    for operator in interrupted_runs(shape, "operator", line):
        operator.types(line)
        assert not operator.problems()
        assert_no_drains_listed(operator.model)


def test_an_interrupted_reboot_resumes_and_reboots_no_host_twice(shape):
    for operator in interrupted_runs(shape, "operator", "inv reboot"):
        model = operator.model
        # After the command's very last write, running it again would start another rolling reboot.
        if not model.reboots or any(each.reboots for each in model.lists.values()):
            operator.types("inv reboot")
        assert model.reboots == dict.fromkeys(model.nodes, 1)
        assert not operator.problems()
        assert_no_drains_listed(model)


@pytest.mark.parametrize("mode", ["operator", "verb", "node"])
@pytest.mark.parametrize("line", [*DRAINS, *ENDS, "inv reboot"])
def test_the_suggested_commands_restore_a_healthy_cluster_after_any_interruption(shape, mode, line):
    for operator in interrupted_runs(shape, mode, line):
        operator.follows_the_advice()
        assert set(operator.model.reboots.values()) <= {1}
        assert_no_drains_listed(operator.model)


def test_a_reboot_waits_for_a_host_whose_docker_times_out_again_after_the_boot(shape):
    operator, slow = Operator(provision_of(SHAPES[shape]), 0), []
    change = operator.changing.change

    def with_one_timeout(command, plan, **options):
        def planned(state):
            if operator.model.reboots and not slow:
                slow.extend(operator.model.reboots)
                unknown = {"container": ContainerStatus.UNKNOWN, "report": None}
                state = state.with_nodes(replace(state.node(slow[0]), **unknown))
            return plan(state)

        return change(command, planned, **options)

    operator.changing.change = with_one_timeout
    operator.types("inv reboot")
    assert slow
    assert operator.model.reboots == dict.fromkeys(operator.model.nodes, 1)
