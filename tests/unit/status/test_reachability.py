"""Checks how each kind of unresponsive node is classified, against a recorded table."""

from dataclasses import replace
from itertools import product
from pathlib import Path

import pytest

from pgha.checks.verdict import check_lost_hosts
from pgha.protocol.topology import LOCAL_HOST, Rights
from pgha.status import connectivity
from tests.unit import builders
from tests.unit.builders import cluster, primary, silent, standby, unknown, with_agents, witness

TABLE = Path(__file__).with_name("reachability.txt")
NODES = ("primary", "hung", "down", "stopped", "missing", "paused", "silent", "unknown")
OTHERS = ("hear it", "follow it", "do not hear it", "are silent", "have a primary")


def cluster_for_case(kind, is_local, timed_out, others):
    rest = {
        "are silent": (silent("node-1"), unknown("node-2")),
        "have a primary": (primary("node-1"), witness("node-2")),
    }.get(others, (standby("node-1"), witness("node-2")))
    first = getattr(builders, kind)("node-0", **({"follows": False} if kind == "primary" else {}))
    state = cluster(first, *rest, of=builders.two_and_a_witness())
    heard = "" if others == "do not hear it" else "node-0"
    hears = {"node_0": "node-1 node-2", "node_1": f"node-2 {heard}", "node_2": f"node-1 {heard}"}
    state = with_agents(state, "node-0" if others == "follow it" else None, **hears)
    host = LOCAL_HOST if is_local else "db1"
    return state.with_nodes(replace(state.node("node-0"), host=host, late=timed_out))


def table_row(kind, is_local, timed_out, others):
    state, name = cluster_for_case(kind, is_local, timed_out, others), "node-0"
    node = state.node(name)
    facts = {
        **{each: getattr(node, each) for each in ("answers", "is_unseen", "is_untold")},
        **{each: getattr(node, each) for each in ("may_be_busy", "is_late")},
        "streams_unseen": state.streams_unseen(name),
        "heard": connectivity.sends_heartbeats(state, name),
        "asked again": name in connectivity.unresponsive_live_nodes(state),
        "asked a last time": name in connectivity.slow_nodes(state),
        "busy": name in connectivity.busy_nodes(state),
        "worth waiting": connectivity.may_still_respond(state, name),
        "needed": connectivity.needs_missing_reports(state),
    }
    where = ("local" if is_local else "remote") + ", timed out" * timed_out
    return f"{kind} ({where}), others {others}: {', '.join(k for k in facts if facts[k]) or '-'}"


def table_rows():
    return [table_row(*each) for each in product(NODES, (False, True), (False, True), OTHERS)]


def test_reachability_of_every_case_matches_the_recorded_table():
    assert table_rows() == TABLE.read_text().splitlines()


def test_a_host_on_which_the_login_is_under_way_is_busy_and_not_lost():
    state = cluster(primary("node-0"), standby("node-1"), unknown("node-2"))
    state = replace(state, topology=replace(state.topology, swarm=True))
    slow = state.with_nodes(replace(state.node("node-2"), late=True, logging_in=True))
    assert [problem.code for problem in check_lost_hosts(state)] == ["host-lost"]
    assert ([*check_lost_hosts(slow)], connectivity.busy_nodes(slow)) == ([], ("node-2",))


@pytest.mark.parametrize(
    ("others", "connected", "is_asked_again"),
    [
        ((primary("node-1"), witness("node-2")), True, True),
        ((primary("node-1"), witness("node-2")), False, False),
        ((builders.stopped("node-1"), witness("node-2")), True, True),
        ((standby("node-1"), witness("node-2")), True, False),
    ],
    ids=["with a primary", "dead host", "no majority", "a failover is due"],
)
def test_a_connected_host_that_timed_out_is_asked_again(others, connected, is_asked_again):
    state = cluster(unknown("node-0"), *others, of=builders.two_and_a_witness())
    slow = replace(state.node("node-0"), host="db1", late=True, connected=connected)
    state = state.with_nodes(slow)
    assert ("node-0" in connectivity.unresponsive_live_nodes(state)) is is_asked_again
    assert "node-0" not in connectivity.busy_nodes(state)


@pytest.mark.parametrize(
    ("rights", "shell", "line", "typed"),
    [
        (Rights.ROOT, "ssh db1", "dmesg", "ssh db1 dmesg"),
        (Rights.DOCKER, "ssh db1", "docker info", "ssh db1 'docker info'"),
        (Rights.DOCKER, "ssh db1", "dmesg", "ssh -t db1 'sudo dmesg'"),
        (Rights.NONE, "ssh -p 2 db1", "docker info", "ssh -t -p 2 db1 'sudo docker info'"),
        (Rights.DOCKER, "", "dmesg", "sudo dmesg"),
    ],
)
def test_advice_for_a_host_has_sudo_if_the_operator_needs_it(rights, shell, line, typed):
    node = cluster(primary("node-0"), standby("node-1")).node("node-0")
    assert replace(node, rights=rights, shell=shell).typed(line) == typed
