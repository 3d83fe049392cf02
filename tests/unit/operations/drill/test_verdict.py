"""Which clients a drill finds back or missing, and which it does not judge."""

from dataclasses import replace

import pytest

from pgha.operations.drill.clients import Client, Session, removed_containers
from pgha.operations.drill.verdict import (
    Exit,
    Gap,
    Kind,
    Sample,
    classify,
    direct_writers,
    finished_clients,
    judge,
    with_exits,
)

# The watch ends at 100.
GAP = Gap(101.0, 103.0)
WEB = Client("web on app1", "shop", "shop", "")
BUSY = Session(WEB, "primary", 0.0, tuple(range(70, 101)))
IDLE = replace(BUSY, used=(5.0,))
NEW = replace(IDLE, opened=104.0, used=())
LISTENER = replace(IDLE, listens=True)


def judged(had, *samples):
    before = Sample(100.0, had)
    after = [Sample(105.0 + i, each) for i, each in enumerate(samples or [[]])]
    return judge(before, after, GAP, direct_writers(before))


@pytest.mark.parametrize(
    ("used", "kind"),
    [
        (range(70, 101), Kind.WORKER),
        ((72.0, 82.01, 92.03), Kind.WORKER),
        ((81.0, 86.0, 91.0, 96.0), Kind.WORKER),
        ((72.0, 82.0, 93.0), Kind.QUIET),
        (range(70, 90), Kind.QUIET),
        (range(90, 101), Kind.QUIET),
        ((80.0, 82.0, 84.0), Kind.QUIET),
    ],
)
def test_a_client_is_busy_if_it_worked_throughout_the_watch_or_on_a_timer(used, kind):
    assert classify(Sample(100.0, [replace(BUSY, used=tuple(used))])) == {WEB: kind}


def test_each_kind_of_client_gets_its_own_advice():
    kinds = ([BUSY], [BUSY, BUSY], [LISTENER], [replace(IDLE, replicates=True)])
    remedies = [judged(each).missing[WEB].remedy for each in kinds]
    for word, remedy in zip(("loop", "pool", "LISTEN", "slot"), remedies, strict=True):
        assert word in remedy


def test_a_session_opened_after_the_fault_is_back_even_if_it_is_unused_or_has_ended():
    assert judged([BUSY], [], [NEW], []).back == (WEB,)


def test_a_session_that_has_survived_counts_only_once_it_runs_a_statement():
    busy, idle = replace(BUSY, server="pooler"), replace(IDLE, server="pooler")
    assert "no statement since" in judged([busy], [busy]).missing[WEB].text
    assert judged([idle], [idle]).not_judged == {WEB: "too little traffic"}
    assert judged([busy], [replace(busy, used=(104.0,))]).back == (WEB,)


def test_a_listener_must_listen_again_unless_the_server_hides_that():
    assert judged([LISTENER]).missing[WEB].text == "did not reconnect to listen"
    assert "no longer listens" in judged([LISTENER], [NEW]).missing[WEB].text
    assert judged([LISTENER], [NEW], [replace(NEW, listens=True)]).back == (WEB,)
    assert "does not show" in judged([LISTENER], [replace(NEW, listens=None)]).not_judged[WEB]
    assert "only 1 now" in judged([LISTENER] * 2, [replace(NEW, listens=True)]).missing[WEB].text


def test_a_reader_whose_standby_was_promoted_may_be_on_a_standby_again():
    reader = replace(BUSY, server="standby", entry="node-1", is_direct=True)
    writers = direct_writers(Sample(0.0, [reader]))
    before = Sample(100.0, [replace(reader, server="primary")])
    assert judge(before, [Sample(105.0, [replace(reader, opened=104.0)])], GAP, writers).back


def test_a_read_pool_does_not_stand_in_for_the_write_pool():
    writer = replace(BUSY, entry="node-0", is_direct=True)
    reader = replace(writer, server="standby", entry="node-2", used=(104.0,))
    assert judged([writer, reader], [reader]).missing


def test_a_client_is_pinned_only_if_it_stays_on_the_old_primary():
    writer = replace(IDLE, entry="node-0", is_direct=True)
    again = replace(writer, server="standby", opened=104.0)
    assert "is pinned to node-0" in judged([writer], [again]).missing[WEB].text
    assert not judged([writer], [again], []).missing


def test_a_restarted_process_stands_in_for_one_with_another_number():
    first, second, third = (WEB._replace(application=f"odoo-{pid}") for pid in (41, 42, 97))
    had = [replace(BUSY, client=each) for each in (first, second)]
    found = judged(had, [replace(NEW, client=third)])
    assert (found.back, [*found.missing]) == ((first,), [second])


@pytest.mark.parametrize(
    ("had", "has", "code", "is_missing"),
    [
        (LISTENER, [], 0, True),
        (LISTENER, [replace(NEW, listens=True)], 0, True),
        (BUSY, [], 0, True),
        (BUSY, [NEW], 0, False),
        (BUSY, [NEW], 1, True),
        (IDLE, [], 0, False),
        (IDLE, [], 1, True),
    ],
)
def test_exit_code_0_excuses_no_listener_and_no_busy_client_that_has_gone(
    had, has, code, is_missing
):
    found = with_exits(judged([had], has), classify(Sample(100.0, [had])), {WEB.origin: Exit(code)})
    assert [f"exited with code {code}" in f.text for f in found.missing.values()] == [
        True
    ] * is_missing
    assert len(found.back) + len(found.missing) + len(found.not_judged) == 1


@pytest.mark.parametrize("ended", [Exit(None), Exit(143)])
def test_a_container_that_another_has_replaced_is_not_missing(ended):
    other = replace(NEW, client=WEB._replace(origin="web-2 on app1"))
    exits, kinds = {WEB.origin: ended}, {WEB: Kind.WORKER}
    found = with_exits(judged([BUSY], [other]), kinds, exits)
    assert (found.missing, "web-2 on app1" in found.not_judged[WEB]) == ({}, True)
    # It still runs; or the other does not listen; or the other was there before.
    assert with_exits(judged([BUSY], [other]), kinds, {}).missing
    assert with_exits(judged([LISTENER], [other]), {WEB: Kind.LISTENER}, exits).missing
    assert with_exits(judged([BUSY, replace(other, opened=1.0)], [other]), kinds, exits).missing


def test_a_removed_container_is_told_from_a_process_and_from_a_restarted_task():
    origins = ["web on a", "jobs on a", "a process on a", "10.0.0.7"]
    assert removed_containers(origins, {"a": ["jobs.1." + "x" * 25]}) == {"web on a"}
    found = with_exits(judged([BUSY]), {WEB: Kind.WORKER}, {WEB.origin: Exit(None)})
    assert "container is gone" in found.missing[WEB].text
    assert with_exits(judged([]), {WEB: Kind.LISTENER}, {WEB.origin: Exit(None)}).missing


def test_a_job_may_end_before_the_switchover_but_not_by_the_restart_of_a_standby():
    def finished(had, *now):
        return finished_clients(Sample(100.0, [had]), Sample(130.0, now), "db1")

    assert finished(BUSY) == {WEB}
    assert not finished(BUSY, NEW)
    assert not finished(LISTENER)
    assert not finished(replace(BUSY, server="standby"))
    assert not finished(replace(BUSY, entry="db2"))


def test_a_busy_client_in_a_crash_loop_is_not_back():
    restarting = {WEB.origin: Exit(1, restarts=True)}
    found = with_exits(judged([BUSY], [NEW]), {WEB: Kind.WORKER}, restarting)
    assert (found.back, "keeps exiting" in found.missing[WEB].text) == ((), True)
    assert not with_exits(judged([IDLE]), {WEB: Kind.QUIET}, restarting).missing


def test_one_process_does_not_stand_in_for_another_with_the_same_login():
    found = judged([BUSY, BUSY], [NEW])
    assert (found.back, [*found.not_judged]) == ((), [WEB])
    assert [found.is_final(waited_s) for waited_s in (5, 20)] == [False, True]
    assert judged([BUSY, BUSY], [NEW], [NEW, NEW]).back == (WEB,)
    assert judged([BUSY, IDLE], [NEW]).back == (WEB,)
