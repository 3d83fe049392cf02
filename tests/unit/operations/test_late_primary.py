"""A primary that only timed out is not mistaken for a lost one."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pgha.messages.errors import Refused
from pgha.operations.last_primary import last_primary
from pgha.operations.primary import require_primary
from pgha.operations.recovery.rejoin import primary_to_follow
from pgha.status.connectivity import unresponsive_live_nodes
from pgha.status.state import ClusterState
from tests.unit.builders import (
    cluster,
    down,
    hung,
    idle_witness,
    primary,
    silent,
    standby,
    unknown,
    with_agents,
    witness,
)

BUSY = cluster(silent("node-0"), silent("node-1"), witness("node-2"))
PRIMARY_LOST = cluster(silent("node-0"), standby("node-1"), idle_witness("node-2"))


def test_if_a_majority_times_out_the_advice_is_to_retry_and_not_to_fail_over() -> None:
    for ask in (last_primary, primary_to_follow, lambda s: require_primary(s, "Nothing was done.")):
        with pytest.raises(Refused, match="node-0 and node-1 did not respond in time") as refusal:
            ask(BUSY)
        assert refusal.value.next == "the same command again"


def test_an_unresponsive_primary_that_sends_heartbeats_is_not_reported_lost() -> None:
    state = with_agents(
        PRIMARY_LOST, "node-0", node_0="", node_1="node-0 node-2", node_2="node-0 node-1"
    )
    assert refusal_message(state) == (
        "node-0 is not responding to this machine, but the other nodes see it as the primary. "
        "Nothing was done."
    )
    with pytest.raises(Refused, match="node-0 is not responding to this machine") as refusal:
        last_primary(state)
    assert refusal.value.next == "the same command again"


def test_a_primary_is_reported_lost_if_a_majority_gets_no_heartbeats() -> None:
    assert refusal_message(PRIMARY_LOST) == "There is no primary. Nothing was done."


def test_a_primary_that_failed_its_agents_check_too_is_named_with_its_error() -> None:
    seen = cluster(hung("node-0"), standby("node-1"), witness("node-2"))
    state = with_agents(seen, "node-0", node_0="node-1 node-2", node_1="node-0", node_2="node-0")
    node = state.node("node-0")
    report = replace(node.report, postgres=replace(node.postgres, error="timed out after 0.9 s"))
    assert refusal_message(state.with_nodes(replace(node, report=report))) == (
        "PostgreSQL on the primary, node-0, is running but did not respond: "
        "timed out after 0.9 s. Nothing was done."
    )


def test_such_a_primary_is_probed_again_if_no_standby_could_replace_it() -> None:
    seen = cluster(hung("node-0"), down("node-1"), witness("node-2"))
    state = with_agents(seen, "node-0", node_0="node-1 node-2", node_1="node-0", node_2="node-0")
    assert unresponsive_live_nodes(state) == ("node-0",)


def test_a_responding_primary_is_found_even_if_the_others_time_out() -> None:
    state = cluster(primary("node-0"), silent("node-1"), silent("node-2"))
    assert require_primary(state, "").name == "node-0"


def refusal_message(state: ClusterState) -> str:
    with pytest.raises(Refused) as refusal:
        require_primary(state, "Nothing was done.")
    return refusal.value.message


def test_if_no_node_can_be_queried_the_refusal_has_the_causes() -> None:
    state = cluster(*(unknown(f"node-{n}", "sudo rejected the password") for n in range(3)))
    with pytest.raises(Refused, match="no node could be queried") as refusal:
        require_primary(state)
    assert refusal.value.details[0] == "node-0: sudo rejected the password."
