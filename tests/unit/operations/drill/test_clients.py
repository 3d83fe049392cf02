"""Whose sessions a drill sees, and which clients it misses."""

from dataclasses import replace

import pytest

from pgha.operations.drill.clients import (
    Client,
    Hop,
    Return,
    Routes,
    Session,
    judge_return,
    learn_habits,
    original_clients,
    trace_sessions,
    with_exits,
)

GATEWAY = "10.0.1.9"
WEB = Session(Client("web on app1", "shop", "shop", ""), "primary")


def origins(ports_at_the_proxy):
    at_gateway = {port: Hop("postgres-AB", "203.0.113.7", port + 1) for port in (100, 200)}
    at_proxy = {port: Hop("primary", "172.18.0.3", 5) for port in ports_at_the_proxy}
    routes = Routes(
        {"10.0.0.11": "node-0"},
        relays={GATEWAY: ("node-0", at_gateway)},
        gateways={"AB": ("app1", at_proxy)},
        names={("app1", "172.18.0.3"): "shop_web.1.abcdefghij0123456789abcde"},
    )
    ends = ((GATEWAY, 100), (GATEWAY, 200), ("10.0.0.11", 7), ("198.51.100.4", 8))
    rows = [("primary", "shop", "shop", "", *end, 0.0, False) for end in ends]
    return [each.client.origin for each in trace_sessions({"node-0": rows}, routes)]


def test_a_session_is_traced_through_a_gateway_and_a_proxy_unless_it_has_ended():
    assert origins([101]) == ["shop_web on app1", "198.51.100.4"]


def test_a_connection_that_waited_in_the_proxys_queue_keeps_its_client():
    web, local = Hop("primary", "172.18.0.3", 5), Hop("primary", "127.0.0.1", 9)
    again, twice = Hop("primary", "127.0.0.1", 100), Hop("primary", "127.0.0.1", 101)
    found = original_clients({100: web, 101: again, 102: twice, 103: local})
    assert found == {100: web, 101: web, 102: web, 103: local}


def test_behind_nat_only_the_application_host_is_known():
    assert origins([999]) == ["a client on app1", "a client on app1", "198.51.100.4"]


@pytest.mark.parametrize(
    ("idle_s", "is_missing"), [((1, 1), True), ((1, 11), False), ((50, 1), False)]
)
def test_only_a_client_that_was_active_in_both_periods_must_come_back(idle_s, is_missing):
    habits = learn_habits(*([replace(WEB, idle_s=each)] for each in idle_s))
    found = judge_return(habits, [WEB], [], 5)
    assert (WEB.client in found.missing, WEB.client in found.not_seen) == (
        is_missing,
        not is_missing,
    )


def test_a_reader_whose_standby_was_promoted_may_be_on_a_standby_again():
    reader = replace(WEB, server="standby", entry="node-1", is_direct=True)
    habits = learn_habits([reader], [reader])
    assert judge_return(habits, [replace(reader, server="primary")], [reader], 5).back == (
        WEB.client,
    )


def test_an_idle_listener_must_come_back():
    listener = replace(WEB, idle_s=3600, listens=True)
    found = judge_return(learn_habits([listener], [listener]), [listener], [], 5)
    assert found.missing[WEB.client][0] == "did not reconnect to listen"


def test_a_session_that_has_survived_counts_only_once_it_runs_a_statement():
    pooled = replace(WEB, server="pooler")
    habits = learn_habits([pooled], [pooled])
    assert judge_return(habits, [pooled], [replace(pooled, idle_s=9)], 5).missing
    assert judge_return(habits, [pooled], [replace(pooled, idle_s=1)], 5).back


def test_a_read_pool_does_not_stand_in_for_the_write_pool():
    writer = replace(WEB, entry="node-0", is_direct=True)
    both = [writer, replace(writer, server="standby", entry="node-2")]
    assert judge_return(learn_habits(both, both), both, both[1:], 5).missing


def test_a_restarted_process_stands_in_for_one_with_another_number():
    first, second, third = (
        replace(WEB, client=WEB.client._replace(application=f"odoo-{pid}")) for pid in (41, 42, 97)
    )
    found = judge_return(learn_habits([first], [first]), [first, second], [third], 5)
    assert (found.back, [*found.missing]) == ((first.client,), [second.client])


def test_a_finished_job_is_not_missing_and_an_idle_worker_that_crashes_later_is():
    job, worker = (WEB.client._replace(origin=name) for name in ("job", "worker"))
    found = with_exits(Return(missing={job: ("", "")}), [worker], {"job": 0, "worker": 1})
    assert (found.not_seen, [*found.missing]) == ((job,), [worker])
