"""Random sequences of faults: the last alert never understates the state for long.

The oracle reads only the alert texts. The delays are those documented in the manual.
"""

import random
from dataclasses import replace
from functools import cache

import pytest

from pgha.node.monitor.failovers import Failover
from pgha.node.monitor.ledger import merge_ledgers
from pgha.node.monitor.messages import Notifier, should_send_heartbeat
from pgha.node.monitor.metrics import render_metrics
from pgha.protocol.report import Endpoint, Health, Incident
from pgha.status.fault_tolerance import describe_fault_tolerance, failures_tolerated
from tests.extent import extent
from tests.unit.builders import cluster, down, four_and_a_witness, primary, standby, witness
from tests.unit.node.monitor.views import HEALTHY, NOON, view_of, with_activity, with_report

STEP_S, FAULT_S, OUTAGE_S = 15, 60, 20
# Allow two extra steps: one to notice a change, and one in which a more urgent alert may go first.
SLACK_S = 2 * STEP_S
FIVE = four_and_a_witness()
FIRST, *STANDBYS = (node.name for node in FIVE.data_nodes)
(WITNESS,) = {*FIVE.names} - {FIRST, *STANDBYS}
FAULTS = (*STANDBYS, "pgpool", "pooler", "corrupt", "shop", "blog")


@cache
def view_with(faults):
    others = (down(name) if name in faults else standby(name) for name in STANDBYS)
    state = cluster(primary(FIRST), *others, witness(WITNESS), of=FIVE)
    state = with_activity(state, read_only=tuple(sorted(faults & {"shop", "blog"})))
    failing = tuple(Endpoint(name, "timeout") for name in sorted(faults & {"pgpool", "pooler"}))
    failed_at = NOON if "corrupt" in faults else None
    state = with_report(state, FIRST, health=Health(0, failing), checksum_failed_at=failed_at)
    return view_of(state, FIRST)


def mentions(text, problem):
    return problem.message in text or f"{problem.code} {problem.node}" in text


def run_random_faults(seed):
    draw, notifier = random.Random(seed), Notifier(b"salt")
    now, faults, failovers, ledger, alerts, since = NOON, frozenset(), (), (), [], {}
    for _ in range(10):
        changed = {*draw.sample(FAULTS, draw.choice((1, 1, 2)))}
        faults = draw.choice((*[faults ^ changed] * 4, frozenset(), faults | {*STANDBYS}))
        if draw.random() < 0.1:
            failovers += (Failover(len(failovers) + 2, now, FIRST, True, "gone", 2.0),)
        seen = view_with(faults).status
        tolerated = failures_tolerated(seen.state)
        since = {each: since.get(each, now) for each in (*seen.problems, tolerated)}
        for _ in range(draw.choice((1, 2, 4, 8))):
            now += STEP_S
            view = replace(view_with(faults), at=now, failovers=failovers)
            if message := notifier.process_view(view, ledger, STEP_S, "prod"):
                ledger, alerts = merge_ledgers(ledger, [message]), [*alerts, message]
            assert_alerts_match_state(
                seen, tolerated, alerts, {each: now - at for each, at in since.items()}, now
            )
    return len(alerts)


def assert_alerts_match_state(seen, tolerated, alerts, lasted, now):
    of_health = [each for each in alerts if each.kind not in ("problem", "resolved")]
    last = of_health[-1].text if of_health else ""
    for problem in seen.problems:
        if problem.is_news and lasted[problem] > FAULT_S + 2 * SLACK_S:
            assert [each.kind for each in alerts if mentions(each.text, problem)][-1:] == [
                "problem"
            ]
        elif not problem.is_news and lasted[problem] > FAULT_S + SLACK_S:
            assert mentions(last, problem)
            assert alerts[-1].verdict != "healthy"
    if tolerated is None and lasted[None] > OUTAGE_S + SLACK_S:
        assert of_health[-1].verdict == "down"
        assert of_health[-1].at > now - lasted[None], "that alert was for an earlier outage"
    elif tolerated in (0, 1) and lasted[tolerated] > FAULT_S + SLACK_S:
        worse = of_health[-1].verdict == "down" or "Writes will stop if one more node" in last
        assert worse or describe_fault_tolerance(seen.state) in last


@pytest.mark.parametrize("first", range(0, extent(500, 1_500, 50_000), 500))
def test_the_last_alert_never_understates_the_state(first):
    assert sum(run_random_faults(seed) for seed in range(first, first + 500)) > 1000


def test_two_senders_that_see_different_faults_do_not_alternate_forever():
    senders, ledger = {name: Notifier(b"salt") for name in STANDBYS[:2]}, ()
    for step in range(200):
        for name, notifier in senders.items():
            view = replace(view_with(frozenset({name})), at=NOON + step * STEP_S)
            ledger = merge_ledgers(
                ledger, filter(None, [notifier.process_view(view, ledger, STEP_S, "prod")])
            )
    assert len(ledger) == 2


@pytest.mark.parametrize(
    ("health", "code", "verdict", "accepts", "beats"),
    [
        (Health(1, (Endpoint("pooler", "timeout"),)), "pooler-failing", "degraded", 0, False),
        (Health(1, (Endpoint("pgpool", "error"),)), "pgpool-failing", "degraded", 0, False),
        (Health(1, (Endpoint("pooler", "full"),)), "pooler-full", "healthy", 1, True),
        (Health(1, (Endpoint("pgpool", "untested"),)), "check-blocked", "healthy", 1, False),
        (Health(91, (Endpoint("pgpool", "ok"),)), "check-stale", "healthy", 0, False),
        (Health(1, (), (Incident("postgres", "crashed"),) * 3), "crash-loop", "healthy", 1, False),
    ],
)
def test_metrics_and_the_heartbeat_follow_the_probes(health, code, verdict, accepts, beats):
    state = HEALTHY
    for node in state.nodes:
        state = with_report(state, node.name, health=health)
    view = view_of(state)
    assert ({p.code for p in view.status.problems}, view.status.verdict) == ({code}, verdict)
    (line,) = (x for x in render_metrics(view).splitlines() if x.startswith("pgha_accepts_writes"))
    assert (float(line.split()[-1]), should_send_heartbeat(view)) == (accepts, beats)
    assert view.status.needs_a_person
