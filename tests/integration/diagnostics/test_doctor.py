"""The findings of `doctor` on a real cluster. The tests share it, and run in order."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from pgha.protocol import paths
from tests.client.client import docker
from tests.client.engine import pause_container
from tests.integration.queries import query_cluster
from tests.integration.real_cluster import RealCluster

# The findings about disks and clocks depend on the test machine.
CHECKS = ("image", "configuration", "keys", "cluster", "docker", "quorum", "extensions")
RISKY_SETTINGS = """CREATE DATABASE shop; CREATE ROLE batch;
ALTER ROLE batch SET synchronous_commit = off;
ALTER ROLE batch IN DATABASE shop SET synchronous_commit = 'LOCAL';
ALTER DATABASE shop SET synchronous_commit = remote_write;
ALTER DATABASE postgres SET synchronous_commit = on;
CREATE EXTENSION hstore VERSION '1.7'"""


def run_doctor(cluster: RealCluster, *, code: int, **environ: str) -> list[dict[str, Any]]:
    document = cluster.inv("doctor", "--json", check=code, environ=environ).json
    assert document["cluster"] == cluster.name
    return document["findings"]


def faults(findings: list[dict[str, Any]], *checks: str) -> list[dict[str, Any]]:
    return [f for f in findings if f["check"] in (checks or CHECKS) and f["level"] != "fine"]


def test_before_init_only_a_missing_image_is_a_problem_and_there_is_no_history(
    tmp_path: Path,
) -> None:
    cluster = RealCluster("doctor", tmp_path)
    try:
        assert "No cluster found" in cluster.inv("doctor").stdout
        (found,) = faults(run_doctor(cluster, code=3, BASE_IMAGE="nobody/has:this"))
        assert (found["check"], found["level"]) == ("image", "wrong")
        assert found["remedy"].startswith("inv build")
        assert cluster.inv("history", "--json", check=3).json["next"].startswith("inv status")
    finally:
        cluster.tear_down()


def test_doctor_lists_differing_files_settings_that_bypass_the_quorum_and_old_extensions(
    cluster: RealCluster,
) -> None:
    query_cluster(cluster, RISKY_SETTINGS)
    found = run_doctor(cluster, code=0, WAL_KEEP_MAX_MB="3000")
    differing, bypassing = faults(found, "configuration"), faults(found, "quorum")
    (outdated,) = faults(found, "extensions")
    assert len(faults(found)) == len((*differing, *bypassing, outdated))
    assert [f["where"] for f in differing] == ["node-0", "node-1", "node-2"]
    assert all("node.json" in f["message"] and "postgresql.conf" in f["message"] for f in differing)
    assert {each["message"].partition(" has ")[0] for each in bypassing} == {
        *("Role batch", "Role batch in database shop", "Database shop")
    }
    for each in (*bypassing, outdated):
        assert cluster.typed(each["remedy"]).code == 0


def test_after_those_remedies_the_cluster_is_fine_and_matches_its_env_file(
    cluster: RealCluster,
) -> None:
    found = run_doctor(cluster, code=0)
    assert faults(found) == []
    said = "".join(each["message"] for each in found)
    assert said.count("The configuration files match the env file.") == 3
    assert said.count("Pgpool-II keys is 0 days old.") == 3


def test_doctor_finds_an_edited_file_and_a_missing_key_without_waiting_for_a_stalled_node(
    cluster: RealCluster,
) -> None:
    ours = "/etc/pgpool2/pgha"
    docker("exec", cluster.container("node-0"), "sh", "-c", f"echo >> {ours}/pg_hba.conf")
    # With its copy of the configuration, the node would restore the key within seconds.
    docker("exec", cluster.container("node-2"), "rm", str(paths.CONFIG_COPY), f"{ours}/agent.key")
    pause_container(cluster.container("node-1"))
    try:
        found = cluster.inv("doctor", "--json", check=None)
    finally:
        docker("unpause", cluster.container("node-1"))
    # No later test needs the cluster, so the advice of `status` need not be followed.
    cluster.remove_containers(docker)
    assert found.code == 3
    stalled, changed, lost = sorted(faults(found.json["findings"]), key=lambda f: f["check"])
    assert (stalled["check"], stalled["level"]) == ("cluster", "warning")
    assert (changed["where"], changed["level"]) == ("node-0", "warning")
    assert changed["message"].endswith(f": {ours}/pg_hba.conf.")
    assert (lost["where"], lost["level"]) == ("node-2", "wrong")
    assert f"{ours}/agent.key" in lost["message"]
