"""`restore --in-place`: which node restores the data, and that nothing stops before that."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pgha.messages.errors import Refused
from pgha.operations.restore.in_place import Layout, choose_layout, plan_staging, plan_swap
from pgha.operations.restore.recovery_target import parse_target
from pgha.operations.restore.staging import Origin
from pgha.protocol import paths
from pgha.protocol.disk_space import SPARE_BYTES
from pgha.protocol.report import Backups, Disk
from pgha.status.state import ClusterState
from tests.unit.builders import cluster, primary, provision, silent, standby, three_hosts, witness

GIB = 1 << 30
SOURCE = Origin("db.5c1e09aa", "first", 4, 15, parse_target("1970-01-01 00:50:00Z"), size_bytes=GIB)
ENOUGH = GIB + SPARE_BYTES
STOP = "Stop all services on"


def disk(free_bytes: int, total_bytes: int = 100 * GIB) -> tuple[Disk, ...]:
    return (Disk(str(paths.VOLUME), total_bytes, free_bytes),)


def running_cluster(
    first=(), second=(), *, of=None, timeline=4, life="db.5c1e09aa"
) -> ClusterState:
    """Return a running cluster; `first` and `second` are the primary's and standby's disks."""
    leader = primary("node-0", timeline=timeline, disks=first)
    state = cluster(leader, standby("node-1", disks=second), witness("node-2"), of=of)
    told = Backups(life=life)
    return state.with_nodes(
        *(replace(n, report=replace(n.report, backups=told)) for n in state.nodes)
    )


def step_argv(plan, title: str) -> set[str]:
    (step,) = (step for step in plan.steps if step.title.startswith(title))
    return set(step.commands()[-1].words)


def test_the_primary_restores_the_data_if_all_nodes_have_space() -> None:
    state = running_cluster(disk(ENOUGH), disk(ENOUGH), of=three_hosts())
    assert choose_layout(state, SOURCE, deletes=True) == Layout("node-0")


def test_a_restore_without_disk_space_needs_delete_old_data() -> None:
    state = running_cluster(disk(ENOUGH - 1), disk(ENOUGH), of=three_hosts())
    with pytest.raises(Refused, match="Nothing was changed") as refusal:
        choose_layout(state, SOURCE, deletes=False)
    assert refusal.value.details[0].startswith("node-0 has ")
    assert refusal.value.again == ("--delete-old-data",)
    assert choose_layout(state, SOURCE, deletes=True) == Layout("node-1", ("node-0",))


def test_nodes_that_share_a_disk_need_the_space_twice() -> None:
    shared, wide = (
        running_cluster(disk(ENOUGH), disk(ENOUGH)),
        running_cluster(*[disk(ENOUGH + GIB)] * 2),
    )
    apart = running_cluster(disk(ENOUGH), disk(ENOUGH, total_bytes=50 * GIB))
    cramped = [
        choose_layout(state, SOURCE, deletes=True).cramped for state in (shared, wide, apart)
    ]
    assert cramped == [("node-1",), (), ()]


def test_if_no_node_has_space_a_standbys_data_is_deleted_while_the_primary_serves() -> None:
    state = running_cluster(disk(0), disk(0))
    plan = plan_staging(state, provision(), SOURCE, choose_layout(state, SOURCE, deletes=True))
    assert plan.titles[:2] == (f"{STOP} node-1", "Delete the data of node-1")
    assert {step.node for step in plan.steps} == {"node-1"}
    assert plan.loses.endswith("node-0 and node-1 will be deleted permanently.")


def test_the_data_of_a_node_that_has_become_the_primary_are_not_deleted() -> None:
    with pytest.raises(Refused, match=r"node-0.* just became the primary"):
        plan_staging(running_cluster(), provision(), SOURCE, Layout("node-0", ("node-0", "node-1")))


def test_staging_stops_nothing_and_needs_confirmation() -> None:
    plan = plan_staging(running_cluster(), provision(), SOURCE, Layout("node-0"))
    assert plan.titles == ("Restore db as of 1970-01-01 00:50:00Z, on node-0",)
    assert plan.loses == (
        "The restore discards everything that was written after 1970-01-01 00:50:00Z."
    )


def test_a_restore_to_latest_names_the_time_after_which_writes_are_lost() -> None:
    latest = replace(SOURCE, until=parse_target("latest"), moment="1970-01-01 00:59:00Z")
    plan = plan_staging(running_cluster(), provision(), latest, Layout("node-0"))
    assert plan.loses.endswith("written after 1970-01-01 00:59:00Z.")


def test_all_nodes_stop_and_the_last_wal_is_archived_before_the_data_swap() -> None:
    titles = plan_swap(running_cluster(), provision(), SOURCE, Layout("node-0")).titles
    assert titles[:14] == (
        *(f"Stop Pgpool-II on node-{number}" for number in range(3)),
        *(f"{STOP} node-{number}" for number in range(3)),
        "Archive the last WAL of node-0",
        "Put the restored data in place on node-0",
        "Move the WAL archive of node-1 aside",
        "Move the WAL archive of node-2 aside",
        "Start node-0 as the primary",
        "Copy node-0's data to node-1",
        "Start replication from node-0 to node-1",
        "Start replication from node-0 to node-2",
    )


def test_the_swap_deletes_only_the_data_of_nodes_without_disk_space() -> None:
    plan = plan_swap(running_cluster(), provision(), SOURCE, Layout("node-1", ("node-0",)))
    assert "deletes=true" in step_argv(plan, "Delete the data of node-0")
    assert "deletes=true" not in step_argv(plan, "Move the WAL archive of node-2")


def test_the_swap_verb_gets_the_previous_backup_history_and_the_accepted_loss() -> None:
    source = replace(SOURCE, before="db.0000aaaa", lost="000000040000000000000006")
    plan = plan_swap(running_cluster(), provision(), source, Layout("node-0"))
    assert {"term=15", "before=db.0000aaaa", "ended=true", "cut=true"} <= step_argv(plan, "Put")


@pytest.mark.parametrize("plan", [plan_staging, plan_swap])
def test_a_restore_is_refused_if_the_cluster_has_reached_its_term(plan) -> None:
    assert plan(running_cluster(timeline=14), provision(), SOURCE, Layout("node-0")).titles
    with pytest.raises(Refused, match="or more failover attempts"):
        plan(running_cluster(timeline=15), provision(), SOURCE, Layout("node-0"))


@pytest.mark.parametrize("plan", [plan_staging, plan_swap])
def test_an_in_place_restore_is_refused_if_a_node_is_unreachable(plan) -> None:
    state = cluster(primary("node-0"), silent("node-1"), witness("node-2"))
    with pytest.raises(Refused, match="must be reachable, but node-1 is not"):
        plan(state, provision(), SOURCE, Layout("node-0"))


def test_an_image_without_backup_histories_restores_only_its_own_stanza() -> None:
    state = running_cluster(life=None)
    with pytest.raises(Refused, match="too old"):
        choose_layout(state, SOURCE, deletes=False)
    own = replace(SOURCE, stanza=state.topology.cluster)
    assert "unmarked=true" in step_argv(plan_swap(state, provision(), own, Layout("node-0")), "Put")
