"""Copies and rewinds may take any time, as long as they move data."""

import json
from types import SimpleNamespace

import pytest

from pgha.node import process
from pgha.node.postgres.disk import auto_conf, data
from pgha.node.postgres.roles import rebuild, rewind
from pgha.node.state import node_from_json
from pgha.protocol import paths
from tests.unit.node.test_state import NODE

SOURCE = SimpleNamespace(name="w")


class Started(Exception):
    """Ends a transfer as its program starts, and carries the options of the call."""


@pytest.mark.parametrize(
    "transfer",
    [
        lambda node: rebuild._take_base_backup(node, SOURCE, {}),
        lambda node: rewind._run_pg_rewind(node, SOURCE),
        lambda node: rewind._dry_run(node, SOURCE.name),
    ],
    ids=["copy", "rewind", "dry run of a rewind"],
)
def test_a_transfer_times_out_only_without_progress(monkeypatch, tmp_path, transfer):
    def run(_, **options):
        raise Started(options)

    monkeypatch.setattr(process, "run", run)
    monkeypatch.setattr(data, "bindir", lambda: "/bin")
    monkeypatch.setattr(data, "postmaster_pid", lambda: None)
    monkeypatch.setattr(auto_conf, "FILE", tmp_path / "auto.conf")
    monkeypatch.setattr(paths, "REWIND_LOG", tmp_path / "log")
    monkeypatch.setattr(rewind, "_move_pg_wal_away", lambda: None)
    monkeypatch.setattr(rewind, "_rewind_command", lambda *_, **__: ("pg_rewind",))
    with pytest.raises(Started) as started:
        transfer(node_from_json(json.dumps(NODE)))
    assert started.value.args[0].get("moves_data")
