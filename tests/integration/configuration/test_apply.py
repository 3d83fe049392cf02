"""`apply` and `restart` on real nodes, while a client writes continuously.

The tests share a cluster and run in order.
"""

from __future__ import annotations

import re
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import pytest

from pgha import Cluster
from pgha.images.inputs import image_name
from pgha.messages.errors import Failed
from pgha.operations.execute import Listener
from pgha.waiting import wait_until
from tests.client.client import docker
from tests.extent import first_line, in_soak
from tests.integration.configuration.applying import problem_codes, writing_without_loss
from tests.integration.configuration.changes import from_own_image, use_application_role
from tests.integration.image import PREFIX
from tests.integration.queries import sql
from tests.integration.real_cluster import RealCluster

# An image name that only this module's cluster uses, so that the tests can replace the image.
OWN_IMAGE = f"{PREFIX}-apply/image"
NODES = ("node-0", "node-1", "node-2")
FOR_SUBSCRIBERS = "shared_preload_libraries = pg_stat_statements\nwal_level = logical\n"
READ = "SELECT data FROM pg_logical_slot_get_changes('s', NULL, NULL)"


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealCluster]:
    own = RealCluster(
        "apply",
        tmp_path_factory.mktemp("apply"),
        DOCKER_HUB_IMAGE_NAME=OWN_IMAGE,
        SHM_SIZE_MB="512",
    )
    with from_own_image(own):
        yield own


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
    assert [shm_mb(cluster, node) for node in NODES] == [600] * 3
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


def test_agent_settings_and_passwords_change_without_a_restart_or_being_printed(cluster) -> None:
    """The next test restarts every node, which then needs the new replication password."""
    use_application_role(cluster)
    primary, began = cluster.status()["primary"], start_times(cluster)
    cluster.change(AUTO_RECOVERY="off", ELECTION_TIMEOUT="2")
    cluster.change(REPLICATION_PASSWORD="another one", POSTGRES_PASSWORD="and another")
    assert "other-password" in problem_codes(cluster)
    with writing_without_loss(cluster):
        said = cluster.inv("apply")
    assert "another" not in said.stdout + said.stderr
    assert cluster.wait_for_verdict("healthy")["primary"] == primary
    assert start_times(cluster) == began
    assert not {"other-password", "unapplied"} & problem_codes(cluster)
    assert cluster.client.psql("SELECT 1", user="postgres", password="and another") == "1"


def start_times(cluster: RealCluster) -> str:
    return docker("inspect", "--format", "{{.State.StartedAt}}", *map(cluster.container, NODES))


KILL_POINTS = ("rename", *in_soak("network connect", "container create", "container start"))


@pytest.mark.parametrize("at", KILL_POINTS)
def test_killed_apply_of_several_changes_is_finished_by_running_it_again(cluster, at) -> None:
    size = 601 + KILL_POINTS.index(at)
    cluster.change(SHM_SIZE_MB=str(size), MEMORY_MB="1024")
    cluster.env.with_suffix(".postgresql.conf").write_text(FOR_SUBSCRIBERS)
    with writing_without_loss(cluster):
        cluster.interrupt_with_signal("apply", at=at, by=signal.SIGKILL)
        cluster.inv("apply")
    cluster.wait_for_verdict("healthy")
    assert [shm_mb(cluster, node) for node in NODES] == [size] * 3
    assert [sql(cluster, node, "SHOW wal_level") for node in NODES[:2]] == ["logical"] * 2
    assert "unapplied" not in problem_codes(cluster)


def test_node_is_rolled_back_if_the_new_image_breaks_it(cluster) -> None:
    image = image_name(cluster.settings)
    first = next(node for node in NODES if node != cluster.status()["primary"])
    good = docker("inspect", "--format", "{{.Id}}", "--type", "image", image).strip()
    recipe = f"FROM {good}\nRUN printf '#!/bin/sh\\nexit 1\\n' > /usr/bin/pgha-main\n"
    docker("build", "-q", "-t", image, "-", stdin=recipe, timeout_s=600.0)
    try:
        with writing_without_loss(cluster):
            refused = cluster.inv("apply", check=1)
        assert f"{first} did not come back up with the new image and was rolled back" in (
            refused.stderr.replace("\n", " ")
        )
        cluster.wait_for_verdict("healthy")
        used = docker("inspect", "--format", "{{.Image}}", cluster.container(first)).strip()
        assert used == good
    finally:
        docker("tag", good, image)


def test_restarting_the_primary_switches_over_and_keeps_extensions_and_slots(cluster) -> None:
    cluster.client.psql("CREATE EXTENSION vector; CREATE EXTENSION pg_stat_statements")
    primary = cluster.status()["primary"]
    with unread_change_survives(cluster, "switchover"), writing_without_loss(cluster):
        cluster.inv("restart", "--node", primary)
    assert cluster.wait_for_verdict("healthy")["primary"] != primary
    assert cluster.client.psql("SELECT '[3,4]'::vector <-> '[0,0]'") == "5"
    assert int(cluster.client.psql("SELECT count(*) FROM pg_stat_statements")) > 0


def test_a_failover_ends_a_rolling_restart_with_a_list_of_its_steps_and_keeps_slots(cluster):
    last = cluster.status()["primary"]

    class FailsOver(Listener):
        """Kills the primary once the first node has restarted."""

        def finished(self, done) -> None:
            self.title = done.step.title
            cluster.kill(last)
            wait_until(
                lambda: cluster.status()["primary"] not in (None, last),
                timeout_s=120.0,
                what="another node leads",
                pause_s=0.5,
            )

    listener = FailsOver()
    with unread_change_survives(cluster, "failover"):
        with Cluster(cluster.settings, listener=listener) as own, pytest.raises(Failed) as failure:
            own.restart()
        assert "The primary changed from" in failure.value.message
        assert failure.value.details == (f"Already done: {listener.title}.",)
        cluster.inv("recovery")
        cluster.wait_for_verdict("healthy")


@contextmanager
def unread_change_survives(cluster: RealCluster, name: str) -> Iterator[None]:
    """Leave a change unread in a logical slot, and check that it can be read after the block."""
    ask = partial(cluster.client.psql, door=False)
    ask(
        "SELECT pg_create_logical_replication_slot('s', 'test_decoding', failover => true)"
        " WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = 's')"
    )

    def copied() -> bool:
        # A standby copies only a slot that advances, which needs new WAL and a consumer.
        ask(f"SELECT pg_log_standby_snapshot(); {READ}")
        return "slots-lacking" not in problem_codes(cluster)

    wait_until(copied, timeout_s=120.0, what="every standby has a copy of the slot", pause_s=0.5)
    ask(f"CREATE TABLE {name} AS SELECT 7 AS n")
    yield
    assert f"table public.{name}: INSERT: n[integer]:7" in ask(READ)
