"""The warnings about subscriptions that make no progress."""

from dataclasses import replace

import pytest

from pgha.protocol.contents import FailingSubscription, Findings
from pgha.status.contents import database_content_problems
from tests.unit.builders import cluster, primary, standby, witness


@pytest.mark.parametrize(
    ("facts", "message", "remedy"),
    [
        ({"errors": 0, "lacks_worker": True}, "no worker", "max_logical_replication_workers"),
        ({"errors": 2, "lacks_worker": True}, "failing repeatedly", "inv logs --node node-0"),
    ],
)
def test_a_failing_subscription_gets_the_remedy_for_its_cause(facts, message, remedy):
    state = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    findings = Findings(subscriptions=(FailingSubscription("feed", "shop", **facts),))
    first = replace(state.nodes[0], report=replace(state.nodes[0].report, findings=findings))
    (problem,) = database_content_problems(state.with_nodes(first))
    assert problem.code == "subscription-failing"
    assert (message in problem.message, remedy in problem.remedy) == (True, True)
