"""What `upgrade` does after Ctrl-C, after a run that was killed, and without a confirmation."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from pgha.cluster.changing import ChangeRunner
from pgha.cluster.procedures.maintenance import upgrade as procedure
from pgha.messages.errors import Failed, Refused
from pgha.operations import policies
from pgha.operations.execute import Listener, Outcome
from pgha.operations.plan import Plan
from pgha.status.upgrade import BACK, upgrade_progress
from tests.unit.operations.upgrade.test_simulation import interrupted_upgrades

FLAGS = {"by_dump": False, "rehearses": False, "trust_owners": False, "dry_run": False}


@pytest.fixture
def context(monkeypatch):
    """A cluster whose upgrade was interrupted before its gate opened; `done` records the parts."""
    model, provision = next(
        (model, provision)
        for model, provision in interrupted_upgrades("witness", "operator")
        if (progress := upgrade_progress(model.whole())) and progress.must_roll_back
    )
    state = model.whole()
    access = SimpleNamespace(
        provision=provision,
        settings=provision.settings,
        whole=lambda **_: state,
        ensure_docker_access=lambda: None,
        reconnect=lambda: None,
    )
    made = SimpleNamespace(
        access=access,
        settings=provision.settings,
        listener=Listener(),
        provision_with_addresses=lambda: provision,
        done=[],
    )

    def part(name):
        def run(*_, **__):
            made.done.append(name)
            return Outcome(Plan(name), (), state, 0.0)

        return run

    made.part = part
    monkeypatch.setattr(procedure, "_roll_back", part("roll back"))
    return made


def test_ctrl_c_before_clients_are_admitted_rolls_the_upgrade_back(context):
    def interrupt():
        raise KeyboardInterrupt

    context.changing = SimpleNamespace(locked_for_all=nullcontext, settled=interrupt)
    with pytest.raises(Failed, match="Rolled back to PostgreSQL 17") as failure:
        procedure._start_upgrade(context, **FLAGS, confirm=None)
    assert (context.done, failure.value.details[0]) == (["roll back"], "Interrupted.")


def test_rerunning_a_killed_upgrade_rolls_back_and_then_upgrades(context, monkeypatch):
    monkeypatch.setattr(procedure, "_start_upgrade", context.part("upgrade"))
    procedure.upgrade(context, **FLAGS, confirm=None)
    assert context.done == ["roll back", "upgrade"]


def test_start_is_refused_during_an_unfinished_upgrade(context):
    with pytest.raises(Refused) as refusal:
        ChangeRunner(context.access, None, "ann")._observe_and_plan(
            policies.START, lambda _: Plan("Start"), True
        )
    assert refusal.value.next == BACK


@pytest.mark.parametrize("confirm", [None, lambda _: False])
def test_an_upgrade_that_is_not_confirmed_ends_after_its_rehearsal(context, monkeypatch, confirm):
    monkeypatch.setattr(procedure, "rehearse", context.part("rehearse"))
    monkeypatch.setattr(procedure, "clean_up_rehearsal", lambda *_, **__: nullcontext())
    state = context.access.whole()
    mark = upgrade_progress(state).mark
    with pytest.raises(Refused, match="You did not confirm the upgrade"):
        procedure._rehearse_confirm_and_back_up(context, state, mark, (), False, confirm)
    assert context.done == ["rehearse"]
