"""How much WAL is retained for disconnected nodes, and the disk space that a copy needs."""

from __future__ import annotations

import pytest

from pgha.cluster.copy_progress import progress_sources
from pgha.messages.errors import Refused
from pgha.node.postgres.server.wal_limits import node_json_with_limits, postgresql_conf_with_limit
from pgha.node.state import node_from_json
from pgha.operations.recovery.rejoin import recovery
from pgha.operations.wal_retention import RetentionLimits
from pgha.protocol.disk_space import (
    GIB,
    MIN_RETENTION_BYTES,
    Disk,
    Slot,
    copy_space_error,
    is_exempt_from_limit,
    retention_limit,
)
from pgha.protocol.report import Copy, Keeper
from pgha.provision.files import node_files, node_sizing
from pgha.provision.keys import generate_cluster_secrets
from pgha.status.wal_notices import wal_and_copy_problems
from tests.unit.builders import cluster, primary, provision_of, standby, unknown, witness

# The default WAL limit: as much as fits on the disk.
FIT_TO_DISK = 0


def disk(total: int, free: int, wal: int = 0, burst: int = 0) -> Disk:
    """Build a Disk from sizes in GB."""
    return Disk(total * GIB, free * GIB, wal * GIB, burst * GIB)


def kept_gb(on: Disk, wanted: int = FIT_TO_DISK, *, lifted: bool = False) -> float:
    return retention_limit(on, wanted * GIB, lifted=lifted, before_bytes=None) / GIB


# --- the amount of retained WAL -------------------------------------------------------------------


def test_wal_is_retained_up_to_the_free_disk_space_by_default() -> None:
    assert kept_gb(disk(1000, 800, wal=10, burst=10)) == 700


def test_a_tenth_of_the_disk_stays_free_however_much_wal_is_written() -> None:
    """Retained WAL uses up free space, so their sum, and with it the limit, stays the same."""
    for wal in range(0, 701, 100):
        assert kept_gb(disk(1000, 800 - wal, wal=wal)) == 700


def test_wal_limit_shrinks_as_other_data_grows() -> None:
    assert kept_gb(disk(1000, 300, wal=300)) == 500
    assert kept_gb(disk(1000, 150, wal=300)) == 350


def test_wal_limit_on_a_nearly_full_disk_is_at_most_half_the_free_space() -> None:
    assert kept_gb(disk(100, 20)) == 10
    assert kept_gb(disk(100, 9)) == MIN_RETENTION_BYTES / GIB
    assert kept_gb(disk(100, 4)) == 2
    assert kept_gb(disk(130, 9)) == MIN_RETENTION_BYTES / GIB


def test_explicit_wal_limit_applies_if_the_disk_has_space_for_it() -> None:
    assert kept_gb(disk(1000, 800), wanted=50) == 50
    assert kept_gb(disk(1000, 800), wanted=5000) == 700


def test_wal_limit_ignores_a_small_increase_in_free_space() -> None:
    before = 500 * GIB
    assert (
        retention_limit(disk(1000, 610), FIT_TO_DISK, lifted=False, before_bytes=before) == before
    )
    assert (
        retention_limit(disk(1000, 640), FIT_TO_DISK, lifted=False, before_bytes=before)
        == 540 * GIB
    )
    assert (
        retention_limit(disk(1000, 590), FIT_TO_DISK, lifted=False, before_bytes=before)
        == 490 * GIB
    )


# --- copies --------------------------------------------------------------------------------------


def needs(slot: Slot, since_copy_s: float = 9000.0) -> bool:
    return is_exempt_from_limit(slot, 4 * GIB, since_copy_s)


def test_wal_for_a_new_copy_is_retained_until_it_has_caught_up() -> None:
    assert kept_gb(disk(1000, 800), wanted=4, lifted=True) == 700
    assert needs(Slot(False, 90 * GIB), since_copy_s=30.0), "it is about to follow"
    assert needs(Slot(True, 90 * GIB)), "it catches up"
    assert not needs(Slot(True, GIB)), "it has caught up"
    assert not needs(Slot(False, 90 * GIB)), "it went away again"


def test_copy_that_would_fill_the_disk_is_refused_with_needed_and_free_space() -> None:
    assert copy_space_error(100 * GIB, 200 * GIB) == ""
    assert copy_space_error(None, 0) == "", "nobody knows: it is tried"
    said = copy_space_error(812 * GIB, 700 * GIB)
    assert "812.2 GB needed (with headroom), 700.0 GB free" in said
    assert "another 112.2 GB" in said


# --- changing the limits of a running cluster -----------------------------------------------------


def files_written_by_init(kept: str) -> dict[str, str]:
    """Return the files that `init` writes with these settings, by name."""
    made = provision_of(kept)
    node, hosts = made.topology.nodes[0], made.topology.hosts
    size = node_sizing(made, node, dict.fromkeys(hosts, 8 * GIB))
    cluster_secrets = generate_cluster_secrets(made.settings, made.topology)
    return {
        f.path.rpartition("/")[2]: f.content.reveal()
        for f in node_files(made, cluster_secrets, node, size)
    }


@pytest.mark.parametrize("mb", [0, 64, 9999])
def test_changing_the_limits_gives_the_files_that_init_would_write(mb: int) -> None:
    old, new = (
        files_written_by_init("WAL_KEEP_MAX_MB=300"),
        files_written_by_init(f"WAL_KEEP_MAX_MB={mb}\nARCHIVE_MAX_MB=99"),
    )
    assert postgresql_conf_with_limit(old["postgresql.conf"], mb) == new["postgresql.conf"]
    assert node_json_with_limits(old["node.json"], mb, 99) == new["node.json"]
    assert old["postgresql.conf"] != new["postgresql.conf"]


def test_recovery_applies_new_wal_limits_to_every_responding_node() -> None:
    old = {"wal_keep_max_bytes": 4 * GIB, "archive_max_bytes": GIB}
    state = cluster(primary("node-0", **old), standby("node-1", **old), witness("node-2", **old))
    plan = recovery(state, limits=RetentionLimits(0, 1024))
    assert [step.node for step in plan.steps] == ["node-0", "node-1", "node-2"]
    assert all("retained WAL: limited only by the disk" in title for title in plan.titles)
    assert recovery(state, limits=RetentionLimits(4096, 1024)).stages == ()


def test_wal_limits_can_be_changed_while_a_node_is_unreachable() -> None:
    """The limits matter most while a node is unreachable."""
    old = {"wal_keep_max_bytes": 4 * GIB, "archive_max_bytes": GIB}
    state = cluster(primary("node-0", **old), unknown("node-1"), witness("node-2", **old))
    plan = recovery(state, limits=RetentionLimits(0, 1024))
    assert [step.node for step in plan.steps] == ["node-0", "node-2"]
    with pytest.raises(Refused):
        recovery(state, limits=RetentionLimits(4096, 1024))


def test_a_node_of_an_older_image_keeps_its_limits() -> None:
    state = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    assert recovery(state, limits=RetentionLimits(0, 1024)).stages == ()


# --- status ---------------------------------------------------------------------------------------


def test_status_warns_if_the_disk_has_little_space_for_wal() -> None:
    much = Keeper(keeps_bytes=100 * GIB)
    state = cluster(primary("node-0", keeper=much), standby("node-1"), witness("node-2"))
    assert list(wal_and_copy_problems(state)) == []
    little = Keeper(keeps_bytes=2 * GIB)
    state = cluster(primary("node-0", keeper=little), standby("node-1"), witness("node-2"))
    (told,) = wal_and_copy_problems(state)
    assert told.code == "wal-room"
    assert "2.0 GB" in told.message


def test_status_shows_the_progress_of_a_copy() -> None:
    copies = (Copy("node-1", 12 * GIB, 800 * GIB),)
    state = cluster(primary("node-0", copies=copies), standby("node-1"), witness("node-2"))
    (told,) = wal_and_copy_problems(state)
    assert (told.code, told.node) == ("copying", "node-1")
    assert told.message == "node-1 is cloning node-0: 12.0 GB of 800.0 GB done."


def test_progress_of_a_copy_is_read_from_its_source_node() -> None:
    state = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    assert progress_sources(recovery(state, "node-1", force=True)) == {"node-0"}
    assert progress_sources(recovery(state)) == frozenset()


# --- node.json ------------------------------------------------------------------------------------


def test_node_json_has_a_fixed_limit_for_older_images_if_the_limit_is_automatic() -> None:
    """An older image cannot fit the limit to the disk, so it keeps its earlier fixed limit."""
    fitted, said = (
        node_from_json(files_written_by_init(text)["node.json"])
        for text in ("", "WAL_KEEP_MAX_MB=300")
    )
    assert (fitted.wal_wanted_bytes, fitted.wal_keep_max_bytes) == (0, 4 * GIB)
    assert (said.wal_wanted_bytes, said.wal_keep_max_bytes) == (300 << 20, 300 << 20)
