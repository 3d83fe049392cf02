"""A node's files are lost (a new disk, a new host) or damaged, and `recovery` rebuilds it.

The tests share a cluster, and run in order.
"""

from __future__ import annotations

import shutil
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from pgha.settings.topology import Node
from pgha.waiting import wait_until
from tests.client.client import docker
from tests.extent import in_soak
from tests.integration.queries import healthy_primary, sql
from tests.integration.real_cluster import RealCluster
from tests.integration.shapes import AUTOMATIC, Shapes

USER, PASSWORD = "app", "its password"
WITNESS = "node-2"


@pytest.fixture(scope="module")
def cluster(shapes: Shapes) -> Iterator[RealCluster]:
    with shapes.fresh(AUTOMATIC) as made:
        made.inv("user.create", USER, "--password-file", "-", stdin=PASSWORD)
        yield made


def standby_of(cluster: RealCluster) -> str:
    return next(str(n["name"]) for n in cluster.status()["nodes"] if n["role"] == "standby")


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


@pytest.mark.parametrize(
    ("role", "step"),
    [
        *in_soak(("standby", "pgha-node prepare"), ("witness", "container start")),
        ("primary", "pgha-node copy"),
    ],
)
def test_node_with_lost_directories_is_reported_and_rebuilt_despite_an_interruption(
    cluster: RealCluster, role: str, step: str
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
                pause_s=0.5,
            )
        for words, code in ((("start",), 0), (("recovery", "--node", name), 3)):
            said = cluster.inv(*words, check=code)
            assert f"directories of {name} on localhost are missing" in said.stdout + said.stderr
            assert again in said.stdout + said.stderr
        rebuild = ("recovery", "--node", name, "--force")
        cluster.interrupt_with_signal(*rebuild, at=step, by=signal.SIGKILL)
        assert cluster.status()["verdict"] == "degraded"
        cluster.inv(*rebuild)
        assert_fully_restored(cluster, name)
    assert writing.written is not None
    assert cluster.client.lost(writing.written) == []


def test_rebuilt_node_can_become_the_primary(cluster: RealCluster) -> None:
    rebuilt = standby_of(cluster)
    with cluster.client.writing() as writing:
        cluster.inv("failover", "--to", rebuilt)
    assert healthy_primary(cluster) == rebuilt
    assert writing.written is not None
    assert cluster.client.lost(writing.written) == []


def test_node_that_lost_only_its_data_volume_is_rebuilt(cluster: RealCluster) -> None:
    name = standby_of(cluster)
    docker("kill", cluster.container(name))
    data = cluster.client.topology.node(name).volumes.postgres_data
    assert data is not None
    shutil.rmtree(data)
    assert f"directories of {name} on localhost are missing" in cluster.inv("start").stderr
    said = cluster.inv("recovery", "--node", name, "--force")
    assert "aside/" in said.stdout + said.stderr
    assert_fully_restored(cluster, name)


def test_rebuild_of_empty_directories_is_reported_as_unfinished_until_recovery(
    cluster: RealCluster,
) -> None:
    """The directories may be a newly mounted disk, or left by an attempt that wrote nothing.

    Only the rebuild's last steps are missing: the node follows the primary, but would not vote.
    """
    name = standby_of(cluster)
    lose_volumes(cluster, name)
    for path in cluster.client.topology.node(name).volumes.all():
        Path(path).mkdir()
    said = cluster.inv("start")
    assert f"inv recovery --node {name} --force" in said.stdout + said.stderr
    # Interrupt the second-to-last step, because the last one may or may not complete.
    cluster.interrupt_with_signal(
        "recovery", "--node", name, "--force", at="pgha-node steer", by=signal.SIGKILL
    )
    problem = next(p for p in cluster.status()["problems"] if p["code"] == "init-unfinished")
    assert problem["remedy"] == f"inv recovery --node {name}"
    cluster.inv("recovery", "--node", name)
    cluster.wait_for_verdict("healthy")


def unreadable_wal_remedy(cluster):
    def named():
        return [p for p in cluster.status()["problems"] if p["code"] == "wal-unreadable"]

    (found,) = wait_until(named, timeout_s=20, what="status names the witness", pause_s=0.5)
    assert (found["node"], cluster.status()["verdict"]) == (WITNESS, "degraded")
    return found["remedy"]


@pytest.mark.parametrize("damaged", ["*.partial", *in_soak("*")])
def test_status_reports_a_witness_with_damaged_wal_and_recovery_repairs_it(cluster, damaged):
    """If only the newest segment is damaged, the WAL would seem to end in the previous one."""
    primary = healthy_primary(cluster)
    for _ in range(2):
        sql(
            cluster,
            primary,
            "SELECT pg_switch_wal(); SELECT pg_logical_emit_message(true, 'a', 'b')",
        )
    archive = Path(cluster.client.topology.node(WITNESS).volumes.postgres_archive)
    # Commits wait for only one follower, and a segment that arrived later would be undamaged.
    has_all = (
        "SELECT 1 FROM pg_stat_replication"
        f" WHERE application_name = '{WITNESS}' AND flush_lsn = pg_current_wal_flush_lsn()"
    )
    wait_until(lambda: sql(cluster, primary, has_all), timeout_s=60, what="the witness has all WAL")
    for file in archive.glob(f"0000{damaged}"):
        with file.open("r+b") as segment:
            segment.write(b"\xff\xff")  # the magic number of its first page
    before = set(archive.glob("aside/*/*.partial"))
    assert unreadable_wal_remedy(cluster) == f"inv recovery --node {WITNESS}"
    cluster.inv("recovery", "--node", WITNESS)
    cluster.wait_for_verdict("healthy", within_s=20)
    assert set(archive.glob("aside/*/*.partial")) > before
