"""A node is told to wait for progress in each step whose work grows with the data."""

import json

import pytest

from pgha.cluster.world import RealWorld
from pgha.messages.errors import PghaError
from pgha.operations import startstop, steps
from pgha.operations.failover.switchover import failover
from tests.unit.builders import provision_of
from tests.unit.cluster.test_verbs import RefusingSession
from tests.unit.node.monitor.views import HEALTHY

SWITCHOVER = {getattr(s.action, "name", ""): s for s in failover(HEALTHY, "node-1").steps}


@pytest.mark.parametrize(
    "step",
    [
        startstop.halt("node-0", "all"),
        steps.serve("node-0", 1),
        steps.follow("node-1", "node-0", 1),
        SWITCHOVER["promote"],
    ],
    ids=["stop", "start", "new node", "promotion"],
)
def test_the_node_gets_a_request_without_a_fixed_limit(step):
    class RecordingSession(RefusingSession):
        def ask(self, line, *, timeout_s):
            requests.append(json.loads(line))
            return super().ask(line, timeout_s=timeout_s)

    world, requests = RealWorld(None, provision_of("")), []
    world.nodes._channels_for(step.node).verbs._session = RecordingSession()
    with pytest.raises(PghaError):
        world.act(step, HEALTHY)
    assert [request["patient"] for request in requests] == [True]
