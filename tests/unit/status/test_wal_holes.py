"""What `status` advises and `failover` plans once a candidate has proven a hole in the WAL."""

from dataclasses import replace

import pytest

from pgha.messages.errors import Refused
from pgha.operations.failover.switchover import failover
from pgha.protocol.report import WalHole
from pgha.status.verdict import assess_cluster
from tests.unit.builders import LSN, cluster, fenced, idle_witness, missing, primary, standby

HOLE, END = LSN + 0x100, LSN + 0x3000000


def with_holes(old_primary, *owners, standby_at=HOLE):
    state = cluster(old_primary, standby("node-1", lsn=standby_at), idle_witness("node-2", lsn=END))
    node = state.node("node-1")
    holes = tuple(WalHole(owner, 1, HOLE, END) for owner in owners)
    return state.with_nodes(replace(node, report=replace(node.report, wal_holes=holes)))


def codes(state):
    return [problem.code for problem in assess_cluster(state)[1]]


def needed_lsn(state, plan):
    (promote,) = (step for step in plan.steps if step.title.startswith("Promote"))
    return dict(promote.action.known_args(state)).get("lsn")


@pytest.mark.parametrize("owners", [("node-2",), ("node-1", "node-2")])
def test_only_force_leads_past_commits_that_no_node_can_supply(owners):
    state = with_holes(missing("node-0"), *owners)
    first = assess_cluster(state)[1][0]
    assert (first.code, first.remedy) == ("wal-hole", "inv failover --force")
    assert "inv failover" not in {problem.remedy for problem in assess_cluster(state)[1]}
    with pytest.raises(Refused, match="acknowledged commits may lie"):
        failover(state)
    plan = failover(state, force=True)
    assert plan.loses.startswith("Acknowledged writes may be lost.")
    assert needed_lsn(state, plan) is None


def test_the_witness_bridges_the_standbys_own_hole():
    state = with_holes(missing("node-0"), "node-1")
    plan = failover(state)
    assert ("wal-hole" in codes(state), plan.loses) == (False, "")
    assert "Fetch missing WAL from node-2 to node-1" in plan.titles


def test_an_old_primary_whose_wal_has_the_same_hole_is_promoted_itself():
    state = with_holes(fenced("node-0", lsn=END), "node-0", "node-2")
    assert "wal-hole" not in codes(state)
    assert failover(state).title.startswith("Promote node-0")


def test_a_claim_is_dropped_if_a_majority_ends_before_the_hole():
    state = with_holes(fenced("node-0", lsn=LSN), "node-2")
    plan = failover(state)
    assert ("wal-hole" in codes(state), plan.loses) == (False, "")
    assert int(needed_lsn(state, plan).partition("/")[2], 16) == HOLE


def test_a_hole_is_obsolete_once_there_is_a_primary():
    assert "wal-hole" not in codes(with_holes(primary("node-0", lsn=END), "node-2"))
