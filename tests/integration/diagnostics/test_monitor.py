"""The nodes' monitors on a real cluster: alerts, health checks, the dashboard and `apply`."""

from __future__ import annotations

import shlex
import urllib.request

import pytest

from pgha import Cluster
from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.extent import first_line
from tests.integration.real_cluster import VERDICT_WAIT_S, RealCluster
from tests.integration.receiver import URL, Receiver

PORT, TOKEN = 9630, "a-secret-token"
NODES = ("node-0", "node-1", "node-2")
ON = {"NOTIFY_URL": f"{URL}/{TOKEN}", "HEARTBEAT_URL": f"{URL}/beat", "MONITOR_PORT": str(PORT)}


@pytest.fixture(scope="module")
def watched(tmp_path_factory):
    """A running cluster to which `apply` added monitors without restarting any container."""
    made = RealCluster("monitor", tmp_path_factory.mktemp("monitor"), POOLER_PORT="6432")
    receiver = None
    try:
        made.inv("init")
        made.receiver = receiver = Receiver(made)
        before = made._containers()
        made.change(**ON)
        said = made.inv("apply", "--json", environ={"DEBUG": "1"})
        assert {each["name"] for each in said.json["changes"]} == {*ON}
        assert (TOKEN in said.stdout + said.stderr, made._containers()) == (False, before)
        yield made
    finally:
        if receiver:
            receiver.remove()
        made.tear_down()


def wait_for_health_check(cluster, path, *wanted):
    def seen():
        return [n for n in NODES if cluster.receiver.get(f"{n}:{PORT}", path)[0] == 200] == [
            *wanted
        ]

    wait_until(seen, timeout_s=VERDICT_WAIT_S, what=f"{path} passes on {wanted}")


@first_line
def test_lost_primary_sends_one_alert_whose_remedy_restores_health(watched):
    receiver = watched.receiver
    receiver.wait_for_call(path="/beat")
    wait_for_health_check(watched, "/primary", "node-0")
    wait_for_health_check(watched, "/replica", "node-1")
    watched.kill("node-0")
    message = receiver.wait_for_call(kind="failover")
    assert "node-0 was lost at" in message["text"]
    assert "node-1 took over; writes stopped for" in message["text"]
    margin = "Writes will stop if one more node is lost."
    assert f"{margin} → pgha recovery -e monitor --node node-0" in message["text"]
    wait_for_health_check(watched, "/ready", "node-1", "node-2")
    assert "node-1 was elected in place of node-0" in receiver.get(f"node-2:{PORT}", "/")[1]

    _, command, _, _, *flags = shlex.split(message["remedy"])
    watched.inv(command, *flags)
    receiver.wait_for_call(kind="healthy")
    # A slow receiver may get a message twice, with the same ID. tests/lab/test_monitoring.py shows
    # that a normal receiver gets it once.
    told = receiver.calls(path=f"/{TOKEN}", kind="failover")
    assert {each["id"] for each in told if "node-0 was lost" in each["text"]} == {message["id"]}, (
        told
    )
    assert TOKEN not in watched.said() + docker("inspect", watched.container("node-1"))


def test_notify_test_delivers_a_message_or_reports_the_failure(watched):
    watched.inv("notify", "--test")
    assert "This is a test" in watched.receiver.wait_for_call(kind="test", away=False)["text"]
    watched.receiver.set_unavailable(True)
    said = watched.inv("notify", "--test", check=1).stderr
    watched.receiver.set_unavailable(False)
    assert ("it responded with 503" in said, TOKEN in said) == (True, False)


def test_alert_is_delivered_after_a_receiver_outage_even_if_its_sender_died(watched):
    receiver, primary = watched.receiver, watched.wait_for_verdict("healthy")["primary"]
    receiver.set_unavailable(True)
    watched.kill("node-2")
    tried = receiver.wait_for_call(kind="degraded", away=True)
    watched.inv("start")
    watched.inv("failover")
    watched.kill(primary)
    receiver.set_unavailable(False)
    receiver.wait_for_call(id=tried["id"], away=False)
    watched.follow_advice()
    assert len(receiver.calls(id=tried["id"], away=False)) == 1


def test_dashboard_is_reachable_through_the_tunnel_and_escapes_role_names(watched):
    with Cluster.load(str(watched.env), environ={}) as opened, opened.dashboard() as tunnel:
        opened.sql("""CREATE ROLE "<script>" LOGIN PASSWORD 'x'""")

        def shown():
            with urllib.request.urlopen(f"http://{tunnel.host}:{tunnel.port}/") as answer:
                text = answer.read().decode()
            return "&lt;script&gt;" in text and text

        assert "<script" not in wait_until(
            shown, timeout_s=VERDICT_WAIT_S, what="the page has the role"
        )
        opened.sql('DROP ROLE "<script>"')


def test_peer_monitoring_port_responds_only_to_nodes(watched):
    assert watched.receiver.get("node-1:5438", "/0") == [0, ""]
    # only sshd's port is published
    assert docker("port", watched.container("node-1")).count("\n") <= 1


def test_apply_stops_the_monitors_when_monitoring_is_disabled(watched):
    watched.follow_advice()
    assert watched.inv("apply", "--dry-run", "--json").json["changes"] == []
    watched.change(NOTIFY_URL="", HEARTBEAT_URL="", MONITOR_PORT="0")
    watched.inv("apply")

    def gone():
        return not any(
            "pgha-monitor" in docker("top", watched.container(n), "-o", "pid,comm") for n in NODES
        )

    wait_until(gone, timeout_s=VERDICT_WAIT_S, what="no monitor runs")
    assert watched.inv("apply", "--dry-run", "--json").json["changes"] == []
