"""`status` retries if nodes respond slowly, so that a busy machine is not reported as down."""

from __future__ import annotations

import io
import itertools
from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace

import pytest

from pgha.protocol.report import Door
from pgha.status.document import status_of
from pgha.tasks.commands import status
from pgha.tasks.console import Printer
from tests.unit.builders import cluster, primary, silent, standby, unknown, with_agents, witness
from tests.unit.status.test_verdict import cluster_with_unresponsive_primary

NO_RESPONSE = status_of(cluster(silent("node-0"), silent("node-1"), silent("node-2")))
HEALTHY = status_of(cluster(primary("node-0"), standby("node-1"), witness("node-2")))


class Terminal(io.StringIO):
    def isatty(self):
        return True


def run_status(observations, err, patiently=()):
    """Run `status` against a sequence of observations; return its exit code and output."""
    seen, again, out = iter(observations), iter(patiently), io.StringIO()

    def observe(patient=False):
        return next(again if patient else seen)

    settings = SimpleNamespace(ssh_connect_timeout=1.0)
    caller = SimpleNamespace(as_json=True, typed=str)
    session = SimpleNamespace(
        observed_cluster=lambda: nullcontext(SimpleNamespace(status=observe, settings=settings)),
        printer=Printer(caller, out=out, err=err),
    )
    return status._show_once(session).exit_code, out.getvalue()


@pytest.mark.parametrize("err", [Terminal(), io.StringIO()], ids=["a terminal", "a file"])
def test_status_retries_until_a_node_responds_and_says_so_on_a_terminal(err):
    code, printed = run_status([NO_RESPONSE, NO_RESPONSE, HEALTHY], err)
    assert (code, '"verdict": "healthy"' in printed) == (0, True)
    assert ("No node has responded yet" in err.getvalue()) is err.isatty()


def test_status_reports_unknown_if_no_node_ever_responds(monkeypatch):
    monkeypatch.setattr(status, "FIRST_RESPONSE_S", 0.0)
    code, printed = run_status([NO_RESPONSE], io.StringIO())
    assert (code, '"code": "unknown"' in printed) == (4, True)


def test_responsive_cluster_is_observed_only_once():
    assert run_status([HEALTHY], Terminal())[0] == 0


def with_standby(draft, *, heard, late=False):
    state = cluster(primary("node-0"), draft, witness("node-2"))
    also = " node-1" if heard else ""
    state = with_agents(
        state, node_0=f"node-2{also}", node_1="node-0 node-2", node_2=f"node-0{also}"
    )
    return status_of(state.with_nodes(replace(state.node("node-1"), late=late)))


SLOW = {
    "PostgreSQL": status_of(cluster_with_unresponsive_primary()),
    "Pgpool-II": with_standby(standby("node-1", door=Door(True, (), "timed out")), heard=True),
    "container": with_standby(silent("node-1"), heard=True),
    "host": with_standby(unknown("node-1"), heard=True, late=True),
}


@pytest.mark.parametrize("part", SLOW)
def test_a_node_that_is_only_slow_does_not_make_the_cluster_degraded(part):
    err = Terminal()
    assert run_status([SLOW[part]], err, [SLOW[part], HEALTHY])[0] == 0
    assert "Waiting for node-" in err.getvalue()


def test_primary_that_failed_a_login_check_is_down_only_if_that_persists(monkeypatch):
    stalled = status_of(cluster_with_unresponsive_primary(opened=False))
    assert run_status([stalled], Terminal(), [stalled, HEALTHY])[0] == 0
    monkeypatch.setattr(status, "BUSY_S", 0.01)
    assert run_status([stalled], Terminal(), itertools.repeat(stalled))[0] == 5


@pytest.mark.parametrize("part", SLOW)
def test_a_node_that_stays_slow_is_reported(part, monkeypatch):
    monkeypatch.setattr(status, "BUSY_S", 0.01)
    assert run_status([SLOW[part]], Terminal(), itertools.repeat(SLOW[part]))[0] == 4


@pytest.mark.parametrize(
    "seen",
    [
        with_standby(silent("node-1"), heard=False),
        with_standby(unknown("node-1"), heard=False, late=True),
        with_standby(unknown("node-1", "connection refused"), heard=True),
    ],
    ids=["frozen", "dead host", "SSH refused"],
)
def test_dead_or_unreachable_node_is_reported_without_waiting(seen):
    assert run_status([seen], Terminal())[0] == 4
