"""A standby without free replication slots could not get followers as the primary."""

from dataclasses import replace

import pytest

from pgha.messages.errors import Refused
from pgha.operations.failover.switchover import failover
from tests.unit.node.monitor.views import HEALTHY, with_activity, with_report


def test_a_switchover_to_a_standby_without_free_slots_is_refused():
    activity = replace(with_activity(HEALTHY).primary.postgres.activity, free_slots=0)
    postgres = replace(HEALTHY.node("node-1").postgres, activity=activity)
    with pytest.raises(Refused, match="slots"):
        failover(with_report(HEALTHY, "node-1", postgres=postgres), "node-1")
