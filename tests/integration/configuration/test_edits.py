"""Edits that fail on a node although they pass the checks, and random edits of many variables."""

from __future__ import annotations

import contextlib
import random
from collections.abc import Iterator

import pytest

from pgha.messages.errors import Usage
from pgha.protocol import paths
from tests.client.client import docker
from tests.extent import repetitions, soak
from tests.integration.configuration.applying import problem_codes, writing_without_loss
from tests.integration.configuration.changes import use_application_role
from tests.integration.follower import NeedsAPerson, advice_of
from tests.integration.image import VERSION
from tests.integration.queries import sql
from tests.integration.real_cluster import RealCluster
from tests.integration.shapes import AUTOMATIC

# Lowercase names are PostgreSQL settings. Some combinations are refused, such as published ports
# without TLS.
VALUES = {
    "TLS": ("off", "on", "required"),
    "PUBLISH": ("", "127.0.0.1"),
    "POOLER_PORT": ("0", "26432"),
    "SHM_SIZE_MB": ("512", "640"),
    "LOG_MAX_MB": ("20", "40"),
    "ELECTION_TIMEOUT": ("2", "3"),
    "READ_BALANCE": ("on", "off"),
    "PGPOOL_CLIENTS": ("12", "16"),
    "WAL_KEEP_MAX_MB": ("512", "1024"),
    "POSTGRES_PASSWORD": ("one of a test", "another of a test"),
    "REPLICATION_PASSWORD": ("one for followers", "another for followers"),
    "work_mem": ("5MB", "6MB"),
    "shared_buffers": ("130MB", "150MB"),
    "max_connections": ("180", "220", "20"),
    "max_worker_processes": ("8", "12"),
}
FIRST = {name: values[0] for name, values in VALUES.items()} | {"TLS": "on"}
PORTS = {"PGPOOL_PORT": "24432", "PGPORT": "27532"}


def write(cluster: RealCluster, values: dict[str, str]) -> None:
    cluster.change(**{name: value for name, value in values.items() if name.isupper()})
    cluster.env.with_suffix(".postgresql.conf").unlink(missing_ok=True)
    cluster.set_postgres_settings(
        **{name: value for name, value in values.items() if name.islower()}
    )


@pytest.fixture(scope="module")
def made(shapes) -> Iterator[RealCluster]:
    with shapes.fresh(AUTOMATIC) as own:
        yield own


@pytest.fixture
def cluster(made: RealCluster) -> Iterator[RealCluster]:
    """Yield the cluster, and afterwards repair it by following the advice of `status`."""
    yield made
    made.env.with_suffix(".postgresql.conf").unlink(missing_ok=True)
    made.follow_advice()


def show_setting(cluster: RealCluster, node: str, name: str) -> str:
    return sql(cluster, node, f"SHOW {name}")


def delete_library(cluster: RealCluster, node: str, name: str) -> None:
    """Delete a library from one container only, so that checks against the image still pass."""
    docker("exec", cluster.container(node), "rm", f"/usr/lib/postgresql/{VERSION}/lib/{name}.so")


def test_reloaded_setting_that_breaks_logins_is_rolled_back(cluster) -> None:
    primary = cluster.status()["primary"]
    delete_library(cluster, primary, "auto_explain")
    cluster.set_postgres_settings(session_preload_libraries="auto_explain")
    said = cluster.inv("apply", check=1)
    assert "were rolled back" in said.stderr
    assert "session_preload_libraries" in advice_of(said)
    assert cluster.follow_advice() == []
    assert [
        show_setting(cluster, n, "session_preload_libraries") for n in ("node-0", "node-1")
    ] == [""] * 2


def test_primary_that_fails_to_start_with_new_settings_restarts_with_the_old_ones(cluster) -> None:
    primary = cluster.status()["primary"]
    limit = show_setting(cluster, primary, "max_worker_processes")
    delete_library(cluster, primary, "auth_delay")
    # Only a lower limit restarts the primary in place.
    lower = str(int(limit) - 1)
    cluster.set_postgres_settings(shared_preload_libraries="auth_delay", max_worker_processes=lower)
    with writing_without_loss(cluster):
        said = cluster.inv("apply", check=1)
        assert "were rolled back" in said.stderr
        assert "shared_preload_libraries" in advice_of(said)
        cluster.follow_advice()
    assert cluster.status()["primary"] == primary
    assert show_setting(cluster, primary, "max_worker_processes") == limit


@pytest.mark.parametrize("every", repetitions([True, False], 1), ids=["every node", "a standby"])
def test_apply_repairs_a_node_that_cannot_start_with_its_settings(cluster, every) -> None:
    standby = next(n["name"] for n in cluster.status()["nodes"] if n["role"] == "standby")
    for node in ("node-0", "node-1") if every else (standby,):
        # With its copy, the setting counts as applied, and not as an edit by hand.
        files = f"{paths.SETTINGS_CONF} {paths.AS_APPLIED[paths.SETTINGS_CONF]}"
        spoil = f"echo \"shared_preload_libraries = 'gone'\" | tee -a {files}"
        docker("exec", cluster.container(node), "sh", "-c", spoil)
    if every:
        cluster.inv("stop")
    else:
        docker("restart", cluster.container(standby))
    with pytest.raises(NeedsAPerson, match="remove that library"):
        cluster.follow_advice()
    if every:
        # Checked before `apply`, because the agents' next attempt after it changes the advice.
        assert cluster.status()["problems"][0]["remedy"].endswith("inv apply, then inv start")
    cluster.inv("apply")
    if every:
        cluster.inv("start")
    cluster.follow_advice()


def random_edit(seed: int, now: dict[str, str]) -> dict[str, str]:
    """Return a random edit that changes two to five variables.

    Every variable is part of some seed's edit.
    """
    dice, own = random.Random(seed), list(VALUES)[seed % len(VALUES)]
    names = (own, *dice.sample(sorted(VALUES.keys() - {own}), dice.randint(1, 4)))
    return {name: dice.choice([v for v in VALUES[name] if v != now[name]]) for name in names}


@pytest.fixture(scope="module")
def edited(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealCluster]:
    own = RealCluster("edits", tmp_path_factory.mktemp("edits"), **PORTS)
    own.values = dict(FIRST)
    write(own, own.values)
    try:
        own.inv("init")
        own.client.start()
        use_application_role(own)
        yield own
    finally:
        own.tear_down()


@soak
@pytest.mark.parametrize("seed", range(60))
def test_edit_of_several_variables_is_applied_or_refused_as_a_whole(edited, seed) -> None:
    cluster = edited
    write(cluster, cluster.values)
    cluster.follow_advice()
    edit = random_edit(seed, cluster.values)
    values, before = cluster.values | edit, cluster.fingerprint()
    # The test parses the file too, for its client. `apply` must refuse a file that fails to parse.
    with contextlib.suppress(Usage):
        write(cluster, values)
    with writing_without_loss(cluster):
        said = cluster.inv("apply", check=None)
    print(edit, said.code, said.stderr)
    if said.code:
        assert said.code in (2, 3), said
        write(cluster, cluster.values)
        assert cluster.fingerprint() == before
        return
    cluster.values = values
    assert cluster.follow_advice() == []
    assert "unapplied" not in problem_codes(cluster)
    assert cluster.inv("apply", "--dry-run", "--json").json["changes"] == []
    for node in ("node-0", "node-1"):
        for name in filter(str.islower, edit):
            assert show_setting(cluster, node, name) == values[name]
