"""`drain`, `pause`, `resume`, PREFER and NEVER_PRIMARY on three nodes with data.

The tests share a cluster and run in order.
"""

import signal

import pytest

from pgha.waiting import wait_until
from tests.chaos import faults
from tests.chaos.chaos_cluster import ChaosCluster
from tests.client.client import docker
from tests.extent import in_soak, soak


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    nodes = {"WITNESS_NODE": "", "STANDBY_2_NODE": "node-2", "POOLER_PORT": "6432"}
    made = ChaosCluster("pause", tmp_path_factory.mktemp("pause"), PREFER="node-2", **nodes)
    try:
        made.inv("init")
        made.client.start()
        yield made
    finally:
        made.tear_down()


def problem_codes(cluster):
    return [problem["code"] for problem in cluster.status()["problems"]]


def wait_for_primary(cluster):
    return wait_until(
        lambda: cluster.status()["primary"], timeout_s=90, what="a node leads", pause_s=0.5
    )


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


def test_a_killed_drain_of_the_primary_finishes_its_own_switchover_during_a_pause(cluster):
    cluster.inv("pause")
    words = ("drain", "node-0", "--reason", "new disk")
    with cluster.client.writing(door=False) as writer:
        cluster.interrupt_with_signal(*words, at="pgha-node fence", by=signal.SIGKILL)
        cluster.inv(*words)
    assert not cluster.client.lost(writer.written)
    cluster.inv("resume")
    assert_drained(cluster, "node-0")
    said = cluster.inv("status").stdout
    assert "new disk" in said
    assert "Writes will stop if one more node is lost." in said


def test_commands_that_need_the_drained_node_are_refused(cluster):
    for words in (("restart",), ("failback",), ("drain", "node-1")):
        assert "inv drain" in cluster.inv(*words, check=3).stderr


def test_a_drain_outlasts_a_restart_of_the_node_and_of_the_cluster(cluster):
    docker("restart", cluster.container("node-0"))
    cluster.inv("recovery")
    assert_drained(cluster, "node-0")
    cluster.inv("stop")
    assert "To bring it back" in cluster.inv("start").stderr
    assert_drained(cluster, "node-0")


@pytest.mark.parametrize(
    ("role", "stops"), [("primary", True), *in_soak(("primary", False), ("standby", True))]
)
def test_suggested_end_of_a_drain_restores_writes_after_another_node_is_lost(cluster, role, stops):
    if "drained" not in problem_codes(cluster):
        cluster.inv("drain", "node-0")
    lost = next(n["name"] for n in cluster.status()["nodes"][1:] if n["role"] == role)
    if stops:
        docker("stop", cluster.container("node-0"))
    with faults.kill(cluster, lost):
        first = cluster.wait_for_verdict("down")["problems"][0]
        assert first["code"] == "drained-needed"
        cluster.inv(*first["remedy"].split()[1:])
        cluster.wait_for_verdict("degraded", within_s=90)
        cluster.client.psql("CREATE TABLE IF NOT EXISTS goes_on ()", door=False)
    # The lost node still lists the drain, and would mistake a failure of node-0 for that drain.
    (missed,) = (p for p in cluster.wait_for_verdict("healthy")["problems"] if "drain" in p["code"])
    cluster.inv(*missed["remedy"].split()[1:])
    assert_all_in_service(cluster)


@soak
@pytest.mark.parametrize("at", ["pgha-node promote", "pgha-node drains", "pgha-node halt"])
def test_killed_drain_finishes_when_rerun(cluster, at):
    cluster.reset_to_healthy()
    cluster.interrupt_with_signal("drain", "node-0", at=at, by=signal.SIGKILL)
    cluster.inv("drain", "node-0")
    assert_drained(cluster, "node-0")
    cluster.interrupt_with_signal(
        "drain", "node-0", "--end", at="pgha-node follow", by=signal.SIGKILL
    )
    cluster.inv("drain", "node-0", "--end")
    assert_all_in_service(cluster)


def test_automatic_failover_obeys_prefer(cluster):
    if cluster.status()["primary"] == "node-2":
        cluster.inv("failback")
    with faults.kill(cluster, cluster.wait_for_verdict("healthy")["primary"]):
        assert wait_for_primary(cluster) == "node-2"
    cluster.wait_for_verdict("healthy")


def test_a_pause_allows_a_switchover_and_survives_restarts_until_resume(cluster):
    cluster.inv("pause", "--for", "2h", "--reason", "new switch")
    said = cluster.inv("status", "--strict").stdout
    assert "Automatic failover is paused until" in said
    assert "new switch" in said
    cluster.inv("failback")
    assert cluster.status()["primary"] == "node-0"
    for node in ("node-1", "node-2"):
        docker("restart", cluster.container(node))
        cluster.wait_for_verdict("healthy")
    with cluster.scenario() as s, faults.kill(cluster, "node-0"):
        s.watch.nothing_is_acknowledged(for_s=6.0)
        assert {"no-primary", "paused"} <= set(problem_codes(cluster))
        assert "node-0 is not responding, so failover may still" in cluster.inv("resume").stderr
        assert wait_for_primary(cluster) in ("node-1", "node-2")
    assert "paused on node-0" in cluster.inv("status").stdout
    cluster.inv("resume")
    assert "paused" not in problem_codes(cluster)


def test_a_pause_expires_and_the_failover_obeys_a_newly_applied_never_primary(cluster):
    barred = cluster.status()["primary"]
    (allowed,) = {"node-1", "node-2"} - {barred}
    cluster.change(PREFER="", NEVER_PRIMARY=barred)
    assert "NEVER_PRIMARY" in str(cluster.inv("apply", "--json").json["changes"])
    assert "never-primary" in problem_codes(cluster)
    cluster.inv("failback")
    cluster.inv("pause", "--for", "10s")
    cluster.kill("node-0")
    assert wait_for_primary(cluster) == allowed
    assert "paused" not in problem_codes(cluster)
