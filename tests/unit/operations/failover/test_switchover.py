"""The plans of `failover` and `failback` for given cluster states."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pgha.messages.errors import Refused, Usage
from pgha.operations.failover import promotion
from pgha.operations.failover.switchover import failback, failover
from pgha.operations.plan import Plan, PositionOf, Step, Verb
from pgha.protocol.report import Role
from pgha.settings.variables import ALL_NODE_PREFIXES
from pgha.status.state import ClusterState, ContainerStatus
from pgha.status.verdict import assess_cluster
from tests.unit.builders import (
    LSN,
    NodeDraft,
    cluster,
    crashed,
    down,
    fenced,
    four_and_a_witness,
    hung,
    idle_witness,
    pgpool_state,
    primary,
    standby,
    stopped,
    three_and_a_witness,
    three_data_nodes,
    two_and_a_witness,
    two_nodes,
    unknown,
    witness,
)

LOST_PRIMARY = unknown("node-0")
HEALTHY = cluster(primary("node-0", timeline=3), standby("node-1"), witness("node-2"))


def step(plan: Plan, title: str) -> Step:
    return next(s for s in plan.steps if s.title == title)


def argument(plan: Plan, title: str, key: str) -> object:
    action = step(plan, title).action
    assert isinstance(action, Verb)
    return dict(action.args).get(key)


# --- the primary is running ---


def test_switchover_without_a_majority_is_refused_before_fencing() -> None:
    state = cluster(
        primary("node-0"),
        standby("node-1"),
        stopped("node-2"),
        unknown("node-3"),
        of=three_and_a_witness(),
    )
    with pytest.raises(Refused, match="2 of 4 nodes are available, and a new primary needs 3"):
        failover(state)


def test_switchover_fences_the_primary_promotes_the_standby_and_attaches_the_rest() -> None:
    plan = failover(HEALTHY)
    assert [sorted(s.title for s in stage) for stage in plan.stages] == [
        ["Request node-2's vote to make node-1 the primary"],
        ["Stop and demote node-0"],
        ["Promote node-1"],
        [
            "Point Pgpool-II on node-0 to node-1",
            "Point Pgpool-II on node-1 to node-1",
            "Point Pgpool-II on node-2 to node-1",
            "Start replication from node-1 to node-2",
        ],
        ["Accept connections on node-1"],
        ["Start replication from node-1 to node-0"],
        [
            "Attach node-0 and node-1 to Pgpool-II on node-0",
            "Attach node-0 and node-1 to Pgpool-II on node-1",
            "Attach node-0 and node-1 to Pgpool-II on node-2",
        ],
    ]
    assert (plan.loses, plan.notes) == ("", ())


def test_every_pgpool_stops_after_the_checkpoint_and_before_the_fence() -> None:
    old = HEALTHY.node("node-0")
    plan = failover(HEALTHY.with_nodes(replace(old, report=replace(old.report, checkpoints=True))))
    assert [[s.title for s in stage] for stage in plan.stages[:5]] == [
        ["Checkpoint node-0"],
        ["Request node-2's vote to make node-1 the primary"],
        [f"Stop Pgpool-II on node-{number}" for number in range(3)],
        ["Stop and demote node-0"],
        ["Promote node-1"],
    ]
    assert argument(plan, "Stop and demote node-0", "written") == "true"
    # An older image would reject this argument.
    assert argument(failover(HEALTHY), "Stop and demote node-0", "written") is None


def test_connections_wait_from_before_the_fence_until_the_gate_is_open() -> None:
    def upgraded(old: ClusterState) -> ClusterState:
        nodes = (replace(n, report=replace(n.report, queues_clients=True)) for n in old.nodes)
        return old.with_nodes(*nodes)

    drafts = primary("node-0"), standby("node-1"), witness("node-2")
    plain = cluster(*drafts, of=two_and_a_witness(read_balance=False))
    state = upgraded(plain)
    assert [[s.title for s in stage] for stage in failover(state).stages[1:7]] == [
        [f"Queue new connections at Pgpool-II on node-{number}" for number in range(3)],
        ["Stop and demote node-0"],
        ["Promote node-1"],
        ["Start replication from node-1 to node-2"],
        ["Accept connections on node-1"],
        [f"Point Pgpool-II on node-{number} to node-1" for number in range(3)],
    ]
    # An older image would reject the argument `queue`.
    for other in (upgraded(HEALTHY), state.with_nodes(plain.node("node-2"))):
        assert not [title for title in failover(other).titles if title.startswith("Queue")]


def test_the_promotion_uses_the_next_term_and_the_old_primarys_last_lsn() -> None:
    plan = failover(HEALTHY)
    assert argument(plan, "Promote node-1", "term") == 4
    assert step(plan, "Promote node-1").commands()[0].words[-1] == "lsn=<the last LSN of node-0>"


def test_the_fence_step_names_the_new_primary() -> None:
    assert argument(failover(HEALTHY), "Stop and demote node-0", "to") == "node-1"


def test_the_primary_is_not_fenced_if_the_candidate_has_stopped_streaming() -> None:
    """The candidate may lose its connection between planning and the step."""
    fence = step(failover(HEALTHY), "Stop and demote node-0")
    assert fence.needs.holds(HEALTHY)
    lost = cluster(primary("node-0"), standby("node-1", follows=False), witness("node-2"))
    assert not fence.needs.holds(lost)


def test_the_fenced_primary_votes_before_the_promotion_if_the_witness_is_down() -> None:
    """Otherwise a later election without node-1 could reuse the number of its timeline."""
    plan = failover(cluster(primary("node-0"), standby("node-1"), unknown("node-2")))
    assert plan.titles[:3] == (
        "Stop and demote node-0",
        "Request node-0's vote to make node-1 the primary",
        "Promote node-1",
    )


def test_without_a_witness_the_old_primary_follows_at_once() -> None:
    plan = failover(cluster(primary("node-0"), standby("node-1")))
    assert [len(stage) for stage in plan.stages] == [1, 1, 3, 1, 2]
    assert "Start replication from node-1 to node-0" in [s.title for s in plan.stages[2]]


def test_switchover_skips_a_witness_that_is_not_streaming_and_adds_a_note() -> None:
    plan = failover(
        cluster(primary("node-0"), standby("node-1"), idle_witness("node-2", upstream="node-0"))
    )
    assert "Start replication from node-1 to node-2" not in plan.titles
    assert plan.notes == (
        "node-2 is not replicating yet. Recover it with `inv recovery --node node-2`.",
    )


def test_switchover_promotes_the_standby_with_more_wal() -> None:
    drafts = (primary("node-0"), standby("node-1", lsn=LSN - 8), standby("node-2"))
    assert "Promote node-2" in failover(cluster(*drafts, of=three_data_nodes())).titles


def test_switchover_promotes_the_named_standby() -> None:
    drafts = (primary("node-0"), standby("node-1", lsn=LSN - 8), standby("node-2"))
    plan = failover(cluster(*drafts, of=three_data_nodes()), "node-1")
    assert "Promote node-1" in plan.titles
    assert "Start replication from node-1 to node-2" in plan.titles


FOUR = three_and_a_witness()


def four_node_cluster(*otherwise: NodeDraft) -> ClusterState:
    """Return three data nodes and a witness, all healthy except for the given ones."""
    usual = (primary("node-0"), standby("node-1"), standby("node-2"), witness("node-3"))
    drafts = {**{d.name: d for d in usual}, **{d.name: d for d in otherwise}}
    return cluster(*drafts.values(), of=FOUR)


def test_with_four_voters_the_old_primary_keeps_two_followers_until_the_fence() -> None:
    """A commit waits for two followers, so writes would otherwise stall from the votes on."""
    plan = failover(four_node_cluster(), "node-2")
    assert [sorted(s.title for s in stage) for stage in plan.stages[:5]] == [
        ["Request node-3's vote to make node-2 the primary"],
        ["Stop and demote node-0"],
        ["Request node-1's vote to make node-2 the primary"],
        ["Promote node-2"],
        [
            *(f"Point Pgpool-II on node-{i} to node-2" for i in range(4)),
            "Start replication from node-2 to node-1",
            "Start replication from node-2 to node-3",
        ],
    ]
    assert "Start replication from node-2 to node-0" in [s.title for s in plan.stages[6]]
    assert plan.notes == ()


def test_with_one_of_four_voters_down_all_others_vote_after_the_fence() -> None:
    plan = failover(four_node_cluster(unknown("node-3")))
    assert [sorted(s.title for s in stage) for stage in plan.stages[:3]] == [
        ["Stop and demote node-0"],
        [
            "Request node-0's vote to make node-1 the primary",
            "Request node-2's vote to make node-1 the primary",
        ],
        ["Promote node-1"],
    ]
    follow = {s.title for s in plan.stages[3] if "Start replication" in s.title}
    assert follow == {
        "Start replication from node-1 to node-0",
        "Start replication from node-1 to node-2",
    }


def test_with_five_voters_only_two_are_asked_to_vote() -> None:
    drafts = (*(standby(f"node-{i}") for i in (1, 2, 3)), witness("node-4"))
    plan = failover(cluster(primary("node-0"), *drafts, of=four_and_a_witness()), "node-3")
    assert [t for t in plan.titles if "vote" in t] == [
        "Request node-1's vote to make node-3 the primary",
        "Request node-4's vote to make node-3 the primary",
    ]
    assert [t for t in plan.titles if "Start replication" in t] == [
        *(f"Start replication from node-3 to node-{i}" for i in (1, 2, 4)),
        "Start replication from node-3 to node-0",
    ]


def test_failover_to_the_current_primary_does_nothing() -> None:
    plan = failover(HEALTHY, "node-0")
    assert (plan.stages, plan.title) == ((), "node-0 is already the primary.")


def test_failback_does_nothing_if_master_node_is_the_primary() -> None:
    assert failback(HEALTHY).stages == ()


def test_failback_promotes_master_node() -> None:
    away = cluster(standby("node-0"), primary("node-1", timeline=4), witness("node-2"))
    assert failback(away).titles[1:3] == ("Stop and demote node-1", "Promote node-0")


def test_failover_to_the_witness_is_refused() -> None:
    with pytest.raises(Refused, match="node-2 cannot be promoted"):
        failover(HEALTHY, "node-2")


def test_failover_to_an_unknown_node_is_a_usage_error_that_lists_the_nodes() -> None:
    with pytest.raises(Usage, match="node-0, node-1, node-2"):
        failover(HEALTHY, "node-9")


def test_switchover_to_a_standby_on_an_older_timeline_is_refused() -> None:
    state = cluster(primary("node-0", timeline=3), standby("node-1", timeline=2), witness("node-2"))
    with pytest.raises(Refused, match="is not streaming from node-0") as refusal:
        failover(state, "node-1")
    assert (refusal.value.exit_code, refusal.value.next) == (3, "inv recovery --node node-1")


def test_switchover_is_refused_if_no_standby_is_streaming() -> None:
    with pytest.raises(Refused, match="no standby is streaming") as refusal:
        failover(cluster(primary("node-0"), down("node-1", upstream="node-0"), witness("node-2")))
    assert refusal.value.next == "inv recovery"


@pytest.mark.parametrize("to", [None, "node-1"])
def test_switchover_to_an_unresponsive_standby_is_refused_with_the_reason(
    to: str | None,
) -> None:
    slow = standby(
        "node-1", readable=False, container=ContainerStatus.UNKNOWN, error="«docker» hangs."
    )
    why = "node-1 is streaming from node-0 but not responding: «docker» hangs"
    with pytest.raises(Refused, match=why) as refusal:
        failover(cluster(primary("node-0"), slow, witness("node-2")), to)
    assert refusal.value.next == "inv status"


def test_switchover_is_refused_if_the_standby_lags_far_behind() -> None:
    late = standby("node-1", lag_bytes=200 * 1024 * 1024)
    with pytest.raises(Refused, match="lags by 200 MB"):
        failover(cluster(primary("node-0"), late, witness("node-2")))


def test_switchover_is_refused_if_the_standby_has_much_wal_to_replay() -> None:
    state = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    node = state.node("node-1")
    assert node.report is not None
    assert node.report.postgres is not None
    has = node.report.postgres.lsn or 0
    seen = replace(node.report.postgres, replay_lsn=has - (400 << 20))
    busy = replace(node, report=replace(node.report, postgres=seen))
    with pytest.raises(Refused, match="400 MB left to replay"):
        failover(state.with_nodes(busy))


@pytest.mark.parametrize(
    ("unread_mb", "replays_mb_s", "said"),
    [
        (6000, 50, "about 2 min 00 s to catch up"),
        (400, 20, "about 20 s to catch up"),
        (40, 0, "is not making progress"),
        (40, 10, "about 4 s to catch up"),  # a small backlog, but slow to replay
        (400, 300, ""),  # about one second to replay
        (15, 0.1, ""),
    ],
)
def test_replay_lag_is_judged_by_the_time_needed_to_catch_up(
    unread_mb: int, replays_mb_s: float, said: str
) -> None:
    far = LSN + (8 << 30)
    nodes = (primary("node-0", lsn=far), standby("node-1", lsn=far), witness("node-2", lsn=far))
    state = cluster(*nodes)
    node = state.node("node-1")
    assert node.report is not None
    assert node.report.postgres is not None
    seen = replace(
        node.report.postgres,
        replay_lsn=(node.report.postgres.lsn or 0) - (unread_mb << 20),
        replay_bytes_s=replays_mb_s * (1 << 20),
    )
    busy = state.with_nodes(replace(node, report=replace(node.report, postgres=seen)))
    told = [p.message for p in assess_cluster(busy)[1] if p.code == "lagging"]
    if not said:
        assert failover(busy).titles
        assert not told
        return
    with pytest.raises(Refused, match=said):
        failover(busy)
    assert bool(told) is (unread_mb != 40 or replays_mb_s == 0)


def test_switchover_is_refused_while_a_superseded_primary_still_runs() -> None:
    state = cluster(
        primary("node-0", timeline=3), primary("node-1", timeline=4), witness("node-2", timeline=4)
    )
    with pytest.raises(Refused, match="node-0 is still running as a primary") as refusal:
        failover(state)
    assert refusal.value.next == "inv recovery --node node-0"


def test_switchover_is_refused_with_two_primaries_on_one_timeline() -> None:
    with pytest.raises(Refused, match="split brain"):
        failover(cluster(primary("node-0"), primary("node-1"), witness("node-2")))


# --- an earlier run was interrupted ---


def test_a_switchover_interrupted_after_fencing_resumes_with_the_promotion() -> None:
    state = cluster(
        fenced("node-0", upstream="node-1"),
        standby("node-1", follows=False),
        idle_witness("node-2"),
    )
    plan = failover(state)
    assert "Promote node-1" in plan.titles
    assert "Start replication from node-1 to node-0" in plan.titles
    assert plan.loses == ""


def test_a_switchover_interrupted_after_promotion_resumes_with_followers_and_pgpool() -> None:
    state = cluster(
        fenced("node-0", timeline=3, door=pgpool_state("node-0", "node-0", "node-1")),
        primary("node-1", timeline=4, history=((3, LSN),)),
        idle_witness("node-2", timeline=3, term=3),
    )
    plan = failover(state)
    assert plan.title == "Finish the switchover to node-1"
    assert set(plan.titles[:2]) == {
        "Start replication from node-1 to node-0",
        "Start replication from node-1 to node-2",
    }
    assert "Point Pgpool-II on node-0 to node-1" in plan.titles


def test_a_switchover_interrupted_before_opening_the_gate_opens_it() -> None:
    doors = pgpool_state("node-1", "node-0", "node-1")
    state = cluster(
        standby("node-0", door=doors),
        primary("node-1", timeline=2, door=doors, opened=False),
        witness("node-2", door=doors),
    )
    assert failover(state).titles == ("Accept connections on node-1",)


def test_a_switchover_interrupted_before_the_last_pgpool_routes_only_that_one() -> None:
    stale = pgpool_state("node-1", "node-1")
    state = cluster(standby("node-0"), primary("node-1", timeline=4), witness("node-2", door=stale))
    assert failover(state).titles == ("Point Pgpool-II on node-2 to node-1",)


def test_a_crashed_pgpool_does_not_block_a_switchover() -> None:
    dead = pgpool_state("")
    state = cluster(primary("node-0"), standby("node-1"), witness("node-2", door=type(dead)(False)))
    assert "Stop and demote node-0" in failover(state).titles


def test_an_election_interrupted_while_the_primary_runs_is_held_again() -> None:
    """The voters receive no more WAL from this primary, so it must not simply continue."""
    state = cluster(
        primary("node-0", timeline=3),
        standby("node-1", timeline=3, term=4, follows=False),
        idle_witness("node-2", timeline=3, term=4),
    )
    plan = failover(state)
    assert plan.titles[0] == "Stop and demote node-0"
    assert argument(plan, "Promote node-1", "term") == 5


# --- the primary is lost ---


def test_a_majority_votes_before_the_standby_is_promoted() -> None:
    state = cluster(LOST_PRIMARY, standby("node-1", timeline=3), idle_witness("node-2", timeline=3))
    plan = failover(state)
    assert [sorted(s.title for s in stage) for stage in plan.stages] == [
        [
            "Request node-1's vote to make node-1 the primary",
            "Request node-2's vote to make node-1 the primary",
        ],
        ["Fetch missing WAL from node-2 to node-1"],
        ["Promote node-1"],
        [
            "Point Pgpool-II on node-1 to node-1",
            "Point Pgpool-II on node-2 to node-1",
            "Start replication from node-1 to node-2",
        ],
        ["Accept connections on node-1"],
    ]
    assert plan.loses == ""


def test_the_candidate_fetches_the_witnesss_extra_wal_before_the_promotion() -> None:
    state = cluster(LOST_PRIMARY, standby("node-1", lsn=LSN - 64), idle_witness("node-2"))
    titles = failover(state).titles
    fetch = titles.index("Fetch missing WAL from node-2 to node-1")
    assert fetch < titles.index("Promote node-1")
    promote = step(failover(state), "Promote node-1")
    assert promote.commands(state)[0].words[-1] == f"lsn=0/{LSN:X}"


def test_the_fetch_is_skipped_if_the_votes_show_no_missing_wal() -> None:
    plan = failover(cluster(LOST_PRIMARY, standby("node-1"), idle_witness("node-2")))
    assert step(plan, "Fetch missing WAL from node-2 to node-1").if_needed


def test_failover_without_a_majority_is_refused_and_suggests_force() -> None:
    state = cluster(LOST_PRIMARY, standby("node-1"), unknown("node-2", "connection refused"))
    with pytest.raises(Refused, match=r"needs 2 of 3 nodes, but only 1 can") as refusal:
        failover(state)
    assert refusal.value.next == "inv failover --to node-1 --force"
    assert "node-2: connection refused." in refusal.value.details


def test_force_warns_of_data_loss_and_keeps_only_responding_nodes_as_voters() -> None:
    state = cluster(LOST_PRIMARY, standby("node-1"), unknown("node-2"))
    plan = failover(state, force=True)
    assert plan.loses.startswith(
        "Acknowledged writes may be lost: a safe failover needs 2 of 3 nodes, but only 1 can"
    )
    assert argument(plan, "Promote node-1", "voters") == "node-1"


@pytest.mark.parametrize("to", [None, "node-1"])
def test_force_re_elects_a_primary_whose_followers_are_down(to: str | None) -> None:
    """The agent will soon fence this primary, so "is already the primary" would not help."""
    gone = (stopped("node-0", Role.PRIMARY), stopped("node-2", Role.WITNESS))
    state = cluster(primary("node-1", timeline=2), *gone)
    plan = failover(state, to, force=True)
    assert plan.title == "Promote node-1: node-1 is waiting for replicas that are unavailable"
    assert plan.loses.startswith(
        "Acknowledged writes may be lost: a safe failover needs 2 of 3 nodes, but only 1 can"
    )
    assert argument(plan, "Promote node-1", "voters") == "node-1"


def test_force_does_nothing_for_a_primary_that_has_a_majority() -> None:
    state = cluster(primary("node-1"), standby("node-0"), stopped("node-2", Role.WITNESS))
    assert not failover(state, "node-1", force=True).stages


def test_force_reports_how_much_extra_wal_a_stopped_node_has() -> None:
    old = stopped("node-0", Role.PRIMARY, lsn=LSN + 4096)
    plan = failover(cluster(old, standby("node-1"), unknown("node-2")), force=True)
    assert "at least 4096 bytes of WAL" in plan.loses


def test_force_does_not_change_the_plan_if_there_is_a_majority() -> None:
    state = cluster(LOST_PRIMARY, standby("node-1"), idle_witness("node-2"))
    assert failover(state, force=True) == failover(state)


def test_a_stopped_witness_is_started_to_vote() -> None:
    state = cluster(LOST_PRIMARY, standby("node-1"), stopped("node-2", Role.WITNESS))
    plan = failover(state)
    assert plan.titles[0] == "Start node-2's container"
    assert plan.loses == ""


def test_a_crashed_primary_does_not_vote_if_the_others_are_a_majority() -> None:
    plan = failover(cluster(crashed("node-0"), standby("node-1"), idle_witness("node-2")))
    assert not [t for t in plan.titles if "node-0's vote" in t or t.endswith(" to node-0")]
    assert plan.notes == (
        "node-0 is not replicating yet. Recover it with `inv recovery --node node-0`.",
    )


def test_a_crashed_primary_votes_if_the_witness_is_unreachable() -> None:
    plan = failover(cluster(crashed("node-0"), standby("node-1"), unknown("node-2")))
    assert "Request node-0's vote to make node-1 the primary" in plan.titles
    assert "Fetch missing WAL from node-0 to node-1" in plan.titles
    assert "Start replication from node-1 to node-0" in plan.titles


def test_a_hung_primary_is_fenced_last_if_its_vote_is_not_needed() -> None:
    plan = failover(cluster(hung("node-0"), standby("node-1"), idle_witness("node-2")))
    assert plan.titles[-1] == "Stop and demote node-0"


def test_a_hung_primary_is_fenced_first_if_its_vote_is_needed() -> None:
    plan = failover(cluster(hung("node-0"), standby("node-1"), unknown("node-2")))
    assert plan.titles[0] == "Stop and demote node-0"


def test_an_asynchronous_pair_fails_over_without_loss_if_the_old_primary_responds() -> None:
    plan = failover(cluster(crashed("node-0"), standby("node-1"), of=two_nodes()))
    assert "Fetch missing WAL from node-0 to node-1" in plan.titles
    assert plan.loses == ""


def test_an_asynchronous_pair_needs_force_if_the_old_primary_is_unreachable() -> None:
    state = cluster(LOST_PRIMARY, standby("node-1"), of=two_nodes())
    with pytest.raises(
        Refused, match="Replication is asynchronous, so node-1 may be missing writes from node-0"
    ):
        failover(state)
    plan = failover(state, force=True)
    assert "may be lost" in plan.loses
    assert argument(plan, "Promote node-1", "voters") is None


def test_a_stopped_asynchronous_primary_is_started_to_fetch_its_wal() -> None:
    old = stopped("node-0", Role.PRIMARY)
    plan = failover(cluster(old, standby("node-1"), of=two_nodes()))
    assert plan.titles[0] == "Start node-0's container"
    assert "Fetch missing WAL from node-0 to node-1" in plan.titles


def test_of_two_fenced_nodes_the_one_on_the_newest_timeline_is_promoted() -> None:
    state = cluster(
        fenced("node-0", timeline=3),
        fenced("node-1", timeline=4),
        idle_witness("node-2", timeline=4),
    )
    plan = failover(state)
    assert "Start node-1 in standby mode" in plan.titles
    assert argument(plan, "Promote node-1", "term") == 5


def test_failover_suggests_start_if_no_standby_runs_and_the_last_primary_is_known() -> None:
    state = cluster(crashed("node-0"), down("node-1"), idle_witness("node-2"))
    with pytest.raises(Refused, match="you can start the stopped primary again") as refusal:
        failover(state)
    assert refusal.value.next == "inv start"
    # If the last primary cannot be started, the user can name another node.
    assert "inv failover --to NODE" in refusal.value.details[0]
    titles = failover(state, "node-1").titles
    assert "Start node-1 in standby mode" in titles
    assert "Promote node-1" in titles


def test_a_failing_spare_voter_does_not_block_the_promotion() -> None:
    """A node with a full disk cannot record a vote, and the other two are a majority."""
    plan = failover(cluster(fenced("node-0"), standby("node-1"), idle_witness("node-2")))
    may_fail = {s.title for s in plan.steps if s.may_fail}
    assert "Request node-0's vote to make node-1 the primary" in may_fail
    assert "Fetch missing WAL from node-0 to node-1" in may_fail
    assert {s.node for s in plan.steps if s.may_fail} == {"node-0", "node-1"}
    for needed in ("Request node-2's vote to make node-1 the primary", "Promote node-1"):
        assert needed not in may_fail
    # No other node acknowledged the WAL that only node-0 has, so the promotion does not need it.
    position = argument(plan, "Promote node-1", "lsn")
    assert isinstance(position, PositionOf)
    assert position.nodes == ("node-1", "node-2")


def test_no_step_may_fail_if_every_voter_is_needed() -> None:
    plan = failover(cluster(LOST_PRIMARY, standby("node-1"), idle_witness("node-2")))
    assert not any(s.may_fail for s in plan.steps)


@pytest.mark.parametrize("force", [False, True])
def test_a_node_with_an_interrupted_rewind_is_not_asked_to_vote(force: bool) -> None:
    """Three of the four voters are needed, and the half-rewound node refuses to vote."""
    state = cluster(
        fenced("node-0", rewinding=True),
        unknown("node-1"),
        standby("node-2"),
        idle_witness("node-3"),
        of=three_and_a_witness(),
    )
    if not force:
        with pytest.raises(Refused, match=r"needs 3 of 4 nodes, but only 2 can") as refusal:
            failover(state)
        assert "node-0: its pg_rewind was interrupted." in refusal.value.details
        assert refusal.value.next == "inv failover --to node-2 --force"
        return
    plan = failover(state, "node-2", force=True)
    assert argument(plan, "Promote node-2", "voters") == "node-2,node-3"
    assert not any("node-0" in s.title for s in plan.steps if "vote" in s.title)


def test_a_node_with_an_interrupted_rewind_is_not_promoted() -> None:
    state = cluster(fenced("node-0", rewinding=True), unknown("node-1"), idle_witness("node-2"))
    with pytest.raises(Refused, match="No data node is available for promotion"):
        failover(state)


def test_a_majority_excluded_by_a_forced_promotion_needs_force_to_fail_over() -> None:
    """The writes that node-1 has acknowledged alone since then are on no other disk."""
    out = {"left_out_by": "node-1", "left_out_in": 100}
    state = cluster(fenced("node-0", **out), unknown("node-1"), idle_witness("node-2", **out))
    with pytest.raises(Refused, match="node-1 was promoted with --force") as refusal:
        failover(state)
    assert refusal.value.next == "inv failover --to node-0 --force"
    plan = failover(state, "node-0", force=True)
    assert plan.loses.startswith("Acknowledged writes may be lost: node-1 was promoted")
    # The term is later than the forced primary's, so that it steps down when it comes back.
    assert argument(plan, "Promote node-0", "term") == 101
    # If the forced primary takes part in the election, nothing is lost.
    there = cluster(standby("node-1"), fenced("node-0", **out), idle_witness("node-2", **out))
    assert failover(there).loses == ""


def test_a_witness_that_lost_its_wal_has_no_vote() -> None:
    """The witness may have acknowledged writes that now exist only on node-0's disk."""
    empty = idle_witness("node-2", lsn=None)
    with pytest.raises(Refused, match=r"needs 2 of 3 nodes, but only 1 can") as refusal:
        failover(cluster(LOST_PRIMARY, standby("node-1"), empty))
    assert "node-2: its WAL is missing." in refusal.value.details


def test_a_witness_that_lost_its_wal_has_no_vote_even_while_a_verb_runs() -> None:
    state = cluster(LOST_PRIMARY, standby("node-1"), idle_witness("node-2", lsn=None))
    empty = state.node("node-2")
    busy = replace(empty, report=replace(empty.report, busy="tend"))
    with pytest.raises(Refused, match=r"needs 2 of 3 nodes, but only 1 can") as refusal:
        failover(state.with_nodes(busy))
    assert "node-2: its WAL is missing." in refusal.value.details


def test_a_witnesss_vote_counts_only_once_it_reports_its_wal_position() -> None:
    def voted(**log: object) -> ClusterState:
        return cluster(LOST_PRIMARY, standby("node-1"), idle_witness("node-2", term=2, **log))

    late = {"lsn": None, "error": "it did not answer in time"}
    plan = failover(cluster(LOST_PRIMARY, standby("node-1"), idle_witness("node-2", **late)))
    counts = step(plan, "Request node-2's vote to make node-1 the primary").ensures
    assert counts.holds(voted())
    assert (counts.holds(voted(**late)), counts.hopeless(voted(**late))) == (False, False)
    assert (counts.holds(voted(lsn=None)), counts.hopeless(voted(lsn=None))) == (False, True)


def test_force_excludes_a_witness_whose_wal_is_unreadable() -> None:
    """The witness's vote would fail.

    Without force it is needed, and its error explains why.
    """
    state = cluster(LOST_PRIMARY, standby("node-1"), idle_witness("node-2", lsn=None, error="EIO"))
    assert "Request node-2's vote to make node-1 the primary" in failover(state).titles
    forced = failover(state, "node-1", force=True)
    assert argument(forced, "Promote node-1", "voters") == "node-1"


def test_a_stopped_standby_is_started_and_promoted_if_the_primary_is_lost() -> None:
    state = cluster(LOST_PRIMARY, stopped("node-1"), stopped("node-2", Role.WITNESS))
    titles = failover(state).titles
    assert set(titles[:2]) == {"Start node-1's container", "Start node-2's container"}
    assert "Start node-1 in standby mode" in titles


def test_promoting_a_diverged_standby_is_refused_while_a_newer_one_responds() -> None:
    state = cluster(
        LOST_PRIMARY,
        standby("node-1", timeline=2),
        standby("node-2", timeline=3),
        of=three_data_nodes(),
    )
    with pytest.raises(Refused, match="Cannot promote node-1") as refusal:
        failover(state, "node-1")
    assert refusal.value.next == "inv failover --to node-2"


def test_wal_on_a_later_timeline_is_discarded_only_with_force_and_a_warning() -> None:
    state = cluster(LOST_PRIMARY, standby("node-1", timeline=2), idle_witness("node-2", timeline=3))
    assert "Fetch missing WAL from node-2 to node-1" in failover(state).titles
    assert "node-2 has WAL on timeline 3" in failover(state, force=True).loses


def test_with_three_data_nodes_the_other_standby_follows_the_new_primary() -> None:
    state = cluster(
        LOST_PRIMARY, standby("node-1"), standby("node-2", lsn=LSN + 8), of=three_data_nodes()
    )
    plan = failover(state)
    assert "Promote node-2" in plan.titles
    assert "Start replication from node-2 to node-1" in plan.titles


def test_with_four_voters_and_a_lost_primary_three_vote_and_two_follow() -> None:
    behind = standby("node-1", lsn=LSN - 8)
    plan = failover(four_node_cluster(LOST_PRIMARY, behind, idle_witness("node-3")))
    assert [t for t in plan.titles if "vote" in t] == [
        f"Request node-{i}'s vote to make node-2 the primary" for i in (1, 2, 3)
    ]
    assert [t for t in plan.titles if "Start replication" in t] == [
        "Start replication from node-2 to node-1",
        "Start replication from node-2 to node-3",
    ]
    assert plan.loses == ""


def test_failover_with_two_of_four_voters_needs_force() -> None:
    state = four_node_cluster(LOST_PRIMARY, unknown("node-1"), idle_witness("node-3"))
    with pytest.raises(Refused, match=r"needs 3 of 4 nodes, but only 2 can") as refusal:
        failover(state)
    assert refusal.value.next == "inv failover --to node-2 --force"
    plan = failover(state, force=True)
    assert argument(plan, "Promote node-2", "voters") == "node-2,node-3"
    assert argument(plan, "Promote node-2", "term") == 132


def test_the_term_ranges_of_all_forced_candidates_fit_in_one_block() -> None:
    """Check with the largest number of data nodes that the settings allow."""
    most = sum(prefix != "WITNESS" for prefix in ALL_NODE_PREFIXES)
    assert most * promotion.TERMS_PER_CANDIDATE <= promotion.FORCED_TERM_BLOCK


def test_failover_is_refused_if_no_node_is_reachable() -> None:
    with pytest.raises(Refused, match="No data node is available for promotion"):
        failover(cluster(LOST_PRIMARY, unknown("node-1"), unknown("node-2")))


def test_a_fenced_node_is_promoted_instead_of_a_standby_only_if_it_is_named() -> None:
    state = cluster(fenced("node-0"), standby("node-1", follows=False), idle_witness("node-2"))
    assert "Start node-0 in standby mode" in failback(state).titles
    assert "Promote node-1" in failover(state).titles


def test_failover_to_an_unreachable_node_is_refused_and_suggests_another() -> None:
    with pytest.raises(Refused, match="node-0 is unknown") as refusal:
        failover(cluster(LOST_PRIMARY, standby("node-1"), idle_witness("node-2")), "node-0")
    assert refusal.value.next == "inv failover --to node-1"


def test_a_promotion_without_a_majority_uses_a_term_that_no_other_node_reaches() -> None:
    """Two WAL histories with the same timeline number would look like one."""
    alone = cluster(unknown("node-0"), standby("node-1", timeline=3), unknown("node-2"))
    assert argument(failover(alone, force=True), "Promote node-1", "term") == 116
    other = cluster(standby("node-0", timeline=3), unknown("node-1"), unknown("node-2"))
    assert argument(failover(other, force=True), "Promote node-0", "term") == 100


def test_without_read_balance_pgpool_attaches_only_the_primary() -> None:
    pair = (primary("node-0"), standby("node-1"), witness("node-2"))
    state = cluster(*pair, of=two_and_a_witness(read_balance=False))
    plan = failover(state)
    assert not [title for title in plan.titles if title.startswith("Attach")]
    commands = [step.commands(state)[0].shown for step in plan.steps]
    assert [line for line in commands if " steer " in line] == [
        "pgha-node steer primary=node-1 up=node-1"
    ] * 3


def test_with_a_pooler_the_first_follower_comes_before_any_restart_of_pgpool():
    state = cluster(primary("node-0"), standby("node-1"), witness("node-2"))

    def restarts_first(state):
        verbs = [step.action.name for step in failover(state).steps]
        return verbs.index("steer") < verbs.index("confirm")

    assert restarts_first(state)
    assert not restarts_first(state.with_nodes(replace(state.nodes[0], pooler=True)))


def test_with_a_pooler_the_step_that_opens_the_gate_verifies_the_first_follower():
    state = HEALTHY.with_nodes(replace(HEALTHY.node("node-0"), pooler=True))
    ensures = {step.title: step.ensures for step in failover(state).steps}
    assert ensures["Start replication from node-1 to node-2"].nodes == ()
    assert ensures["Accept connections on node-1"].words == (
        "node-1 is accepting connections and node-2 streams from node-1"
    )
