"""Resets a cluster of three data nodes and a witness between tests."""

from __future__ import annotations

import pytest

from pgha.messages.errors import Unreachable
from pgha.waiting import wait_until
from tests.integration.real_cluster import VERDICT_WAIT_S, RealCluster

DATA = ("node-0", "node-1", "node-3")
WITNESS = "node-2"


@pytest.fixture
def healthy(cluster: RealCluster) -> RealCluster:
    """Each test begins with a healthy cluster whose primary is node-0."""
    status = cluster.status()
    if (status["verdict"], status["primary"]) != ("healthy", "node-0"):
        for command in ("start", "recovery", "failback"):
            cluster.inv(command)
    wait_until_all_follow(cluster, "node-0")
    return cluster


def wait_until_all_follow(cluster: RealCluster, primary: str, *, but: str = "") -> None:
    """Wait until `primary` is the primary and all other nodes except `but` stream from it."""
    standbys = {name: "standby" for name in DATA if name not in (primary, but)}
    wanted = {primary: "primary", WITNESS: "witness", **standbys}

    def all_there() -> bool:
        status = cluster.status()
        roles = {node["name"]: node["role"] for node in status["nodes"] if node["name"] != but}
        told = next(n["postgres"]["replication"] for n in status["nodes"] if n["name"] == primary)
        streaming = {f["name"] for f in told if f["state"] == "streaming"}
        if (roles, streaming) != (wanted, {*standbys, WITNESS}):
            raise Unreachable(f"{roles}, and {streaming} stream")
        return bool(but) or status["verdict"] == "healthy"

    wait_until(all_there, timeout_s=VERDICT_WAIT_S, what=f"all nodes follow {primary}", pause_s=0.5)
