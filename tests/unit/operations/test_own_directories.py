"""No node starts on another cluster's directories."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pgha.messages.errors import Refused
from pgha.node.lock import lock_directories
from pgha.operations.membership import require_own_directories
from tests.unit.builders import cluster, stopped


def directories_owned_by(name: str):
    state = cluster(stopped("node-0"), stopped("node-1"), stopped("node-2"))
    node = state.node("node-1")
    return state.with_nodes(replace(node, report=replace(node.report, cluster=name)))


def test_another_clusters_directories_are_refused_with_a_volume_root_hint() -> None:
    with pytest.raises(Refused, match="node-1 belong to the cluster prod") as refusal:
        require_own_directories(directories_owned_by("prod"))
    assert "VOLUME_ROOT" in " ".join(refusal.value.details)
    assert refusal.value.next == ""
    for own in ("", directories_owned_by("").topology.cluster):
        require_own_directories(directories_owned_by(own))


def test_a_directory_can_be_claimed_only_once(tmp_path) -> None:
    assert lock_directories(tmp_path / "absent", tmp_path) is None
    assert lock_directories(tmp_path / "absent", tmp_path) == tmp_path
