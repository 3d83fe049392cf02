"""Tests that a proxy is reported if its health checks miss a node that could be the primary."""

from dataclasses import replace

import pytest

from pgha.checks.proxies import check_proxies
from pgha.checks.site import HostFacts, Site
from pgha.messages.problem import Level
from pgha.node.monitor.balancers import Balancers
from pgha.protocol.report import Monitor
from tests.unit.builders import cluster, primary, standby, three_hosts, witness

SITE = Site(tuple(HostFacts(f"node-{i}", addresses=(f"eth1 10.1.0.{i + 1}/24",)) for i in range(3)))
GATEWAY = "172.18.0.1"


def proxy_errors(*balancers):
    state = cluster(primary("node-0"), standby("node-1"), witness("node-2"), of=three_hosts())
    for node, seen in zip(state.nodes, balancers, strict=False):
        report = replace(node.report, monitor=Monitor(balancers=seen, gateway=GATEWAY))
        state = state.with_nodes(replace(node, report=report))
    return [each.message for each in check_proxies(state, SITE) if each.level is Level.WRONG]


@pytest.mark.parametrize(
    "balancers",
    [((GATEWAY,), ("10.1.0.1",)), (("10.9.0.9",), ("10.9.0.9",)), (("10.9.0.9",), None), ((), ())],
)
def test_proxy_is_not_reported_if_every_data_node_is_checked_or_has_no_data_yet(balancers):
    assert proxy_errors(*balancers) == []


def test_proxy_that_cannot_reach_the_node_on_its_own_host_is_reported_by_host_name():
    (message,) = proxy_errors((), ("10.1.0.1",))
    assert message.startswith("The proxy on node-0 does not reach node-0.")


def test_only_clients_with_repeated_recent_health_checks_count_as_proxies():
    seen = Balancers(0.0)
    assert seen.recent(5.0) is None
    for address, at in (("gone", 1.0), ("gone", 4.0), ("proxy", 12.0), ("proxy", 15.0)):
        seen.record_request(address, at)
    seen.record_request("person", 15.0)
    assert seen.recent(16.0) == ("proxy",)
