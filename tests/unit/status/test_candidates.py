"""PREFER and NEVER_PRIMARY in the env file, in `failover` and in `status`."""

from dataclasses import replace

import pytest

from pgha.messages.errors import Refused, Usage
from pgha.operations.failover.switchover import failover
from pgha.provision.fingerprint import fingerprint
from pgha.settings.load import parse
from pgha.settings.topology import topology
from pgha.status.document import status_of
from tests.unit.builders import LSN, cluster, primary, standby, unknown, witness

NODES = "STANDBY_2_NODE=node-2\nSTANDBY_3_NODE=node-3\nWITNESS_NODE=node-4\n"


def settings(lines):
    return parse(f"{NODES}{lines}\n", source="t", environ={})


def five_node_cluster(lines, *overrides):
    """Return a five-node cluster in which node-3 has the most WAL."""
    behind = (standby(f"node-{i}", lsn=LSN - 8) for i in (1, 2))
    usual = (primary("node-0"), *behind, standby("node-3"), witness("node-4"))
    drafts = {draft.name: draft for draft in (*usual, *overrides)}
    return cluster(*drafts.values(), of=topology(settings(lines)))


def promoted_node(plan):
    return next(step.node for step in plan.steps if step.title.startswith("Promote"))


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ("PREFER=node-9", "expected data nodes"),
        ("PREFER=node-4", "expected data nodes"),
        ("NEVER_PRIMARY=node-1,node-1", "no duplicates"),
        ("PREFER=node-1\nNEVER_PRIMARY=node-1", "cannot be in both lists"),
        ("NEVER_PRIMARY=node-0", "MASTER_NODE cannot be in NEVER_PRIMARY"),
        ("NEVER_PRIMARY=node-1, node-2, node-3", "at least two nodes"),
    ],
)
def test_invalid_prefer_and_never_primary_lists_are_rejected(lines, expected):
    with pytest.raises(Usage) as mistake:
        settings(lines)
    assert expected in " ".join((mistake.value.message, *mistake.value.details))


def test_changing_prefer_changes_the_settings_fingerprint():
    assert fingerprint(settings("PREFER=node-1"), "") != fingerprint(settings("PREFER="), "")


@pytest.mark.parametrize("lost", [(), (unknown("node-0"),)], ids=["switchover", "failover"])
@pytest.mark.parametrize(
    ("lines", "heir"),
    [
        ("", "node-3"),
        ("PREFER=node-0,node-2,node-1", "node-2"),
        ("NEVER_PRIMARY=node-3,node-1", "node-2"),
    ],
)
def test_failover_ranks_prefer_and_never_primary_above_wal_position(lines, heir, lost):
    assert promoted_node(failover(five_node_cluster(lines, *lost))) == heir


def test_failover_skips_a_preferred_standby_that_is_unreachable():
    assert (
        promoted_node(failover(five_node_cluster("PREFER=node-2,node-1", unknown("node-2"))))
        == "node-1"
    )


def test_never_primary_node_is_promoted_only_with_force():
    last = five_node_cluster("NEVER_PRIMARY=node-2,node-3", unknown("node-0"), unknown("node-1"))
    for state, to in ((five_node_cluster("NEVER_PRIMARY=node-3"), "node-3"), (last, None)):
        with pytest.raises(Refused, match="node-3 is listed in NEVER_PRIMARY") as refusal:
            failover(state, to)
        assert refusal.value.next == "inv failover --to node-3 --force"
        plan = failover(state, "node-3", force=True)
        assert (promoted_node(plan), plan.loses) == ("node-3", "")


def test_switchover_is_refused_if_never_primary_excludes_every_standby():
    state = five_node_cluster("NEVER_PRIMARY=node-2,node-3", unknown("node-1"))
    with pytest.raises(Refused, match="standbys of node-0 are excluded by NEVER_PRIMARY"):
        failover(state)
    assert status_of(state).as_dict()["failures_tolerated"] == 0


def test_status_reports_a_never_primary_node_as_primary_and_images_too_old_for_it():
    state = five_node_cluster("NEVER_PRIMARY=node-3", standby("node-0"), primary("node-3"))
    assert [p.code for p in status_of(state).problems] == ["never-primary", *["image"] * 5]
    new = (replace(n, report=replace(n.report, knows_maintenance=True)) for n in state.nodes)
    assert [p.remedy for p in status_of(state.with_nodes(*new)).problems] == ["inv failover"]
