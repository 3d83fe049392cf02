"""Runs the tests of repeated commands (test_idempotence.py) on the lab's hosts."""

from __future__ import annotations

from tests.extent import soak
from tests.integration.cli.test_idempotence import (  # noqa: F401
    test_failover_to_the_current_primary_changes_nothing,
    test_second_build_changes_nothing,
    test_second_failback_changes_nothing,
    test_second_init_is_refused_and_changes_nothing,
    test_second_recovery_changes_nothing,
    test_second_stop_changes_nothing,
    test_start_of_a_running_cluster_changes_nothing,
)
from tests.lab.shared_cluster import cluster, on_hosts  # noqa: F401

pytestmark = soak
