"""The nodes' decisions about logical slots that must survive a failover."""

from __future__ import annotations

import struct
from dataclasses import replace

import pytest

from pgha.commands import logical
from pgha.commands import postgres as pg
from pgha.messages.errors import Refused
from pgha.operations.failover.switchover import failover
from pgha.settings.server_settings import parse
from pgha.status.notices import all_notices
from tests.unit.builders import LSN, cluster, primary, standby, three_data_nodes, witness

OTHERS = ("node-1", "node-2")


@pytest.mark.parametrize(
    ("line", "is_so"),
    [
        ("wal_level = logical", True),
        ("wal_level='LOGICAL' # all", True),
        ("wal_level = logical\nwal_level = replica", False),
        ("application.wal_level = logical", False),
        ("work_mem = 4MB", False),
    ],
)
def test_wal_level_logical_is_detected_in_the_settings(line: str, is_so: bool) -> None:
    assert logical.has_logical_wal_level(parse(line, "p.conf").text) is is_so


@pytest.mark.parametrize(
    ("streaming", "needed", "names"),
    [
        ({"node-1", "node-2"}, 1, ("node-1", "node-2")),
        # Subscribers do not wait for an unreachable follower, as long as commits continue without
        # it.
        ({"node-2"}, 1, ("node-2",)),
        (set(), 0, ()),
        # The next primary may be one of the unreachable followers.
        (set(), 1, None),
        # A running base backup or a subscriber is not a voter.
        ({"pgha", "subscription"}, 1, None),
    ],
)
def test_subscribers_wait_only_for_streaming_followers_while_commits_continue(
    streaming: set[str], needed: int, names: tuple[str, ...] | None
) -> None:
    assert logical.followers_to_await(streaming, OTHERS, needed) == names


def test_a_new_primary_waits_for_all_standby_slots_until_the_keeper_updates_them() -> None:
    lines = logical.primary_slot_settings(("a", "b"))
    text = pg.role_conf(primary_conninfo="", slot="s", names="", restore="r", more=lines)
    assert text.splitlines()[-2:] == [
        'synchronized_standby_slots = \'"a", "b"\'',
        "include_if_exists 'awaited.conf'",
    ]


def slot_file(*, database: int, synced: bool, version: int = 5) -> bytes:
    """Return a slot's state file, with the relevant fields as PostgreSQL 17 writes them."""
    head = struct.pack("=IIII", 0x1051CA1, 0, version, 184)
    slot = b"name".ljust(64, b"\0") + struct.pack("=I", database) + bytes(45)
    plugin = b"pgoutput".ljust(64, b"\0")
    return head + slot + plugin + bytes([synced, True]) + bytes(5)


def test_only_a_synced_logical_slot_file_counts_as_synchronized() -> None:
    assert logical.is_synchronized(slot_file(database=5, synced=True))
    assert not logical.is_synchronized(slot_file(database=5, synced=False))
    assert not logical.is_synchronized(slot_file(database=0, synced=True))
    assert not logical.is_synchronized(slot_file(database=5, synced=True, version=6))
    assert not logical.is_synchronized(b"")


# --- switchover ---


def test_switchover_to_a_standby_without_the_logical_slots_needs_force() -> None:
    state = cluster(primary("node-0", logical=("sub",)), standby("node-1"), witness("node-2"))
    with pytest.raises(Refused, match="node-1 has not synchronized these logical slots yet: sub"):
        failover(state)
    assert failover(state, force=True).stages
    (problem,) = [p for p in all_notices(state) if p.code == "slots-lacking"]
    assert problem.node == "node-1"


@pytest.mark.parametrize("major", [18, 19])
def test_on_postgresql_19_slots_may_be_unsynchronized_because_of_wal_level(major: int) -> None:
    state = cluster(primary("node-0", logical=("sub",)), standby("node-1"), witness("node-2"))
    nodes = (replace(n, report=replace(n.report, major=major)) for n in state.nodes)
    notices = all_notices(replace(state, nodes=tuple(nodes)))
    (problem,) = [p for p in notices if p.code == "slots-lacking"]
    assert ("wal_level = logical" in problem.remedy) is (major == 19)


def test_switchover_prefers_the_standby_that_has_the_logical_slots() -> None:
    state = cluster(
        primary("node-0", logical=("sub",)),
        standby("node-1", lsn=LSN + 8),
        standby("node-2", logical=("sub",)),
        of=three_data_nodes(),
    )
    assert "node-2" in failover(state).title
