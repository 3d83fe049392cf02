"""Simulates an upgrade, interrupted at every point by the death of a command, verb or host."""

import contextlib
import itertools

import pytest

from pgha.messages.errors import PghaError, Refused
from pgha.protocol.report import Phase
from pgha.status.upgrade import upgrade_progress
from tests.extent import extent
from tests.unit import simulation
from tests.unit.builders import provision_of
from tests.unit.model import InvariantViolated, SimulatedCrash
from tests.unit.operations.upgrade.upgrade_model import (
    NEW,
    OLD,
    UpgradeModel,
    follow_the_advice,
    go_back,
    upgrade,
    version,
)

SHAPES = {
    "two": "WITNESS_NODE=",
    "witness": "WITNESS_NODE=node-2",
    "three": "WITNESS_NODE=\nSTANDBY_2_NODE=node-2",
    "five": "WITNESS_NODE=node-2\nSTANDBY_2_NODE=node-3\nSTANDBY_3_NODE=node-4",
}
MODES = ("operator", "verb", "node", "host")
# Only the soak interrupts the larger shapes at every point; the other runs, at every n-th.
POINT_STRIDE = extent({"two": 5, "witness": 3, "three": 7, "five": 13}, {"three": 3, "five": 5}, {})


def healthy_cluster(shape, seed=0, mutations=frozenset()):
    provision = provision_of(f"{SHAPES[shape]}\nPOSTGRES_VERSION={NEW}\nREAD_BALANCE=on")
    return UpgradeModel.healthy(provision.topology, seed, mutations), provision


def run_interrupted(model, mode, at, command):
    """Run the command, interrupting it at the point `at`; return False if it ends before that.

    A host that dies stays unreachable.
    """
    model.mode, model.cut_at, kill = "node" if mode == "host" else mode, at, model.kill

    def dies(name):
        model.kill = kill
        kill(name)
        model.nodes[name].reachable = mode != "host"

    def watched(name):
        (dies if model.cut_at is None else kill)(name)

    model.kill = watched if mode == "host" else kill
    with contextlib.suppress(SimulatedCrash, PghaError):
        command()
    reached, model.cut_at, model.kill = model.cut_at is None, None, kill
    return reached


def hosts_return(model):
    for node in model.nodes.values():
        node.reachable = True


def interrupted_upgrades(shape, mode, by_dump=False, mutations=frozenset()):
    for at in itertools.count(0, POINT_STRIDE.get(shape, 1)):
        model, provision = healthy_cluster(shape, at, mutations)
        if not run_interrupted(model, mode, at, lambda: upgrade(model, provision, by_dump=by_dump)):  # noqa: B023
            return
        yield model, provision


@pytest.mark.parametrize("by_dump", [False, True])
@pytest.mark.parametrize("shape", SHAPES)
def test_an_upgrade_ends_healthy_and_keeps_all_acknowledged_writes(shape, by_dump):
    model, provision = healthy_cluster(shape)
    before = set(model.acknowledged)
    upgrade(model, provision, by_dump=by_dump)
    assert follow_the_advice(model, provision) == []
    assert version(model) == NEW
    assert before < model.acknowledged


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize(("shape", "by_dump"), [*((s, False) for s in SHAPES), ("three", True)])
def test_after_an_interrupted_upgrade_the_advice_leads_to_one_healthy_version(shape, by_dump, mode):
    reached = set()
    for model, provision in interrupted_upgrades(shape, mode, by_dump):
        hosts_return(model)
        follow_the_advice(model, provision)
        reached.add(version(model))
    assert reached == {OLD, NEW}


@pytest.mark.parametrize("mode", ["operator", "verb"])
@pytest.mark.parametrize("shape", ["witness", "three"])
def test_an_interrupted_upgrade_is_finished_by_running_it_again(shape, mode):
    for model, provision in interrupted_upgrades(shape, mode):
        upgrade(model, provision)
        assert (follow_the_advice(model, provision), version(model)) == ([], NEW)


@pytest.mark.parametrize("shape", ["witness", "five"])
def test_the_other_nodes_keep_serving_if_a_host_dies_before_its_data_is_switched(shape):
    served = 0
    for model, _ in interrupted_upgrades(shape, "host"):
        (gone,) = (node for node in model.nodes.values() if not node.reachable)
        mark = model.of[gone.name].mark
        if mark is None or mark.phase is not Phase.STOPPED:
            continue
        assert upgrade_progress(model.whole()) is None
        if not model.writers():
            # Only the primary had stopped. The other nodes would elect one; in this model a command
            # does that.
            assert simulation.run(model, simulation.Command("failover")).ending == simulation.DONE
        assert model.writers(), simulation.describe(model)
        served += 1
    assert served > 1


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("shape", ["witness", "three", "five"])
@pytest.mark.parametrize("opened", [False, True])
def test_a_rollback_interrupted_at_any_point_keeps_the_pre_upgrade_writes(shape, mode, opened):
    def stop_at_the_gate(model, provision):
        model._verb_upgrade_open = lambda node, args: (_ for _ in ()).throw(SimulatedCrash)
        with contextlib.suppress(SimulatedCrash):
            upgrade(model, provision)
        del model._verb_upgrade_open

    for at in itertools.count(0, POINT_STRIDE.get(shape, 1) + extent(1, 0, 0)):
        model, provision = healthy_cluster(shape, at)
        before = set(model.acknowledged)
        (upgrade if opened else stop_at_the_gate)(model, provision)
        model._acknowledge = lambda node: None  # Writes from now on may be lost.
        reached = run_interrupted(model, mode, at, lambda: go_back(model, provision, agrees=opened))  # noqa: B023
        hosts_return(model)
        follow_the_advice(model, provision, agrees=opened)
        assert before <= set(model.writers()[0].log)
        if not reached:
            assert version(model) == OLD
            return


def test_a_rollback_after_the_gate_has_opened_needs_confirmation():
    model, provision = healthy_cluster("witness")
    upgrade(model, provision)
    with pytest.raises(InvariantViolated, match="loses everything written to PostgreSQL 18"):
        go_back(model, provision)


def test_a_rollback_is_refused_while_the_only_node_with_old_data_is_unreachable():
    model, provision = healthy_cluster("witness")
    upgrade(model, provision)
    model.nodes["node-1"].reachable = False
    with pytest.raises(Refused, match="no reachable node has the PostgreSQL 17 data"):
        go_back(model, provision, agrees=True)
    assert upgrade_progress(model.whole()).is_finished


def test_the_model_detects_a_rollback_to_files_that_the_new_version_has_used():
    with pytest.raises(InvariantViolated, match="on whose files the new version has run"):  # noqa: PT012
        for model, provision in interrupted_upgrades(
            "witness", "operator", False, {"nothing is spoiled"}
        ):
            follow_the_advice(model, provision)
