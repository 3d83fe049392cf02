"""`apply` and `restart` on real nodes, while a client writes continuously."""

from __future__ import annotations

import re
import signal
from collections.abc import Iterator
from functools import partial

import pytest

from pgha import Cluster
from pgha.errors import Failed
from pgha.images.inputs import image_name
from pgha.operations.execute import Listener
from pgha.waiting import wait_until
from tests.client.client import docker
from tests.extent import first_line, in_soak
from tests.integration.configuration.applying import problem_codes, writing_without_loss
from tests.integration.image import PREFIX
from tests.integration.real_cluster import RealCluster

# An image name that only this module's cluster uses, so that the tests can replace the image.
OWN_IMAGE = f"{PREFIX}-apply/image"
READ = "SELECT data FROM pg_logical_slot_get_changes('s', NULL, NULL)"


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealCluster]:
    own = RealCluster(
        "apply",
        tmp_path_factory.mktemp("apply"),
        DOCKER_HUB_IMAGE_NAME=OWN_IMAGE,
        SHM_SIZE_MB="512",
    )
    own.image = image_name(own.settings)
    others = RealCluster("other", tmp_path_factory.mktemp("other"))
    docker("tag", image_name(others.settings), own.image)
    try:
        own.inv("init")
        own.client.start()
        yield own
    finally:
        own.tear_down()
        # A test changes EXTRA_PACKAGES, which gives the image a second name.
        docker("rmi", "-f", own.image, image_name(own.settings), check=False)


@pytest.fixture
def cluster(made: RealCluster) -> RealCluster:
    made.wait_for_verdict("healthy")
    return made


def shm_mb(cluster: RealCluster, node: str) -> int:
    told = docker("inspect", "--format", "{{.HostConfig.ShmSize}}", cluster.container(node))
    return int(told) // 1024**2


@first_line
def test_env_file_change_reaches_every_node_while_clients_keep_writing(cluster) -> None:
    assert "unapplied" not in problem_codes(cluster)
    cluster.change(SHM_SIZE_MB="600", MEMORY_MB="2500")
    assert "unapplied" in problem_codes(cluster)
    shown = cluster.inv("apply", "--dry-run", "--json").json
    assert {"SHM_SIZE_MB", "shared_buffers"} <= {change["name"] for change in shown["changes"]}
    before = cluster.fingerprint()
    assert "a rolling restart, one switchover" in cluster.inv("apply", "--dry-run").stdout
    assert cluster.fingerprint() == before

    with writing_without_loss(cluster):
        cluster.inv("apply")
    cluster.wait_for_verdict("healthy")
    assert [shm_mb(cluster, node) for node in ("node-0", "node-1", "node-2")] == [600] * 3
    assert "unapplied" not in problem_codes(cluster)
    assert "SHM_SIZE_MB from 512 to 600" in cluster.inv("history").stdout.replace("\n", " ")
    assert "matches its configuration" in cluster.inv("apply").stderr


@first_line
def test_a_stale_file_is_told_who_set_the_value_also_with_template1_closed(cluster):
    cluster.client.psql("ALTER DATABASE template1 ALLOW_CONNECTIONS false")
    cluster.set_postgres_settings(lock_timeout="1h")
    cluster.inv("apply", environ={"LOGNAME": "alice"})
    cluster.client.psql("ALTER DATABASE template1 ALLOW_CONNECTIONS true")
    file = cluster.env.with_suffix(".postgresql.conf")
    file.write_text(file.read_text().replace("lock_timeout = '1h'\n", ""))
    (effect,) = cluster.inv("apply", "--dry-run", "--json").json["effects"]
    assert re.match(r"alice@\S+ set lock_timeout to .*1h.* on \d{4}-.* UTC", effect["message"])
    assert effect["message"] in cluster.inv("apply").stderr


def test_apply_lowers_and_raises_the_memory_setting_without_losing_writes(cluster) -> None:
    cluster.change(MEMORY_MB="1024")
    with writing_without_loss(cluster):
        cluster.inv("apply")
    cluster.wait_for_verdict("healthy")
    cluster.change(MEMORY_MB="2048")
    with writing_without_loss(cluster):
        cluster.inv("apply")
    cluster.wait_for_verdict("healthy")


def test_changing_agent_settings_restarts_no_container(cluster) -> None:
    cluster.change(AUTO_RECOVERY="off", ELECTION_TIMEOUT="2")
    began = docker("inspect", "--format", "{{.State.StartedAt}}", cluster.container("node-0"))
    primary = cluster.status()["primary"]
    with writing_without_loss(cluster):
        cluster.inv("apply")
    assert cluster.wait_for_verdict("healthy")["primary"] == primary
    now = docker("inspect", "--format", "{{.State.StartedAt}}", cluster.container("node-0"))
    assert now == began


def test_apply_changes_the_cluster_passwords_without_printing_them(cluster) -> None:
    cluster.change(REPLICATION_PASSWORD="another one", POSTGRES_PASSWORD="and another")
    assert "other-password" in problem_codes(cluster)
    said = cluster.inv("apply")
    assert "another" not in said.stdout + said.stderr
    assert "other-password" not in problem_codes(cluster)
    cluster.client.start()
    assert cluster.client.psql("SELECT 1") == "1"
    for node in ("node-1", "node-2"):
        cluster.inv("restart", "--node", node)
    cluster.wait_for_verdict("healthy")


# tests/chaos/test_changes.py kills `apply` at a container's start for every kind of change.
KILL_POINTS = ("rename", *in_soak("network connect", "container create", "container start"))


@pytest.mark.parametrize("at", KILL_POINTS)
def test_killed_apply_is_finished_by_running_it_again(cluster, at) -> None:
    size = 601 + KILL_POINTS.index(at)
    cluster.change(SHM_SIZE_MB=str(size))
    with writing_without_loss(cluster):
        cluster.interrupt_with_signal("apply", at=at, by=signal.SIGKILL)
        cluster.inv("apply")
    cluster.wait_for_verdict("healthy")
    assert [shm_mb(cluster, node) for node in ("node-0", "node-1", "node-2")] == [size] * 3


def test_node_is_rolled_back_if_the_new_image_breaks_it(cluster) -> None:
    good = docker("inspect", "--format", "{{.Id}}", "--type", "image", cluster.image).strip()
    recipe = f"FROM {good}\nRUN printf '#!/bin/sh\\nexit 1\\n' > /usr/bin/pgha-main\n"
    docker("build", "-q", "-t", cluster.image, "-", stdin=recipe, timeout_s=600.0)
    try:
        with writing_without_loss(cluster):
            refused = cluster.inv("apply", check=1)
        assert "node-1 did not come back up with the new settings and was rolled back" in (
            refused.stderr.replace("\n", " ")
        )
        cluster.wait_for_verdict("healthy")
        used = docker("inspect", "--format", "{{.Image}}", cluster.container("node-1")).strip()
        assert used == good
    finally:
        docker("tag", good, cluster.image)


def test_extensions_and_logical_slots_survive_switchovers_and_a_failover(cluster) -> None:
    cluster.set_postgres_settings(
        shared_preload_libraries="pg_stat_statements", wal_level="logical"
    )
    cluster.change(EXTENSIONS="vector")
    cluster.inv("build")
    with writing_without_loss(cluster):
        cluster.inv("apply")
    cluster.wait_for_verdict("healthy")
    ask = partial(cluster.client.psql, door=False)
    ask("CREATE EXTENSION vector")
    ask("CREATE EXTENSION pg_stat_statements")
    ask("SELECT pg_create_logical_replication_slot('s', 'test_decoding', false, false, true)")
    ask("CREATE TABLE told (n int)")
    read = []
    for number in range(3):
        assert ask("SELECT '[3,4]'::vector <-> '[0,0]'") == "5"
        assert int(ask("SELECT count(*) FROM pg_stat_statements")) > 0
        ask(f"INSERT INTO told VALUES ({number})")
        read.append(until_every_standby_has_the_slot(cluster))
        # This change is still unread, and must be available on the next primary.
        ask(f"INSERT INTO told VALUES ({number + 100})")
        if number == 1:
            cluster.kill(cluster.status()["primary"])
            cluster.wait_for_verdict("degraded")
            cluster.inv("recovery")
        else:
            cluster.inv("failover")
        cluster.wait_for_verdict("healthy")
    read.append(ask(READ))
    found = re.findall(r"table public.told: INSERT: n\[integer\]:(\d+)", "\n".join(read))
    assert {*map(int, found)} == {0, 1, 2, 100, 101, 102}


def until_every_standby_has_the_slot(cluster: RealCluster) -> str:
    """Consume the slot like a subscriber until every standby has it; return the changes read."""
    read = []

    def copied() -> bool:
        # The slot advances only if new WAL is written.
        cluster.client.psql("SELECT pg_log_standby_snapshot()", door=False)
        read.append(cluster.client.psql(READ, door=False))
        return "slots-lacking" not in problem_codes(cluster)

    wait_until(copied, timeout_s=120.0, what="every standby has a copy of the slot")
    return "\n".join(read)


def test_ports_change_while_the_cluster_is_stopped(cluster) -> None:
    cluster.change(PGPORT="5444")
    refused = cluster.inv("apply", check=3)
    assert "PGPORT" in refused.stderr
    for command in ("stop", "apply", "start"):
        cluster.inv(command)
    cluster.wait_for_verdict("healthy")
    assert cluster.client.psql("SHOW port", door=False) == "5444"


def test_restarting_only_the_primary_switches_over_first(cluster) -> None:
    primary = cluster.status()["primary"]
    with writing_without_loss(cluster):
        cluster.inv("restart", "--node", primary)
    assert cluster.wait_for_verdict("healthy")["primary"] != primary


def test_rolling_restart_that_fails_halfway_lists_the_restarted_nodes(cluster) -> None:
    last = cluster.status()["primary"]

    class FailsOver(Listener):
        """Kills the primary once the first node has restarted."""

        def finished(self, done) -> None:
            self.title = done.step.title
            docker("kill", cluster.container(last))
            wait_until(
                lambda: cluster.status()["primary"] not in (None, last),
                timeout_s=120.0,
                what="another node leads",
            )

    listener = FailsOver()
    with Cluster(cluster.settings, listener=listener) as own, pytest.raises(Failed) as failure:
        own.restart()
    assert "The primary changed from" in failure.value.message
    assert failure.value.details == (f"Already done: {listener.title}.",)
    cluster.inv("recovery")
    cluster.wait_for_verdict("healthy")
