"""Tests every operation on a one-node cluster, and growing it to three nodes and back.

Most tests share a cluster, and run in order.
"""

import shutil
import signal
import time
from contextlib import contextmanager
from pathlib import Path

import pytest

from pgha.settings.topology import topology
from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.extent import soak
from tests.integration.interruptions import grow_with_interruptions
from tests.integration.maintenance.upgrades import before_upgrade
from tests.integration.real_cluster import ONE_NODE, RealCluster

THREE = {"STANDBY_NODE": "node-1", "WITNESS_NODE": "node-2"}
POOLER = "host=db-pooler port=6432 user=postgres dbname=postgres"


@pytest.fixture(scope="module")
def one(tmp_path_factory):
    place = tmp_path_factory.mktemp("one")
    made = RealCluster(
        "one", place, **ONE_NODE, POOLER_PORT="6432", MONITOR_PORT="9630", TLS="required"
    )
    try:
        made.inv("init")
        made.client.start()
        yield made
    finally:
        made.tear_down()


@pytest.fixture(scope="module")
def backed_up(one):
    one.client.psql("CREATE TABLE orders AS SELECT 1 AS id")
    one.inv("backup")
    return one


@contextmanager
def writing_without_errors(cluster):
    with cluster.client.writing(uri=POOLER) as writing:
        yield
        writing.acknowledged_after(time.time(), timeout_s=60)
    assert writing.written.errors == {}, writing.written.events
    assert cluster.client.lost(writing.written) == []


def test_status_and_commands_report_that_one_node_cannot_fail_over(one):
    said = one.inv("status").stdout
    assert "Failover is not possible" in said
    assert "only copy of the data" in said
    for words in (["failover"], ["drain", "node-0"]):
        assert "inv grow" in one.inv(*words, check=3).stderr
    assert "BACKUP_REPO" in one.inv("restore", "--rehearse", check=3).stderr
    for command in ("failback", "recovery"):
        assert one.inv(command, "--json").json["steps"] == []


def run_with_downtime(one, command):
    """Run a command that restarts the node: it must say so, and the pooler's clients only wait."""
    with writing_without_errors(one):
        assert "downtime" in one.inv(command, "--dry-run").stdout
        done = one.inv(command)
        assert "downtime" in done.stdout + done.stderr
    assert one.status()["verdict"] == "healthy"


def test_pooler_clients_wait_while_apply_replaces_the_container(one):
    one.change(SHM_SIZE_MB="1024", BACKUP_REPO=str(one.directory / "repository"))
    run_with_downtime(one, "apply")


def test_single_node_recovers_from_a_crash_without_losing_writes(one):
    with one.client.writing() as writing:
        one.kill("node-0")
        docker("start", one.container("node-0"))
        writing.acknowledged_after(time.time(), timeout_s=120)
    assert one.client.lost(writing.written) == []


def test_a_container_that_cannot_start_is_rolled_back(one):
    one.change(PUBLISH="192.0.2.1")  # A documentation address (RFC 5737), which no host has.
    try:
        assert "rolled back" in one.inv("apply", check=1).stderr
        assert one.client.psql("SELECT 1") == "1"
    finally:
        one.change(PUBLISH="")


def test_a_rehearsal_needs_no_witness_and_leaves_live_tablespaces_alone(backed_up):
    one, place = backed_up, "/var/lib/pgha/volume/fast"
    docker("exec", "-u", "postgres", one.container("node-0"), "mkdir", place)
    one.client.psql(
        f"""CREATE TABLESPACE fast LOCATION '{place}';
        CREATE TABLE placed TABLESPACE fast AS SELECT 1 AS n; SELECT pg_switch_wal();
        INSERT INTO placed VALUES (2); CHECKPOINT;"""
    )
    assert one.inv("restore", "--rehearse", "--json").json["ok"]
    wait_until(
        lambda: one.status()["backups"]["rehearsed"],
        timeout_s=60,
        what="status has it",
        pause_s=0.5,
    )
    assert not list(one.directory.glob("volumes/*/postgresql/archive/rehearsal*"))
    run_with_downtime(one, "restart")
    assert one.client.psql("SELECT sum(n) FROM placed") == "3"
    one.client.psql("DROP TABLE placed; DROP TABLESPACE fast")
    one.inv("backup")  # The later restores need not replay the tablespace.


def test_single_node_is_restored_in_place_to_a_restore_point(backed_up):
    backed_up.client.psql("SELECT pg_create_restore_point('before'); DELETE FROM orders")
    backed_up.inv("restore", "--to", "point:before", "--in-place", "--yes")
    assert backed_up.client.psql("TABLE orders") == "1"


def test_suggested_command_after_a_lost_disk_restores_the_data_and_the_pooler(backed_up):
    one = backed_up
    docker("rm", "-f", one.container("node-0"))
    shutil.rmtree(one.directory / "volumes")
    assert one.typed(one.inv("start", "--json", check=3).json["next"]).code == 0
    with writing_without_errors(one):
        assert one.client.psql("TABLE orders") == "1"


def test_cluster_grows_while_the_poolers_clients_write(one):
    with writing_without_errors(one):
        one.inv("grow")
    assert one.inv("status", "--json").json["failures_tolerated"] == 1
    assert one.inv("grow", "--json").json["steps"] == []


@soak
def test_three_nodes_are_restored_to_a_one_node_copy(backed_up):
    one, copy = backed_up, backed_up.env.with_name(f"{backed_up.name}-copy.env")
    try:
        one.inv("restore", "--to", "latest", "--into", copy.stem, "--one-node")
        assert len(one.typed(f"inv status --json -e {copy}").json["nodes"]) == 1
        assert "(1 row)" in one.typed(f"inv psql -c 'TABLE orders' -e {copy}").stdout
    finally:
        one.typed(f"inv destroy --data --yes -e {copy}")


def test_poolers_find_the_new_primary_without_dns(one):
    nodes = topology(one.change(**THREE)).data_nodes
    for node in nodes:
        docker("exec", "-u", "root", node.pooler, "sh", "-c", "echo > /etc/resolv.conf")
        assert docker("exec", node.pooler, "getent", "hosts", "node-1", check=False) == ""
    one.inv("failover", "--to", "node-1")
    own = "SELECT ssl, pg_is_in_recovery() FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
    try:
        for node in nodes:
            one.client.where = f"host={node.pooler} port=6432"
            assert one.client.psql(own) == "t|f"
    finally:
        one.client.where = ""


def test_cluster_shrinks_when_confirmed_despite_an_interruption(one):
    one.change(**ONE_NODE)
    assert "no failover" in one.inv("apply", check=3).stderr
    with one.client.writing() as writing:
        one.interrupt_with_signal("apply", "--yes", at="joining=node-2", by=signal.SIGKILL)
        one.inv("apply", "--yes")
    assert one.client.lost(writing.written) == []
    assert one.wait_for_verdict("healthy")["primary"] == "node-0"


@soak
def test_an_interrupted_grow_finishes_over_the_files_that_removed_nodes_left(one):
    assert grow_with_interruptions(one.env, {}, pattern="Copy node-0's data") >= 1
    one.change(**THREE)
    assert one.wait_for_verdict("healthy")["failures_tolerated"] == 1


def test_destroy_deletes_the_data_of_all_three_nodes(tmp_path):
    cluster = RealCluster("three-gone", tmp_path, POOLER_PORT="6432")
    try:
        cluster.inv("init")
        cluster.inv("destroy", "--data", "--yes")
        paths = (path for node in topology(cluster.settings).nodes for path in node.volumes.all())
        assert [path for path in paths if Path(path).exists()] == []
        assert cluster.name not in docker("network", "ls") + docker("ps", "-a")
    finally:
        cluster.tear_down()


@soak
def test_grow_finishes_after_an_interruption_at_each_step(tmp_path):
    cluster = RealCluster("one-again", tmp_path, **ONE_NODE, POOLER_PORT="6432")
    try:
        cluster.inv("init")
        assert grow_with_interruptions(cluster.env, {}) > 20
        assert cluster.inv("status", "--json").json["failures_tolerated"] == 1
    finally:
        cluster.tear_down()


@soak
def test_an_upgrade_states_its_downtime_and_can_be_rolled_back(tmp_path):
    with before_upgrade("one-up", tmp_path, **ONE_NODE, BACKUP_REPO=str(tmp_path / "repo")) as one:
        one.client.psql("CREATE TABLE orders AS SELECT 1 AS id")
        refused = one.inv("upgrade", "--yes", check=3).stderr
        assert "downtime" in refused
        assert "--by-dump" in refused
        with writing_without_errors(one):
            one.inv("upgrade", "--by-dump", "--yes")
        assert one.client.psql("SHOW server_version").startswith("18")
        one.inv("upgrade", "--back", "--yes")
        assert one.client.psql("SELECT id, version() ~ 'SQL 17' FROM orders") == "1|t"
