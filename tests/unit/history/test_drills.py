"""Which events count as a drill, in `history` and for the alerts."""

import pytest

from pgha.history.drills import decisive_result, result_text
from pgha.node.monitor.failovers import parse_failovers
from tests.unit.history.journals import journals_after_init, record_election


def announced(victim, ago_s=0):
    journals = journals_after_init()
    with journals.command("drill"):
        for node in journals.lines:
            journals.verb(node, "drill", victim=victim, for_s="60", reason=f"killed {victim}")
    journals.wait(ago_s)
    return journals


@pytest.mark.parametrize(
    ("victim", "ago_s", "is_drill"), [("node-0", 0, True), ("node-0", 61, False), ("x", 0, False)]
)
def test_only_the_announced_failover_is_marked(victim, ago_s, is_drill):
    journals = announced(victim, ago_s)
    record_election(journals, "node-0", "node-1", 2)
    _, announcement, failover = journals.told().events
    assert announcement.text == f"the drill killed {victim}"
    assert (failover.drill, failover.text.startswith("drill: ")) == (is_drill, is_drill)
    assert [each.is_drill for each in parse_failovers(journals.lines["node-1"], "node-1")] == [
        is_drill
    ]


def test_a_node_that_follows_without_having_voted_is_part_of_the_drill():
    journals = announced("node-0")
    record_election(journals, "node-0", "node-1", 2, voter="node-0")
    journals.wait(-3599)
    journals.event("node-2", "rejoined", 2, how="followed", upstream="node-1")
    assert [(each.kind.value, each.drill) for each in journals.told().events][-1] == (
        "rejoined",
        True,
    )


def test_a_failure_counts_until_its_event_has_passed():
    journals, found = journals_after_init(), []
    for passed, events in [(False, ["kill"]), (True, ["restore"]), (True, ["kill", "restore"])]:
        journals.verb("node-0", "drill", reason=result_text(passed, events))
        journals.wait(60)
        found.append(decisive_result(journals.told().events).cause)
    assert found == ["failed", "failed", "passed"]


def test_a_pass_says_how_many_clients_were_not_judged():
    journals = journals_after_init()
    journals.verb("node-0", "drill", reason=result_text(False, ["kill"], 2))
    journals.wait(60)
    journals.verb("node-0", "drill", reason=result_text(True, ["kill"], 2))
    found = decisive_result(journals.told().events)
    assert found.text == "the drill passed: kill, 2 of the clients not judged"
