"""Writes resume within the bounds of docs/reference/guarantees.md."""

import pytest

from tests import bounds
from tests.extent import extent
from tests.unit.node.election.model import liveness, scenes
from tests.unit.node.election.model.cluster import SHAPES
from tests.unit.node.election.model.liveness import History
from tests.unit.node.election.model.world import Broken

EVERYONE = ("n0", "n1", "n2")

KNOWN = {
    "a witness that keeps stalling": History("it is cut off", stalls="n2", stall_s=2.5),
    "a patient primary that receives nothing": History("it receives nothing", EVERYONE, True),
    "a hung primary after a needless election": History("PostgreSQL hangs", EVERYONE),
    "a hole on the witness": History("the host loses power", holed="n2"),
    "a hole on the standby": History("the host loses power", holed="n1"),
    "a hole on one of five nodes": History("the container dies", holed="n3", shape=4),
}


@pytest.mark.parametrize("history", KNOWN.values(), ids=KNOWN)
def test_writes_resume_within_the_bound(history):
    for seed in range(extent(3, 10, 100)):
        liveness.run(history, seed)


def test_writes_resume_within_the_bound_in_seeded_histories():
    for seed in range(extent(150, 1500, 50_000)):
        liveness.run(liveness.draw(seed), seed)


@pytest.mark.parametrize("follower", ["n1", "n2"])
def test_writes_continue_within_the_bound_if_a_follower_is_lost(follower):
    cluster = scenes.healthy_cluster(SHAPES[0], 1)
    cluster.nodes[follower].crash()
    liveness.seconds_until_writes(cluster, bounds.bound_s(bounds.FOLLOWER_LOST, cluster.timeout_s))


def test_the_model_detects_a_promotion_that_ignores_a_hole():
    mutation = frozenset({"a promotion ignores a hole"})
    with pytest.raises(Broken, match="which was acknowledged"):
        liveness.run(History("the host loses power", holed="n1"), 1, mutations=mutation)
