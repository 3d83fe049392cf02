"""Volumes fill up, hang or are slow, on small file systems that the test mounts."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator

import pytest

from pgha.node.election.giving_way import PERSISTS_S
from tests.chaos import faults, net
from tests.chaos.chaos_cluster import WRITES_RESUME_S, ChaosCluster, Scenario
from tests.chaos.disks import HangingDisk, SmallDisk, fill, slow, volume
from tests.chaos.faults import all_of
from tests.chaos.watch import until
from tests.extent import extent, in_soak, soak
from tests.integration.image import PREFIX
from tests.integration.problems import wait_for_problems

# The file systems to mount: (node, volume, size in MB, whether it can hang or be slow).
SIZES = (
    ("node-0", "etc_pgpool", 128, True),
    ("node-1", "etc_pgpool", 128, True),
    ("node-0", "postgres_data", 1200, True),
    ("node-1", "postgres_data", 1200, True),
    ("node-0", "postgres_archive", 1200, False),
    ("node-1", "postgres_archive", 1200, False),
    ("node-2", "postgres_archive", 1200, True),
)
WRITES_PER_S = 10
SLOW_S = extent(10.0, 10.0, 25.0)
Disks = dict[tuple[str, str], SmallDisk]


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[ChaosCluster, Disks]]:
    cluster = ChaosCluster("disks", tmp_path_factory.mktemp(f"{PREFIX}-disks"))
    disks: Disks = {}
    try:
        for node, variable, size_mb, hangs in SIZES:
            place, file = volume(cluster, node, variable), cluster.directory / f"{node}-{variable}"
            disk = HangingDisk(place, size_mb, file) if hangs else SmallDisk(place, size_mb)
            disks[node, variable] = disk
        cluster.inv("init")
        cluster.client.start()
        yield cluster, disks
    finally:
        cluster.tear_down()
        for disk in disks.values():
            disk.remove()


# Inserts uncompressed rows of one page each.
FILLER = (
    "CREATE TABLE IF NOT EXISTS filler (t text STORAGE PLAIN);"
    "INSERT INTO filler SELECT repeat('x', 7000) FROM generate_series(1, 40000)"
)
ONLY_WAL = (
    "SELECT count(pg_logical_emit_message(false, 'filler', repeat('x', 1000000)))"
    " FROM generate_series(1, 1200)"
)


def write_too_much(cluster: ChaosCluster) -> None:
    """Write 300 MB to a full volume, and assert that the client gets an error or times out."""
    with pytest.raises((AssertionError, subprocess.TimeoutExpired)):
        cluster.client.psql(FILLER, door=False)


def assert_no_corruption(cluster: ChaosCluster) -> None:
    """Assert that the table has no checksum failures, and that its index agrees with it."""
    cluster.client.psql("DROP TABLE IF EXISTS filler", door=False)
    count = "SELECT count(*) FROM chaos WHERE n >= 0"
    # Clients keep writing, so both counts must use the same snapshot.
    looks = "BEGIN ISOLATION LEVEL REPEATABLE READ; {}; {}; COMMIT"
    ways = (f"SET LOCAL enable_{way}=off; {count}" for way in ("seqscan", "indexscan"))
    by_index, by_table = cluster.client.psql(looks.format(*ways), door=False).split()
    assert by_index == by_table
    failures = "SELECT sum(checksum_failures) FROM pg_stat_database"
    assert cluster.client.psql(failures, door=False) == "0"


def test_full_data_volume_on_the_primary_corrupts_nothing(
    world: tuple[ChaosCluster, Disks],
) -> None:
    """The standby may take over once, but failovers must not repeat."""
    cluster, disks = world
    with cluster.scenario() as s:
        with fill(s.primary, disks[s.primary, "postgres_data"], "data"):
            write_too_much(cluster)
            time.sleep(5.0)
        s.writes_go_on()
        assert cluster.wait_until_healthy().term <= s.before.term + 2
        assert_no_corruption(cluster)


@soak
def test_writes_resume_once_both_full_data_volumes_have_space_again(
    world: tuple[ChaosCluster, Disks],
) -> None:
    cluster, disks = world
    with cluster.scenario() as s:
        both = [fill(n, disks[n, "postgres_data"], "data") for n in (s.standby, s.primary)]
        with all_of(*both):
            write_too_much(cluster)
            time.sleep(5.0)
        s.writes_go_on()
        assert cluster.wait_until_healthy().term <= s.before.term + 3
        assert_no_corruption(cluster)


def test_status_and_history_name_two_full_data_volumes_and_writes_resume(
    world: tuple[ChaosCluster, Disks],
) -> None:
    cluster, disks = world
    with cluster.scenario() as s:
        both = [fill(n, disks[n, "postgres_data"], "data") for n in (s.standby, s.primary)]
        with all_of(*both):
            # No table grows, so it is the WAL that runs out of space, and PostgreSQL exits.
            with pytest.raises((AssertionError, subprocess.TimeoutExpired)):
                cluster.client.psql(ONLY_WAL, door=False)
            problems = cluster.wait_for_verdict("down", within_s=WRITES_RESUME_S)["problems"]
            for problem in problems[:2]:
                place = volume(cluster, problem["node"], "postgres_data")
                assert (problem["code"], str(place) in problem["remedy"]) == ("disk-low", True)
                assert "Used by: other files of the node " in problem["message"]
            assert not [p for p in problems if "inv failover" in p["remedy"]]
        s.writes_go_on()
        assert cluster.wait_until_healthy().term <= s.before.term + 3
        assert_no_corruption(cluster)
        told = cluster.inv("history", "--json").stdout
        assert f"{s.primary}: PostgreSQL exited with a full data disk" in told
        assert "was killed" not in told


def test_writes_continue_if_the_primarys_archive_volume_is_full(
    world: tuple[ChaosCluster, Disks],
) -> None:
    cluster, disks = world
    with cluster.scenario() as s:
        s.expect_no_failover()
        with fill(s.primary, disks[s.primary, "postgres_archive"], "archive"):
            cluster.client.psql("SELECT pg_switch_wal()", door=False)
            s.writes_go_on(on=s.primary)
            assert cluster.status()["verdict"] == "degraded"


def test_writes_continue_if_the_witness_wal_volume_is_full(
    world: tuple[ChaosCluster, Disks],
) -> None:
    cluster, disks = world
    with cluster.scenario() as s:
        s.expect_no_failover()
        with fill(s.witness, disks[s.witness, "postgres_archive"], "WAL"):
            cluster.client.psql("SELECT pg_switch_wal()", door=False)
            time.sleep(2.0)
            s.writes_go_on(on=s.primary)
            assert cluster.status()["verdict"] == "degraded"


def test_cluster_can_be_stopped_even_if_the_configuration_volumes_are_full(
    world: tuple[ChaosCluster, Disks],
) -> None:
    cluster, disks = world
    with cluster.scenario() as s:
        with all_of(*(fill(n, disks[n, "etc_pgpool"], "own") for n in (s.standby, s.primary))):
            cluster.inv("stop")
            assert cluster.status()["verdict"] == "down"
        cluster.inv("start")
        s.writes_go_on()


def test_partitioned_primary_stops_even_if_its_configuration_disk_hangs(
    world: tuple[ChaosCluster, Disks],
) -> None:
    """The primary cannot persist its state, but must still serve no stale reads."""
    cluster, disks = world
    with cluster.scenario() as s:
        s.expect_failover()
        disk = disks[s.primary, "etc_pgpool"]
        assert isinstance(disk, HangingDisk)
        with all_of(disk.hang(s.primary), net.cut_from_nodes(cluster, s.primary)):
            s.writes_go_on(on=s.standby)
            until(
                lambda: not faults.postgres(faults.processes(cluster, s.primary)),
                timeout_s=WRITES_RESUME_S,
                what="the primary that was cut off has ended",
            )


def test_primary_whose_data_disk_hangs_is_replaced_and_rejoins_afterwards(
    world: tuple[ChaosCluster, Disks],
) -> None:
    """No error is reported: commits block in the kernel, and the processes cannot be killed."""
    cluster, disks = world
    with cluster.scenario() as s:
        s.expect_failover()
        disk = disks[s.primary, "postgres_data"]
        assert isinstance(disk, HangingDisk)
        with disk.hang(s.primary):
            s.writes_go_on(on=s.standby)
        s.writes_go_on(on=s.standby)


def slow_disks(world: tuple[ChaosCluster, Disks], node: str, writes_per_s: int):
    """Throttle each of a node's disks that can be throttled."""
    cluster, disks = world
    own = (d for (name, _), d in disks.items() if name == node and isinstance(d, HangingDisk))
    return all_of(*(slow(cluster, node, disk, writes_per_s) for disk in own))


def writes_during(scenario: Scenario, seconds: float) -> int:
    since = time.monotonic()
    time.sleep(seconds)
    return len(scenario.watch.acknowledged_since(since, "direct"))


@pytest.mark.parametrize("role", ["standby", *in_soak("witness")])
def test_slow_disk_of_one_follower_does_not_limit_commits(
    world: tuple[ChaosCluster, Disks], role: str
) -> None:
    cluster, _ = world
    with cluster.scenario() as s:
        s.expect_no_failover()
        with slow_disks(world, s.node(role), 1):
            # The throttled node can confirm at most one commit each second.
            assert writes_during(s, SLOW_S) > 2 * SLOW_S


def test_slow_disk_of_the_primary_loses_nothing_and_a_switchover_leaves_it(
    world: tuple[ChaosCluster, Disks],
) -> None:
    cluster, _ = world
    with cluster.scenario() as s:
        s.expect_failover()
        with slow_disks(world, s.primary, WRITES_PER_S):
            # This outlasts the time after which a primary that cannot commit gives way.
            assert 0 < writes_during(s, 2 * PERSISTS_S) <= WRITES_PER_S * 2 * PERSISTS_S
            (problem,) = wait_for_problems(cluster, "commits-slow")
            assert cluster.status()["primary"] == s.primary
            assert f"{s.primary}'s disk" in problem["message"]
            assert cluster.typed(problem["remedy"]).code == 0
            s.writes_go_on(on=s.standby)
