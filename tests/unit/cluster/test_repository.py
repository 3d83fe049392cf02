"""Tests for waiting until the newest WAL is in the repository."""

from types import SimpleNamespace

import pytest

from pgha.cluster import repository
from pgha.cluster.repository import archive_wal
from pgha.commands.lsn import SEGMENT_BYTES
from pgha.messages.errors import PghaError, Unreachable
from pgha.protocol.report import Backups, to_json
from tests.unit.builders import provision_of
from tests.unit.node.monitor.views import HEALTHY, with_report


def nodes_asked(holder, **missing):
    """Archive WAL while a segment that only `holder` has is missing; return the nodes asked."""
    state, asked = HEALTHY, []
    for name in state.topology.names:
        state = with_report(state, name, backups=Backups(1.0))

    def query(name, call, timeout_s):
        asked.append(name)
        assert len(asked) < 10, f"{holder} is never asked"
        complete = Backups(1.0, keeps_from=state.primary.position + SEGMENT_BYTES)
        return {"row": to_json(complete if holder in asked else Backups(1.0, **missing))}

    nodes = SimpleNamespace(query=query, call=lambda *_: state.primary)
    repository.archive_newest_wal(
        SimpleNamespace(world=SimpleNamespace(nodes=nodes), provision=provision_of("")),
        state,
        "node-0",
    )
    return asked


@pytest.mark.parametrize("missing", ["gaps", "waiting"])
@pytest.mark.parametrize("holder", ["node-0", "node-1"])
def test_segment_missing_on_the_uploading_node_is_archived_by_another_node(
    holder, missing, monkeypatch
):
    monkeypatch.setattr(repository, "POLL_INTERVAL_S", 0)
    assert nodes_asked(holder, **{missing: 1}) == ["node-2", "node-0", "node-1", "node-2"]


def test_only_the_witness_uploads_if_it_has_all_the_wal():
    assert nodes_asked("node-2") == ["node-2"]


@pytest.mark.parametrize(
    "rows",
    [
        [Backups(keeps_from=lsn, waiting=90) for lsn in (16, 32, 48, 48)],
        [Backups(keeps_from=16, waiting=segments) for segments in (90, 60, 30, 31)],
    ],
    ids=["under writes", "behind a gap"],
)
def test_an_upload_that_times_out_is_continued_only_while_it_advances(rows):
    reported, calls = iter(rows), []

    def query(*arguments):
        calls.append(arguments)
        raise Unreachable("timed out")

    def probe(*_):
        return SimpleNamespace(report=SimpleNamespace(backups=next(reported)))

    world = SimpleNamespace(nodes=SimpleNamespace(query=query, call=probe))
    with pytest.raises(PghaError, match="timed out"):
        archive_wal(SimpleNamespace(world=world, provision=SimpleNamespace(repository=1)), "node-2")
    assert len(calls) == 4
