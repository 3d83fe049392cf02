"""Promoting a standby that accepts no connections: the checks of its files, and the timeouts."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from pgha.commands.postgres import ControlData, segment_in_process_title
from pgha.node import activity
from pgha.node.errors import VerbError
from pgha.node.postgres.disk import data, wal
from pgha.node.postgres.disk.wal import SEGMENT_BYTES, WalEnd
from pgha.node.postgres.disk.wal_holes import Claim
from pgha.node.postgres.roles import lead
from pgha.node.postgres.server import replay
from pgha.node.postgres.server import server as postgres
from pgha.operations.failover.switchover import failover
from pgha.protocol import paths
from pgha.status.state import ClusterState
from tests.unit.builders import LSN, cluster, idle_witness, missing, standby

END = WalEnd(3, 5 * SEGMENT_BYTES + 0x100)
NODE = SimpleNamespace(node="node-1")
CLAIM = Claim(NODE, "node-1", END, END.lsn)
CONTROL = ControlData(
    system_identifier="7",
    state="in archive recovery",
    timeline=3,
    checkpoint_lsn=SEGMENT_BYTES,
    checkpoint_timeline=3,
    minimum_lsn=2 * SEGMENT_BYTES,
    segment_bytes=SEGMENT_BYTES,
    checksums=True,
)


@pytest.fixture
def recovering(monkeypatch: pytest.MonkeyPatch, tmp_path) -> Callable[..., None]:
    """A server that accepts no connections, and is replaying the last segment of its WAL."""

    def put(**seen: Any) -> None:
        for name, value in seen.items():
            module = next(each for each in (data, wal, postgres) if hasattr(each, name))
            monkeypatch.setattr(module, name, lambda *_, value=value: value)

    put(require_control=CONTROL, end_of_stopped_server=END, readable_up_to=END.lsn)
    put(accepts_connections=False, postmaster_pid=1, replaying_segment=5 * SEGMENT_BYTES)
    monkeypatch.setattr(lead, "CONSISTENT_S", 0.0)
    monkeypatch.setattr(paths, "WAL_HOLES", tmp_path / "holes.json")
    return put


def promotion_error_code(lsn: int) -> str:
    with pytest.raises(VerbError) as found:
        lead._replay_without_connection(NODE, lsn)
    return found.value.code


def test_standby_with_all_required_wal_can_be_promoted(recovering: Callable[..., None]) -> None:
    assert lead._replay_without_connection(NODE, END.lsn) == END.timeline


def test_standby_whose_files_lack_required_wal_is_not_promoted(
    recovering: Callable[..., None],
) -> None:
    assert promotion_error_code(END.lsn + 8) == "behind"
    # WAL in a segment that is not readable to its end does not count.
    recovering(readable_up_to=END.lsn - 0x80)
    assert promotion_error_code(END.lsn) == "wal-hole"


def test_inconsistent_data_is_not_promoted(recovering: Callable[..., None]) -> None:
    for odd in (replace(CONTROL, minimum_lsn=END.lsn + 8), replace(CONTROL, consistent=False)):
        recovering(require_control=odd)
        assert promotion_error_code(END.lsn) == "inconsistent"


def test_wait_for_replay_times_out_only_without_progress(
    recovering: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = iter(range(0, 10_000, 50))
    time = SimpleNamespace(monotonic=lambda: next(clock), sleep=lambda _: None)
    monkeypatch.setattr(activity, "time", time)
    monkeypatch.setattr(postgres, "disk_workers", list)
    at = iter(range(5))
    monkeypatch.setattr(postgres, "replaying_segment", lambda: next(at, 5) * SEGMENT_BYTES)
    replay.wait_for_last_segment(CLAIM)  # Each segment takes 50 s, so this takes minutes in total.
    recovering(replaying_segment=SEGMENT_BYTES)
    with pytest.raises(VerbError, match="stuck for 60 s"):
        replay.wait_for_last_segment(CLAIM)


def test_wait_for_replay_fails_if_the_server_has_exited(recovering: Callable[..., None]) -> None:
    recovering(replaying_segment=None, postmaster_pid=None)
    with pytest.raises(VerbError, match="exited during startup"):
        replay.wait_for_last_segment(CLAIM)


@pytest.mark.parametrize(
    ("title", "segment"),
    [
        ("postgres: prod: startup recovering 00000002000000A100000003", "00000002000000A100000003"),
        ("postgres: startup waiting for 00000002000000A100000004", "00000002000000A100000004"),
        ("postgres: prod: startup ", None),
        ("postgres: prod: walreceiver streaming A1/3000000", None),
        ("postgres: prod: archiver last was 00000002000000A100000003", None),
    ],
)
def test_replayed_segment_is_parsed_from_the_startup_process_title(
    title: str, segment: str | None
) -> None:
    assert segment_in_process_title(title) == segment


def test_failover_continues_with_a_candidate_that_accepts_no_connections() -> None:
    """The candidate's recorded position shows that it has the witness's WAL."""
    candidate, source = standby("node-1", accepting=False), idle_witness("node-2")
    state = cluster(missing("node-0"), candidate, source)
    (fetch,) = (
        step for stage in failover(state).stages for step in stage if step.title.startswith("Fetch")
    )

    def wrote(position: int | None) -> ClusterState:
        node = state.node("node-1")
        assert node.report is not None
        told = replace(node.report.assignment, position=position, ended_on=1)
        return state.with_nodes(replace(node, report=replace(node.report, assignment=told)))

    seen = [fetch.ensures.holds(wrote(position)) for position in (None, LSN - 8, LSN)]
    assert seen == [False, False, True]
