"""Tests the current code against a cluster and an API script from each earlier release."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from pgha.images.inputs import image_name
from tests.client.engine import docker
from tests.extent import SOAK, first_line, in_soak
from tests.integration.compatibility.releases import (
    build_current,
    build_release,
    check_out,
    released_env,
    run_inv_in_checkout,
)
from tests.integration.image import PREFIX
from tests.integration.real_cluster import LIMIT_S, ROOT, RealCluster, environment

FIRST = """
from pgha import Cluster
from pgha.messages.errors import Refused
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


SECOND = """
from pgha import Cluster, Listener, Outcome, Refused, Secret, Status
from pgha.cluster.changing import Confirm
from pgha.operations.restore import Origin
from pgha.status.listing import Listing
from pgha.status.verdict import Verdict
from pgha.tasks import namespace
from pgha.tasks.roles import failover

assert namespace["failover"] is failover
with Cluster.load("prod", listener=Listener()) as cluster:
    seen: Status = cluster.status(patient=True)
    if seen.verdict is Verdict.HEALTHY and seen.verdict.value == "healthy":
        cluster.user_create("reports", Secret("a password of reports"))
        cluster.user_passwords({"reports": Secret("another password")})
        assert cluster.certificates().authority and cluster.published().cluster
        outcome: Outcome = cluster.failover(to="node-1")
        print(outcome.state.primary.name, outcome.seconds > 0)
    try:
        cluster.backup("incr")
    except Refused as refusal:
        print(refusal.exit_code)
"""
THIRD = """
from pgha import Cluster, Refused, Setting
from pgha.cluster.procedures.report import Report

with Cluster.load("prod") as cluster:
    assert all(isinstance(each, Setting) for each in cluster.config())
    assert isinstance(cluster.report(".", since="5m"), Report)
    assert cluster.logs("1d").messages and cluster.sql("SELECT 1")
    outcome = cluster.failover(to="node-1")
    print(outcome.state.primary.name, outcome.seconds > 0)
    try:
        cluster.failover(to="node-2")  # the witness
    except Refused as refusal:
        print(refusal.exit_code)
"""
# The API script for each release, by commit. Their data format versions are 1, 2, 3, 3, 4, 5 and 5.
PROGRAMS = {
    "721147317fbf": FIRST,
    "d96b176f1f16": SECOND,
    "6c21e23b49cc": THIRD,
    "6a4403becb51": THIRD,
    "25e1cd2087b7": THIRD,
    "1931ff4513e5": THIRD,
    "b1b3b1cb90e4": THIRD,
}
*OLDER, LATEST = PROGRAMS


@pytest.fixture(scope="module", params=[*OLDER, pytest.param(LATEST, marks=first_line)])
def release(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture(scope="module")
def checkout(release: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Check out the release's source files."""
    return check_out(release, tmp_path_factory.mktemp("released"))


@pytest.fixture(scope="module")
def cluster(
    release: str, checkout: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[RealCluster]:
    """Create a cluster with the release's own `build` and `init`."""
    image = f"{PREFIX}-released/image"
    made = RealCluster("released", tmp_path_factory.mktemp("old"), DOCKER_HUB_IMAGE_NAME=image)
    try:
        build_release(release, checkout, made)
        run_inv_in_checkout(checkout, made, "init")
        made.client.start()
        yield made
    finally:
        made.tear_down()
        docker("rmi", "-f", image_name(made.settings), check=False)


def test_api_script_from_an_old_release_runs_unchanged_on_that_releases_cluster(
    release: str, checkout: Path, cluster: RealCluster, tmp_path: Path
) -> None:
    (tmp_path / "env").mkdir()
    (tmp_path / "env" / "prod.env").write_text(released_env(cluster))
    # The release's own package shows that the script is right, which no later change can alter.
    for package in (*in_soak(checkout), ROOT):
        cluster.wait_for_verdict("healthy")
        done = subprocess.run(
            (sys.executable, "-c", PROGRAMS[release]),
            cwd=tmp_path,
            env=environment({"PYTHONPATH": str(package)}),
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
        )
        assert (done.returncode, done.stdout) == (0, "node-1 True\n3\n"), done
        if SOAK or release == LATEST:  # Only their later switchovers need node-0 as the primary.
            run_inv_in_checkout(checkout, cluster, "failback")
        if package == checkout:
            cluster.inv("user.delete", "reports", "--yes", check=None)


def test_current_commands_work_on_an_old_releases_cluster_and_apply_upgrades_it(
    release: str, cluster: RealCluster
) -> None:
    cluster.wait_for_verdict("healthy", "degraded")
    with cluster.client.writing() as writing:
        cluster.inv("user.create", "app", "--password-file", "-", stdin="an application's")
        if SOAK or release == LATEST:  # The script and `apply` switch over too.
            cluster.inv("failover")
            cluster.inv("failback")
        build_current(cluster)
        if release == LATEST:
            assert "unapplied" not in [each["code"] for each in cluster.status()["problems"]]
            changes = cluster.inv("apply", "--dry-run", "--json").json["changes"]
            assert [each["name"] for each in changes] == ["image", "sshd_config"]
        cluster.inv("apply")
    assert writing.written is not None
    assert cluster.client.lost(writing.written) == []
    assert cluster.inv("apply", "--dry-run", "--json").json["changes"] == []
    assert cluster.client.psql("SELECT 1", user="app", password="an application's") == "1"
    cluster.wait_for_verdict("healthy")
    assert "pgha_commit" in cluster.client.psql("SHOW shared_preload_libraries")
