"""The plans of `recovery` for given cluster states."""

from __future__ import annotations

import pytest

from pgha.messages.errors import Refused
from pgha.operations.plan import Verb
from pgha.operations.recovery.rejoin import recovery
from pgha.protocol.report import Role
from tests.unit.builders import (
    LSN,
    cluster,
    crashed,
    down,
    fenced,
    idle_witness,
    missing,
    paused,
    pgpool_state,
    primary,
    silent,
    standby,
    stopped,
    two_and_a_witness,
    unknown,
    witness,
)

NEW_PRIMARY = primary("node-1", timeline=4, history=((3, LSN),))
WITNESS = witness("node-2", timeline=4)


def test_recovery_does_nothing_if_all_nodes_are_streaming() -> None:
    plan = recovery(cluster(standby("node-0"), NEW_PRIMARY, WITNESS))
    assert (plan.stages, plan.title) == (
        (),
        "Every node is replicating from node-1. Nothing to recover.",
    )


def test_a_node_whose_wal_is_a_prefix_of_the_primarys_follows_without_a_rewind() -> None:
    plan = recovery(cluster(fenced("node-0", timeline=3), NEW_PRIMARY, WITNESS))
    assert plan.titles[0] == "Start replication from node-1 to node-0"
    assert plan.titles[1:] == (
        "Point Pgpool-II on node-0 to node-1",
        "Point Pgpool-II on node-1 to node-1",
        "Point Pgpool-II on node-2 to node-1",
    )


def test_recovery_opens_the_gate_once_the_follower_completes_a_majority() -> None:
    closed = primary("node-1", timeline=4, history=((3, LSN),), opened=False)
    plan = recovery(cluster(fenced("node-0", timeline=3), closed, unknown("node-2")))
    assert plan.titles[:2] == (
        "Start replication from node-1 to node-0",
        "Accept connections on node-1",
    )


def test_an_unreadable_stopped_node_is_not_overwritten_without_force() -> None:
    unread = cluster(stopped("node-0", readable=False), NEW_PRIMARY, WITNESS)
    titles = recovery(unread).titles
    assert titles[:2] == ("Start node-0's container", "Start replication from node-1 to node-0")
    assert not any(title.startswith(("Copy", "Check", "Resync")) for title in titles)
    assert any(title.startswith("Copy") for title in recovery(unread, "node-0", force=True).titles)


def test_an_old_primary_with_diverged_wal_is_rewound() -> None:
    plan = recovery(cluster(fenced("node-0", timeline=3, lsn=LSN + 8), NEW_PRIMARY, WITNESS))
    assert plan.titles[:3] == (
        "Check that pg_rewind can resync node-0 with node-1",
        "Resync node-0 with node-1 using pg_rewind",
        "Start replication from node-1 to node-0",
    )


def test_a_crashed_node_with_an_unknown_end_of_wal_gets_a_rewind_check() -> None:
    plan = recovery(cluster(crashed("node-0", timeline=3), NEW_PRIMARY, WITNESS))
    assert plan.titles[0] == "Check that pg_rewind can resync node-0 with node-1"


def test_a_follower_whose_postgresql_died_resumes_without_a_rewind() -> None:
    dead = down("node-0", upstream="node-1", lsn=None, clean=False)
    assert (
        recovery(cluster(dead, NEW_PRIMARY, WITNESS)).titles[0]
        == "Start replication from node-1 to node-0"
    )


def test_force_makes_a_new_copy_and_never_rewinds() -> None:
    plan = recovery(
        cluster(fenced("node-0", timeline=3, lsn=LSN + 8), NEW_PRIMARY, WITNESS),
        "node-0",
        force=True,
    )
    assert plan.titles[:2] == (
        "Copy node-1's data to node-0, moving its old data aside",
        "Start replication from node-1 to node-0",
    )


def test_force_copies_a_healthy_standby_only_when_it_is_named() -> None:
    state = cluster(standby("node-0"), NEW_PRIMARY, WITNESS)
    assert recovery(state, force=True).stages == ()
    assert recovery(state, "node-0", force=True).titles[0].startswith("Copy node-1")


def test_a_stopped_container_is_started_first() -> None:
    plan = recovery(cluster(stopped("node-0", timeline=3), NEW_PRIMARY, WITNESS))
    assert plan.titles[0] == "Start node-0's container"


@pytest.mark.parametrize(
    ("away", "sentence", "remedy"),
    [
        (missing("node-0"), "has no container", "inv start"),
        (paused("node-0"), "is paused", "inv status"),
        (unknown("node-0", "no route to host"), "no route to host", "inv status"),
        (silent("node-0", "no answer"), "no answer", "docker restart postgres-cluster-node-0"),
    ],
)
def test_recovery_of_an_unreachable_node_is_refused(
    away: object, sentence: str, remedy: str
) -> None:
    state = cluster(away, NEW_PRIMARY, WITNESS)  # type: ignore[arg-type]
    with pytest.raises(Refused, match=sentence) as refusal:
        recovery(state, "node-0")
    assert refusal.value.next == remedy


def test_recovery_handles_the_reachable_nodes_and_notes_the_others() -> None:
    plan = recovery(
        cluster(unknown("node-0", "no route"), NEW_PRIMARY, idle_witness("node-2", timeline=4))
    )
    assert plan.titles[0] == "Start replication from node-1 to node-2"
    assert plan.notes == ("node-0 is unreachable: no route",)
    assert [(each.message, each.next) for each in plan.shortfalls] == [(*plan.notes, "inv status")]


def test_an_old_primary_that_still_runs_is_fenced_rewound_and_follows() -> None:
    state = cluster(primary("node-0", timeline=3, lsn=LSN + 8), NEW_PRIMARY, WITNESS)
    assert recovery(state).titles[:4] == (
        "Stop and demote node-0",
        "Check that pg_rewind can resync node-0 with node-1",
        "Resync node-0 with node-1 using pg_rewind",
        "Start replication from node-1 to node-0",
    )


def test_recovery_of_the_primary_is_refused() -> None:
    with pytest.raises(Refused, match="node-1 is the primary"):
        recovery(cluster(standby("node-0"), NEW_PRIMARY, WITNESS), "node-1")


def test_recovery_without_a_primary_is_refused_and_suggests_failover_or_start() -> None:
    gone = unknown("node-0")
    with pytest.raises(Refused) as refusal:
        recovery(cluster(gone, standby("node-1"), idle_witness("node-2")))
    assert refusal.value.next == "inv failover"
    with pytest.raises(Refused) as refusal:
        recovery(
            cluster(stopped("node-0", Role.PRIMARY), standby("node-1"), idle_witness("node-2"))
        )
    assert refusal.value.next == "inv start"


def test_recovery_is_refused_if_the_primary_is_superseded_by_a_later_term() -> None:
    state = cluster(
        primary("node-0", timeline=3),
        standby("node-1", timeline=3, term=4, follows=False),
        idle_witness("node-2", timeline=3, term=4),
    )
    with pytest.raises(Refused, match="not finished") as refusal:
        recovery(state)
    assert refusal.value.next == "inv failover"


def test_a_node_excluded_by_a_forced_failover_becomes_a_voter_once_it_streams() -> None:
    """If the node became a voter earlier, every commit would wait for its whole copy."""
    forced = primary("node-1", timeline=4, voters=("node-1",), history=((3, LSN),))
    titles = recovery(
        cluster(fenced("node-0", timeline=3), forced, WITNESS), "node-0", force=True
    ).titles
    assert titles.index("Start replication from node-1 to node-0") < titles.index(
        "Add node-0 to the quorum, and retain WAL for it on node-1"
    )


def test_a_slot_that_lost_its_wal_is_recreated_before_the_copy() -> None:
    keeper = primary("node-1", timeline=4, lost_slots=("node-0",))
    titles = recovery(cluster(down("node-0"), keeper, WITNESS), "node-0", force=True).titles
    assert titles[0] == "Retain WAL for node-0 on node-1"


@pytest.mark.parametrize("streams", [False, True])
def test_a_standby_that_requests_lost_wal_is_stopped_before_its_slot_is_recreated(streams) -> None:
    """Its requests would move the slot backwards.

    A streaming standby is needed for commits.
    """
    keeper = primary("node-1", timeline=4, lost_slots=("node-0",))
    state = cluster(standby("node-0", follows=streams), keeper, WITNESS)
    titles = recovery(state, "node-0", force=True).titles
    before = titles[: titles.index("Retain WAL for node-0 on node-1")]
    assert list(before) == ([] if streams else ["Stop and demote node-0"])


def test_a_non_voter_gets_its_slot_before_the_copy_but_its_vote_only_afterwards() -> None:
    """Otherwise commits would wait for the node during its whole copy."""
    keeper = primary("node-1", timeline=4, voters=("node-1",), lost_slots=("node-0",))
    plan = recovery(cluster(down("node-0"), keeper, unknown("node-2")), "node-0", force=True)
    slot, copy, follows, voice = (
        plan.titles.index(title)
        for title in (
            "Retain WAL for node-0 on node-1",
            "Copy node-1's data to node-0, moving its old data aside",
            "Start replication from node-1 to node-0",
            "Add node-0 to the quorum, and retain WAL for it on node-1",
        )
    )
    assert slot < copy < follows < voice
    action = next(s for s in plan.steps if s.title == "Retain WAL for node-0 on node-1").action
    assert isinstance(action, Verb)
    assert dict(action.args)["voice"] == "false"


def test_a_streaming_non_voter_is_added_to_the_quorum() -> None:
    forced = primary("node-1", timeline=4, voters=("node-0", "node-1"))
    plan = recovery(cluster(standby("node-0"), forced, WITNESS))
    assert "Add node-2 to the quorum, and retain WAL for it on node-1" in plan.titles


def test_a_misrouted_pgpool_is_fixed_without_any_other_step() -> None:
    state = cluster(
        standby("node-0"), NEW_PRIMARY, witness("node-2", door=pgpool_state("node-0", "node-0"))
    )
    assert recovery(state).titles == ("Point Pgpool-II on node-2 to node-1",)


def test_pgpool_is_rerouted_even_if_the_node_to_recover_is_unreachable() -> None:
    state = cluster(
        unknown("node-0"), NEW_PRIMARY, witness("node-2", timeline=4, door=pgpool_state("node-0"))
    )
    plan = recovery(state)
    assert plan.titles == ("Point Pgpool-II on node-2 to node-1",)
    assert plan.notes == ("node-0 is unreachable: no route to host",)


def test_without_read_balance_only_the_rejoining_nodes_pgpool_is_routed() -> None:
    away = (primary("node-0"), down("node-1"), witness("node-2"))
    state = cluster(*away, of=two_and_a_witness(read_balance=False))
    steered = [t for t in recovery(state).titles if t.startswith("Point Pgpool-II")]
    assert steered == ["Point Pgpool-II on node-1 to node-0"]
