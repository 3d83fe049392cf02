"""Tests that `--follow` keeps messages in order, and that an unreachable node delays no other."""

from datetime import UTC, datetime, timedelta

import pytest

from pgha import Usage
from pgha.cluster.procedures.diagnostics.logs import parse_since
from pgha.hosts.local import LocalHost
from pgha.logs.messages import Logs
from pgha.logs.reading import NodeLog, ReorderBuffer, read_all
from pgha.messages.errors import Unreachable
from pgha.provision.container import Provision
from pgha.settings import parse
from pgha.settings.topology import topology
from tests.unit.logs.test_messages import parse_lines

NOW = datetime(2026, 12, 27, tzinfo=UTC)


def test_follow_reorders_late_messages_and_does_not_wait_for_absent_nodes():
    held = ReorderBuffer(["a", "b", "away"], 0)
    held.add("a", Logs(parse_lines("second", at=2)), 10)
    assert held.pop_due(10.5) == Logs()
    held.add("b", Logs(parse_lines("first", at=1) + parse_lines("third", at=3)), 11)
    assert [each.text for each in held.pop_due(12).messages] == ["first", "second"]
    assert [each.text for each in held.pop_due(13).messages] == ["third"]


def test_unreachable_host_is_reported_in_the_log_remarks():
    class Away(LocalHost):
        def answer(self, *_):
            raise Unreachable("It does not answer.")

    settings = parse("", source="t", environ={})
    provision = Provision(settings, topology(settings), "image")
    found = read_all([NodeLog(Away(), provision, provision.topology.nodes[0], NOW)])
    assert found.remarks == ("Could not read all of node-0's log: It does not answer.",)


@pytest.mark.parametrize(
    "since", ["90m", "1h30m", "1.5h", "90 minutes", "90 minutes ago", "2026-12-26 23:30+01"]
)
def test_since_accepts_a_duration_or_a_timestamp(since):
    assert parse_since(since, NOW) == NOW - timedelta(minutes=90)


@pytest.mark.parametrize("since", ["10", "soon", "2026-12-26 23:30", "9999999999w"])
def test_invalid_since_value_raises_usage(since):
    with pytest.raises(Usage):
        parse_since(since, NOW)
