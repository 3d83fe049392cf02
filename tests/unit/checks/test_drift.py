"""Tests that nodes with a different image are reported without affecting the verdict."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pgha.messages.problem import Problem
from pgha.status.state import ClusterState
from pgha.status.verdict import Verdict, assess_cluster
from tests.unit.builders import cluster, primary, standby, witness

A, B = f"sha256:{'a' * 64}", f"sha256:{'b' * 64}"


def cluster_with_images(*ids: str, outdated: tuple[str, ...] = ()) -> ClusterState:
    """Return a healthy cluster of three nodes that use these image IDs."""
    state = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    nodes = zip(state.nodes, ids, strict=True)
    fresh = [replace(n, image_id=i, outdated=n.name in outdated) for n, i in nodes]
    return state.with_nodes(*fresh)


def image_problems(state: ClusterState) -> tuple[Problem, ...]:
    verdict, problems = assess_cluster(state)
    assert verdict is Verdict.HEALTHY
    assert {p.code for p in problems} <= {"image"}
    return problems


def test_nodes_with_the_same_image_are_not_reported() -> None:
    assert image_problems(cluster_with_images(A, A, A)) == ()


def test_unknown_image_id_is_not_reported_as_different() -> None:
    assert image_problems(cluster_with_images(A, "", A)) == ()


def test_node_whose_image_differs_from_the_majority_is_reported() -> None:
    (found,) = image_problems(cluster_with_images(A, B, A))
    assert (found.node, found.remedy) == ("node-1", "inv build")
    assert found.message == (
        "node-1's container uses image bbbbbbbbbbbb, but the other nodes use aaaaaaaaaaaa."
    )


@pytest.mark.parametrize("name", ["node-0", "node-1"])
def test_node_whose_host_has_a_newer_image_is_advised_to_run_apply(name) -> None:
    (found,) = image_problems(cluster_with_images(A, A, A, outdated=(name,)))
    assert (found.node, found.remedy) == (name, "inv apply")
    assert (
        found.message == f"{name}'s container uses an outdated image; its host has the current one."
    )
