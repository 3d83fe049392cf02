"""A cluster and a program of the released version 0.1, under today's commands."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from pgha.images.inputs import image_name
from tests.client.engine import docker
from tests.integration.image import PREFIX
from tests.integration.real_cluster import LIMIT_S, ROOT, RealCluster, environment
from tests.integration.releases import check_out, inv_of

# Its data are format version 1.
RELEASED = "721147317fbf"
PROGRAM = """
from pgha import Cluster
from pgha.errors import Refused
from pgha.state import ClusterState

with Cluster.load("prod") as cluster:
    if cluster.status(patient=True).exit_code == 0:
        outcome = cluster.failover(to="node-1")
        assert isinstance(outcome.state, ClusterState)
        print(outcome.state.primary.name, outcome.seconds > 0)
    try:
        cluster.failover(to="node-2")  # the witness
    except Refused as refusal:
        print(refusal.exit_code)
"""


@pytest.fixture(scope="module")
def checkout(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """That version's files."""
    return check_out(RELEASED, tmp_path_factory.mktemp("released"))


@pytest.fixture(scope="module")
def cluster(checkout: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealCluster]:
    """Its image and its nodes are that version's."""
    image = f"{PREFIX}-released/image"
    made = RealCluster("released", tmp_path_factory.mktemp("old"), DOCKER_HUB_IMAGE_NAME=image)
    try:
        for command in ("build", "init"):
            inv_of(checkout, made, command)
        made.client.start()
        yield made
    finally:
        made.tear_down()
        docker("rmi", "-f", image_name(made.settings), check=False)


def test_todays_commands_work_on_its_nodes_and_apply_makes_them_new(cluster: RealCluster) -> None:
    cluster.becomes("healthy", "degraded")
    with cluster.client.writing() as writing:
        cluster.inv("user.create", "app", "--password-file", "-", stdin="an application's")
        cluster.inv("failover")
        cluster.inv("failback")
        cluster.inv("build")
        cluster.inv("apply")
    assert writing.written is not None
    assert cluster.client.lost(writing.written) == []
    assert cluster.inv("apply", "--dry-run", "--json").json["changes"] == []
    assert cluster.client.psql("SELECT 1", user="app", password="an application's") == "1"
    cluster.becomes("healthy")


def test_a_program_that_was_written_for_it_runs_unchanged(
    cluster: RealCluster, tmp_path: Path
) -> None:
    cluster.at_home()
    (tmp_path / "env").mkdir()
    (tmp_path / "env" / "prod.env").write_text(cluster.env.read_text())
    done = subprocess.run(
        (sys.executable, "-c", PROGRAM),
        cwd=tmp_path,
        env=environment({"PYTHONPATH": str(ROOT)}),
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
    )
    assert (done.returncode, done.stdout) == (0, "node-1 True\n3\n"), done
