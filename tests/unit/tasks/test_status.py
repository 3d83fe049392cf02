"""`status` where no node answers: a busy machine is not a dead cluster."""

from __future__ import annotations

import io
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from pgha.node.report import Door
from pgha.status.document import status_of
from pgha.tasks.commands import status
from pgha.tasks.console import Printer
from tests.unit.builders import cluster, primary, silent, standby, witness

BLIND = status_of(cluster(silent("node-0"), silent("node-1"), silent("node-2")))
SEEN = status_of(cluster(primary("node-0"), standby("node-1"), witness("node-2")))


class Terminal(io.StringIO):
    def isatty(self):
        return True


def look(looks, err, patiently=None):
    """Run `status` against these looks; its exit code and what it printed."""
    seen, out = iter(looks), io.StringIO()

    def observe(patient=False):
        return patiently if patient else next(seen)

    caller = SimpleNamespace(as_json=True, typed=str)
    session = SimpleNamespace(
        observed_cluster=lambda: nullcontext(SimpleNamespace(status=observe)),
        printer=Printer(caller, out=out, err=err),
    )
    return status._once(session).exit_code, out.getvalue()


@pytest.mark.parametrize("err", [Terminal(), io.StringIO()], ids=["a terminal", "a file"])
def test_it_looks_on_until_a_node_answers_and_says_so_at_a_terminal(err):
    code, printed = look([BLIND, BLIND, SEEN], err)
    assert (code, '"verdict": "healthy"' in printed) == (0, True)
    assert ("No node has answered yet" in err.getvalue()) is err.isatty()


def test_where_nobody_answers_in_the_end_it_does_not_know(monkeypatch):
    monkeypatch.setattr(status, "BLIND_S", 0.0)
    code, printed = look([BLIND], io.StringIO())
    assert (code, '"code": "unknown"' in printed) == (4, True)


def test_a_cluster_that_answers_is_looked_at_once():
    assert look([SEEN], Terminal())[0] == 0


def test_a_pgpool_that_is_late_gets_a_second_look_before_a_repair_is_advised():
    slow = standby("node-1", door=Door(True, (), "pcp_node_info did not end within 0.6 s"))
    late = status_of(cluster(primary("node-0"), slow, witness("node-2")))
    assert [look([late], Terminal(), then)[0] for then in (SEEN, late)] == [0, 4]
