"""`drain`, `pause`, `resume`, PREFER and NEVER_PRIMARY on three nodes with data."""

import signal

import pytest

from pgha.waiting import wait_until
from tests.chaos import faults
from tests.chaos.chaos_cluster import ChaosCluster
from tests.client.client import docker
from tests.extent import in_soak


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    nodes = {"WITNESS_NODE": "", "STANDBY_2_NODE": "node-2", "POOLER_PORT": "6432"}
    cluster = ChaosCluster("pause", tmp_path_factory.mktemp("pause"), PREFER="node-2", **nodes)
    try:
        cluster.inv("init")
        cluster.client.start()
        yield cluster
    finally:
        cluster.tear_down()


@pytest.fixture
def cluster(made):
    yield made.reset_to_healthy()
    for problem in made.status()["problems"]:
        if problem["code"] in ("drained", "paused"):
            made.inv(*problem["remedy"].split()[1:])


def problem_codes(cluster):
    return [problem["code"] for problem in cluster.status()["problems"]]


def wait_for_primary(cluster):
    return wait_until(lambda: cluster.status()["primary"], timeout_s=90, what="a node leads")


def test_pause_survives_restarts_and_failover_happens_after_resume(cluster):
    cluster.inv("pause", "--for", "2h", "--reason", "new switch")
    said = cluster.inv("status", "--strict").stdout
    assert "Automatic failover is paused until" in said
    assert "new switch" in said
    for node in ("node-1", "node-2"):
        cluster.inv("restart", "--node", node)
    with cluster.scenario() as s, faults.kill(cluster, "node-0"):
        s.watch.nothing_is_acknowledged(for_s=6.0)
        assert {"no-primary", "paused"} <= set(problem_codes(cluster))
        assert "node-0 is not responding, so failover may still" in cluster.inv("resume").stderr
        assert wait_for_primary(cluster) in ("node-1", "node-2")
    assert "paused on node-0" in cluster.inv("status").stdout
    cluster.inv("resume")
    assert "paused" not in problem_codes(cluster)


def test_pause_allows_a_switchover_and_expires_automatically(cluster):
    cluster.inv("pause")
    cluster.inv("failover")
    assert cluster.status()["primary"] == "node-2"
    cluster.inv("pause", "--for", "10s")
    with faults.kill(cluster, "node-2"):
        assert wait_for_primary(cluster) != "node-2"
        assert "paused" not in problem_codes(cluster)


def test_automatic_failover_obeys_prefer_and_a_newly_applied_never_primary(cluster):
    with faults.kill(cluster, "node-0"):
        assert wait_for_primary(cluster) == "node-2"
    cluster.wait_for_verdict("healthy")
    cluster.change(PREFER="", NEVER_PRIMARY="node-2")
    try:
        assert "NEVER_PRIMARY" in cluster.inv("apply", "--dry-run").stdout
        cluster.inv("apply")
        assert "never-primary" in problem_codes(cluster)
        cluster.reset_to_healthy().inv("failover", "--to", "node-2", check=3)
        with faults.kill(cluster, "node-0"):
            assert wait_for_primary(cluster) == "node-1"
        cluster.wait_for_verdict("healthy")
    finally:
        cluster.change(PREFER="node-2", NEVER_PRIMARY="")
    cluster.inv("apply")


def assert_drained(cluster, node):
    status = cluster.status()
    assert (status["verdict"], status["failures_tolerated"]) == ("healthy", 0), status["problems"]
    assert ("drained", node) in [(each["code"], each["node"]) for each in status["problems"]]
    seen = next(each for each in status["nodes"] if each["name"] == node)
    assert not seen["postgres"]["running"]
    assert not seen["pgpool"]["running"]
    assert f"{cluster.container(node)}-pooler" not in docker("ps", "--format", "{{.Names}}").split()


def assert_all_in_service(cluster):
    status = cluster.wait_for_verdict("healthy")
    assert status["failures_tolerated"] == 1
    assert not {"drained", "drain-unfinished", "pooler-down"} & set(problem_codes(cluster))


def test_drained_primary_stays_drained_across_a_restart_and_other_commands(cluster):
    with cluster.client.writing(door=False) as writer:
        cluster.inv("drain", "node-0", "--reason", "new disk")
        assert cluster.status()["primary"] == "node-2"
        said = cluster.inv("status").stdout
        assert "new disk" in said
        assert "Writes will stop if one more node is lost." in said
        docker("restart", cluster.container("node-0"))
        for command in ("start", "recovery", "failover"):
            cluster.inv(command)
        for words in (("restart",), ("failback",), ("drain", "node-1")):
            assert "inv drain" in cluster.inv(*words, check=3).stderr
        assert_drained(cluster, "node-0")
        cluster.inv("drain", "node-0", "--end")
    assert_all_in_service(cluster)
    assert not cluster.client.lost(writer.written)


def test_a_drain_outlasts_a_stop_and_a_start_of_the_cluster(cluster):
    cluster.inv("drain", "node-1")
    cluster.inv("stop")
    assert "To bring it back" in cluster.inv("start").stderr
    assert_drained(cluster, "node-1")
    cluster.inv("drain", "node-1", "--end")
    assert_all_in_service(cluster)


@pytest.mark.parametrize(("lost", "stops"), [("node-0", False), ("node-0", True), ("node-2", True)])
def test_suggested_end_of_a_drain_restores_writes_after_another_node_is_lost(cluster, lost, stops):
    cluster.inv("drain", "node-1")
    if stops:
        docker("stop", cluster.container("node-1"))
    with faults.kill(cluster, lost):
        first = cluster.wait_for_verdict("down")["problems"][0]
        assert first["code"] == "drained-needed"
        cluster.inv(*first["remedy"].split()[1:])
        cluster.wait_for_verdict("degraded", within_s=90)
        cluster.client.psql("CREATE TABLE IF NOT EXISTS goes_on ()", door=False)
    # The lost node still lists the drain, and would mistake a failure of node-1 for that drain.
    (missed,) = (p for p in cluster.wait_for_verdict("healthy")["problems"] if "drain" in p["code"])
    cluster.inv(*missed["remedy"].split()[1:])
    assert_all_in_service(cluster)


@pytest.mark.parametrize(
    "at", ["pgha-node promote", *in_soak("pgha-node drains", "pgha-node halt")]
)
def test_killed_drain_finishes_when_rerun(cluster, at):
    cluster.interrupt_with_signal("drain", "node-0", at=at, by=signal.SIGKILL)
    cluster.inv("drain", "node-0")
    assert_drained(cluster, "node-0")
    cluster.interrupt_with_signal(
        "drain", "node-0", "--end", at="pgha-node follow", by=signal.SIGKILL
    )
    cluster.inv("drain", "node-0", "--end")
    assert_all_in_service(cluster)


def test_during_a_pause_a_drain_finishes_its_own_switchover(cluster):
    cluster.inv("pause")
    with cluster.client.writing(door=False) as writer:
        cluster.interrupt_with_signal("drain", "node-0", at="pgha-node fence", by=signal.SIGKILL)
        cluster.inv("drain", "node-0")
    assert_drained(cluster, "node-0")
    assert not cluster.client.lost(writer.written)


def test_rolling_reboot_is_refused_if_all_nodes_share_one_machine(cluster):
    assert "all nodes on this machine" in cluster.inv("reboot", "--dry-run", check=3).stderr
