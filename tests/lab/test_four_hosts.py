"""Repeats the tests of three data nodes and a witness, with each node on its own host."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from lab import Lab
from tests.client.engine import copy_image
from tests.extent import soak
from tests.integration.failover.four_nodes import healthy  # noqa: F401
from tests.integration.failover.test_four_nodes import (  # noqa: F401
    test_a_commit_waits_for_two_of_the_three_followers,
    test_a_new_role_can_log_in_at_all_seven_endpoints_until_it_is_deleted,
    test_a_standby_follows_the_primary_after_a_forced_rebuild,
    test_a_stopped_cluster_restarts_with_all_followers_and_its_data,
    test_all_nodes_follow_each_new_primary_and_no_write_is_lost,
    test_commands_are_refused_if_the_env_file_lists_other_nodes_than_the_cluster,
    test_failover_with_two_of_four_nodes_down_starts_one_of_them_to_get_its_vote,
)
from tests.integration.image import IMAGE
from tests.integration.real_cluster import RealCluster
from tests.lab.cluster import LabCluster, engine_of, running

pytestmark = soak


@pytest.fixture(scope="module")
def cluster(four: Lab, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealCluster]:
    copy_image(IMAGE, engine_of(four, "node-3"))
    made = LabCluster(four, "wide", tmp_path_factory.mktemp("wide"), STANDBY_2_NODE="node-3")
    with running(made, units=False):
        yield made
