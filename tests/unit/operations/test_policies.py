"""Each command's safety checks and lease."""

import pytest

from pgha.operations import membership, policies
from pgha.operations.failover.switchover import failover
from pgha.operations.policies import Check, Policy
from pgha.protocol import verbs
from pgha.protocol.old_images import OldImage
from pgha.protocol.releases import Release
from tests.unit.builders import cluster, primary, standby, witness

USUAL = {*Check} - {Check.UNDRAINED, Check.SAME_VERSION}
DECLARED = [each for each in vars(policies).values() if isinstance(each, Policy)]


def test_only_these_commands_depart_from_the_usual_checks():
    assert policies.REVERT_EDITS.checks == USUAL - {Check.SAME_MEMBERS}
    others = (each for each in DECLARED if each is not policies.REVERT_EDITS)
    assert {each.name: each.checks for each in others if each.checks != USUAL} == {
        "init": set(),
        "stop": set(),
        "upgrade": {Check.OWN_DIRECTORIES, Check.NOT_FOLLOWING_SOURCE, Check.SAME_MEMBERS},
        "restore": {*Check},
        "apply": USUAL | {Check.UNDRAINED},
        "restart": USUAL | {Check.UNDRAINED},
        "passwords": USUAL | {Check.UNDRAINED},
        "rotate": USUAL | {Check.UNDRAINED},
        "update": USUAL | {Check.UNDRAINED},
    }


def test_only_commands_that_the_nodes_cannot_finish_have_no_lease():
    without = {each.name for each in DECLARED if not each.is_leased}
    assert without == {"init", "stop", "upgrade", "restore"}


def test_a_plan_is_refused_before_its_first_step_if_a_node_lacks_one_of_its_verbs(monkeypatch):
    state = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    plan = failover(state, "node-1")
    membership.require_known_verbs(state, plan)
    monkeypatch.setattr(verbs.Promote, "first_release", Release(0, 99))
    with pytest.raises(OldImage, match="node-1"):
        membership.require_known_verbs(state, plan)
