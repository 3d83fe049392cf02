"""Where a proxy sends connections, and which sessions it closes."""

from pgha.node.proxy.routing import Contact, Routes, choose_routes, needs_new_address
from pgha.protocol.proxy import QUEUE_SERVER, RoleReport

NOW, ON_A = 100.0, Routes("a", 1, is_open=True)


def node(name, term, primary, *, age_s=0.0, closed=False, hears=""):
    is_replica = primary not in ("", name)
    report = RoleReport(name, term, primary, is_replica, tuple((each, "") for each in hears))
    return Contact(report, "", NOW - age_s, closed)


def after(before, *contacts):
    return choose_routes(before, {each.report.node: each for each in contacts}, NOW)


def test_the_higher_term_wins_at_once_and_closes_the_old_primarys_sessions():
    routes = after(ON_A, node("a", 1, "a"), node("b", 2, "b"))
    assert (routes.closes("primary", "a"), routes.closes("primary", "b")) == (True, False)


def test_connections_wait_once_the_primary_says_so_although_its_follower_does_not_know_yet():
    assert not after(ON_A, node("a", 1, ""), node("b", 1, "a")).is_open


def test_a_session_that_came_through_the_queue_is_closed_only_at_its_node():
    assert [ON_A.closes("primary", name) for name in ("a", "b", QUEUE_SERVER)] == [
        False,
        True,
        False,
    ]


def test_silence_alone_closes_no_session():
    routes = after(ON_A, node("a", 1, "a", age_s=60), node("b", 1, "a", age_s=60))
    assert not any(routes.closes(backend, "a") for backend in ("primary", "reads", "poolers"))


def test_a_primary_whose_reports_alone_fail_is_used_on_its_followers_word():
    routes = after(ON_A, node("a", 1, "a", age_s=9), node("b", 1, "a"))
    assert (routes.primary, routes.is_open, routes.lost) == ("a", True, ())


def test_a_replaced_primary_is_not_chosen_again_while_the_new_one_is_silent():
    routes = after(Routes("b", 2), node("a", 1, "a"), node("b", 2, "b", age_s=9))
    assert (routes.primary, routes.is_open) == ("b", False)


def test_a_recreated_cluster_is_used_although_its_term_is_lower():
    assert after(Routes("b", 7), node("a", 1, "a"), node("b", 1, "a")).primary == "a"


def test_pooler_sessions_are_closed_for_a_lost_host_but_not_for_a_restarting_node():
    silent, stopped = node("b", 1, "a", age_s=9), node("b", 1, "a", age_s=9, closed=True)
    assert after(ON_A, node("a", 1, "a"), silent).lost == ("b",)
    assert after(ON_A, node("a", 1, "a", hears="b"), silent).lost == ()
    assert after(ON_A, node("a", 1, "a"), stopped).lost == ()


def test_reads_fall_back_to_the_primary():
    assert after(ON_A, node("a", 1, "a"), node("b", 1, "a")).readers == ("b",)
    assert after(ON_A, node("a", 1, "a"), node("b", 1, "")).readers == ("a",)


def test_a_proxy_restarts_only_without_a_primary_and_for_a_node_that_never_replied():
    assert needs_new_address(0, ["near"], {"far": 1}, 50)
    assert not needs_new_address(0, ["near", "far"], {"far": 1}, 50)
    assert not needs_new_address(45, ["near"], {"far": 1}, 50)
    assert not needs_new_address(0, [], {"far": 45}, 50)
    assert not needs_new_address(0, [], {}, 50)
