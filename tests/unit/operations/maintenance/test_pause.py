from dataclasses import replace
from datetime import timedelta

import pytest

from pgha.messages.errors import Refused, Usage
from pgha.operations.maintenance.pause import normalize_reason, parse_pause_duration, pause, resume
from pgha.protocol.report import Pause
from pgha.status.document import status_of
from pgha.status.fault_tolerance import describe_fault_tolerance
from tests.unit.builders import cluster, primary, silent, standby, unknown, witness

ACTIVE_PAUSE = Pause(1798000000.0, "ann@desk", "new switch")
HEALTHY = (primary("node-0"), standby("node-1"), witness("node-2"))


def pausable_cluster(*drafts, paused=()):
    state = cluster(*drafts)
    reports = {
        n.name: replace(
            n.report, knows_maintenance=True, pause=ACTIVE_PAUSE if n.name in paused else None
        )
        for n in state.answering
    }
    return state.with_nodes(*(replace(n, report=reports[n.name]) for n in state.answering))


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("2h", 7200),
        ("1h30m", 5400),
        ("90 Minutes", 5400),
        ("7d", 604800),
        (timedelta(hours=1), 3600),
    ],
)
def test_a_pause_duration_with_a_unit_is_parsed(text, seconds):
    assert parse_pause_duration(text) == seconds


@pytest.mark.parametrize("text", ["2", "", "-1h", "2 moons", "5s", "8d", "2h ago"])
def test_an_invalid_or_out_of_range_pause_duration_is_a_usage_error(text):
    with pytest.raises(Usage, match="--for"):
        parse_pause_duration(text)


def test_a_pause_reason_must_be_one_printable_line():
    assert normalize_reason(" new\n switch ") == "new switch"
    with pytest.raises(Usage):
        normalize_reason("\x1b[2J")


def test_pause_reaches_every_responding_node_and_is_verified():
    state = pausable_cluster(primary("node-0"), unknown("node-1"), witness("node-2"))
    plan = pause(state, 7200, "ann@desk", "new switch")
    assert plan.title == "Pause automatic failover for 2:00:00"
    assert [step.node for step in plan.steps] == ["node-0", "node-2"]
    assert not any(step.ensures.holds(state) for step in plan.steps)
    after = pausable_cluster(*HEALTHY, paused=("node-0", "node-2"))
    assert all(step.ensures.holds(after) for step in plan.steps)


def test_a_pause_is_refused_if_the_unreachable_nodes_are_a_majority():
    with pytest.raises(Refused, match="node-1 and node-2 are unreachable"):
        pause(
            pausable_cluster(primary("node-0"), unknown("node-1"), unknown("node-2")), 60, "ann", ""
        )


def test_a_pause_is_refused_with_an_old_image_and_suggests_a_rebuild():
    with pytest.raises(Refused, match="too old") as refusal:
        pause(cluster(*HEALTHY), 60, "ann", "")
    assert refusal.value.next == "inv build, then inv apply"


def test_resume_unpauses_the_paused_nodes_and_notes_the_unreachable_ones():
    plan = resume(
        pausable_cluster(
            primary("node-0"), unknown("node-1"), witness("node-2"), paused=("node-2",)
        )
    )
    assert plan.titles == ("Resume automatic failover on node-2",)
    assert "node-1 is not responding, so failover may still" in plan.notes[0]
    assert resume(pausable_cluster(*HEALTHY)).stages == ()


def test_status_reports_a_pause_and_stays_healthy():
    state = pausable_cluster(*HEALTHY, paused=("node-0", "node-1", "node-2"))
    seen = status_of(state).as_dict()
    assert (seen["verdict"], seen["needs_a_person"]) == ("healthy", False)
    assert seen["failures_tolerated"] == 0
    assert [(p["message"], p["remedy"]) for p in seen["problems"]] == [
        (
            "Automatic failover is paused until 2026-12-23 04:26:40 UTC. Paused by ann@desk "
            "(reason: new switch).",
            "inv resume",
        )
    ]
    assert (
        describe_fault_tolerance(state)
        == "If node-0 is lost, writes stop until you run a manual failover."
    )


def test_status_names_a_node_that_missed_resume():
    (problem,) = status_of(pausable_cluster(*HEALTHY, paused=("node-2",))).problems
    assert "is paused on node-2 until" in problem.message


def test_a_node_that_only_timed_out_is_resumed_too():
    state = pausable_cluster(
        primary("node-0"), silent("node-1"), witness("node-2"), paused=("node-2",)
    )
    plan = resume(state)
    assert [(step.node, step.may_fail) for step in plan.steps] == [
        ("node-2", False),
        ("node-1", True),
    ]
    assert plan.notes == ()
