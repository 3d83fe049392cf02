"""Which replication slots a node drops when it starts to follow a primary."""

import struct
from types import SimpleNamespace

import pytest

from pgha.commands import logical
from pgha.node.postgres.server import slots, standby_slots

NODE = SimpleNamespace(nodes=[SimpleNamespace(slot="node_1")], joining=[])
PHYSICAL = struct.pack("=III", logical._MAGIC, 0, logical._VERSION).ljust(300, b"\0")


@pytest.mark.parametrize(
    ("present", "dropped"),
    [(["own"], []), (["node_1", "own"], ["own", "node_1"])],
    ids=["a standby", "a former primary"],
)
def test_only_a_former_primary_drops_the_users_slots(tmp_path, monkeypatch, present, dropped):
    monkeypatch.setattr(standby_slots, "_DIRECTORY", tmp_path)
    monkeypatch.setattr(slots, "logical_slots_enabled", lambda: False)
    for name in present:
        (tmp_path / name).mkdir()
        (tmp_path / name / "state").write_bytes(PHYSICAL)
    assert standby_slots.obsolete(NODE) == dropped
