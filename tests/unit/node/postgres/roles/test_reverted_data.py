"""A stopped primary's disk is reverted: the node with the most WAL takes over, losing nothing."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pgha.messages.errors import Refused
from pgha.operations.failover.switchover import failover
from pgha.operations.recovery.rejoin import recovery
from pgha.operations.startstop import start
from pgha.protocol.report import Data, Role
from pgha.status.state import ClusterState
from pgha.status.verdict import Verdict, assess_cluster
from tests.unit.builders import (
    LSN,
    cluster,
    down,
    primary,
    provision,
    standby,
    stopped,
    two_and_a_witness,
    two_nodes,
    witness,
)
from tests.unit.model import Model
from tests.unit.simulation import DONE, REFUSED, Command, follow_the_advice, run, settle

OLDER = LSN - 0x1000


def stopped_with(**more: object) -> ClusterState:
    """Build a stopped cluster: node-0 was the primary, and the others have WAL up to LSN."""
    return cluster(
        stopped("node-0", Role.PRIMARY, timeline=3, **more),
        stopped("node-1", timeline=3, upstream="node-0"),
        stopped("node-2", Role.WITNESS, timeline=3, upstream="node-0"),
    )


def test_start_refuses_a_primary_whose_data_was_reverted() -> None:
    with pytest.raises(Refused) as refusal:
        start(stopped_with(lsn=OLDER), provision())
    assert "node-0's data was reverted to an earlier state" in refusal.value.message
    assert refusal.value.next == "inv failover"


def test_snapshot_of_a_running_primary_is_detected_by_the_end_of_its_wal_files() -> None:
    """The snapshot looks like a crash, so pg_control does not say where its WAL ends."""
    state = stopped_with(clean=False, lsn=None)
    assert "Start node-0 as the primary" in start(state, provision()).titles
    node = state.node("node-0")
    assert node.report is not None
    data = Data("7", "in production", 3, OLDER, None, log_end=(3, OLDER))
    older = state.with_nodes(replace(node, report=replace(node.report, data=data)))
    with pytest.raises(Refused, match="reverted to an earlier state"):
        start(older, provision())


def test_failover_promotes_the_standby_with_more_wal_than_the_reverted_primary() -> None:
    plan = failover(stopped_with(lsn=OLDER))
    assert "Promote node-1" in plan.titles
    assert not plan.loses


REVERTED_PRIMARY_RUNNING = cluster(
    primary("node-0", timeline=3, lsn=OLDER, opened=False),
    down("node-1", timeline=3, upstream="node-0", follows=False),
    witness("node-2", timeline=3),
)


def test_recovery_refuses_to_follow_a_reverted_primary_without_force() -> None:
    for node in (None, "node-1"):
        with pytest.raises(Refused, match="reverted to an earlier state") as refusal:
            recovery(REVERTED_PRIMARY_RUNNING, node)
        assert refusal.value.next == "inv failover"
    assert recovery(REVERTED_PRIMARY_RUNNING, "node-1", force=True).loses.startswith(
        "Acknowledged writes may"
    )


def test_status_reports_a_reverted_primary_and_suggests_failover() -> None:
    verdict, problems = assess_cluster(REVERTED_PRIMARY_RUNNING)
    assert verdict is not Verdict.HEALTHY
    (found,) = [p for p in problems if p.code == "set-back"]
    assert (found.node, found.remedy) == ("node-0", "inv failover")
    assert "Promote node-1" in failover(REVERTED_PRIMARY_RUNNING).titles


def test_follower_probed_later_than_the_primary_does_not_count_as_ahead() -> None:
    state = cluster(
        primary("node-0", lsn=OLDER), standby("node-1"), witness("node-2", lsn=LSN + 0x2000)
    )
    follower = state.node("node-1")
    assert follower.report is not None
    assert follower.report.postgres is not None
    seen = replace(follower.report.postgres, replay_lsn=LSN, upstream="node-0")
    later = replace(follower, report=replace(follower.report, postgres=seen))
    assert assess_cluster(state.with_nodes(later))[0] is Verdict.HEALTHY


@pytest.mark.parametrize("nodes", [two_nodes, two_and_a_witness])
def test_no_acknowledged_write_is_lost_by_a_snapshot(nodes: object) -> None:
    model = Model.healthy(nodes())  # type: ignore[operator]
    then = len(model.nodes["node-0"].log)
    for _ in range(5):
        model.write()
        settle(model)
    assert run(model, Command("stop")).ending == DONE
    old = model.nodes["node-0"]
    old.log = old.log[:then]
    old.seen = set(old.log)
    started = run(model, Command("start"))
    assert (started.ending, started.next) == (REFUSED, "inv failover")
    follow_the_advice(model, Command("start"))
    settle(model)
    assert all(model.acknowledged <= set(n.log) for n in model.nodes.values())
