"""A witness that cannot read its WAL must not vote as if it had none."""

from types import SimpleNamespace

import pytest

from pgha.node.errors import Failed
from pgha.node.postgres.roles import follow
from pgha.protocol.report import Assignment, Role
from tests.unit.node.postgres.disk.test_wal_check import FIVE, page, write_segment


def test_a_witness_whose_records_cannot_be_read_fails_its_vote(monkeypatch, tmp_path):
    write_segment(tmp_path, 1, FIVE, page(FIVE, 50, 50))
    node = SimpleNamespace(kind="witness", archive=str(tmp_path), member=lambda _: None)
    monkeypatch.setattr(follow, "read_assignment", lambda: Assignment(role=Role.WITNESS, term=1))
    monkeypatch.setattr(follow, "change", lambda _: None)
    monkeypatch.setattr(follow.witness, "stop", lambda: None)
    monkeypatch.setattr(follow.wal, "end_on_disk", lambda _: None)
    with pytest.raises(Failed, match="cannot read"):
        follow.vote(node, 2, "b")
