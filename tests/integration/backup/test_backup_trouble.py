"""Tests backups of three nodes that hang or fail, and what a node may do to another.

The tests share a cluster and run in order.
"""

import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

from pgha.protocol import paths
from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.integration.backup.repositories import (
    KEY,
    OTHER_KEY,
    assert_key_refused,
    backup_conf,
    changed,
    running,
)
from tests.integration.problems import problems, wait_for_problems, wait_until_cleared
from tests.unit.node.backup.test_remote_access import REMOTE_ARGUMENTS

HANGING, UNREADABLE = paths.DATA / "base/5/99999", paths.DATA / "unreadable"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running("trouble", tmp_path_factory.mktemp("trouble"), BACKUP_KEY=KEY) as made:
        yield made


@pytest.fixture
def hung(cluster):
    """Yield the future of a `backup` that reads a file without an end, and is expected to fail."""
    cluster.shell("node-0", f"echo x > {HANGING}")
    cluster.shell("node-1", f"mkfifo {HANGING}")
    with ThreadPoolExecutor() as pool:
        backup = pool.submit(cluster.inv, "backup", "--full", check=1)
        yield backup
        if not backup.done():
            cluster.inv("backup", "--cancel")
    for node in ("node-0", "node-1"):
        cluster.shell(node, f"rm {HANGING}")


def wait_until_the_command_only_watches(cluster):
    """Wait until a second `backup` is refused for the running backup, and not for the lock.

    `status` can show the backup before the node has answered the command that started it.
    """

    def names_the_backup():
        return "backup --cancel" in cluster.inv("backup", check=None).stderr

    wait_until(names_the_backup, timeout_s=90, what="the lock is free", pause_s=0.5)


@pytest.mark.parametrize(
    ("here", "there", "why"),
    [
        ("node-2", "node-0", "is not a standby of node-0"),
        ("node-0", "node-1", "node-1 is not the primary"),
        ("node-1", "node-2", "node-2 is not the primary"),
    ],
)
def test_only_the_primary_starts_pgbackrest_and_only_for_a_standby(cluster, here, there, why):
    address = cluster.client.topology.node(there).address
    remote = f"ssh -n -o BatchMode=yes {address} 'pgha-node hand_out {REMOTE_ARGUMENTS}'"
    said = cluster.shell(here, f'{remote} 2>&1; echo "exit $?"')
    assert why in said
    assert "exit 3" in said


def test_a_backup_that_hangs_is_shown_and_can_be_cancelled(cluster, hung):
    def has_progress():
        return "A backup is running on node-1: " in cluster.inv("status").stdout

    wait_until(has_progress, timeout_s=90, what="status shows the backup", pause_s=1.0)
    assert [each["node"] for each in cluster.status()["running_backups"]] == ["node-1"]
    wait_until_the_command_only_watches(cluster)
    assert "backup --cancel" in cluster.inv("backup", check=3).stderr
    cluster.inv("backup", "--cancel")
    assert "cancelled" in hung.result().stderr
    assert "No backup is running" in cluster.inv("backup", "--cancel").stderr
    assert problems(cluster, "backup-failed") == []


def test_backup_command_ends_with_the_cause_if_its_node_is_restarted(cluster, hung):
    def has_begun():
        return cluster.status()["running_backups"]

    wait_until(has_begun, timeout_s=90, what="it has begun", pause_s=0.5)
    wait_until_the_command_only_watches(cluster)
    cluster.kill("node-1")
    docker("start", cluster.container("node-1"))
    assert "node-1 was stopped or restarted before it finished" in hung.result().stderr
    cluster.wait_for_verdict("healthy")


def test_the_remedy_for_failing_backups_escalates_and_a_backup_on_another_node_clears_it(cluster):
    cluster.inv("backup", "--full")
    cluster.shell("node-0", f"echo x > {UNREADABLE}; chmod 0 {UNREADABLE}")
    try:
        advice = [cluster.inv("backup", "--json", check=1).json["next"]]
        advice += [wait_for_problems(cluster, "backup-failed")[0]["remedy"]]
        advice += [cluster.inv("backup", "--full", "--json", check=1).json["next"]]
        advice += [wait_for_problems(cluster, "backup-failed")[0]["remedy"]]
    finally:
        cluster.shell("node-0", f"rm -f {UNREADABLE}")
    assert all(each.startswith("inv backup --full") for each in advice[:2]), advice
    assert all(each.startswith("correct the cause") for each in advice[2:]), advice
    cluster.inv("failover")
    cluster.inv("backup")
    wait_until_cleared(cluster, "backup-failed")


def test_rebuilding_a_node_with_a_wrong_backup_key_is_refused(cluster):
    rebuild = ("recovery", "--node", "node-2", "--force")
    docker("rm", "-f", cluster.container("node-2"))
    shutil.rmtree(backup_conf(cluster, "node-2").parents[1])
    with changed(cluster, BACKUP_KEY=OTHER_KEY):
        assert_key_refused(cluster, "apply")
        assert_key_refused(cluster, *rebuild)
    cluster.inv(*rebuild, "--yes")
    assert KEY in backup_conf(cluster, "node-2").read_text()


def test_a_standby_that_is_promoted_by_hand_is_reported(cluster):
    nodes = cluster.wait_for_verdict("healthy")["nodes"]
    standby = next(node["name"] for node in nodes if node["role"] == "standby")
    cluster.sql("SELECT pg_promote(false)", standby)
    assert [p["node"] for p in wait_for_problems(cluster, "promoted-by-hand")] == [standby]
    cluster.follow_advice()
