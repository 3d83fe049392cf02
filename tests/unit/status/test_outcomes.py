"""What `status` and `failover` make of a primary that runs, but fails or crawls."""

from dataclasses import replace

import pytest

from pgha.messages.errors import Refused
from pgha.operations.failover.switchover import failover
from pgha.operations.holding import firmly_held_steps
from pgha.operations.recovery.rejoin import recovery
from pgha.protocol.report import Agent, Timings
from pgha.status.fault_tolerance import describe_fault_tolerance
from pgha.status.verdict import assess_cluster
from tests.unit.builders import LSN, cluster, hung, primary, standby, witness
from tests.unit.node.monitor.views import HEALTHY, with_report

NAMES = ("node-0", "node-1", "node-2")
AGENT = Agent(True, 1, "node-0", NAMES)
CUT_OFF = {"follows": False, "upstream": "node-0"}


def failing(state, symptom, **more):
    return with_report(state, "node-0", agent=replace(AGENT, opened=True, symptom=symptom, **more))


def test_stuck_commits_are_an_outage_even_if_the_followers_seem_to_stream():
    verdict, problems = assess_cluster(state := failing(HEALTHY, "commits"))
    assert (verdict, problems[0].remedy) == ("down", "inv failover")
    assert describe_fault_tolerance(state) == ""


@pytest.mark.parametrize(
    "state",
    [
        failing(HEALTHY, "commits"),
        cluster(primary("node-0"), standby("node-1", **CUT_OFF), witness("node-2", **CUT_OFF)),
        cluster(primary("node-0"), standby("node-1", **CUT_OFF), witness("node-2")),
        failing(cluster(hung("node-0"), standby("node-1", **CUT_OFF), witness("node-2")), "login"),
    ],
)
def test_failover_elects_the_standby_without_a_stream_and_without_force(state):
    plan = failover(state, elects=True)
    assert (plan.title.partition(":")[0], plan.loses) == ("Promote node-1", "")


def test_flowing_writes_are_not_stopped_for_a_standby_that_is_far_behind():
    far = {"lsn": LSN + 2**30}
    state = cluster(
        primary("node-0", **far), standby("node-1", **CUT_OFF), witness("node-2", **far)
    )
    with pytest.raises(Refused, match="no standby is streaming"):
        failover(state, elects=True)


def test_no_failover_is_advised_for_a_fault_that_the_standby_shares():
    misses = (("node-1", "backend"),)
    state = with_report(HEALTHY, "node-2", agent=replace(AGENT, misses=misses))
    assert "firewall" in assess_cluster(failing(state, "backend", misses=misses))[1][0].remedy


@pytest.mark.parametrize(
    ("own", "others_s", "cause", "helps"),
    [
        (Timings(0.3), 0.001, "node-0's disk takes 300 ms", True),
        (Timings(0.3, waits_for_disk=True), 0.3, "node-0's disk", False),
        (Timings(0.001, quorum_s=0.5), 0.4, "node-1's disk takes 400 ms", False),
        (Timings(0.001, quorum_s=0.5), 0.001, "link from node-0 to node-1 and node-2", True),
    ],
)
def test_crawling_commits_are_reported_with_their_cause(own, others_s, cause, helps):
    state = with_report(HEALTHY, "node-0", timings=own)
    for name in NAMES[1:]:
        state = with_report(state, name, timings=Timings(others_s))
    (problem,) = (each for each in assess_cluster(state)[1] if each.code == "commits-slow")
    assert cause in problem.message
    assert ("inv failover" in problem.remedy) == helps


def test_a_hold_is_firm_only_while_writes_are_stopped():
    firm = firmly_held_steps(plan := failover(HEALTHY), HEALTHY)
    assert {"Stop and demote node-0", "Promote node-1"} <= firm
    assert plan.titles[-1] not in firm
    assert not firmly_held_steps(recovery(HEALTHY, "node-1", force=True), HEALTHY)


def test_packet_loss_is_a_warning_that_names_both_nodes():
    state = with_report(HEALTHY, "node-1", agent=replace(AGENT, loses=(("node-0", 10),)))
    verdict, (problem,) = assess_cluster(state)
    assert (verdict, problem.code) == ("healthy", "packet-loss")
    assert "10 % of the packets from node-0 to node-1 are lost" in problem.message
