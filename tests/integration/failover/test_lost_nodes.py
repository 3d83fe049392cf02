"""A node's directories are lost (a new disk, a new host), and `recovery --force` rebuilds it.

A client writes throughout, and every acknowledged write must be present at the end.
"""

from __future__ import annotations

import shutil
import signal
from collections.abc import Iterator

import pytest

from pgha.settings.topology import Node
from pgha.waiting import wait_until
from tests.client.client import docker
from tests.extent import in_soak
from tests.integration.real_cluster import RealCluster

USER, PASSWORD = "app", "its password"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealCluster]:
    made = RealCluster("lost", tmp_path_factory.mktemp("lost"))
    try:
        made.inv("init")
        made.inv("user.create", USER, "--password-file", "-", stdin=PASSWORD)
        made.client.start()
        yield made
    finally:
        made.tear_down()


def lose_volumes(cluster: RealCluster, name: str, *, container: bool = True) -> None:
    """Delete a node's volumes; with `container`, remove its container instead of killing it."""
    docker(*(("rm", "-f") if container else ("kill",)), cluster.container(name))
    for path in cluster.client.topology.node(name).volumes.all():
        shutil.rmtree(path)


def run_over_ssh(client: Node, server: Node, command: str) -> str:
    """Run a command on another node with this node's SSH key, which may only request WAL."""
    ssh = ("ssh", "-o", "BatchMode=yes", server.address, command)
    return docker("exec", "-u", "postgres", client.container, *ssh, check=False)


def assert_fully_restored(cluster: RealCluster, name: str) -> None:
    """Assert that the node is fully restored: its Pgpool-II and roles, keys and configuration."""
    cluster.wait_for_verdict("healthy")
    node, settings = cluster.client.topology.node(name), cluster.settings
    place = f"host={name} port={settings.pgpool_port} user={USER} dbname=postgres"
    password = f"PGPASSWORD={PASSWORD}"
    words = ("exec", "-e", password, cluster.client.name, "psql", "-XAt", place, "-c", "SELECT 1")
    assert docker(*words).strip() == "1"
    for other in cluster.client.topology.others(name):
        for here, there in ((node, other), (other, node)):
            assert '"code": "usage"' in run_over_ssh(here, there, "pgha-node hand_out")
            assert run_over_ssh(here, there, "pgha-node probe; pgha-node hand_out") == ""
    said = cluster.inv("doctor", check=None).stdout
    assert said.count("The configuration files match the env file.") == 3, said


@pytest.mark.parametrize("role", ["primary", *in_soak("standby", "witness")])
def test_node_with_lost_directories_is_reported_and_rebuilt(
    cluster: RealCluster, role: str
) -> None:
    roles = {node["role"]: node["name"] for node in cluster.status()["nodes"]}
    name = str(roles[role])
    again = f"inv recovery --node {name} --force"
    with cluster.client.writing(door=False) as writing:
        lose_volumes(cluster, name, container=role != "witness")
        if role == "primary":
            successor = roles["standby"]
            wait_until(
                lambda: cluster.status()["primary"] == successor,
                timeout_s=60,
                what=f"{successor} leads",
            )
        for words, code in ((("start",), 0), (("recovery", "--node", name), 3)):
            said = cluster.inv(*words, check=code)
            assert f"directories of {name} on localhost are missing" in said.stdout + said.stderr
            assert again in said.stdout + said.stderr
        cluster.inv("recovery", "--node", name, "--force")
        assert_fully_restored(cluster, name)
    assert writing.written is not None
    assert cluster.client.lost(writing.written) == []


def test_rebuilt_node_can_become_the_primary(cluster: RealCluster) -> None:
    here = str(cluster.status()["primary"])
    there = next(n.name for n in cluster.client.topology.data_nodes if n.name != here)
    lose_volumes(cluster, there)
    cluster.inv("recovery", "--node", there, "--force")
    with cluster.client.writing() as writing:
        cluster.inv("failover", "--to", there)
    cluster.wait_for_verdict("healthy")
    assert writing.written is not None
    assert cluster.client.lost(writing.written) == []


def test_node_that_lost_only_its_data_volume_is_rebuilt(cluster: RealCluster) -> None:
    name = next(str(n["name"]) for n in cluster.status()["nodes"] if n["role"] == "standby")
    docker("kill", cluster.container(name))
    data = cluster.client.topology.node(name).volumes.postgres_data
    assert data is not None
    shutil.rmtree(data)
    assert f"directories of {name} on localhost are missing" in cluster.inv("start").stderr
    said = cluster.inv("recovery", "--node", name, "--force")
    assert "aside/" in said.stdout + said.stderr
    assert_fully_restored(cluster, name)


@pytest.mark.parametrize(
    "step", ["pgha-node copy", *in_soak("pgha-node prepare", "container start")]
)
def test_interrupted_rebuild_is_finished_by_the_same_command(
    cluster: RealCluster, step: str
) -> None:
    name = next(str(n["name"]) for n in cluster.status()["nodes"] if n["role"] == "standby")
    lose_volumes(cluster, name)
    words = ("recovery", "--node", name, "--force")
    cluster.interrupt_with_signal(*words, at=step, by=signal.SIGKILL)
    assert cluster.status()["verdict"] == "degraded"
    cluster.inv(*words)
    assert_fully_restored(cluster, name)


def test_partly_rebuilt_node_is_reported_as_unfinished_until_recovery(cluster: RealCluster) -> None:
    """Only the last steps are missing: the node follows the primary, but would not vote."""
    name = next(str(n["name"]) for n in cluster.status()["nodes"] if n["role"] == "standby")
    lose_volumes(cluster, name)
    # Interrupt the second-to-last step, because the last one may or may not complete.
    cluster.interrupt_with_signal(
        "recovery", "--node", name, "--force", at="pgha-node steer", by=signal.SIGKILL
    )
    problem = next(p for p in cluster.status()["problems"] if p["code"] == "init-unfinished")
    assert problem["remedy"] == f"inv recovery --node {name}"
    cluster.inv("recovery", "--node", name)
    cluster.wait_for_verdict("healthy")
