"""Repeats the operations' tests on a cluster of lab hosts.

`MODE=ha` only changes how nodes are reached, so the single-machine tests must pass unchanged.
"""

from __future__ import annotations

from tests.extent import soak
from tests.integration.failover.test_operations import (  # noqa: F401
    test_a_new_cluster_is_healthy_and_clients_write_and_read_through_db,
    test_no_acknowledged_write_is_lost_across_failovers_and_recovery,
    test_only_the_agent_and_its_supervisor_run_at_top_cpu_priority,
)
from tests.lab.shared_cluster import (
    cluster,  # noqa: F401
    on_hosts,  # noqa: F401
)

pytestmark = soak
